//! A *campaign* simulates many seeds of some scenarios, on several threads, until all are done or
//! the time is up. This file says which plans the simulator's runner gets; `run.rs` reports on
//! them, for the two commands in `commands.rs`.

pub mod commands;
mod corpus;
pub mod digest;
pub mod excess;
pub mod excused;
mod failure;
mod github;
pub mod junit;
pub mod known;
pub mod labels;
pub mod outside;
mod regressions;
pub mod report;
mod run;
mod slow_runs;
mod summary;
pub mod turns;
pub mod twice;

use std::collections::BTreeMap;
use std::convert::identity;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_cluster::{Cluster, KnownText, Programs, Triage, triage};
use afterimage_disk::disk::Profile;
use afterimage_disk::rng::hash;
use afterimage_disk::shard::Shard;
use afterimage_engine_sim::named::NamedPlan;
use afterimage_sim::campaign::Source;
use afterimage_sim::execute::{Runner, SeedRun};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::Refusal;
use afterimage_sim::search::Search;
use afterimage_sim::verdict::Verdict;

use self::turns::Shares;
use crate::error::Error;
use crate::seed::load::draw;
use crate::{interrupt, subject};

/// By the names of their scenarios.
pub type Searches = BTreeMap<&'static str, Search>;

#[derive(Debug)]
pub struct Campaign {
    pub scenarios: Vec<&'static str>,
    pub shares: Shares,
    pub first_seed: u64,
    /// `None`: seeds are run until the time is up.
    pub rounds: Option<u64>,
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
    /// The real programs of its only scenario.
    pub cluster: Option<Arc<Cluster>>,
    /// The failures that do not count.
    pub known: Vec<KnownText>,
}

impl Campaign {
    /// The number of runs of this shard. `None`: no limit.
    pub fn total(&self) -> Option<u64> {
        let all = (self.rounds).map(|rounds| rounds.saturating_mul(self.shares.round()));
        let Shard { number, of } = self.shard;
        all.map(|all| all.saturating_sub(number).div_ceil(of))
    }

    /// Whether the campaign must reach the *labels*, the rare situations that its scenarios are
    /// meant to cover. They are required only without a planted bug, and with the default faults.
    pub fn must_reach_labels(&self) -> bool {
        self.cluster.is_none()
            && self.mutant.is_none()
            && self.profile == Profile::POSIX_WORST
            && !self.unbounded
    }

    /// The search of each scenario that is one. Each shard has its own.
    pub fn searches(&self) -> Searches {
        let seed = hash(&[self.first_seed, self.shard.number]);
        let search = |name| {
            let search = Search::named(subject::get(), name, seed, self.profile, self.unbounded)?;
            search.start_from(regressions::plans());
            Some((name, search))
        };
        self.scenarios
            .iter()
            .copied()
            .filter(|_| self.cluster.is_none())
            .filter_map(search)
            .collect()
    }

    /// The runner of its seeds. `settings` are for the programs of its cluster, if it has one.
    fn runner(&self, settings: impl FnOnce(Programs) -> Programs) -> Runner {
        let runner = subject::runner_for(self.cluster.as_ref(), self.mutant, settings);
        runner.jobs(self.jobs).until(interrupt::must_stop)
    }

    /// Runs the campaign, and hands over each run in the order of the seeds. A run's `number`
    /// counts the runs of other shards too.
    pub fn run(
        &self,
        searches: &Searches,
        mut take: impl FnMut(SeedRun, Triage) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let runner = self.runner(identity);
        if let Some(time) = self.time.filter(|_| self.cluster.is_some()) {
            interrupt::limit_time(time)?;
        }
        let source_of = |number| {
            let (turn, nth) = self.shares.turn(self.in_campaign(number));
            let (scenario, seed) = (self.scenarios[turn], self.first_seed.wrapping_add(nth));
            let source = match searches.get(scenario) {
                Some(search) => Source::Search {
                    search,
                    nth: self.runs_in_shard(turn, number),
                    seed,
                },
                None if let Some(cluster) = &self.cluster => {
                    Source::Plan(Box::new(cluster.plan_of_seed(seed, self.profile)))
                }
                None => Source::Plan(Box::new(draw(
                    scenario,
                    seed,
                    self.profile,
                    self.unbounded,
                )?)),
            };
            Ok((scenario, source))
        };
        // A triage may take further runs, so it is made on the run's own thread.
        let triages = Mutex::new(BTreeMap::new());
        let triages = || triages.lock().expect("no thread panics with the lock");
        let repeat = |plan: &Plan, run: &SeedRun| {
            let difference = if self.twice && !is_setup_wrong(run) {
                twice::compare(plan, self.mutant, run)?
            } else {
                runner.spot_check(plan, run)
            };
            // A run that does not repeat is a finding of its own.
            if !self.known.is_empty() && difference.is_none() {
                let triage = triage(&self.known, run);
                triages().insert(run.number, triage);
            }
            Ok(difference)
        };
        let searches = Vec::from_iter(searches.values());
        runner.campaign_with_searches(
            &searches,
            self.total(),
            self.time,
            source_of,
            repeat,
            |mut run| {
                let triage = triages().remove(&run.number).unwrap_or_default();
                run.number = self.in_campaign(run.number);
                take(run, triage)
            },
        )
    }

    fn in_campaign(&self, number: u64) -> u64 {
        self.shard.number + number * self.shard.of
    }

    /// How many of this shard's first `runs` belong to the scenario. Its turns repeat after a round.
    fn runs_in_shard(&self, scenario: usize, runs: u64) -> u64 {
        let is_its_turn = |number: &u64| self.shares.turn(self.in_campaign(*number)).0 == scenario;
        let among = |runs: u64| (0..runs).filter(is_its_turn).count() as u64;
        let round = self.shares.round();
        runs / round * among(round) + among(runs % round)
    }
}

/// Whether the run's programs could not be tested, for a reason that holds for other seeds too.
fn is_setup_wrong(run: &SeedRun) -> bool {
    matches!(
        run.report.refusal,
        Some(Refusal::Untestable { is_setup: true, .. })
    )
}

/// Whether the faults of a generated plan found nothing to hit, which no generator can rule out.
fn has_missed(run: &SeedRun) -> bool {
    run.verdict() == Verdict::Vacuous
        && run.report.refusal.is_none()
        && run.outside_fault_model().is_none()
        && NamedPlan::story(run.scenario).is_none()
        && NamedPlan::workload(run.scenario).is_none()
}
