//! Draws a plan's random settings (cluster, network, disk, clients) from its seed. Scenarios such
//! as `swarm.rs` start from these, and override some.

use super::ratio;
use crate::model::plan::{Cluster, Disk, Net, Workload};
use crate::rng::{Ratio, SimRng};

pub fn draw_cluster(rng: &mut SimRng, nodes: u32) -> Cluster {
    Cluster {
        nodes,
        // Elections after 80 to 600 ms, heartbeats every 20 to 80 ms.
        tick_ms: *rng.pick(&[10, 20, 20]),
        election_ticks: *rng.pick(&[8, 10, 12, 15]),
        heartbeat_ticks: *rng.pick(&[2, 3, 4]),
        // Small, so that a run starts and removes many segments.
        segment_bytes: *rng.pick(&[1024, 2048, 4096, 8192, 16_384]),
        chunk_bytes: *rng.pick(&[256, 512, 1024, 2048]),
        // Without a cache, every read of the log goes to the disk.
        cache_bytes: *rng.pick(&[0, 512, 4096, 65_536]),
        append_bytes_max: *rng.pick(&[256, 1024, 4096, 16_384]),
        inflight_max: *rng.pick(&[1, 2, 4, 8, 16]),
        snapshot_every: rng.between(20, 200),
        duration_ms: rng.between(20_000, 25_000),
        ..Cluster::default()
    }
}

/// Adds the options of the store that most seeds leave off.
pub fn with_store_options(seed: u64, cluster: Cluster) -> Cluster {
    Cluster {
        // A few entries, or more than are written between two snapshots.
        trailing_entries: draw_sometimes(seed, "plan/trail", &[1, 20, 300]),
        commit_hint_every: draw_sometimes(seed, "plan/commit-hint", &[1, 5, 40]),
        reserve_bytes: draw_sometimes(seed, "plan/reserve", &[1 << 15, 1 << 20]),
        ..cluster
    }
}

/// One of `values` in a third of the seeds, else 0 (off). It has a random stream of its own, named
/// `concern`, so that it does not shift the other draws.
pub fn draw_sometimes(seed: u64, concern: &str, values: &[u64]) -> u64 {
    let mut rng = SimRng::new(seed, concern);
    if rng.chance(ratio(1, 3)) {
        *rng.pick(values)
    } else {
        0
    }
}

pub fn draw_net(rng: &mut SimRng) -> Net {
    let latency_us_min = rng.between(200, 2000);
    let latency_us_max = latency_us_min + *rng.pick(&[100, 1000, 5000, 18_000]);
    // Each of these faults is off in half of the seeds.
    let rate = |rng: &mut SimRng, thousandths_max: u64| {
        if rng.chance(ratio(1, 2)) {
            thousandths(rng, thousandths_max)
        } else {
            Ratio::NEVER
        }
    };
    Net {
        latency_us_min,
        latency_us_max,
        loss: rate(rng, 50),
        duplicate: rate(rng, 50),
        reorder: rate(rng, 100),
        reorder_us_max: *rng.pick(&[5000, 20_000, 100_000, 400_000]),
        ..Net::default()
    }
}

pub fn draw_disk(seed: u64, rng: &mut SimRng) -> Disk {
    let op_us_min = rng.between(10, 50);
    let sync_us_min = rng.between(100, 1000);
    Disk {
        op_us_min,
        op_us_max: op_us_min + rng.between(10, 150),
        sync_us_min,
        sync_us_max: sync_us_min + *rng.pick(&[200, 1000, 4000, 9000]),
        short: rate_or_never(rng, ratio(1, 4), &[50, 200, 1000]),
        // While one job stalls, others can overtake it.
        stall: rate_or_never(rng, ratio(1, 2), &[100, 300, 1000]),
        stall_us_max: *rng.pick(&[20_000, 100_000, 500_000]),
        direct: SimRng::new(seed, "plan/direct").chance(ratio(1, 4)),
        ..Disk::default()
    }
}

/// With the probability `enabled`, a rate of 1/n, where n is drawn from `denominators`.
fn rate_or_never(rng: &mut SimRng, enabled: Ratio, denominators: &[u32]) -> Ratio {
    if rng.chance(enabled) {
        ratio(1, *rng.pick(denominators))
    } else {
        Ratio::NEVER
    }
}

pub fn draw_workload(rng: &mut SimRng) -> Workload {
    Workload {
        clients: rng.between(1, 4) as u32,
        readers: rng.below(3) as u32,
        keys: rng.between(1, 8) as u32,
        // A record of several sectors can be torn.
        value_bytes_max: *rng.pick(&[16, 100, 500, 2000]),
        reads: ratio(*rng.pick(&[1, 3, 5, 7]), 10),
        think_ms_max: *rng.pick(&[20, 50, 100, 200]),
        timeout_ms: *rng.pick(&[300, 1000, 3000]),
    }
}

/// A rate of 1 to `max` in a thousand.
pub fn thousandths(rng: &mut SimRng, max: u64) -> Ratio {
    ratio(rng.between(1, max) as u32, 1000)
}
