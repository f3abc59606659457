//! The released runner. It holds the section `node`, which the released plan lacks.

use std::ops::ControlFlow;
use std::time::Duration;

use serde_json::Value;

use super::plan::{FullPlan, Plan};
use super::report::RunReport;
use super::shrink::Shrunk;
use crate::campaign::seeds::Source;
use crate::execute::Difference;
use crate::execute::subject::Subject;
use crate::execute::watchdog::CALL_MAX;
use crate::model::fault_model::UnnoticedLoss;
use crate::model::memory::RunMemory;
use crate::model::mutants::MutantInfo;
use crate::model::plan::NodeSetup;
use crate::model::protocol::Protocol;
use crate::model::run_options::{Detail, RunOptions};
use crate::model::verdict::Verdict;
use crate::model::{self, Outcome};

/// Runs plans with the members of one protocol, and one seeded bug or none.
#[derive(Debug, Clone, Copy)]
pub struct Runner {
    protocol: &'static Protocol,
    mutant: Option<&'static MutantInfo>,
    memory: RunMemory,
    jobs: usize,
    is_interrupted: fn() -> bool,
    node: NodeSetup,
}

impl Runner {
    /// For the protocol of this program: the engine, unless `run::set_protocol` was called.
    pub fn new(mutant: Option<&'static MutantInfo>) -> Self {
        Runner::of(&crate::execute::Runner::new(mutant), NodeSetup::default())
    }

    /// The number of threads. No result depends on it.
    pub fn jobs(self, jobs: usize) -> Self {
        Runner::of(&self.inner().jobs(jobs), self.node)
    }

    /// No further run is started once this returns true.
    pub fn until(self, is_interrupted: fn() -> bool) -> Self {
        Runner {
            is_interrupted,
            ..self
        }
    }

    /// Takes over what `plan` has beyond its base. Each [`Plan`] is then run, shrunk and explained
    /// together with that.
    pub fn for_plan(self, plan: &FullPlan) -> Self {
        Runner {
            node: plan.node,
            ..self
        }
    }

    /// The whole plan that this runner carries out for `base`.
    pub fn full_plan(&self, base: &Plan) -> FullPlan {
        let (base, node) = (base.clone(), self.node);
        FullPlan { base, node }
    }

    /// Carries out a plan on a thread of its own. `options` says which bug is seeded.
    pub fn run_with(&self, plan: &Plan, options: RunOptions) -> RunReport {
        self.inner().run_with(&self.plan(plan), options).into()
    }

    /// Runs the plan with its trace, and explains the run.
    pub fn explain(&self, plan: &Plan, replay: String) -> Explained {
        self.inner().explain(&self.plan(plan), replay).into()
    }

    /// `report` must include the trace.
    pub fn explain_report(&self, report: RunReport, replay: String) -> Explained {
        let report = outcome(report, self.node);
        self.inner().explain_report(report, replay).into()
    }

