//! Hardships of the scenario `serving` in which the members' own logs fill their disks. Counting
//! entries would come too late: snapshots are rare, or the trail is long.

use afterimage_engine::NodeId;
use afterimage_sim::generate::generator::FaultGenerator;
use afterimage_sim::generate::kind::Kind;
use afterimage_sim::generate::ratio;
use afterimage_sim::plan::words::HOUR_MS;
use afterimage_sim::plan::{
    Action, Handling, MessageKind, Milestone, NodeSetup, Plan, Side, Target, Workload, timeout_us,
};
use afterimage_sim::rng::Ratio;

use crate::generate::capacity::Needs;

/// The load writes several times what a disk holds. The state takes up to a quarter of a disk.
pub(super) fn filling(plan: &mut Plan, generator: &mut FaultGenerator) {
    large_commands(plan, generator);
    let rng = &mut generator.rng;
    plan.workload.keys = *rng.pick(&[1, 4, 32]);
    plan.cluster.snapshot_every = *rng.pick(&[50, 100_000]);
    let needs = Needs::of(plan);
    for target in members(plan) {
        let bytes = needs.disk_bytes() * generator.rng.between(4, 6) / 4;
        generator.push(0, left(target, bytes));
    }
    let kinds = [Kind::Kill, Kind::Crash, Kind::Handover];
    for kind in kinds.into_iter().take(generator.rng.between(1, 3) as usize) {
        let at_ms = generator.rng.below(plan.cluster.duration_ms);
        generator.plan_fault(kind, at_ms);
    }
    // The others might all have no effect, and there may be no leader yet.
    let target = Target::Node(NodeId(generator.rng.between(1, generator.nodes)));
    let down_ms = generator.down_ms();
    generator.push(200, Action::Kill { target, down_ms });
}

/// The logs have grown on large disks. Then no byte is left on any, and all members restart, so
/// none knows what is committed. One may stay down.
pub(super) fn filled(plan: &mut Plan, generator: &mut FaultGenerator) {
    large_commands(plan, generator);
    plan.workload.keys = 4;
    plan.cluster.snapshot_every = 100_000;
    // An open frees the preallocated segment, and copies the last entries. If the segment is the
    // smaller, not even the reserve fits afterwards.
    if generator.rng.chance(ratio(3, 4)) {
        plan.cluster.segment_bytes = u64::from(plan.workload.value_bytes_max / 2).max(1024);
    }
    let at_ms = generator.rng.between(2000, 3000);
    let dead = generator.rng.between(1, 2 * generator.nodes);
    for (n, target) in (1..).zip(members(plan)) {
        generator.push(at_ms, left(target, 0));
        let down_ms = generator.rng.between(50, 300);
        let down_ms = if n == dead { HOUR_MS } else { down_ms };
        if generator.rng.chance(ratio(1, 2)) {
            generator.push(at_ms, Action::Kill { target, down_ms });
        } else {
            generator.cut_power(at_ms, target, down_ms);
        }
    }
    if deposes_leaders(plan.seed) {
        impatient_clients(plan, generator);
        without_ways_out(plan);
        plan.cluster.duration_ms = at_ms + 3000;
        depose_leaders(generator, timeout_us(plan) / 1000, at_ms);
    }
    // While they make room.
    for _ in 0..generator.rng.below(4) {
        let at_ms = at_ms + generator.rng.between(200, 700);
        generator.plan_fault(Kind::Crash, at_ms);
    }
}

/// Whether leaders change on the disks of [`filled`]. Such a plan has nodes of its own.
pub(super) fn deposes_leaders(seed: u64) -> bool {
    seed % 20 == 16
}

/// Whether the seed has the hardship [`backlog`]. Such a plan has nodes of its own.
pub(super) fn has_backlog(seed: u64) -> bool {
    seed % 80 == 42
}

