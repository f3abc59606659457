//! Tests a cluster of your own protocol in an ordinary `#[test]`: runs many seeds, and shrinks the
//! first failure.

mod outcome;

use std::thread;

use xxhash_rust::xxh3::xxh3_64;

use self::outcome::REPLAY;
pub use self::outcome::{Campaigned, Failure};
use crate::member::Member;
use crate::parallel;
use crate::plan::{Plan, generate::generate_for};
use crate::report::RunReport;
use crate::run::{Detail, RunOptions, Safeguard};
use crate::shrink::{Tried, shrink};
use crate::trace::first_difference;
use crate::verdict::Verdict;
use crate::watchdog::{Run, run_fresh};
use crate::world;

/// This many seeds at the start, and any that fail, are run twice to check determinism.
const REPEATED_SEEDS: u64 = 2;
/// To shrink a failure, at most this many smaller plans are tried.
const SHRINK_RUNS_MAX: u64 = 300;

/// Runs a cluster of your members with one seed after another. Each seed draws its own faults:
/// power cuts in the middle of file operations, failing syncs, full disks, partitions, lost and
/// reordered messages.
///
/// ```no_run
/// # use afterimage_sim::member::Member;
/// # fn campaign<Register: Member>() {
/// use afterimage_sim::Campaign;
///
/// Campaign::new().seeds(500).run::<Register>().assert();
/// # }
/// ```
///
/// A failure is shrunk to the smallest plan that still breaks the same rule.
#[derive(Debug, Clone)]
pub struct Campaign {
    members: u32,
    first_seed: u64,
    seeds: u64,
    jobs: usize,
    mutant: Option<String>,
}

impl Default for Campaign {
    fn default() -> Self {
        Campaign::new()
    }
}

impl Campaign {
    /// Three members, 100 seeds, as many threads as there are cores.
    pub fn new() -> Self {
        Campaign {
            members: 3,
            first_seed: 1,
            seeds: 100,
            jobs: thread::available_parallelism().map_or(1, usize::from),
            mutant: None,
        }
    }

    /// # Panics
    ///
    /// With more than seven members: the plan of a failure could not be replayed from its text.
    #[track_caller]
    pub fn members(mut self, members: u32) -> Self {
        let most = crate::plan::NODES_MAX;
        assert!(
            u64::from(members) <= most,
            "a cluster has at most {most} members"
        );
        self.members = members.max(1);
        self
    }

    /// Derives the first seed from a text, for example so that each commit has seeds of its own.
    /// The first seed is 1 if this is not called, or if the text is empty.
    pub fn first_seed(mut self, text: &str) -> Self {
        if !text.is_empty() {
            // Half of the hash's range, so that the seeds after the first one fit into a `u64`.
            self.first_seed = xxh3_64(text.as_bytes()) >> 1;
        }
        self
    }

    /// The number of seeds.
    pub fn seeds(mut self, seeds: u64) -> Self {
        self.seeds = seeds;
        self
    }

    /// The number of threads. The result does not depend on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = jobs.max(1);
        self
    }

    /// Switches on one of the deliberate bugs in [`Member::MUTANTS`], to test that it is found.
    pub fn mutant(mut self, name: &str) -> Self {
        self.mutant = Some(name.to_owned());
        self
    }

    /// Runs the seeds, up to the first that fails. If the environment variable `AFTERIMAGE_REPLAY`
    /// is set, runs only that seed and prints its trace.
    ///
    /// # Panics
    ///
    /// If the protocol does not have the chosen mutant, or `AFTERIMAGE_REPLAY` is not a number.
    #[track_caller]
    pub fn run<M: Member>(&self) -> Campaigned {
        let runner = self.runner::<M>();
        let plan_of = |seed| generate_for(M::NAME, self.members, seed);
        if let Ok(seed) = std::env::var(REPLAY) {
            let Ok(seed) = seed.parse() else {
                panic!("{REPLAY}={seed}: the seed must be a decimal number");
            };
            return runner.replay(&plan_of(seed));
        }
        let mut campaigned = Campaigned::default();
        let end = self.first_seed + self.seeds;
        // Small batches, so that few seeds are run after the first one that fails.
        let batch_len = 4 * self.jobs;
        for first in (self.first_seed..end).step_by(batch_len) {
            let plans = (first..end).take(batch_len).map(plan_of).collect();
            let reports = parallel::map(self.jobs, plans, |plan: Plan| {
                let report = runner.run(&plan);
                let mut difference = None;
                if plan.seed < self.first_seed + REPEATED_SEEDS || fails(&report) {
                    difference = runner.rerun_and_diff(&plan, &report);
                }
                (plan, report, difference)
            });
            for (plan, report, difference) in reports {
                campaigned.count(&report);
                if let Some(difference) = difference {
                    campaigned.failure = Some(Failure::nondeterministic(plan, difference));
                    return campaigned;
                }
                if fails(&report) {
                    campaigned.failure = Some(runner.shrink(report));
                    return campaigned;
                }
            }
        }
        campaigned
    }

    /// Runs a single plan instead, for example the smallest one of an earlier failure.
    ///
    /// # Panics
    ///
    /// If `plan` can't be parsed, or the protocol does not have the chosen mutant.
    #[track_caller]
    pub fn replay<M: Member>(&self, plan: &str) -> Campaigned {
        match plan.trim().parse() {
            Ok(plan) => self.runner::<M>().replay(&plan),
            Err(error) => panic!("invalid plan: {error}"),
        }
    }

    #[track_caller]
    fn runner<M: Member>(&self) -> Runner {
        let mutant = self.mutant.as_ref().map(|name| {
            let known = M::MUTANTS.iter().find(|mutant| mutant.name == name);
            known.unwrap_or_else(|| panic!("{} has no mutant {name}", M::NAME))
        });
        Runner {
            run: world::run::<M>,
            jobs: self.jobs,
            options: RunOptions::with_mutant(mutant),
        }
    }
}

