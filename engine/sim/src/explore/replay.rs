//! Turns a failure that the crash explorer found into a *plan*: a list of steps that replays it.
//!
//! A *run* is the life of one process. The first one does the workload. Each later one recovers
//! from a crash, as in `recovery_run.rs`.

use afterimage_sim::disk::{CrashPoint, Pattern};
use afterimage_sim::plan::{Plan, StoreEntry, StoreOp};

use super::recovery_run::{APPEND, OPEN};
use crate::explore::{CrashKind, Place};

/// The plan contains the workload up to the first crash, the runs up to the other crashes, and the
/// run in which the rule was broken.
///
/// Each crash has a `Place` (a step, and a file operation in it) and a `CrashKind` (power cut or
/// kill). `appended` has, for each crash, the entry that the next run appended or was about to
/// append.
pub(super) fn plan_of(
    workload: &Plan,
    crashes: &[(Place, CrashKind)],
    appended: &[Option<StoreEntry>],
) -> Plan {
    let mut workload_ops: Vec<StoreOp> = workload.store_ops().cloned().collect();
    let [(first_place, first_kind), later_crashes @ ..] = crashes else {
        return workload.clone().with_store_ops(workload_ops);
    };
    let is_fault = |op: &StoreOp| matches!(op, StoreOp::Fail(_) | StoreOp::Full { .. });
    let has_faults = workload_ops.iter().any(is_fault);
    // A workload that does not begin with `Restart` opens the store implicitly, as its step 0. The
    // listed steps count from 1. `part` is the index in `workload_ops` of the step that crashes.
    let opens_implicitly = !matches!(workload_ops.first(), Some(StoreOp::Restart));
    let part = if opens_implicitly {
        workload_ops.insert(0, StoreOp::Restart);
        first_place.step
    } else {
        first_place.step - 1
    };
    let mut ops = Vec::new();
    push_until_crash(&mut ops, &workload_ops, part, first_place, first_kind);
    // Disk faults that the workload set up must not affect the recoveries.
    if has_faults {
        ops.push(StoreOp::Heal);
    }
    for ((place, crash_kind), entry) in later_crashes.iter().zip(appended) {
        let recovery = recovery_ops(*entry);
        push_until_crash(&mut ops, &recovery, place.step, place, crash_kind);
    }
    ops.extend(recovery_ops(appended.last().copied().flatten()));
    ops.push(StoreOp::Check);
    // The inserted `Restart` is needed only if a crash comes before or during it.
    if opens_implicitly && matches!(ops.first(), Some(StoreOp::Restart)) {
        ops.remove(0);
    }
    workload.clone().with_store_ops(ops)
}

/// What a run after a crash does. The index of each operation is its `Place::step`.
fn recovery_ops(appended: Option<StoreEntry>) -> Vec<StoreOp> {
    let mut ops = vec![StoreOp::Restart];
    const { assert!(OPEN == 0 && APPEND == 1) };
    ops.extend(appended.map(|entry| StoreOp::Append {
        entries: vec![entry],
        unsynced: false,
    }));
    ops
}

/// Adds the operations of a run up to its crash, and the crash. The crash comes during
/// `run[part]`, or after the whole run if `place.is_end()`. A step that arms a crash comes before
/// the step that it hits.
fn push_until_crash(
    ops: &mut Vec<StoreOp>,
    run: &[StoreOp],
    part: usize,
    place: &Place,
    crash_kind: &CrashKind,
) {
    let part = part.min(run.len());
    ops.extend(run[..part].iter().cloned());
    let during = run.get(part).filter(|_| !place.is_end());
    let pattern = Pattern::any();
    match (crash_kind, during) {
        (CrashKind::Cut(keep), Some(op)) => {
            let keep = Some(keep.clone());
            ops.push(StoreOp::crash(pattern, place.nth, CrashPoint::Before, keep));
            ops.push(op.clone());
        }
        (CrashKind::Cut(keep), None) => ops.push(StoreOp::Cut {
            keep: Some(keep.clone()),
        }),
        // `KillAt` kills after its operation, but `place.nth` means before, so subtract one.
        (CrashKind::Kill, Some(op)) if place.nth > 1 => {
            let nth = place.nth - 1;
            ops.push(StoreOp::KillAt { pattern, nth });
            ops.push(op.clone());
        }
        (CrashKind::Kill, _) => ops.push(StoreOp::Kill),
    }
}
