//! Searches for one planted bug: by exploring workloads, and by running seeds.

use std::ops::ControlFlow;

use afterimage_disk::shard::Shard;
use afterimage_sim::explore::{self, Bounds, Counterexample, Level, explained, explore};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::STORE;
use afterimage_sim::run::SCENARIOS;
use afterimage_sim::verdict::{Invariant, Verdict};

use crate::campaign::Campaign;
use crate::causes::Cause;
use crate::cli::{self, MutantsArgs};
use crate::error::Error;
use crate::interrupt;

/// The first seed, the same for every bug.
const FIRST_SEED: u64 = 1;
/// The seeds after which a bug counts as survived.
const SEEDS: u64 = 2000;
/// The maximum number of crashes in a row.
const DEPTH: u32 = 2;

/// The result of a search.
pub struct Hunt {
    /// The number of seeds or states that were tried up to the first catch.
    pub tried: u64,
    /// The rule that was broken, if any was.
    pub invariant: Option<Invariant>,
    /// The causes, if a recording shows them.
    pub causes: Vec<Cause>,
}

impl Hunt {
    /// How much was tried, and whether that found the bug.
    pub fn tried_in_words(&self, tried: String) -> String {
        match self.invariant {
            Some(_) => tried,
            None => format!("not in {tried}"),
        }
    }
}

/// Tries all workloads with one crash, then with two in a row, until a rule breaks. `None` for a
/// bug that shows only in a cluster.
pub fn by_exploring(
    args: &MutantsArgs,
    mutant: &'static MutantInfo,
) -> Result<Option<Hunt>, Error> {
    if mutant.scenario != STORE {
        return Ok(None);
    }
    let mut tried = 0;
    for depth in 1..=DEPTH {
        for scenario in explore::SCENARIOS {
            let bounds = Bounds {
                level: Level::Torn.min(scenario.level_max),
                depth,
                jobs: cli::jobs(args.jobs),
                violations: 1,
                ..Bounds::default()
            };
            let goes_on = &mut |_: &_| !interrupt::requested();
            let mut plan = scenario.plan();
            plan.disk.profile = cli::profile(args.profile.as_deref());
            let explored = explore(&plan, Some(mutant), bounds, goes_on);
            tried += explored.counts.states;
            if let Some(found) = explored.violations.first() {
                return Ok(Some(Hunt {
                    tried,
                    invariant: Some(found.violation.invariant),
                    causes: causes(found, mutant, bounds)?,
                }));
            }
        }
    }
    Ok(Some(Hunt {
        tried,
        invariant: None,
        causes: Vec::new(),
    }))
}

/// Why a crash breaks a rule. A failure that takes two power cuts is explained only by its trace.
fn causes(
    found: &Counterexample,
    mutant: &'static MutantInfo,
    bounds: Bounds,
) -> Result<Vec<Cause>, Error> {
    let Some(plan) = &found.unbroken else {
        return Ok(Vec::new());
    };
    let (recording, explained) = explained(plan, Some(mutant), bounds.level, bounds.jobs)?;
    Ok(Cause::all(&recording, &explained.findings))
}

/// Runs seeds until a rule breaks.
pub fn by_running(args: &MutantsArgs, mutant: &'static MutantInfo) -> Result<Hunt, Error> {
    let campaign = Campaign {
        scenarios: match mutant.scenario {
            "" => vec![SCENARIOS[0].name],
            scenario => vec![scenario],
        },
        first_seed: FIRST_SEED,
        seeds: None,
        time: None,
        jobs: cli::jobs(args.jobs),
        profile: cli::profile(args.profile.as_deref()),
        mutant: Some(mutant),
        twice: false,
        unbounded: false,
        shard: Shard::ALL,
    };
    // A rare bug may take somewhat longer than it did when the catalogue was written.
    let seeds = args.seeds.unwrap_or(SEEDS.max(2 * mutant.seeds));
    let mut hunt = Hunt {
        tried: 0,
        invariant: None,
        causes: Vec::new(),
    };
    campaign.run(|run| {
        hunt.tried += 1;
        if let Verdict::Fail(invariant) = run.verdict() {
            hunt.invariant = Some(invariant);
        }
        let over = hunt.invariant.is_some() || hunt.tried == seeds;
        Ok(if over {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    Ok(hunt)
}
