//! Generates the plans of the scenario `serving`. In the other scenarios, one short fault follows
//! another. Here a majority stays healthy for long, under a steady load, so that the deadlines of
//! `check/available` can pass. Each seed has one *hardship*.

use afterimage_engine::NodeId;
use afterimage_sim::generate::generator::{FaultGenerator, Focus};
use afterimage_sim::generate::kind::Kind;
use afterimage_sim::generate::settings::{
    draw_cluster, draw_disk, draw_net, draw_workload, with_store_options,
};
use afterimage_sim::generate::{faults, ratio};
use afterimage_sim::plan::words::HOUR_MS;
use afterimage_sim::plan::{
    Action, Ask, Cluster, Heal, Net, NodeSetup, Plan, Target, Workload, timeout_us,
};
use afterimage_sim::rng::{Ratio, SimRng};

use super::small_disks;
use crate::generate::SERVING;
use crate::generate::nodes::draw_node;

/// Each gets a plan with usual settings and no steps.
const HARDSHIPS: &[fn(&mut Plan, &mut FaultGenerator)] = &[
    lasting_faults,
    lasting_faults,
    lasting_faults,
    long_links,
    thin_links,
    wrong_removal,
    distant_learner,
];

/// `unbounded`: the cluster need not converge at the end.
pub(super) fn draw(seed: u64, unbounded: bool) -> Plan {
    let stream = |concern: &str| SimRng::new(seed, &format!("serving/{concern}"));
    let mut rng = stream("hardship");
    let nodes = *rng.pick(&[3, 3, 4, 5]);
    let hardship = *rng.pick(HARDSHIPS);
    let has_slow_machine = seed % 10 == 9;
    let hardship = match seed % 10 {
        _ if has_slow_machine => slow_machine,
        _ if small_disks::has_backlog(seed) => small_disks::backlog,
        2 => small_disks::filling,
        6 => small_disks::filled,
        _ => hardship,
    };
    let mut plan = Plan {
        scenario: SERVING.to_owned(),
        seed,
        cluster: Cluster {
            spares: 1,
            tick_ms: 10,
            election_ticks: *rng.pick(&[10, 15, 20]),
            duration_ms: 14_000,
            ..with_store_options(seed, draw_cluster(&mut stream("cluster"), nodes))
        },
        net: draw_net(&mut stream("net")),
        disk: draw_disk(seed, &mut stream("disk")),
        workload: draw_workload(&mut stream("workload")),
        steps: Vec::new(),
        ..Plan::default()
    };
    let mut generator = FaultGenerator::new(rng, &plan.cluster, Focus::None);
    hardship(&mut plan, &mut generator);
    if unbounded {
        plan.cluster.heal = Heal::Nobody;
    }
    plan.steps = faults::numbered(generator.planned, plan.cluster.duration_ms);
    if small_disks::deposes_leaders(seed) || small_disks::has_backlog(seed) {
        return plan;
    }
    let mut node = NodeSetup {
        backlog_max: 16,
        stays_full: plan.node.stays_full,
        ..draw_node(seed)
    };
    if has_slow_machine {
        (node.backlog_max, node.apply_us) = (10_000, timeout_us(&plan) / 10);
    }
    Plan { node, ..plan }
}

/// A minority has faults that never end, sometimes beside a few that do.
fn lasting_faults(plan: &mut Plan, generator: &mut FaultGenerator) {
    if generator.rng.chance(ratio(1, 2)) {
        generator.focus = Focus::Leader;
    }
    let at_ms = generator.rng.between(500, 3000);
    generator.lasting_faults(at_ms);
    // The others might all have no effect.
    generator.kill(at_ms / 2);
    for _ in 0..generator.rng.below(3) {
        let kinds = [Kind::Kill, Kind::Crash, Kind::Partition, Kind::Handover];
        let kind = *generator.rng.pick(&kinds);
        let at_ms = generator.rng.below(plan.cluster.duration_ms);
        generator.plan_fault(kind, at_ms);
    }
}

/// A follower that was away needs a snapshot of many chunks, a large part of an election timeout
/// away, while the leader goes on saving snapshots and purging its log.
fn long_links(plan: &mut Plan, generator: &mut FaultGenerator) {
    let rng = &mut generator.rng;
    let latency_us = rng.between(timeout_us(plan) / 8, timeout_us(plan) / 5);
    plan.net = reliable(latency_us);
    if rng.chance(ratio(1, 3)) {
        plan.net.loss = ratio(1, 200);
    }
    plan.cluster.snapshot_every = rng.between(5, 30);
    plan.cluster.trailing_entries = *rng.pick(&[0, 5]);
    plan.cluster.chunk_bytes = *rng.pick(&[256, 1024]);
    plan.workload.keys = *rng.pick(&[32, 256, 256]);
    plan.workload.value_bytes_max = *rng.pick(&[500, 1000]);
    plan.cluster.append_bytes_max = 2 * u64::from(plan.workload.value_bytes_max);
    plan.cluster.inflight_max = *rng.pick(&[4, 4, 16]);
    if plan.cluster.inflight_max == 16 && rng.chance(ratio(1, 2)) {
        // Each entry gets a message of its own.
        plan.cluster.append_bytes_max = 1;
    }
    let down_ms = rng.between(3000, 9000);
    absence(plan, generator, down_ms);
}

