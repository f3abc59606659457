//! Carries out one plan, with the right kind of members.

use std::sync::Arc;

use super::subject::{Budgets, ExternalSubject, Subject};
use crate::execute::engine::ENGINE;
use crate::execute::protocol::run_cluster;
use crate::execute::single;
use crate::execute::watchdog::{self, RealIo, run_fresh};
use crate::model::memory::{RunMemory, TraceSink};
use crate::model::mutants::MutantInfo;
use crate::model::protocol::{self, Protocol};
use crate::model::report::Refusal;
use crate::model::run::{Detail, RunOptions};
use crate::model::{Plan, RunReport};

/// Runs plans on one subject, with one seeded bug or none.
#[derive(Debug, Clone)]
pub struct Runner {
    pub(crate) subject: Subject,
    /// Within which a healthy majority of a user's members must answer.
    pub(crate) deadline_us: Option<u64>,
    /// Whether an outcome has the abstract states that its run has reached.
    pub(crate) collects_states: bool,
    pub(crate) mutant: Option<&'static MutantInfo>,
    pub memory: RunMemory,
    pub(crate) jobs: usize,
    pub is_interrupted: fn() -> bool,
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

    /// These members take the place of the protocol.
    pub fn for_external(mut self, subject: Arc<dyn ExternalSubject>) -> Self {
        self.subject = Subject::External(subject);
        self
    }

    pub fn external(&self) -> Option<&dyn ExternalSubject> {
        match &self.subject {
            Subject::Protocol(_) => None,
            Subject::External(subject) => Some(&**subject),
        }
    }

    pub fn budgets(&self) -> &'static Budgets {
        self.subject.budgets()
    }

    /// The number of threads. No result depends on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = jobs.max(1);
        self
    }

    /// No further run is started once this returns true, and a run of external members is given up.
    pub fn until(mut self, is_interrupted: fn() -> bool) -> Self {
        self.is_interrupted = is_interrupted;
        self
    }

    pub fn options(&self) -> RunOptions {
        RunOptions::with_mutant(self.mutant)
    }

    /// Carries out a plan on a thread of its own. `options` says which bug is seeded.
    pub fn run_with(&self, plan: &Plan, options: RunOptions) -> RunReport {
        let runner = self.clone();
        let run =
            move |plan: &Plan, options: &RunOptions, _: &TraceSink| runner.run_here(plan, options);
        run_fresh(run, plan, options, self.real_io(), &mut |_| {})
            .unwrap_or_else(|why| self.given_up(plan, why))
    }

    /// Like [`Runner::run_with`], but the outcome of a long run has only the end of its trace.
    /// `on_text` gets the text before that, piece by piece.
    pub fn run_bounded(
        &self,
        plan: &Plan,
        options: RunOptions,
        mut on_text: impl FnMut(&str),
    ) -> RunReport {
        let runner = self.clone();
        let run = move |plan: &Plan, options: &RunOptions, sink: &TraceSink| {
            runner.execute(plan, options, Some(sink))
        };
        run_fresh(run, plan, options, self.real_io(), &mut on_text)
            .unwrap_or_else(|why| self.given_up(plan, why))
    }

    fn real_io(&self) -> RealIo {
        match self.subject {
            Subject::Protocol(protocol) if !protocol.allows_real_io => RealIo::Refused,
            _ => RealIo::Allowed,
        }
    }

    /// The outcome of a run that has panicked or hung. External members run in processes of their own, so
    /// they can't be the cause.
    fn given_up(&self, plan: &Plan, why: String) -> RunReport {
        match self.subject {
            Subject::Protocol(_) => watchdog::failed(plan, why),
            Subject::External(_) => {
                let why = format!("the simulation was given up: {why}");
                RunReport::refused(plan.clone(), Refusal::of_setup(why, Vec::new()))
            }
        }
    }

    /// Repeats a `bounded` run that has dropped events, if all of them fit into the limit on memory. An
    /// explanation and an export need them, but most long runs need neither.
    pub fn with_all_events(
        &self,
        plan: &Plan,
        options: RunOptions,
        bounded: &RunReport,
    ) -> Option<RunReport> {
        let memory = self.memory.for_whole_trace();
        let trace = bounded.walkthrough.as_ref()?;
        (bounded.omitted_events() > 0 && trace.whole_bytes_min() <= memory.trace_bytes_max()).then(
            || {
                Runner {
                    memory,
                    ..self.clone()
                }
                .run_bounded(plan, options, |_| {})
            },
        )
    }

    /// The run is reproducible only on a new thread, because std seeds its hash maps per thread.
    pub fn run_here(&self, plan: &Plan, options: &RunOptions) -> RunReport {
        self.execute(plan, options, None)
    }

    fn execute(&self, plan: &Plan, options: &RunOptions, sink: Option<&TraceSink>) -> RunReport {
        match &self.subject {
            Subject::External(subject) => subject.run(self, plan, options, sink),
            Subject::Protocol(_) if plan.external != Default::default() => {
                let why = "the section `programs` needs a cluster file".to_owned();
                RunReport::refused(plan.clone(), Refusal::of_setup(why, Vec::new()))
            }
            Subject::Protocol(protocol) if plan.is_for_a_store() && !protocol.is_foreign => {
                single::run_store(plan, options)
            }
            Subject::Protocol(protocol) => {
                assert!(plan.cluster_file.is_none(), "the plan needs its cluster");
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

    pub fn run(&self, plan: &Plan) -> RunReport {
        self.run_with(plan, self.options())
    }

    pub(crate) fn traced(&self, plan: &Plan, detail: Detail) -> RunReport {
        self.run_with(plan, self.options().traced(detail))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::model::story::{Account, Story};
    use crate::model::verdict::Verdict;

    #[derive(Debug)]
    struct Panicking;

    impl ExternalSubject for Panicking {
        fn run(&self, _: &Runner, _: &Plan, _: &RunOptions, _: Option<&TraceSink>) -> RunReport {
            panic!("no machine")
        }

        fn budgets(&self) -> &'static Budgets {
            Runner::new(None).budgets()
        }

        fn is_sample(&self, _: u64) -> bool {
            false
        }

        fn repeating_failure(&self, runner: &Runner) -> Runner {
            runner.clone()
        }

        fn explain(&self, _: &Runner, _: &RunReport) -> Option<Account> {
            None
        }

        fn complete_document(
            &self,
            _: &RunReport,
            _: Option<&Story>,
            _: &mut Value,
            _: &mut Vec<Value>,
        ) {
        }
    }

    #[test]
    fn a_panic_of_the_simulator_is_no_verdict_on_external_members() {
        let runner = Runner::new(None).for_external(Arc::new(Panicking));
        let outcome = runner.run(&Plan::default());
        assert_eq!(outcome.verdict, Verdict::Vacuous);
        assert!(outcome.refusal.unwrap().to_string().contains("no machine"));
    }
}
