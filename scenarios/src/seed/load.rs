//! Loads the plan for `replay`, `shrink` and `keep`. Their argument is a seed to generate it from,
//! the path of a seed file, or a whole seed file packed into one word.

use std::path::PathBuf;
use std::sync::Arc;

use afterimage_cluster::{Cluster, Halt};
use afterimage_disk::disk::Profile;
use afterimage_sim::execute::Runner;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::search::Search;

use super::file::{self, PlanFile};
use crate::cli::{ClusterOption, Consent, Seed, SeedOrFile};
use crate::cluster;
use crate::cluster::stored::Images;
use crate::error::Error;
use crate::subject::{self, SCENARIOS, plan_of_seed};

/// A plan to run, and where it came from.
pub struct LoadedPlan {
    pub plan: Plan,
    pub cluster: Option<Arc<Cluster>>,
    pub seed: Seed,
    pub file: Option<PathBuf>,
    /// The seed file's description, and the verdicts that it expects. Both are empty for a seed.
    pub about: String,
    pub expect: Vec<Expectation>,
    /// The file's expectations instead, if `--profile` has replaced the profile that they hold for.
    pub expect_on_own_profile: Vec<Expectation>,
    /// See [`PlanFile`].
    pub is_hand_written: bool,
}

impl LoadedPlan {
    /// The runner with the plan's members.
    pub fn runner(&self, mutant: Option<&'static MutantInfo>) -> Runner {
        self.halting_runner(mutant, Halt::default())
    }

    /// Only real programs can halt.
    pub fn halting_runner(&self, mutant: Option<&'static MutantInfo>, halt: Halt) -> Runner {
        let runner = subject::runner_for(self.cluster.as_ref(), mutant, |programs| {
            let programs = programs.halting(halt);
            match self.expect.first() {
                Some(expected) => programs.expecting(expected.verdict),
                None => programs,
            }
        });
        runner.until(crate::interrupt::requested)
    }
}

/// `scenario` and `profile` are `--scenario` and `--profile`. With a seed file, the scenario must
/// match the file's, and the profile overrides the file's.
pub fn load_plan(
    source: &SeedOrFile,
    scenario: Option<&str>,
    profile: Option<Profile>,
    programs: &ClusterOption,
) -> Result<LoadedPlan, Error> {
    let consent = programs.trust.consent();
    let of_named = if programs.is_from_log {
        consent
    } else {
        Consent::Named
    };
    let named = programs
        .file
        .as_ref()
        .map(|path| cluster::load(path, of_named))
        .transpose()?;
    let (
        PlanFile {
            mut file,
            cluster,
            is_hand_written,
        },
        path,
    ) = match source {
        SeedOrFile::File(path) => (
            file::read(path, named.as_ref(), consent, Images::Recorded)?,
            Some(path.clone()),
        ),
        SeedOrFile::Packed(word) => (file::unpack(word, named.as_ref(), consent)?, None),
        SeedOrFile::Seed(seed) => {
            let scenario = scenario.unwrap_or(SCENARIOS[0].name);
            let (profile, unbounded) = (
                profile.unwrap_or(file::default_profile(named.is_some())),
                false,
            );
            return Ok(LoadedPlan {
                plan: match &named {
                    Some(cluster) => cluster.plan_of_seed(seed.value(), profile),
                    None => draw(scenario, seed.value(), profile, unbounded)?,
                },
                cluster: named,
                seed: seed.clone(),
                file: None,
                about: String::new(),
                expect: Vec::new(),
                expect_on_own_profile: Vec::new(),
                is_hand_written: false,
            });
        }
    };
    if let Some(asked) = scenario.filter(|asked| *asked != file.plan.scenario) {
        return Err(Error::OtherScenario {
            of: file.plan.scenario,
            asked: asked.to_owned(),
        });
    }
    let mut expect_on_own_profile = Vec::new();
    if let Some(other) = profile.filter(|asked| *asked != file.plan.disk.profile) {
        file.plan.disk.profile = other;
        // The expected verdicts hold only for the file's own profile.
        expect_on_own_profile.append(&mut file.expect);
    }
    Ok(LoadedPlan {
        seed: Seed::Number(file.plan.seed),
        plan: file.plan,
        cluster,
        file: path,
        about: file.about,
        expect: file.expect,
        expect_on_own_profile,
        is_hand_written,
    })
}

/// Generates the plan of a seed. `unbounded` lets any number of disks go bad.
pub fn draw(scenario: &str, seed: u64, profile: Profile, unbounded: bool) -> Result<Plan, Error> {
    if Search::named(subject::get(), scenario, seed, profile, unbounded).is_some() {
        let what =
            "a plan of a search depends on the runs before it; give its file instead of a seed";
        return Err(Error::Generate(what.to_owned()));
    }
    let drawn = plan_of_seed(scenario, seed, unbounded);
    let mut plan = drawn.map_err(|error| Error::Generate(error.to_string()))?;
    plan.disk.profile = profile;
    Ok(plan)
}
