//! Tables from which the plan generator picks the *aim* of a power cut or I/O error: the file
//! operation that it hits. An entry that is listed several times is picked more often.
//!
//! In a cluster, the members may run any protocol, so their files are not known here. The name `?`
//! stands for a kind of file that is chosen at random during the run.
//!
//! In a plan for one store, the files are those of the engine: `log-<base>-<generation>.seg`,
//! `hardstate`, `snapshot`, and the temporary files that become them (`segment-*.tmp`,
//! `hardstate-*.tmp`, `snapshot-*.tmp`).

use crate::disk::{FailTrigger, FaultKind, OpKind, Pattern};
use crate::model::plan::StoreOp;
use crate::rng::SimRng;

/// Matches operations by kind (`None`: any) and file name. One of the next `nth_max` is hit.
pub struct Aim {
    pub kind: Option<OpKind>,
    name: &'static str,
    nth_max: u64,
}

impl Aim {
    pub fn pattern(&self) -> Pattern {
        Pattern {
            kind: self.kind,
            name: self.name.to_string(),
        }
    }

    /// Draws which of the matching operations is hit.
    pub fn nth(&self, rng: &mut SimRng) -> u64 {
        rng.between(1, self.nth_max)
    }

    pub fn failure(&self, nth: u64, fault: FaultKind) -> FailTrigger {
        FailTrigger {
            pattern: self.pattern(),
            nth,
            fault,
        }
    }
}

pub const fn aim(kind: OpKind, name: &'static str, nth_max: u64) -> Aim {
    Aim {
        kind: Some(kind),
        name,
        nth_max,
    }
}

const fn any_op(nth_max: u64) -> Aim {
    Aim {
        kind: None,
        name: "*",
        nth_max,
    }
}

pub const ANY_OP: Aim = any_op(60);

/// An operation on one kind of file, drawn from those that the members have used. Rare ones are hit
/// as often as frequent ones.
const fn on_drawn_file(kind: Option<OpKind>, nth_max: u64) -> Aim {
    Aim {
        kind,
        name: "?",
        nth_max,
    }
}

/// Where power cuts land while a member works.
pub(super) const WORK: &[Aim] = &[
    on_drawn_file(None, 8),
    on_drawn_file(None, 8),
    on_drawn_file(None, 8),
    on_drawn_file(None, 1),
    on_drawn_file(None, 1),
    ANY_OP,
];

/// Power cuts at the very next operation of the drawn kind, so that they hit a rare one too.
pub(super) const RARE: &[Aim] = &[on_drawn_file(None, 1)];

/// Where power cuts land while a member opens its files.
pub const OPENING: &[Aim] = &[any_op(12), on_drawn_file(None, 3), on_drawn_file(None, 1)];

/// Syncs that fail.
pub(super) const SYNCS: &[Aim] = &[
    on_drawn_file(Some(OpKind::Sync), 5),
    on_drawn_file(Some(OpKind::Sync), 5),
    on_drawn_file(Some(OpKind::Sync), 2),
    on_drawn_file(Some(OpKind::Sync), 1),
    aim(OpKind::SyncDir, "*", 3),
];

/// Other operations that fail, and how.
pub(super) const FAILURES: &[(Aim, FaultKind)] = &[
    (on_drawn_file(Some(OpKind::Write), 5), FaultKind::Eio),
    (aim(OpKind::Write, "*", 10), FaultKind::Eio),
    (on_drawn_file(Some(OpKind::Write), 5), FaultKind::Short),
    (aim(OpKind::Write, "*", 10), FaultKind::Enospc),
    (on_drawn_file(Some(OpKind::Sync), 5), FaultKind::Enospc),
    (aim(OpKind::Allocate, "*", 2), FaultKind::Enospc),
    (aim(OpKind::Create, "*", 2), FaultKind::Enospc),
    (aim(OpKind::Rename, "*", 2), FaultKind::Eio),
    (aim(OpKind::Rename, "*", 2), FaultKind::EioDone),
    (aim(OpKind::Unlink, "*", 2), FaultKind::Eio),
    (aim(OpKind::Read, "*", 5), FaultKind::Eio),
    (aim(OpKind::Read, "*", 5), FaultKind::Short),
];

/// How an operation of a single store may fail.
pub const STORE_FAULTS: &[FaultKind] = &[
    FaultKind::Eio,
    FaultKind::EioDone,
    FaultKind::Enospc,
    FaultKind::Short,
];

// For plans with one store: the file operations that each kind of step performs.

/// Most recoveries have about 10 operations.
pub const RECOVERY: &[Aim] = &[
    any_op(12),
    aim(OpKind::Write, "segment-*", 2),
    aim(OpKind::Rename, "log-*", 1),
    aim(OpKind::SyncDir, "*", 3),
    aim(OpKind::Unlink, "*", 3),
    aim(OpKind::Write, "hardstate", 1),
];

pub const CREATION: &[Aim] = &[any_op(16)];
/// An append goes after the last record, or into a new segment.
const APPEND: &[Aim] = &[
    aim(OpKind::Write, "*", 1),
    aim(OpKind::Sync, "*", 1),
    aim(OpKind::Rename, "log-*", 1),
    aim(OpKind::SyncDir, "*", 1),
    any_op(2),
    any_op(5),
];
/// A sync covers several segments and their names.
const SYNC: &[Aim] = &[
    aim(OpKind::Sync, "*", 3),
    aim(OpKind::SyncDir, "*", 1),
    any_op(4),
];
const HARD_STATE: &[Aim] = &[
    aim(OpKind::Write, "hardstate", 1),
    aim(OpKind::Sync, "hardstate", 1),
];
const SNAPSHOT: &[Aim] = &[
    aim(OpKind::Write, "snapshot-*", 4),
    aim(OpKind::Sync, "snapshot-*", 1),
    aim(OpKind::Rename, "snapshot", 1),
    aim(OpKind::SyncDir, "*", 1),
    any_op(8),
];
const CLEAN: &[Aim] = &[
    aim(OpKind::Unlink, "*", 3),
    aim(OpKind::SyncDir, "*", 1),
    any_op(4),
];
/// Operations that a step may need besides its own.
pub const INCIDENTAL: &[Aim] = &[
    aim(OpKind::Open, "*", 2),
    aim(OpKind::Open, "*", 8),
    aim(OpKind::Read, "*", 2),
    aim(OpKind::Read, "*", 16),
    aim(OpKind::Len, "*", 3),
    aim(OpKind::Create, "*", 2),
    aim(OpKind::Allocate, "*", 1),
    aim(OpKind::SetLen, "*", 2),
    aim(OpKind::List, "*", 1),
    aim(OpKind::Lock, "*", 1),
];
const OTHER: &[Aim] = &[any_op(3)];

/// Where faults land in a step of a plan for one store.
pub fn aims_in(op: &StoreOp) -> &'static [Aim] {
    match op {
        StoreOp::Append { .. } | StoreOp::Truncate { .. } => APPEND,
        StoreOp::Sync => SYNC,
        StoreOp::HardState { .. } => HARD_STATE,
        StoreOp::Save { .. } | StoreOp::Install { .. } => SNAPSHOT,
        StoreOp::Clean { .. } => CLEAN,
        StoreOp::Restart => RECOVERY,
        _ => OTHER,
    }
}
