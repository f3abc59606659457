//! A campaign: many seeds of some scenarios, run on several threads until all are done or the time
//! is up.

pub mod again;
pub mod digest;
pub mod failure;
mod github;
mod junit;
pub mod run;
pub mod summary;
pub mod totals;
pub mod twice;

use std::ops::ControlFlow;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::shard::Shard;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::plan::generate::{generate, generate_unbounded};
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions, run_fresh};
use afterimage_sim::verdict::Verdict;

use self::twice::Difference;
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::interrupt;
use crate::pool;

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
    /// Any number of disks may go bad: this tests safety alone.
    pub unbounded: bool,
    /// The part of the campaign that this machine runs.
    pub shard: Shard,
}

/// The run of one seed.
#[derive(Debug)]
pub struct SeedRun {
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
    /// How the invariant broke, in words; empty if none did.
    pub fn detail(&self) -> &str {
        match &self.report.violation {
            Some(violation) => &violation.detail,
            None => "",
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

    /// Whether the campaign must reach the rare situations that its scenarios require. This is so
    /// for the engine itself, on disks with the worst behaviour that POSIX permits.
    pub fn must_reach_labels(&self) -> bool {
        self.mutant.is_none() && self.profile == Profile::POSIX_WORST && !self.unbounded
    }

    /// The number of a run in the whole campaign.
    pub fn number_of(&self, run: &SeedRun) -> u64 {
        let mut scenarios = self.scenarios.iter();
        let turn = scenarios.position(|scenario| *scenario == run.scenario);
        let round = run.seed.wrapping_sub(self.first_seed);
        round * self.scenarios.len() as u64 + turn.expect("it is one of them") as u64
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
        let mut result = Ok(());
        pool::in_order(
            self.jobs,
            self.total().unwrap_or(u64::MAX),
            || in_time() && !interrupt::requested(),
            |number| self.run_one(number),
            |_, result_of_seed| match result_of_seed.and_then(&mut take) {
                Ok(flow) => flow,
                Err(error) => {
                    result = Err(error);
                    ControlFlow::Break(())
                }
            },
        );
        result
    }

    /// Runs the seed with this number in the shard.
    fn run_one(&self, number: u64) -> Result<SeedRun, Error> {
        let number = self.shard.number + number * self.shard.of;
        let scenarios = self.scenarios.len() as u64;
        let scenario = self.scenarios[(number % scenarios) as usize];
        let seed = self.first_seed.wrapping_add(number / scenarios);
        let clock = Stopwatch::start();
        let plan = draw(scenario, seed, self.profile, self.unbounded)?;
        let report = run_fresh(&plan, options(self.mutant, None));
        let difference = if self.twice {
            twice::compare(&plan, self.mutant, &report)?
        } else {
            None
        };
        Ok(SeedRun {
            scenario,
            seed,
            report,
            wall: clock.elapsed(),
            difference,
        })
    }
}

pub fn options(mutant: Option<&'static MutantInfo>, trace: Option<Detail>) -> RunOptions {
    RunOptions {
        mutant,
        trace,
        history: false,
        mercy: None,
    }
}

/// The plan of a seed, on disks of this profile.
pub fn draw(scenario: &str, seed: u64, profile: Profile, unbounded: bool) -> Result<Plan, Error> {
    let drawn = if unbounded {
        generate_unbounded(scenario, seed)
    } else {
        generate(scenario, seed)
    };
    let mut plan = drawn.map_err(|error| Error::Generate(error.to_string()))?;
    plan.disk.profile = profile;
    Ok(plan)
}
