//! A *campaign* simulates many seeds of some scenarios, on several threads, until all are done or
//! the time is up. This file says which plans the simulator's runner gets; `run.rs` is the command
//! that reports on them.

pub mod digest;
mod failure;
mod github;
mod junit;
pub mod labels;
pub mod outside;
pub mod report;
pub mod run;
mod summary;
pub mod twice;

use std::ops::ControlFlow;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_disk::shard::Shard;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::runner::{Runner, SeedRun};

use crate::error::Error;
use crate::interrupt;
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

    /// Runs the campaign, and hands over each run in the order of the seeds. A run's `number`
    /// counts the runs of other shards too.
    pub fn run(
        &self,
        mut take: impl FnMut(SeedRun) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let runner = Runner::new(self.mutant).jobs(self.jobs);
        let runner = runner.until(interrupt::requested);
        let in_campaign = |number: u64| self.shard.number + number * self.shard.of;
        let plan_of = |number| {
            let (&scenario, seed) =
                scenario_and_seed(&self.scenarios, self.first_seed, in_campaign(number));
            Ok((
                scenario,
                draw(scenario, seed, self.profile, self.unbounded)?,
            ))
        };
        let repeat = |plan: &Plan, run: &SeedRun| {
            if self.twice {
                twice::compare(plan, self.mutant, run)
            } else {
                Ok(runner.spot_check(plan, run))
            }
        };
        runner.campaign_of_full_plans(self.total(), self.time, plan_of, repeat, |mut run| {
            run.number = in_campaign(run.number);
            take(run)
        })
    }
}

/// The scenario and the seed of the campaign's run with this number. The scenarios take turns.
pub fn scenario_and_seed<S>(scenarios: &[S], first_seed: u64, number: u64) -> (&S, u64) {
    let turns = scenarios.len() as u64;
    let seed = first_seed.wrapping_add(number / turns);
    (&scenarios[(number % turns) as usize], seed)
}
