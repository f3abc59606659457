//! Plans for the workloads of `explore`: the same steps, with a few crashes at random places. So a
//! workload that has too many crash points to try them all can be sampled.

use afterimage_sim::disk::{CrashPoint, Pattern};
use afterimage_sim::plan::{Plan, StoreOp};
use afterimage_sim::rng::SimRng;

use crate::named::NamedPlan;

/// A crash is armed for one of the next 12 file operations. If the step of the plan has fewer, as
/// most steps and opens have, the crash may not come.
const OPERATIONS_MAX: u64 = 12;

/// The workload with up to three crashes, and a power cut at its end. A crash may come in the
/// recovery from another.
pub(super) fn draw(workload: &NamedPlan, seed: u64) -> Plan {
    let mut rng = SimRng::new(seed, "plan/crashes");
    let workload = workload.plan();
    let mut ops: Vec<StoreOp> = workload.store_ops().cloned().collect();
    for _ in 0..rng.between(1, 3) {
        let step_index = rng.below(ops.len() as u64 + 1) as usize;
        // The result is: crash, this step, restart. At the end there is no step to interrupt.
        let crash = draw_crash(&mut rng, step_index == ops.len());
        ops.insert((step_index + 1).min(ops.len()), StoreOp::Restart);
        ops.insert(step_index, crash);
    }
    // Without `keep`, the run draws which pending writes survive.
    let cut = StoreOp::Cut { keep: None };
    ops.extend([StoreOp::Heal, cut, StoreOp::Restart, StoreOp::Check]);
    Plan { seed, ..workload }.with_store_ops(ops)
}

/// A power cut or a kill, either at once or during the next step.
fn draw_crash(rng: &mut SimRng, at_once: bool) -> StoreOp {
    let kills = rng.below(4) == 0;
    if at_once {
        return if kills {
            StoreOp::Kill
        } else {
            StoreOp::Cut { keep: None }
        };
    }
    let nth = rng.between(1, OPERATIONS_MAX);
    let pattern = Pattern::any();
    if kills {
        return StoreOp::KillAt { pattern, nth };
    }
    StoreOp::crash(pattern, nth, *rng.pick(&CrashPoint::ALL), None)
}
