//! Carries out one plan, with the right kind of members.

use std::sync::Arc;

use super::subject::{Budgets, Subject};
use crate::execute::watchdog::{self, RealIo, run_fresh};
use crate::model::memory::{RunMemory, TraceSink};
use crate::model::mutants::MutantInfo;
use crate::model::report::Refusal;
use crate::model::run::{Detail, RunOptions};
use crate::model::{Plan, RunReport};

/// Runs plans on one subject, with one seeded bug or none.
#[derive(Debug, Clone)]
pub struct Runner {
    pub(crate) subject: Arc<dyn Subject>,
    pub(crate) collects_states: bool,
    pub mutant: Option<&'static MutantInfo>,
    pub memory: RunMemory,
    pub jobs: usize,
    pub is_interrupted: fn() -> bool,
}

impl Runner {
    pub fn new(subject: Arc<dyn Subject>, mutant: Option<&'static MutantInfo>) -> Self {
        Runner {
            subject,
            collects_states: false,
            mutant,
            memory: RunMemory::from_env().unwrap_or_else(|error| panic!("{error}")),
            jobs: 1,
            is_interrupted: || false,
        }
    }

    /// The same settings for another subject.
    pub fn with_subject(mut self, subject: Arc<dyn Subject>) -> Self {
        self.subject = subject;
        self
    }

    pub fn subject(&self) -> &dyn Subject {
        &*self.subject
    }

    /// Whether a report must have the abstract states that its run has reached, for a search.
    pub fn collects_states(&self) -> bool {
        self.collects_states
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
        if self.subject.allows_real_io() {
            RealIo::Allowed
        } else {
            RealIo::Refused
        }
    }

    /// The outcome of a run that has panicked or hung. External members run in processes of their own, so
    /// they can't be the cause.
    fn given_up(&self, plan: &Plan, why: String) -> RunReport {
        if !self.subject.is_external() {
            return watchdog::failed(plan, why);
        }
        let why = format!("the simulation was given up: {why}");
        RunReport::refused(plan.clone(), Refusal::of_setup(why, Vec::new()))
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
        if !self.subject.is_external() && plan.external != Default::default() {
            let why = "the section `programs` needs a cluster file".to_owned();
            return RunReport::refused(plan.clone(), Refusal::of_setup(why, Vec::new()));
        }
        self.subject.run(self, plan, options, sink)
    }

    pub fn run(&self, plan: &Plan) -> RunReport {
        self.run_with(plan, self.options())
    }

    pub fn traced(&self, plan: &Plan, detail: Detail) -> RunReport {
        self.run_with(plan, self.options().traced(detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::verdict::Verdict;

    #[derive(Debug)]
    struct Panicking;

    impl Subject for Panicking {
        fn run(&self, _: &Runner, _: &Plan, _: &RunOptions, _: Option<&TraceSink>) -> RunReport {
            panic!("no machine")
        }

        fn is_external(&self) -> bool {
            true
        }
    }

    #[test]
    fn a_panic_of_the_simulator_is_no_verdict_on_external_members() {
        let runner = Runner::new(Arc::new(Panicking), None);
        let outcome = runner.run(&Plan::default());
        assert_eq!(outcome.verdict, Verdict::Vacuous);
        assert!(outcome.refusal.unwrap().to_string().contains("no machine"));
    }
}
