//! Carries out one plan, with the right kind of members.

use super::subject::{Budgets, Subject};
use crate::execute::engine::ENGINE;
use crate::execute::programs::run_programs;
use crate::execute::protocol::run_cluster;
use crate::execute::single;
use crate::execute::watchdog::{self, run_fresh};
use crate::model::memory::{RunMemory, TraceSink};
use crate::model::mutants::MutantInfo;
use crate::model::node_files::Halt;
use crate::model::outcome::Refusal;
use crate::model::programs::ProgramCluster;
use crate::model::protocol::{self, Protocol};
use crate::model::run_options::{Detail, RunOptions};
use crate::model::{Outcome, Plan};

/// Runs plans on one subject, with one seeded bug or none.
#[derive(Debug, Clone, Copy)]
pub struct Runner {
    pub(crate) subject: Subject,
    /// Within which a healthy majority of a user's members must answer.
    pub(crate) deadline_us: Option<u64>,
    /// Whether an outcome has the abstract states that its run has reached.
    pub(crate) collects_states: bool,
    pub(crate) mutant: Option<&'static MutantInfo>,
    pub(crate) memory: RunMemory,
    pub(crate) jobs: usize,
    pub(crate) is_interrupted: fn() -> bool,
    pub(crate) halt: Halt,
    /// In a run of programs, a sync follows each operation of this site.
    pub(crate) synced_site: Option<u64>,
    /// A run without faults has shown that no mistake of a client explains the failure of these programs.
    pub(crate) is_failure_confirmed: bool,
    /// Whether the explanation of a failure of programs may take further runs.
    pub(crate) seeks_cause: bool,
}

impl Runner {
    /// For the protocol of this program: the engine, unless `run::set_protocol` was called.
    pub fn new(mutant: Option<&'static MutantInfo>) -> Self {
        Runner {
            subject: Subject::Protocol(protocol::custom().unwrap_or(&ENGINE)),
            deadline_us: None,
            collects_states: false,
            mutant,
            memory: RunMemory::from_env().unwrap_or_else(|error| panic!("{error}")),
            jobs: 1,
            is_interrupted: || false,
            halt: Halt::default(),
            synced_site: None,
            is_failure_confirmed: false,
            seeks_cause: true,
        }
    }

    pub(crate) fn of(
        protocol: &'static Protocol,
        mutant: Option<&'static MutantInfo>,
        deadline_us: Option<u64>,
    ) -> Self {
        Runner {
            subject: Subject::Protocol(protocol),
            deadline_us,
            ..Runner::new(mutant)
        }
    }

    /// If there is a `cluster`, its programs take the place of the protocol.
    pub fn for_programs(mut self, cluster: Option<&'static ProgramCluster>) -> Self {
        self.subject = cluster.map_or(self.subject, Subject::Programs);
        self
    }

    pub fn budgets(&self) -> &'static Budgets {
        self.subject.budgets()
    }

    /// The number of threads. No result depends on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = jobs.max(1);
        self
    }

    /// No further run is started once this returns true, and a run of programs is given up.
    pub fn until(mut self, is_interrupted: fn() -> bool) -> Self {
        self.is_interrupted = is_interrupted;
        self
    }

    /// Only a run of programs follows it.
    pub fn halting(mut self, halt: Halt) -> Self {
        self.halt = halt;
        self
    }

    /// For the explanation of a run that has failed. Only a run of programs follows `seeks_cause`.
    pub fn for_failure(mut self, seeks_cause: bool) -> Self {
        self.is_failure_confirmed = true;
        self.seeks_cause = seeks_cause;
        self
    }

    pub(crate) fn options(&self) -> RunOptions {
        RunOptions::with_mutant(self.mutant)
    }

    /// Carries out a plan on a thread of its own. `options` says which bug is seeded.
    pub fn run_with(&self, plan: &Plan, options: RunOptions) -> Outcome {
        let runner = *self;
        let run =
            move |plan: &Plan, options: &RunOptions, _: &TraceSink| runner.run_here(plan, options);
        run_fresh(run, plan, options, &mut |_| {}).unwrap_or_else(|why| self.given_up(plan, why))
    }

    /// Like [`Runner::run_with`], but the outcome of a long run has only the end of its trace.
    /// `on_text` gets the text before that, piece by piece.
    pub fn run_bounded(
        &self,
        plan: &Plan,
        options: RunOptions,
        mut on_text: impl FnMut(&str),
    ) -> Outcome {
        let runner = *self;
        let run = move |plan: &Plan, options: &RunOptions, sink: &TraceSink| {
            runner.execute(plan, options, Some(sink))
        };
        run_fresh(run, plan, options, &mut on_text).unwrap_or_else(|why| self.given_up(plan, why))
    }

    /// The outcome of a run that has panicked or hung. Real programs run in processes of their own, so
    /// they can't be the cause.
    fn given_up(&self, plan: &Plan, why: String) -> Outcome {
        match self.subject {
            Subject::Protocol(_) => watchdog::failed(plan, why),
            Subject::Programs(_) => {
                let why = format!("the simulation was given up: {why}");
                Outcome::refused(plan.clone(), Refusal::of_setup(why, Vec::new()))
            }
        }
    }

    /// Repeats a `bounded` run that has dropped events, if all of them fit into the limit on memory. An
    /// explanation and an export need them, but most long runs need neither.
    pub fn with_all_events(
        &self,
        plan: &Plan,
        options: RunOptions,
        bounded: &Outcome,
    ) -> Option<Outcome> {
        let memory = self.memory.for_whole_trace();
        let trace = bounded.walkthrough.as_ref()?;
        (bounded.omitted_events() > 0 && trace.whole_bytes_min() <= memory.trace_bytes_max())
            .then(|| Runner { memory, ..*self }.run_bounded(plan, options, |_| {}))
    }

    /// The run is reproducible only on a new thread, because std seeds its hash maps per thread.
    pub fn run_here(&self, plan: &Plan, options: &RunOptions) -> Outcome {
        self.execute(plan, options, None)
    }

    fn execute(&self, plan: &Plan, options: &RunOptions, sink: Option<&TraceSink>) -> Outcome {
        match self.subject {
            Subject::Programs(cluster) => run_programs(cluster, plan, options, sink, self),
            Subject::Protocol(protocol) if plan.is_for_a_store() && !protocol.is_foreign => {
                single::run_store(plan, options)
            }
            Subject::Protocol(protocol) => {
                assert!(plan.cluster_file.is_none(), "the plan needs its programs");
                run_cluster(
                    protocol,
                    plan,
                    options,
                    self.deadline_us,
                    self.collects_states,
                    self.memory,
                    sink,
                )
            }
        }
    }

    pub(crate) fn run(&self, plan: &Plan) -> Outcome {
        self.run_with(plan, self.options())
    }

    pub(crate) fn traced(&self, plan: &Plan, detail: Detail) -> Outcome {
        self.run_with(plan, self.options().traced(detail))
    }
}
