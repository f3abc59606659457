//! Runs the seeds of a campaign, and compares a run with its repetition.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use super::{Runner, pool};
use crate::fault_model::UnnoticedLoss;
use crate::plan::{FullPlan, Plan};
use crate::report::RunReport;
use crate::run_options::Detail;
use crate::search::Search;
use crate::search::states::Reached;
use crate::trace::first_difference;
use crate::verdict::Verdict;
use crate::watchdog::CALL_MAX;

/// This many runs at the start of a campaign of a user's protocol are repeated.
const REPEATED_RUNS: u64 = 2;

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

/// Where the plan of a run comes from.
pub enum Source<'a> {
    Plan(Box<FullPlan>),
    /// A search's runs must come in the order of `nth`, from 0 and without gaps. `seed` only names
    /// the run.
    Search {
        search: &'a Search,
        nth: u64,
        seed: u64,
    },
}

/// When a campaign ends early, threads may wait for plans that its searches will never make.
struct CloseOnDrop<'a>(&'a [&'a Search]);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        for search in self.0 {
            search.close();
        }
    }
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

/// Two runs of a seed that were not the same.
#[derive(Debug)]
#[non_exhaustive]
pub struct Difference {
    /// The fingerprints of the two runs.
    pub first: String,
    pub second: String,
    /// The first event that differs, with the events before it.
    pub event: String,
}

/// The values in which two runs of a seed must agree.
pub fn fingerprint(report: &RunReport) -> String {
    let RunReport {
        verdict,
        digest,
        events,
        ..
    } = report;
    format!("{verdict} {digest:#018x} {events}")
}

impl Runner {
    /// Runs `plan_of(0)`, `plan_of(1)` and so on, each a scenario's name and a plan. Hands each run
    /// to `take` in that order, whatever the number of threads. Ends at `Break` or an error, after
    /// `runs` runs, when `time` is up, or when interrupted. Runs under way are always finished.
    ///
    /// `repeat` is called for each run, on its thread: see [`Runner::spot_check`].
    pub fn campaign_of_full_plans<E: Send>(
        &self,
        runs: Option<u64>,
        time: Option<Duration>,
        plan_of: impl Fn(u64) -> Result<(&'static str, FullPlan), E> + Sync,
        repeat: impl Fn(&Plan, &SeedRun) -> Result<Option<Difference>, E> + Sync,
        take: impl FnMut(SeedRun) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let source_of =
            |number| plan_of(number).map(|(name, plan)| (name, Source::Plan(Box::new(plan))));
        self.campaign_with_searches(&[], runs, time, source_of, repeat, take)
    }

    /// Like [`Runner::campaign_of_full_plans`], but a plan may come from one of the `searches`.
    #[allow(clippy::disallowed_methods)] // The limit is in real time, and no run reads it.
    pub(crate) fn campaign_with_searches<'a, E: Send>(
        &self,
        searches: &[&'a Search],
        runs: Option<u64>,
        time: Option<Duration>,
        source_of: impl Fn(u64) -> Result<(&'static str, Source<'a>), E> + Sync,
        repeat: impl Fn(&Plan, &SeedRun) -> Result<Option<Difference>, E> + Sync,
        mut take: impl FnMut(SeedRun) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let run_one = |number| {
            let unwinding = CloseOnDrop(searches);
            let (scenario, source) = source_of(number)?;
            let (plan, seed, search) = match source {
                Source::Plan(plan) => (Some(*plan), None, None),
                Source::Search { search, nth, seed } => {
                    (search.plan(nth), Some(seed), Some(search))
                }
            };
            let Some(plan) = plan else { return Ok(None) };
            let began = Instant::now();
            let (runner, plan) = (self.for_plan(&plan), plan.base);
            let (report, reached) = match search {
                Some(_) => runner.watched(&plan),
                None => (runner.run(&plan), Reached::default()),
            };
            let mut run = SeedRun {
                number,
                scenario,
                seed: seed.unwrap_or(plan.seed),
                report,
                runner,
                wall: began.elapsed(),
                difference: None,
                is_of_a_search: search.is_some(),
            };
            run.difference = repeat(&plan, &run)?;
            std::mem::forget(unwinding);
            Ok(Some((run, search, reached)))
        };
        let began = Instant::now();
        let stopped = pool::in_order(
            self.jobs,
            runs.unwrap_or(u64::MAX),
            || time.is_none_or(|time| began.elapsed() < time) && !(self.is_interrupted)(),
            run_one,
            |_, result| {
                let unwinding = CloseOnDrop(searches);
                let flow = match result {
                    Ok(Some((run, search, reached))) => {
                        search.inspect(|search| search.learn(&run, &reached));
                        take(run)
                    }
                    // Its search was closed by a later run, whose error or panic is still to come.
                    Ok(None) => Ok(ControlFlow::Continue(())),
                    Err(error) => Err(error),
                };
                if let Ok(ControlFlow::Continue(())) = flow {
                    std::mem::forget(unwinding);
                    return ControlFlow::Continue(());
                }
                ControlFlow::Break(flow.map(drop))
            },
        );
        stopped.unwrap_or(Ok(()))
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
        let is_early = !self.is_engine && run.number < REPEATED_RUNS;
        let has_failed = matches!(run.report.verdict, Verdict::Fail(_));
        if !(is_early || has_failed) || !run.can_be_repeated() {
            return None;
        }
        let Ok(difference) = run.runner.compare(plan, &run.report, |trace| {
            let mut options = self.options();
            options.trace = trace;
            let again = run.runner.run_with(plan, options);
            Ok::<_, Infallible>((fingerprint(&again), again.trace.unwrap_or_default()))
        });
        difference
    }

    /// Compares a run with its repetition. `again` repeats it with this much of a trace, and returns
    /// the [`fingerprint`] and the trace.
    pub fn compare<E>(
        &self,
        plan: &Plan,
        report: &RunReport,
        again: impl Fn(Option<Detail>) -> Result<(String, String), E>,
    ) -> Result<Option<Difference>, E> {
        let first = fingerprint(report);
        let (second, _) = again(None)?;
        if first == second {
            return Ok(None);
        }
        // Tracing is expensive, so both runs are repeated with a trace only now that they differ.
        let one = self.traced(plan, Detail::Everything).trace;
        let (_, other) = again(Some(Detail::Everything))?;
        let equal = "the traces of two more runs are equal: the difference comes and goes, or is \
                     in an event that a trace leaves out";
        let event = first_difference(&one.unwrap_or_default(), &other);
        Ok(Some(Difference {
            first,
            second,
            event: event.unwrap_or_else(|| equal.to_owned()),
        }))
    }
}
