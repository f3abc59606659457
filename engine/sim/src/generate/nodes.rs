//! Draws the settings of the engine's nodes.

use std::ops::RangeInclusive;

use afterimage_host::knob::Knob;
use afterimage_sim::generate::ratio;
use afterimage_sim::generate::settings::draw_sometimes;
use afterimage_sim::plan::{Limits, NodeSetup};
use afterimage_sim::rng::SimRng;

/// The server's nodes. In some seeds they reach limits that the defaults leave to a large cluster.
pub(super) fn draw_node(seed: u64) -> NodeSetup {
    let mut rng = SimRng::new(seed, "plan/node");
    let mut node = NodeSetup::server();
    if rng.chance(ratio(1, 4)) {
        node.backlog_max = 16;
    }
    if rng.chance(ratio(1, 8)) {
        node.sessions_max = rng.between(1, 4) as u32;
    }
    node.checkpoint_every = draw_sometimes(seed, "plan/checkpoint", &[1, 10, 50]);
    node.detached = rng.chance(ratio(1, 2));
    if rng.chance(ratio(1, 3)) {
        node.limits = draw_limits(seed);
    }
    // `Node` reads on its own thread unless its host asks for loans.
    node.lends_reads = node.detached || rng.chance(ratio(7, 8));
    node
}

/// Lowers about half of the limits, or all: some branches need several of them.
pub(super) fn draw_limits(seed: u64) -> Limits {
    let mut rng = SimRng::new(seed, "plan/limits");
    let share = *rng.pick(&[ratio(1, 2), ratio(1, 2), ratio(1, 1)]);
    let mut draw = |values: RangeInclusive<u32>| {
        let (low, high) = (u64::from(*values.start()), u64::from(*values.end()));
        // Low values are crossed more often.
        let high = rng.between(low, high);
        rng.chance(share).then(|| rng.between(low, high) as u32)
    };
    Limits {
        knobs: Knob::ALL.map(|knob| draw(knob.small_values())),
        open_files: draw(0..=6),
        scrub_bytes_per_tick: draw(4096..=16_384),
        aside_bytes_max: draw(0..=8192),
    }
}
