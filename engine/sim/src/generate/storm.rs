//! Draws the plans of the scenario `storm-5`: five fixed members, and in every seed all kinds of
//! faults that need no membership change.
//!
//! Random subsets of the fault kinds find more bugs (see `swarm.rs`), but rarely combine this many.
//! The scenario also serves as a benchmark of the time per seed.

use afterimage_sim::generate::generator::Focus;
use afterimage_sim::generate::kind::Kind;
use afterimage_sim::generate::settings::{
    draw_cluster, draw_disk, draw_net, draw_workload, thousandths,
};
use afterimage_sim::generate::{faults, ratio};
use afterimage_sim::plan::{Cluster, Disk, Heal, Net, Plan, Workload};
use afterimage_sim::rng::{Ratio, SimRng};

pub const STORM: &str = "storm-5";

/// The time between two faults of a kind, as a multiple of the usual time. With all kinds at their
/// usual rates, no member would lead long enough to have data to lose.
const FAULT_GAP_FACTOR: Ratio = ratio(3, 1);

/// `unbounded` is the option `--unbounded`: no member is healed, and only safety is checked.
pub(super) fn draw(seed: u64, unbounded: bool) -> Plan {
    let stream = |concern: &str| SimRng::new(seed, &format!("storm/{concern}"));
    let cluster = Cluster {
        duration_ms: 30_000,
        // Heartbeats every 40 to 100 ms.
        tick_ms: *stream("tick").pick(&[20, 25]),
        heal: if unbounded { Heal::Nobody } else { Heal::All },
        drift: ratio(1, 100),
        trailing_entries: *stream("trail").pick(&[0, 20, 300]),
        commit_hint_every: *stream("commit-hint").pick(&[0, 5, 40]),
        ..draw_cluster(&mut stream("cluster"), 5)
    };
    let rare = Kind::RARE.map(|(kind, _)| kind);
    let kinds = [&Kind::COMMON[..], &rare, &Kind::EXTRA].concat();
    let steps = faults::draw(seed, &cluster, &kinds, FAULT_GAP_FACTOR, Focus::None);
    Plan {
        scenario: STORM.to_string(),
        seed,
        net: net(&mut stream("net")),
        disk: disk(seed, &mut stream("disk")),
        workload: workload(&mut stream("workload")),
        steps,
        cluster,
        ..Plan::default()
    }
}

/// The four rates are never 0. `thousandths(rng, 30)` draws one from 0.1% to 3%.
fn net(rng: &mut SimRng) -> Net {
    Net {
        loss: thousandths(rng, 30),
        duplicate: thousandths(rng, 30),
        reorder: thousandths(rng, 60),
        corrupt: thousandths(rng, 10),
        uneven: rng.between(1, 3), // a link may be this many times slower
        bandwidth: *rng.pick(&[0, 500]), // bytes per ms; 0: no limit
        ..draw_net(rng)
    }
}

/// Some reads and writes transfer too few bytes (`short`), and some operations are slow (`stall`).
fn disk(seed: u64, rng: &mut SimRng) -> Disk {
    Disk {
        short: ratio(1, *rng.pick(&[200, 1000])),
        stall: ratio(1, *rng.pick(&[300, 1000])),
        ..draw_disk(seed, rng)
    }
}

/// Three clients that write and one that only reads. They pause so long between operations that
/// most of the time is left to the faults: there are about 550 operations.
fn workload(rng: &mut SimRng) -> Workload {
    Workload {
        clients: 3,
        readers: 1,
        think_ms_max: *rng.pick(&[200, 250]),
        timeout_ms: 1000,
        ..draw_workload(rng)
    }
}
