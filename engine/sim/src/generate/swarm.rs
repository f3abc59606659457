//! Generates the plans of the scenario `swarm` (swarm testing). The seed decides the number of
//! members, their settings, which kinds of faults occur, how often, and which members they hit.
//! So its seeds differ more from each other than those of other scenarios.

use afterimage_engine::NodeId;
use afterimage_sim::generate::generator::Focus;
use afterimage_sim::generate::kind::Kind;
use afterimage_sim::generate::settings::{
    draw_cluster, draw_disk, draw_net, draw_workload, thousandths, with_store_options,
};
use afterimage_sim::generate::{faults, ratio};
use afterimage_sim::plan::{Action, Cluster, Heal, Net, NodeSetup, Plan, Step, Target, Workload};
use afterimage_sim::rng::{Ratio, SimRng};

use super::SWARM;
use crate::generate::nodes::draw_node;

/// A `snapshot_every` that is more entries than a run writes.
const NO_SNAPSHOTS: u64 = 10_000;

/// `unbounded`: faults may destroy a quorum's disks, so the cluster need not converge at the end.
pub(super) fn draw(seed: u64, unbounded: bool) -> Plan {
    let stream = |concern: &str| SimRng::new(seed, &format!("swarm/{concern}"));
    let mut cluster = with_store_options(seed, cluster(&mut stream("cluster")));
    let kinds = kinds(seed, &mut stream("kinds"), &cluster, unbounded);
    if !kinds.iter().any(|kind| Kind::MEMBERSHIP.contains(kind)) {
        cluster.spares = 0;
    }
    if unbounded {
        cluster.heal = Heal::Nobody;
    }
    let (gap, focus) = gap_and_focus(&mut stream("manner"), u64::from(cluster.nodes));
    let mut steps = faults::draw(seed, &cluster, &kinds, gap, focus);
    add_a_kill(&mut stream("kill"), &cluster, &mut steps);
    Plan {
        scenario: SWARM.to_string(),
        seed,
        net: net(&mut stream("net")),
        disk: draw_disk(seed, &mut stream("disk")),
        workload: workload(&mut stream("workload")),
        steps,
        cluster,
        ..Plan::default()
    }
}

fn cluster(rng: &mut SimRng) -> Cluster {
    let nodes = *rng.pick(&[1, 2, 3, 3, 3, 4, 5, 5, 6, 7]);
    let drawn = draw_cluster(rng, nodes);
    let mut cluster = Cluster {
        spares: rng.between(1, 3) as u32,
        election_ticks: *rng.pick(&[6, 10, 15, 25]),
        heartbeat_ticks: *rng.pick(&[1, 2, 4, 5]),
        // From a snapshot that is always under way to no snapshots at all.
        snapshot_every: *rng.pick(&[3, 10, 30, 100, 300, NO_SNAPSHOTS]),
        segment_bytes: *rng.pick(&[1024, 2048, 4096, 16_384, 262_144]),
        // When the faults end, `Core` heals only a minimal quorum.
        heal: match rng.below(4) {
            0 => Heal::Core,
            _ => Heal::All,
        },
        // How much faster or slower a member's clock may run.
        drift: match rng.below(4) {
            0 => ratio(*rng.pick(&[1, 5, 15]), 100),
            _ => Ratio::NEVER,
        },
        ..drawn
    };
    // Without snapshots, a member that lags must receive more entries in a round trip than the
    // clients write meanwhile. Otherwise it would never catch up.
    if cluster.snapshot_every == NO_SNAPSHOTS {
        cluster.inflight_max = cluster.inflight_max.max(4);
        cluster.append_bytes_max = cluster.append_bytes_max.max(1024);
    }
    cluster
}

fn net(rng: &mut SimRng) -> Net {
    let net = draw_net(rng);
    let mut one_in = |n| rng.below(n) == 0;
    let [corrupts, is_uneven, is_narrow] = [one_in(4), one_in(4), one_in(6)];
    Net {
        corrupt: if corrupts {
            thousandths(rng, 30)
        } else {
            Ratio::NEVER
        },
        // Each link is slower by a factor of its own, up to this one.
        uneven: if is_uneven { rng.between(2, 6) } else { 1 },
        // Bytes per millisecond; 0 is unlimited. A burst of writes fills 30, a snapshot even 500.
        bandwidth: if is_narrow {
            *rng.pick(&[30, 100, 500])
        } else {
            0
        },
        ..net
    }
}

fn workload(rng: &mut SimRng) -> Workload {
    let workload = draw_workload(rng);
    Workload {
        clients: rng.between(1, 6) as u32,
        reads: match *rng.pick(&[0, 1, 3, 5, 9]) {
            0 => Ratio::NEVER,
            tenths => ratio(tenths, 10),
        },
        ..workload
    }
}

/// The kinds of faults to enable, each independently with the same probability. That probability is
/// random too: some seeds have a few kinds, some nearly all.
fn kinds(seed: u64, rng: &mut SimRng, cluster: &Cluster, unbounded: bool) -> Vec<Kind> {
    let odds = *rng.pick(&[ratio(1, 8), ratio(1, 4), ratio(1, 2), ratio(3, 4)]);
    let rare = Kind::RARE.map(|(kind, _usual_odds)| kind);
    let mut kinds = [&Kind::COMMON[..], &rare, &Kind::EXTRA, &Kind::MEMBERSHIP].concat();
    kinds.retain(|kind| kind.own_stream(seed).chance(odds) && kind.fits(cluster.nodes));
    // `Decay` makes sectors go bad, so that a quorum's disks can be destroyed.
    if unbounded && !kinds.contains(&Kind::Decay) {
        kinds.push(Kind::Decay);
    }
    kinds
}

/// The drawn faults may all have no effect. A kill always has one, so the run tests something.
fn add_a_kill(rng: &mut SimRng, cluster: &Cluster, steps: &mut Vec<Step>) {
    let at_ms = rng.between(cluster.duration_ms / 4, cluster.duration_ms / 2);
    let ids = steps.iter().map(|step| step.id);
    let step = Step {
        id: ids.max().unwrap_or(0) + 1,
        at_ms,
        action: Action::Kill {
            target: Target::Node(NodeId(rng.between(1, u64::from(cluster.nodes)))),
            down_ms: rng.between(20, 800),
        },
    };
    let place = steps.partition_point(|other| other.at_ms <= at_ms);
    steps.insert(place, step);
}

/// How far apart the faults are, and which members they hit: see [`faults::draw`].
fn gap_and_focus(rng: &mut SimRng, nodes: u64) -> (Ratio, Focus) {
    // From half the usual time to four times as long.
    let gap = ratio(*rng.pick(&[1, 2, 2, 4, 8]), 2);
    let focus = match rng.below(8) {
        0 => Focus::Leader,
        1 => Focus::Followers,
        2 => Focus::Quorum {
            first: rng.below(nodes),
        },
        3 => Focus::Node(NodeId(rng.between(1, nodes))),
        _ => Focus::None,
    };
    (gap, focus)
}

/// One seed in eight has hosts that lend nothing, and one saves snapshots by the size of the log.
pub(super) fn node_setup(seed: u64) -> NodeSetup {
    match seed % 8 {
        1 => NodeSetup {
            snapshot_bytes: 4096,
            ..draw_node(seed)
        },
        7 => NodeSetup::default(),
        _ => draw_node(seed),
    }
}