/// A follower that was away catches up over a link that the settings would overload.
fn thin_links(plan: &mut Plan, generator: &mut FaultGenerator) {
    let rng = &mut generator.rng;
    let value_bytes_max = *rng.pick(&[500, 2000, 16_384]);
    plan.net = Net {
        // The largest command takes a tenth of an election timeout.
        bandwidth: 10_000 * u64::from(value_bytes_max + 256) / timeout_us(plan),
        ..reliable(rng.between(500, timeout_us(plan) / 8))
    };
    plan.cluster.snapshot_every = *rng.pick(&[20, 10_000, 10_000]);
    plan.cluster.append_bytes_max = u64::from(value_bytes_max) * *rng.pick(&[2, 8, 32]);
    plan.cluster.inflight_max = *rng.pick(&[8, 16]);
    plan.workload.keys = 32;
    plan.workload.value_bytes_max = value_bytes_max;
    // Long enough that the link needs seconds for what the follower has missed.
    let down_ms = rng.between(5000, 35_000);
    absence(plan, generator, down_ms);
    plan.disk.sync_us_max = *generator.rng.pick(&[1000, timeout_us(plan) / 5]);
    plan.workload.think_ms_max = timeout_us(plan) / 1000;
    if value_bytes_max == 500 && generator.rng.chance(ratio(2, 3)) {
        // The snapshot takes so long that the leader saves several more meanwhile.
        plan.workload.keys = 256;
        (plan.cluster.snapshot_every, plan.cluster.trailing_entries) = (8, 0);
        if generator.rng.chance(ratio(2, 3)) {
            kill_the_other_followers(plan, generator, 1100 + down_ms);
        }
    }
}

/// Under a steady load, a follower is down for seconds.
fn absence(plan: &mut Plan, generator: &mut FaultGenerator, down_ms: u64) {
    plan.disk.stall = Ratio::NEVER;
    plan.disk.sync_us_max = plan.disk.sync_us_min + 200;
    plan.cluster.segment_bytes = 8 * u64::from(plan.workload.value_bytes_max);
    plan.cluster.duration_ms = down_ms + 10_000;
    plan.workload = Workload {
        clients: 2,
        ..steady(&plan.workload)
    };
    let target = Target::Follower(0);
    generator.push(1000, Action::Kill { target, down_ms });
}

/// A member is dead, perhaps for good, and the operator removes members without knowing which it is.
fn wrong_removal(_: &mut Plan, generator: &mut FaultGenerator) {
    let (target, down_ms) = (generator.target(), *generator.rng.pick(&[3000, HOUR_MS]));
    generator.push(1000, Action::Kill { target, down_ms });
    for at_ms in [3000, 6000, 9000] {
        let target = generator.target();
        generator.ask(at_ms, Ask::Remove, target);
    }
}

/// A learner is added and promoted under load. Its links may be much longer than the voters'.
fn distant_learner(plan: &mut Plan, generator: &mut FaultGenerator) {
    plan.net = Net {
        uneven: 8,
        ..reliable(timeout_us(plan) / 40)
    };
    plan.disk.stall = Ratio::NEVER;
    plan.workload = Workload {
        clients: 6,
        value_bytes_max: 16,
        ..steady(&plan.workload)
    };
    plan.cluster.duration_ms = 5000;
    plan.cluster.inflight_max = 16;
    plan.cluster.append_bytes_max = 4096;
    let target = Target::Node(NodeId(generator.machines));
    generator.ask(500, Ask::AddLearner, target);
    generator.ask(1500, Ask::Promote, target);
}

/// A follower restarts and replays a long log. Meanwhile others die, so the majority needs it.
fn slow_machine(plan: &mut Plan, generator: &mut FaultGenerator) {
    plan.workload = steady(&plan.workload);
    plan.cluster.snapshot_every = *generator.rng.pick(&[100, 10_000]);
    plan.cluster.converge_ms = 30_000;
    let (target, down_ms) = (Target::Follower(0), 50);
    generator.push(7000, Action::Kill { target, down_ms });
    kill_the_other_followers(plan, generator, 7500);
}

/// So many that the majority needs the first follower.
fn kill_the_other_followers(plan: &Plan, generator: &mut FaultGenerator, at_ms: u64) {
    for follower in 1..=(plan.cluster.nodes - 1) / 2 {
        let (target, down_ms) = (Target::Follower(follower), HOUR_MS);
        generator.push(at_ms, Action::Kill { target, down_ms });
    }
}

/// Links that lose nothing and keep the order, like TCP connections.
fn reliable(latency_us: u64) -> Net {
    Net {
        latency_us_min: latency_us,
        latency_us_max: latency_us,
        ..Net::default()
    }
}

/// The clients only write, without a pause to speak of.
fn steady(workload: &Workload) -> Workload {
    Workload {
        readers: 0,
        reads: Ratio::NEVER,
        think_ms_max: 10,
        timeout_ms: 1000,
        ..*workload
    }
}
