//! A *campaign* simulates many seeds of some scenarios, on several threads, until all are done or
//! the time is up. This file schedules the runs; `run.rs` is the command that reports on them.

pub mod digest;
mod failure;
mod github;
mod junit;
pub mod labels;
pub mod report;
pub mod run;
mod summary;
pub mod twice;

use std::ops::ControlFlow;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::shard::Shard;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{RunOptions, run_fresh};
use afterimage_sim::verdict::Verdict;

use self::twice::Difference;
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::interrupt;
use crate::pool;
use crate::seed::load::draw;

#[derive(Debug)]
pub struct Campaign {
    /// The scenarios take turns, so that a campaign that is cut short has run each of them.
    pub scenarios: Vec<&'static str>,
    pub first_seed: u64,
    /// The number of seeds of each scenario; `None`: seeds are run until the time is up.
    pub seeds: Option<u64>,
    pub time: Option<Duration>,
    pub jobs: usize,
    pub profile: Profile,
    pub mutant: Option<&'static MutantInfo>,
    /// Run each seed again in another process, and compare.
    pub twice: bool,
    /// Faults may destroy any number of disks, so only safety is checked, not progress.
    pub unbounded: bool,
    /// The part of the campaign that this machine runs.
    pub shard: Shard,
}

/// The run of one seed.
#[derive(Debug)]
pub struct SeedRun {
    /// Its number in the whole campaign, counting the runs of other shards.
    pub number: u64,
    pub scenario: &'static str,
    pub seed: u64,
    pub report: RunReport,
    pub wall: Duration,
    /// How the second run differed.
    pub difference: Option<Difference>,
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
}

impl Campaign {
    /// The number of runs of this shard. `None`: no limit.
    pub fn total(&self) -> Option<u64> {
        let scenarios = self.scenarios.len() as u64;
        let all = self.seeds.map(|seeds| seeds.saturating_mul(scenarios));
        let Shard { number, of } = self.shard;
        all.map(|all| all.saturating_sub(number).div_ceil(of))
    }

    /// Whether the campaign must reach the *labels*, the rare situations that its scenarios are
    /// meant to cover. They are required only without a planted bug, and with the default faults.
    pub fn must_reach_labels(&self) -> bool {
        self.mutant.is_none() && self.profile == Profile::POSIX_WORST && !self.unbounded
    }

    /// Runs the campaign, and hands over each run in the order of the seeds, whatever the number of
    /// threads. Ends at `Break`, after the last seed, when the time is up, or after Ctrl-C. The
    /// seeds under way are always finished.
    pub fn run(
        &self,
        mut take: impl FnMut(SeedRun) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let clock = Stopwatch::start();
        let in_time = || self.time.is_none_or(|time| clock.elapsed() < time);
        let stopped = pool::in_order(
            self.jobs,
            self.total().unwrap_or(u64::MAX),
            || in_time() && !interrupt::requested(),
            |number| self.run_one(number),
            |_, run| match run.and_then(&mut take) {
                Ok(flow) => flow.map_break(Ok),
                Err(error) => ControlFlow::Break(Err(error)),
            },
        );
        stopped.unwrap_or(Ok(()))
    }

    fn run_one(&self, number_in_shard: u64) -> Result<SeedRun, Error> {
        let number = self.shard.number + number_in_shard * self.shard.of;
        let (&scenario, seed) = scenario_and_seed(&self.scenarios, self.first_seed, number);
        let clock = Stopwatch::start();
        let plan = draw(scenario, seed, self.profile, self.unbounded)?;
        let report = run_fresh(&plan, RunOptions::with_mutant(self.mutant));
        let difference = if self.twice {
            twice::compare(&plan, self.mutant, &report)?
        } else {
            None
        };
        Ok(SeedRun {
            number,
            scenario,
            seed,
            report,
            wall: clock.elapsed(),
            difference,
        })
    }
}

/// The scenario and the seed of the campaign's run with this number. The scenarios take turns.
pub fn scenario_and_seed<S>(scenarios: &[S], first_seed: u64, number: u64) -> (&S, u64) {
    let turns = scenarios.len() as u64;
    let seed = first_seed.wrapping_add(number / turns);
    (&scenarios[(number % turns) as usize], seed)
}