    /// Resets the keys of the section `node`, if the run fails in the same way without them.
    pub fn simplest(
        self,
        failed: RunReport,
        others: &[(Option<&'static MutantInfo>, Verdict)],
    ) -> (Runner, RunReport) {
        let simplest = self.inner().simplest(self.with_rule(failed), others);
        let node = simplest.resolved.node;
        (Runner { node, ..self }, simplest.into())
    }

    /// Shrinks the plan of a failed run, trying at most `budget` candidates. A candidate must fail
    /// in the same way, and give each verdict of `others` with its seeded bug.
    pub fn smallest(
        &self,
        failed: RunReport,
        others: &[(Option<&'static MutantInfo>, Verdict)],
        budget: u64,
        on_progress: impl FnMut(usize),
    ) -> Shrunk {
        let failed = self.with_rule(failed);
        self.inner()
            .smallest(failed, others, budget, on_progress)
            .into()
    }

    /// Runs `plan_of(0)`, `plan_of(1)` and so on, and hands each run to `take` in that order.
    /// `repeat` is called for each run, on its thread: see [`Runner::spot_check`].
    pub fn campaign_of_full_plans<E: Send>(
        &self,
        runs: Option<u64>,
        time: Option<Duration>,
        plan_of: impl Fn(u64) -> Result<(&'static str, FullPlan), E> + Sync,
        repeat: impl Fn(&Plan, &SeedRun) -> Result<Option<Difference>, E> + Sync,
        mut take: impl FnMut(SeedRun) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        self.inner().campaign_with_searches(
            &[],
            runs,
            time,
            |number| plan_of(number).map(|(name, it)| (name, Source::Plan(Box::new(it.into())))),
            |plan, run| repeat(&plan.clone().into(), &run.into()),
            |run| take((&run).into()),
        )
    }

    /// [`Runner::campaign_of_full_plans`] for plans that have only a base.
    pub fn campaign<E: Send>(
        &self,
        runs: Option<u64>,
        time: Option<Duration>,
        plan_of: impl Fn(u64) -> Result<(&'static str, Plan), E> + Sync,
        repeat: impl Fn(&Plan, &SeedRun) -> Result<Option<Difference>, E> + Sync,
        take: impl FnMut(SeedRun) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let plan_of = |number| plan_of(number).map(|(name, plan)| (name, self.full_plan(&plan)));
        self.campaign_of_full_plans(runs, time, plan_of, repeat, take)
    }

    /// Repeats the run in this process if it failed, or is one of the first of a user's protocol.
    pub fn spot_check(&self, plan: &Plan, run: &SeedRun) -> Option<Difference> {
        self.inner().spot_check(&run.runner.plan(plan), &run.into())
    }

    /// Compares a run with its repetition. `again` repeats it with this much of a trace, and returns
    /// the [`fingerprint`] and the trace.
    pub fn compare<E>(
        &self,
        plan: &Plan,
        report: &RunReport,
        again: impl Fn(Option<Detail>) -> Result<(String, String), E>,
    ) -> Result<Option<Difference>, E> {
        let report = report.clone().into();
        self.inner().compare(&self.plan(plan), &report, again)
    }

    /// The released runner is `Copy`, so it can't hold the runner that it stands for.
    fn of(inner: &crate::execute::Runner, node: NodeSetup) -> Self {
        let Subject::Protocol(protocol) = inner.subject else {
            unreachable!("the released API runs only protocols");
        };
        Runner {
            protocol,
            mutant: inner.mutant,
            memory: inner.memory,
            jobs: inner.jobs,
            is_interrupted: inner.is_interrupted,
            node,
        }
    }

    fn inner(&self) -> crate::execute::Runner {
        crate::execute::Runner {
            subject: Subject::Protocol(self.protocol),
            deadline_us: None,
            collects_states: false,
            mutant: self.mutant,
            memory: self.memory,
            jobs: self.jobs,
            is_interrupted: self.is_interrupted,
        }
    }

    fn plan(&self, base: &Plan) -> model::Plan {
        self.full_plan(base).into()
    }

    /// Shrinking must keep the rule, which a released report lacks. A repetition of the run names it.
    fn with_rule(&self, failed: RunReport) -> Outcome {
        let mut failed = outcome(failed, self.node);
        if let Some(found) = &mut failed.violation
            && let Some(rule) = self.inner().run(&failed.resolved).rule()
            && rule.invariant() == found.rule.invariant()
            && rule.breaks_expectation() == found.rule.breaks_expectation()
        {
            found.rule = rule;
        }
        failed
    }
}

fn outcome(report: RunReport, node: NodeSetup) -> Outcome {
    let mut outcome = Outcome::from(report);
    outcome.resolved.node = node;
    outcome
}

/// The values in which two runs of a seed must agree.
pub fn fingerprint(report: &RunReport) -> String {
    crate::execute::fingerprint(&report.clone().into())
}

/// The run of one seed.
#[derive(Debug)]
#[non_exhaustive]
pub struct SeedRun {
    /// Its number in the campaign, from 0.
    pub number: u64,
    pub scenario: &'static str,
    pub seed: u64,
    pub report: RunReport,
    /// The one that repeats it: see [`Runner::for_plan`].
    pub runner: Runner,
    pub wall: Duration,
    /// How the second run differed.
    pub difference: Option<Difference>,
    /// Its plan depends on earlier runs, and can't be drawn from `seed`.
    pub is_of_a_search: bool,
}

impl SeedRun {
    /// A broken invariant takes precedence over a second run that differed.
    pub fn verdict(&self) -> Verdict {
        match self.report.verdict {
            fail @ Verdict::Fail(_) => fail,
            _ if self.difference.is_some() => Verdict::Nondeterministic,
            verdict => verdict,
        }
    }

    /// See [`RunReport::outside_fault_model`]. A second run that differed takes precedence.
    pub fn outside_fault_model(&self) -> Option<UnnoticedLoss> {
        let cause = self.report.outside_fault_model();
        cause.filter(|_| self.difference.is_none())
    }

    /// False if the watchdog had to give the run up: each repetition would take as long.
    pub fn can_be_repeated(&self) -> bool {
        self.report.events > 0 || self.wall < CALL_MAX
    }
}

impl From<&crate::execute::SeedRun> for SeedRun {
    fn from(it: &crate::execute::SeedRun) -> Self {
        Self {
            number: it.number,
            scenario: it.scenario,
            seed: it.seed,
            wall: it.wall,
            is_of_a_search: it.is_of_a_search,
            difference: it.difference.as_ref().map(copy_of),
            report: it.report.clone().into(),
            runner: Runner::of(&it.runner, it.report.resolved.node),
        }
    }
}

impl From<&SeedRun> for crate::execute::SeedRun {
    fn from(it: &SeedRun) -> Self {
        Self {
            number: it.number,
            scenario: it.scenario,
            seed: it.seed,
            wall: it.wall,
            is_of_a_search: it.is_of_a_search,
            difference: it.difference.as_ref().map(copy_of),
            report: outcome(it.report.clone(), it.runner.node),
            runner: it.runner.inner(),
        }
    }
}

fn copy_of(it: &Difference) -> Difference {
    Difference {
        first: it.first.clone(),
        second: it.second.clone(),
        event: it.event.clone(),
    }
}

/// A run with its trace and, if it failed, the explanation.
#[derive(Debug)]
pub struct Explained {
    pub report: RunReport,
    /// The command that repeats the run.
    pub replay: String,
    original: crate::explain::Explained,
}

impl From<crate::explain::Explained> for Explained {
    fn from(it: crate::explain::Explained) -> Self {
        Self {
            report: it.report.clone().into(),
            replay: it.replay.clone(),
            original: it,
        }
    }
}

impl Explained {
    /// The finding and its story, with an empty line after each; empty for a pass.
    pub fn text(&self) -> Vec<String> {
        self.current().text()
    }

    /// The document that `docs/internals/events.md` describes.
    pub fn document(&self) -> Value {
        self.current().document()
    }

    /// The HTML report of `document`, the result of [`Explained::document`].
    pub fn html(&self, document: &Value) -> String {
        self.current().html(document)
    }

    /// The caller may have changed the public fields.
    fn current(&self) -> crate::explain::Explained {
        let mut current = self.original.clone();
        current.report = outcome(self.report.clone(), current.report.resolved.node);
        current.replay.clone_from(&self.replay);
        current
    }
}
