//! Tries to catch one *mutant*, a deliberately planted bug, for `afterimage mutants`. `mod.rs` uses
//! both ways: every crash point of fixed workloads, and simulated runs with random faults.

use std::ops::ControlFlow;

use afterimage_disk::shard::Shard;
use afterimage_engine_sim::explore::{Bounds, Counterexample, Level, explain_workload, explore};
use afterimage_engine_sim::named::{NamedPlan, WORKLOADS};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::STORE;
use afterimage_sim::verdict::{Invariant, RuleId, Verdict};

use crate::campaign::Campaign;
use crate::campaign::turns::Shares;
use crate::causes::Cause;
use crate::cli::{self, MutantsArgs};
use crate::error::Error;
use crate::interrupt;
use crate::subject::{self, SCENARIOS};

/// By default, a bug has survived if at least this many seeds did not catch it.
const SEEDS: u64 = 2000;
/// The maximum number of crashes in a row.
const DEPTH: u32 = 2;

/// The result of a search.
#[derive(Default)]
pub struct Hunt {
    /// The number of seeds or states that were tried up to the first catch.
    pub tried: u64,
    /// The rule that was broken, if any was.
    pub invariant: Option<Invariant>,
    pub rule: Option<RuleId>,
    /// The causes, if a recording shows them.
    pub causes: Vec<Cause>,
}

/// Tries all workloads with one crash, then with two in a row, until a rule breaks: on a member's
/// store, and then on a plain one. `None` for a bug that shows only in a cluster.
pub fn by_exploring(
    args: &MutantsArgs,
    mutant: &'static MutantInfo,
) -> Result<Option<Hunt>, Error> {
    if mutant.scenario != STORE && NamedPlan::workload(mutant.scenario).is_none() {
        return Ok(None);
    }
    let mut hunt = Hunt::default();
    let of_members = WORKLOADS.iter().map(|it| (it, it.plan()));
    let plain = WORKLOADS
        .iter()
        .filter_map(|it| Some((it, it.plain_plan()?)));
    let plans = Vec::from_iter(of_members.chain(plain));
    for depth in 1..=DEPTH {
        for (scenario, mut plan) in plans.clone() {
            let bounds = Bounds {
                level: Level::Torn.min(scenario.level_max()),
                depth,
                jobs: cli::jobs(args.jobs),
                violations: 1,
                ..Bounds::default()
            };
            let keep_going = &mut |_: &_| !interrupt::requested();
            plan.disk.profile = args.profile.unwrap_or_default();
            let explored = explore(&plan, Some(mutant), bounds, keep_going);
            hunt.tried += explored.counts.states;
            let replay = |found: &Counterexample| subject::runner(Some(mutant)).run(&found.plan);
            if let Some(found) = explored.violations.first()
                && subject::runner(None).is_caught(mutant, &replay(found))
            {
                hunt.invariant = Some(found.violation.rule.invariant());
                hunt.rule = Some(found.violation.rule);
                hunt.causes = causes(found, mutant, bounds)?;
                return Ok(Some(hunt));
            }
        }
    }
    Ok(Some(hunt))
}

/// Explains a failure, for example by a missing sync. Empty if a power cut came before the last
/// crash: a recording can't express that.
fn causes(
    found: &Counterexample,
    mutant: &'static MutantInfo,
    bounds: Bounds,
) -> Result<Vec<Cause>, Error> {
    let Some(plan) = &found.plan_before_crash else {
        return Ok(Vec::new());
    };
    let (recording, explained) = explain_workload(plan, Some(mutant), bounds.level, bounds.jobs)?;
    Ok(Cause::all(&recording, &explained.findings))
}

/// Runs seeds until one catches the bug.
pub fn by_running(args: &MutantsArgs, mutant: &'static MutantInfo) -> Result<Hunt, Error> {
    let campaign = Campaign {
        scenarios: match mutant.scenario {
            // A mutant of a user's protocol names no scenario.
            "" => vec![SCENARIOS[0].name],
            scenario => vec![scenario],
        },
        shares: Shares::equal(1),
        first_seed: args.first_seed.value(),
        // `mutant.seeds` is how many it took when the bug was catalogued. It may take more now.
        rounds: Some(args.seeds.unwrap_or(SEEDS.max(2 * mutant.seeds))),
        time: None,
        jobs: cli::jobs(args.jobs),
        profile: args.profile.unwrap_or_default(),
        mutant: Some(mutant),
        twice: false,
        unbounded: false,
        shard: Shard::ALL,
        cluster: None,
        known: Vec::new(),
    };
    let mut hunt = Hunt::default();
    campaign.run(&campaign.searches(), |run, _| {
        hunt.tried += 1;
        if let Verdict::Fail(invariant) = run.verdict()
            && subject::runner(None).is_caught(mutant, &run.report)
        {
            hunt.invariant = Some(invariant);
            hunt.rule = run.report.rule();
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(hunt)
}