fn fails(report: &RunReport) -> bool {
    matches!(report.verdict, Verdict::Fail(_))
}

/// Runs plans with the members of one protocol.
struct Runner {
    run: Run,
    jobs: usize,
    options: RunOptions,
}

impl Runner {
    fn run(&self, plan: &Plan) -> RunReport {
        run_fresh(self.run, plan, self.options)
    }

    fn trace(&self, plan: &Plan, detail: Detail) -> String {
        let options = self.options.traced(detail);
        run_fresh(self.run, plan, options).trace.unwrap_or_default()
    }

    /// Runs the plan again. Returns the first difference from the run with this report, if there is
    /// one.
    fn rerun_and_diff(&self, plan: &Plan, report: &RunReport) -> Option<String> {
        if self.run(plan).digest == report.digest {
            return None;
        }
        let one = self.trace(plan, Detail::Everything);
        let other = self.trace(plan, Detail::Everything);
        let not_shown = "the traces do not show the difference".to_owned();
        Some(first_difference(&one, &other).unwrap_or(not_shown))
    }

    fn shrink(&self, failed: RunReport) -> Failure {
        let (seed, verdict) = (failed.resolved.seed, failed.verdict);
        let steps = failed.resolved.steps.len();
        if failed.events == 0 {
            // No events were recorded, as after a hang. Each smaller plan might hang, too.
            return Failure::new(failed, String::new());
        }
        let shrunk = shrink(failed, SHRINK_RUNS_MAX, &mut |plans| {
            let run = |batch: &[Plan]| parallel::map(self.jobs, batch.to_vec(), |p| self.run(&p));
            Tried::first_with(verdict, plans.chunks(self.jobs).flat_map(run))
        });
        let trace = self.trace(&shrunk.report.resolved, Detail::Story);
        let hint = self.hint(&shrunk.report);
        Failure {
            seed,
            steps,
            hint,
            ..Failure::new(shrunk.report, trace)
        }
    }

    /// Reruns the plan with each [`Safeguard`], an option that removes one difficulty from the run.
    /// Returns the hint of the first with which the failure goes away.
    fn hint(&self, failed: &RunReport) -> Option<&'static str> {
        let passes_with = |safeguard: &Safeguard| {
            let options = RunOptions {
                safeguard: Some(*safeguard),
                ..self.options
            };
            !fails(&run_fresh(self.run, &failed.resolved, options))
        };
        Safeguard::ALL
            .into_iter()
            .find(passes_with)
            .map(Safeguard::hint)
    }

    /// Runs the plan, and prints its whole trace to standard output.
    fn replay(&self, plan: &Plan) -> Campaigned {
        let report = self.run(plan);
        let trace = self.trace(plan, Detail::Story);
        print!("{trace}");
        let mut campaigned = Campaigned::default();
        campaigned.count(&report);
        if fails(&report) {
            let hint = self.hint(&report);
            campaigned.failure = Some(Failure {
                hint,
                ..Failure::new(report, trace)
            });
        }
        campaigned
    }
}