/// Clients add entries faster than the disks take them, while the state is still growing and the
/// leader is cut off. The snapshots are larger than a reserve, so the logs must leave room for them.
pub(super) fn backlog(plan: &mut Plan, generator: &mut FaultGenerator) {
    large_commands(plan, generator);
    let rng = &mut generator.rng;
    plan.workload = Workload {
        clients: *rng.pick(&[24, 48]),
        keys: *rng.pick(&[64, 90]),
        value_bytes_max: 1000,
        think_ms_max: 100,
        timeout_ms: *rng.pick(&[10, 20]),
        ..plan.workload
    };
    plan.cluster.duration_ms = 1500;
    plan.cluster.append_bytes_max = 1000;
    plan.cluster.segment_bytes = *rng.pick(&[4 << 10, 64 << 10]);
    plan.cluster.snapshot_every = *rng.pick(&[50, 100_000]);
    plan.cluster.reserve_bytes = Needs::of(plan).reserve_bytes;
    let at_ms = rng.between(400, 800);
    for target in members(plan) {
        generator.push(0, left(target, Needs::of(plan).disk_bytes() * 9 / 8));
    }
    generator.cut_off(at_ms, Side::Leader, false, 700);
    without_ways_out(plan);
}

/// Turns off what would tell a restarted member the commit index, turn clients away, or save a snapshot early.
pub(super) fn without_ways_out(plan: &mut Plan) {
    plan.cluster.commit_hint_every = 0;
    plan.node = NodeSetup {
        stays_full: true,
        ..NodeSetup::server()
    };
}

/// Each attempt adds an entry, so a leader that commits nothing soon has more than a reserve takes.
pub(super) fn impatient_clients(plan: &mut Plan, generator: &mut FaultGenerator) {
    plan.workload.clients = 8;
    plan.workload.timeout_ms = *generator.rng.pick(&[30, 60]);
}

/// Each new leader collects entries that it can't commit, and is cut off. `timeout_ms` is the
/// election timeout. Returns about when the last one is replaced.
pub(super) fn depose_leaders(
    generator: &mut FaultGenerator,
    timeout_ms: u64,
    mut at_ms: u64,
) -> u64 {
    for _ in 0..generator.rng.between(1, 3) {
        let rng = &mut generator.rng;
        let kind = *rng.pick(&[MessageKind::APPEND, MessageKind::new("append-accepted")]);
        let mut timeouts = |least, most| rng.between(least * timeout_ms, most * timeout_ms);
        let lost = Action::Filter {
            from: Side::Nodes((1..=generator.nodes).map(NodeId).collect()),
            to: None,
            kind,
            handling: Handling::Lose,
            for_ms: timeouts(5, 11),
        };
        let (leads_ms, away_ms, gap_ms) = (timeouts(0, 2), timeouts(2, 5), timeouts(0, 3));
        generator.push(at_ms, lost);
        let elected = Action::Await {
            target: Target::Any,
            until: Milestone::Leads,
            nth: 1,
            within_ms: 4 * timeout_ms,
        };
        generator.push(at_ms, elected);
        generator.cut_off(at_ms + leads_ms, Side::Leader, false, away_ms);
        at_ms += leads_ms + gap_ms;
    }
    at_ms
}

pub(super) fn large_commands(plan: &mut Plan, generator: &mut FaultGenerator) {
    plan.node.stays_full = true;
    let rng = &mut generator.rng;
    let value_bytes_max = *rng.pick(&[1000, 2000, 4000]);
    plan.workload = Workload {
        clients: rng.between(2, 4) as u32,
        readers: 0,
        reads: Ratio::NEVER,
        value_bytes_max,
        think_ms_max: 20,
        ..plan.workload
    };
    // Faults of single messages stop the clock of the deadline.
    (plan.net.loss, plan.net.reorder) = (Ratio::NEVER, Ratio::NEVER);
    plan.net.latency_us_max = plan.net.latency_us_min + 1000;
    plan.disk.stall = Ratio::NEVER;
    plan.disk.sync_us_max = plan.disk.sync_us_min + 1000;
    let cluster = &mut plan.cluster;
    cluster.duration_ms = 8000;
    cluster.spares = 0;
    cluster.trailing_entries = 5000;
    cluster.append_bytes_max = u64::from(value_bytes_max);
    cluster.chunk_bytes = 2048;
    cluster.segment_bytes = *rng.pick(&[8 << 10, 64 << 10, 256 << 10]);
    plan.cluster.reserve_bytes = Needs::of(plan).reserve_bytes;
    generator.machines = generator.nodes;
}

pub(super) fn members(plan: &Plan) -> impl Iterator<Item = Target> + use<> {
    (1..=plan.cluster.nodes).map(|n| Target::Node(NodeId(n.into())))
}

pub(super) fn left(target: Target, bytes: u64) -> Action {
    Action::Full {
        target,
        bytes,
        for_ms: HOUR_MS,
    }
}
