//! A cluster of real programs as the subject of the simulator's runner.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_disk::disk::Profile;
use afterimage_sim::execute::{Budgets, Runner, Strategies, Subject};
use afterimage_sim::plan::{ClusterSource, Plan, interned};
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{RunOptions, TraceSink};
use afterimage_sim::verdict::Verdict;
use afterimage_sim::walkthrough::{Account, Story};
use serde_json::Value;

use crate::explain::{self, Reruns};
use crate::file::ClusterFile;
use crate::model::{Focus, Halt, ImageOptions, RunSettings};
use crate::run::Machines;
use crate::{generate, shrink};

/// A run of real programs takes seconds.
const BUDGETS: Budgets = Budgets {
    shrink_first: 30,
    shrink_later: 4,
    shrink_alone: 100,
    renew: 100,
    shrink_renewed: 30,
    timings: 3,
    strategies: Strategies::Coarse(shrink::WAYS),
};
/// The first run and then one in so many is repeated, to check for determinism.
const RUNS_PER_SAMPLE: u64 = 16;

/// A cluster file whose programs were found on this machine.
#[derive(Debug)]
pub struct Cluster {
    /// The scenario of its plans.
    pub name: &'static str,
    pub source: Arc<ClusterSource>,
    pub file: Arc<ClusterFile>,
    machines: Machines,
}

impl Cluster {
    /// `file` is what `text` says. `path` is the cluster file, or the seed file that contains it, and
    /// `dir` is the programs' working directory, without links.
    pub fn new(
        name: &str,
        path: &Path,
        text: String,
        dir: PathBuf,
        mut file: ClusterFile,
        images: &ImageOptions,
    ) -> Result<Self, String> {
        file.mask_secret_files(&dir)?;
        let source = ClusterSource {
            path: path.to_owned(),
            text,
            hashes: file.hashes(&dir),
            dir,
        };
        Cluster::find(name, source, file, images)
    }

    /// The cluster that a `#[test]` has described as `text`. A panic of any of its programs is a failure.
    /// Without a model, its client is a script.
    ///
    /// Its programs are not hashed: that takes seconds in a debug build, and its plans are meant for later builds.
    pub fn of_test(name: &str, text: String, dir: PathBuf) -> Result<Self, String> {
        let file = ClusterFile::parse(&text)?;
        let file = ClusterFile {
            fails_on_panic: true,
            has_script: file.model.is_none(),
            ..file
        };
        let source = ClusterSource {
            path: name.into(),
            text,
            hashes: BTreeMap::new(),
            dir,
        };
        let images = ImageOptions {
            pinned: BTreeMap::new(),
            note: |line| println!("{line}"),
        };
        Cluster::find(name, source, file, &images)
    }

    fn find(
        name: &str,
        mut source: ClusterSource,
        file: ClusterFile,
        images: &ImageOptions,
    ) -> Result<Self, String> {
        let file = Arc::new(file);
        let machines =
            Machines::find(&file, &source.dir, images).map_err(|why| file.variables.mask(&why))?;
        source.hashes.extend(machines.hashes.clone());
        Ok(Cluster {
            name: interned(name),
            machines,
            source: Arc::new(source),
            file,
        })
    }

    /// Such as `n1 is db0, n2 is db1`. `None` if no machine has a name of the user's.
    pub fn host_names(&self) -> Option<String> {
        let all = self.file.machines.iter().zip(&self.file.hosts);
        let renamed = all.filter(|(role, host)| role.to_string() != host.names[0]);
        let clauses =
            Vec::from_iter(renamed.map(|(role, host)| format!("{role} is {}", host.names[0])));
        (!clauses.is_empty()).then(|| clauses.join(", "))
    }

    pub fn plan_of_seed(&self, seed: u64, profile: Profile) -> Plan {
        Plan {
            scenario: self.name.to_owned(),
            cluster_file: Some(self.source.clone()),
            ..generate::plan_of_seed(&self.file, seed, profile)
        }
    }
}

/// The programs of a cluster as a [`Subject`], with the settings that only real programs follow.
#[derive(Debug, Clone)]
pub struct Programs {
    cluster: Arc<Cluster>,
    settings: RunSettings,
}

impl Programs {
    pub fn of(cluster: &Arc<Cluster>) -> Self {
        Programs {
            cluster: cluster.clone(),
            settings: RunSettings::default(),
        }
    }

    pub fn halting(mut self, halt: Halt) -> Self {
        self.settings.halt = halt;
        self
    }

    /// Which of several failures of a run is its verdict. `None` leaves that to the run.
    pub fn focused(mut self, focus: Option<Focus>) -> Self {
        self.settings.focus = focus;
        self
    }

    /// A run with several failures gives this verdict, if one of them has it.
    pub fn expecting(self, verdict: Verdict) -> Self {
        match verdict {
            Verdict::Fail(invariant) => self.focused(Some(Focus::Invariant(invariant))),
            _ => self,
        }
    }

    /// For the explanation of a run that has failed. If it `seeks_cause`, that takes further runs.
    pub fn for_failure(mut self, seeks_cause: bool) -> Self {
        self.settings.is_failure_confirmed = true;
        self.settings.skips_cause = !seeks_cause;
        self
    }

    /// A runner like `runner`, for these programs with changed settings.
    fn rerun(&self, runner: &Runner, change: impl FnOnce(&mut RunSettings)) -> Runner {
        let mut changed = self.clone();
        change(&mut changed.settings);
        runner.clone().with_subject(Arc::new(changed))
    }
}

impl Subject for Programs {
    fn run(
        &self,
        runner: &Runner,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> RunReport {
        let machines = &self.cluster.machines;
        machines.run(runner, &self.settings, plan, options, sink)
    }

    fn is_external(&self) -> bool {
        true
    }

    fn budgets(&self) -> &'static Budgets {
        &BUDGETS
    }

    fn is_sample(&self, number: u64) -> bool {
        number.is_multiple_of(RUNS_PER_SAMPLE)
    }

    fn repeating_failure(&self, runner: &Runner) -> Runner {
        self.rerun(runner, |settings| settings.is_failure_confirmed = true)
    }

    fn explain(&self, runner: &Runner, failed: &RunReport) -> Option<Account> {
        let syncing = &|place| self.rerun(runner, |settings| settings.synced_place = Some(place));
        let reruns = Reruns { runner, syncing };
        explain::account(failed, (!self.settings.skips_cause).then_some(&reruns))
    }

    fn complete_document(
        &self,
        outcome: &RunReport,
        story: Option<&Story>,
        run: &mut Value,
        events: &mut Vec<Value>,
    ) {
        explain::complete_document(outcome, story, run, events);
    }
}
