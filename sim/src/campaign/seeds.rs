//! Runs the seeds of a campaign, and compares a run with its repetition.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use crate::execute::{Difference, Runner, SeedRun, fingerprint, pool};
use crate::model::report::Refusal;
use crate::model::run::Detail;
use crate::model::trace::first_difference;
use crate::model::verdict::Verdict;
use crate::model::{Plan, RunReport};
use crate::search::Search;

/// Where the plan of a run comes from.
pub enum Source<'a> {
    Plan(Box<Plan>),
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

impl Runner {
    /// Runs the plans of `source_of(0)`, `source_of(1)` and so on. Hands each run to `take` in that
    /// order, whatever the number of threads. Ends at `Break` or an error, after `runs` runs, when
    /// `time` is up, or when interrupted. Runs under way are finished, unless they are of
    /// external members and a signal has come.
    ///
    /// `repeat` is called for each run, on its thread: see [`Runner::spot_check`].
    #[allow(clippy::disallowed_methods)] // The limit is in real time, and no run reads it.
    pub fn campaign_with_searches<'a, E: Send>(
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
                    (search.plan(nth), Some(seed), Some((search, nth)))
                }
            };
            let Some(plan) = plan else { return Ok(None) };
            let began = Instant::now();
            let collects_states = search.is_some();
            let report = Runner {
                collects_states,
                ..self.clone()
            }
            .run(&plan);
            if matches!(report.refusal, Some(Refusal::Interrupted)) {
                return Ok(None);
            }
            let mut run = SeedRun {
                number,
                scenario,
                seed: seed.unwrap_or(plan.seed),
                report,
                runner: self.clone(),
                wall: began.elapsed(),
                difference: None,
                is_of_a_search: search.is_some(),
            };
            // A repetition that a signal has cut short differs for that reason alone.
            let is_cut_short = || self.subject.is_external() && (self.is_interrupted)();
            run.difference = repeat(&plan, &run)?.filter(|_| !is_cut_short());
            std::mem::forget(unwinding);
            Ok(Some((run, search)))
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
                    Ok(Some((run, search))) => {
                        search.inspect(|(search, nth)| search.learn(*nth, &run));
                        take(run)
                    }
                    // It was interrupted, or a later run has closed its search and will bring the reason.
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

    /// Repeats the run in this process if it failed, or is in the sample of its subject.
    pub fn spot_check(&self, plan: &Plan, run: &SeedRun) -> Option<Difference> {
        let is_sample = self.subject.is_sample(run.number) && run.report.refusal.is_none();
        let has_failed = matches!(run.report.verdict, Verdict::Fail(_));
        if !(is_sample || has_failed) || !run.can_be_repeated() {
            return None;
        }
        let repeating = if has_failed {
            run.runner.subject.repeating_failure(&run.runner)
        } else {
            run.runner.clone()
        };
        let Ok(difference) = repeating.compare(plan, &run.report, |trace| {
            let mut options = self.options();
            options.trace = trace;
            let again = repeating.run_with(plan, options);
            Ok::<_, !>((fingerprint(&again), again.trace.unwrap_or_default()))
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
