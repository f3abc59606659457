//! A campaign that damages the log of one member. The simulator draws no damage for a protocol
//! other than the engine's, so each seed's plan of `openraft-3` gets its steps of damage here.
//!
//! OpenRaft can't repair a log. The damaged member must refuse to go on, or else have all that it
//! has acknowledged, and the other two must converge without it.

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_openraft_sim::OpenRaft;
use afterimage_sim::Member;
use afterimage_sim::disk::{OpKind, OpRecord};
use afterimage_sim::execute::Runner;
use afterimage_sim::execute::protocol::UserProtocol;
use afterimage_sim::member::NodeId;
use afterimage_sim::plan::{Plan, Step};
use afterimage_sim::report::RunReport;
use afterimage_sim::rng::SimRng;
use afterimage_sim::run::Detail;
use afterimage_sim::trace::{Record, TraceEvent};
use afterimage_sim::verdict::Verdict;

pub const SEEDED_BUG: &str = "damaged-tail-cut";
const SCENARIO: &str = "openraft-3";
const SEEDS: u64 = 60;
const SECTOR_BITS: u64 = 512 * 8;

/// The page cache hides a damaged sector, so each kind comes with a power cut or an eviction.
#[derive(Debug, Clone, Copy)]
enum Damage {
    /// A bit flips in the last write to a segment, which no later record proves to be durable.
    LastWrite,
    AnyRecord,
    /// The member goes on running, and meets the flipped bit only if it reads that record.
    AnyRecordWhileRunning,
    Vote,
    UnreadableSector,
}

/// A bit that is drawn from the whole log is rarely in its last write, so half of the seeds aim there.
const DAMAGES: [Damage; 8] = [
    Damage::LastWrite,
    Damage::LastWrite,
    Damage::LastWrite,
    Damage::LastWrite,
    Damage::AnyRecord,
    Damage::AnyRecordWhileRunning,
    Damage::Vote,
    Damage::UnreadableSector,
];

fn plan_with_damage(runner: &Runner, seed: u64) -> Plan {
    let mut plan = runner
        .subject()
        .plan_of_seed(SCENARIO, seed, /* unbounded */ false)
        .unwrap();
    let mut rng = SimRng::new(seed, "plan/damage");
    let victim = rng.between(1, plan.cluster.nodes.into());
    // Some plans end their faults with a step, long before their duration is over.
    let last_ms = plan.steps.last().unwrap().at_ms;
    let at_ms = rng.between(last_ms / 4, last_ms);
    let first_id = plan.steps.iter().map(|step| step.id).max().unwrap() + 1;
    let step = |id: u32, action: &str| -> Step {
        let text = format!("plan 3\nscenario {SCENARIO}\ns{id} @{at_ms} {action}");
        text.parse::<Plan>().unwrap().steps.remove(0)
    };
    let place = plan.steps.partition_point(|step| step.at_ms < at_ms);
    let later_steps = plan.steps.split_off(place);

    let damage = *rng.pick(&DAMAGES);
    let drop_cache = match damage {
        Damage::AnyRecordWhileRunning => format!("evict n{victim}"),
        _ => format!("crash n{victim}"),
    };
    plan.steps.push(step(first_id, &drop_cache));
    let any_record = format!("rot n{victim} file=log-*");
    let action = match damage {
        Damage::LastWrite => {
            let mut rehearsal = plan.clone();
            rehearsal.steps.push(step(first_id + 1, "heal"));
            let outcome = run_traced(runner, &rehearsal);
            last_write(&outcome, NodeId(victim), first_id).map_or(any_record, |write| {
                let bit = 8 * write.offset + rng.below(8 * write.len);
                let (sector, bit) = (bit / SECTOR_BITS, bit % SECTOR_BITS);
                format!(
                    "rot n{victim} file={} sector={sector} bit={bit}",
                    write.path
                )
            })
        }
        Damage::AnyRecord | Damage::AnyRecordWhileRunning => any_record,
        Damage::Vote => format!("rot n{victim} file=hardstate"),
        Damage::UnreadableSector => format!("unreadable n{victim} file=log-*"),
    };
    let damage_step = step(first_id + 1, &action);
    match damage {
        Damage::AnyRecordWhileRunning => plan.steps.insert(place, damage_step),
        _ => plan.steps.push(damage_step),
    }
    plan.steps.extend(later_steps);
    plan
}

/// The node's last write to a segment before this step of the plan.
fn last_write(outcome: &RunReport, node: NodeId, step_id: u32) -> Option<&OpRecord> {
    records(outcome)
        .take_while(|record| !matches!(record.event, TraceEvent::Step { id, .. } if id == step_id))
        .filter_map(|record| match &record.event {
            TraceEvent::Disk(op) if record.node == Some(node) => Some(op),
            _ => None,
        })
        .filter(|op| op.kind == OpKind::Write && op.len > 0 && op.path.ends_with(".seg"))
        .last()
}

fn records(outcome: &RunReport) -> impl Iterator<Item = &Record> {
    let lines = outcome.walkthrough.iter().flat_map(|trace| &trace.events);
    lines.map(|line| &line.record)
}

fn run_traced(runner: &Runner, plan: &Plan) -> RunReport {
    runner.run_with(plan, runner.options().traced(Detail::Story))
}

/// The outcome of each seed, with its trace.
fn campaign(seeded_bug: Option<&str>) -> impl Iterator<Item = RunReport> {
    let find = |name| {
        OpenRaft::MUTANTS
            .iter()
            .find(|bug| bug.name == name)
            .unwrap()
    };
    let runner = Runner::new(
        Arc::new(UserProtocol::of::<OpenRaft>()),
        seeded_bug.map(find),
    );
    (1..=SEEDS).map(move |seed| run_traced(&runner, &plan_with_damage(&runner, seed)))
}

#[test]
fn a_member_with_a_damaged_log_refuses_or_loses_nothing() {
    const REFUSALS: [&str; 4] = [
        "a torn write does not explain",
        "a record that was proven durable is bad",
        "a slot of the hard state is bad",
        "is unreadable",
    ];
    let mut seeds_by_refusal = BTreeMap::from(REFUSALS.map(|refusal| (refusal, 0)));
    for outcome in campaign(None) {
        let (headline, plan) = (outcome.headline(), &outcome.resolved);
        assert!(
            matches!(outcome.verdict, Verdict::Pass | Verdict::Vacuous),
            "{headline}: {}\n{plan}",
            outcome.detail()
        );
        let errors: Vec<_> = records(&outcome)
            .filter_map(|record| match &record.event {
                TraceEvent::OpenFailed { error, .. } | TraceEvent::Died { error, .. } => {
                    Some(error)
                }
                _ => None,
            })
            .collect();
        for (refusal, seeds) in &mut seeds_by_refusal {
            *seeds += u32::from(errors.iter().any(|error| error.contains(refusal)));
        }
    }
    println!("seeds in which a member refused its log: {seeds_by_refusal:#?}");
    // Without this, the campaign would also pass if no member ever met its damage.
    assert!(seeds_by_refusal.values().all(|seeds| *seeds > 0));
}

#[test]
fn an_open_that_discards_a_damaged_last_record_is_found() {
    let failed = campaign(Some(SEEDED_BUG)).find(|outcome| outcome.violation.is_some());
    let failed = failed.expect("the seeded bug survives");
    println!("{}: {}", failed.headline(), failed.detail());
    assert_eq!(failed.verdict_name(), "fail(corruption-reported)");
}
