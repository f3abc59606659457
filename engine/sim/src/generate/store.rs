//! Generates a plan of the scenario `store` from a seed: operations on one store (`store/work.rs`),
//! and faults that interrupt them (`store/faults.rs`). The module `single` runs the plan.

mod faults;
mod work;

use afterimage_sim::generate::ratio;
use afterimage_sim::generate::settings::{draw_cluster, draw_disk, draw_sometimes};
use afterimage_sim::plan::{
    Cluster, Disk, HostSetup, Limits, MEMBER_STORE, NodeSetup, Plan, STORE, StoreOp,
};
use afterimage_sim::rng::SimRng;

use self::faults::{FAULTS, Fault};
use self::work::StoreGenerator;
use crate::generate::nodes::draw_limits;

/// Only a plan with fewer steps goes on with a failure of the reserve, which takes about 40.
const SHORT_PLAN_STEPS: usize = 100;

/// Every plan ends by checking all acknowledged data: after a restart, and after a power cut.
const LAST_STEPS: [StoreOp; 9] = [
    StoreOp::Space, // in case the disk is still full
    StoreOp::Restart,
    // An I/O error that was still armed may have made that open fail.
    StoreOp::Restart,
    StoreOp::Check,
    StoreOp::Kill,
    StoreOp::Restart,
    StoreOp::Cut { keep: None },
    StoreOp::Restart,
    StoreOp::Check,
];

pub(super) fn draw(seed: u64) -> Plan {
    draw_as(STORE, seed)
}

fn draw_as(scenario: &str, seed: u64) -> Plan {
    let cluster = draw_cluster(&mut SimRng::new(seed, "plan/cluster"), 1);
    let disk = draw_disk(seed, &mut SimRng::new(seed, "plan/disk"));
    let mut rng = SimRng::new(seed, "plan/unsynced");
    let unsynced_bytes = rng
        .chance(ratio(1, 3))
        .then(|| *rng.pick(&[600, 6000, 65_536, 65_536]));
    let mut plan = Plan {
        node: draw_host(seed),
        scenario: scenario.to_owned(),
        seed,
        // A single store uses only these settings. `draw_sometimes` gives 0 (off) in most seeds.
        cluster: Cluster {
            segment_bytes: cluster.segment_bytes,
            chunk_bytes: cluster.chunk_bytes,
            cache_bytes: cluster.cache_bytes,
            trailing_entries: draw_sometimes(seed, "plan/trail", &[1, 3, 20]),
            commit_hint_every: draw_sometimes(seed, "plan/commit-hint", &[1, 1, 4]),
            unsynced_bytes: unsynced_bytes.unwrap_or(Cluster::default().unsynced_bytes),
            reserve_bytes: draw_sometimes(seed, "plan/reserve", &[1 << 20, 1 << 20, 1 << 16]),
            ..Cluster::default()
        },
        disk: Disk {
            short: if rng.chance(ratio(1, 10)) {
                ratio(1, 6)
            } else {
                disk.short
            },
            direct: disk.direct || rng.chance(ratio(1, 4)),
            ..Disk::default()
        },
        ..Plan::default()
    };
    if is_large(seed) {
        plan.node.limits = Limits::default();
        plan.cluster.segment_bytes = *rng.pick(&[(512 << 10) + 1, 3 << 19]);
        plan.cluster.chunk_bytes = 256 << 10;
        plan.cluster.unsynced_bytes = 4 << 20;
        plan.cluster.reserve_bytes = 0;
    }
    let steps = draw_steps(&plan, unsynced_bytes.is_some());
    plan.with_store_ops(steps)
}

/// Whether the plan has a few steps of the sizes at which production takes other branches.
fn is_large(seed: u64) -> bool {
    seed % 256 == 255
}

fn draw_host(seed: u64) -> NodeSetup {
    let mut rng = SimRng::new(seed, "plan/host");
    let mut has = |quarters| rng.chance(ratio(quarters, 4));
    NodeSetup {
        host: HostSetup {
            pipelines: has(2),
            audits: has(3),
            varies: has(2),
            abandons: has(1),
            supervises: has(2),
            strict_slots: has(2),
            linux: has(2),
        },
        limits: if has(3) {
            draw_limits(seed)
        } else {
            Limits::default()
        },
        ..NodeSetup::default()
    }
}

/// This leaves out the writes that the disk loses silently. Only a peer can notice those, so the
/// scenario `repair` has them.
pub(super) fn draw_for_a_member(seed: u64) -> Plan {
    let plan = draw_as(MEMBER_STORE, seed);
    let is_silent = |op: &StoreOp| matches!(op, StoreOp::Fail(it) if it.fault.is_latent());
    let ops = plan.store_ops().filter(|op| !is_silent(op));
    let ops = Vec::from_iter(ops.cloned());
    plan.with_store_ops(ops)
}

/// The steps for the settings of `plan`. `unsynced`: not every append is synced.
fn draw_steps(plan: &Plan, unsynced: bool) -> Vec<StoreOp> {
    let seed = plan.seed;
    let mut rng = SimRng::new(seed, "plan/store");
    // Each plan uses about half of the kinds of fault.
    let mut faults = FAULTS.to_vec();
    faults.retain(|_| rng.chance(ratio(1, 2)));
    if faults.is_empty() {
        faults.push(*rng.pick(&[Fault::Crash, Fault::Cut, Fault::Kill]));
    }
    if plan.node.host.supervises {
        faults.extend([Fault::Transient; 3]);
    }
    if plan.node.host.abandons {
        faults.push(Fault::Abandon);
    }
    if SimRng::new(seed, "plan/store/stall").chance(ratio(1, 4)) {
        faults.push(Fault::StalledWrite);
    }
    let mut entry_bytes_max = *rng.pick(&[40, 200, 600, 1500, 5000]);
    // Readers, pools and caches need a process that lives for a while.
    let fault_every = *rng.pick(&[3, 5, 9, 30]);
    let mut steps_wanted = rng.between(30, 110) as usize;
    if is_large(seed) {
        (entry_bytes_max, steps_wanted) = (170_000, 16);
    }
    if plan.cluster.reserve_bytes > 0 {
        // `Options` limits a batch to a 32nd of the reserve, and a batch has up to six records.
        entry_bytes_max = entry_bytes_max.min(plan.cluster.reserve_bytes / 32 / 6 - 56);
    }
    let clean_every = *rng.pick(&[1, 1, 1, 8]); // 8: only one `Clean` step in 8 is kept
    let mut generator = StoreGenerator::new(plan, rng, entry_bytes_max, clean_every, unsynced);
    // Sometimes a fault hits the very first open, at one of its file operations.
    if generator.rng.chance(ratio(1, 4)) {
        generator.arm_any_fault();
        generator.push(StoreOp::Restart);
        generator.push(StoreOp::Heal);
        generator.reopen();
    }
    while generator.steps.len() < steps_wanted {
        if generator.rng.below(fault_every) == 0 {
            let fault = *generator.rng.pick(&faults);
            generator.fault(fault);
        } else {
            generator.work();
        }
    }
    // Decay (damage to durable data) has its own random stream, so it changes no earlier step.
    let mut decays = SimRng::new(seed, "plan/store/decay");
    let has_decay = decays.chance(ratio(1, 2));
    if has_decay {
        // This comes last, because a store that found damage refuses all further work.
        (0..decays.between(1, 2)).for_each(|_| generator.decay());
    }
    generator.steps.extend(LAST_STEPS);
    if unsynced && !has_decay {
        generator.decay_before_a_roll();
        generator.steps.extend(LAST_STEPS);
    } else if plan.cluster.reserve_bytes > 0
        && !has_decay
        && generator.steps.len() < SHORT_PLAN_STEPS
    {
        generator.fail_the_reserve();
        generator.steps.extend(LAST_STEPS);
    }
    generator.steps
}
