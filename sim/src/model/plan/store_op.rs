//! The steps of a plan that tests a single store, without a cluster. `single/operate.rs` carries
//! them out, and `store_op_text.rs` has their text form.

use afterimage_host::{Index, NodeId, Term};

use crate::disk::{CrashPoint, CrashTrigger, Damage, FailTrigger, Keep, Pattern};

/// An operation or a fault. One that does not apply (an append after a gap, a kill of a process
/// that is down) is skipped, so the shrinker may delete any step. With `background`, an operation
/// is only started, and advances piece by piece during later steps.
///
/// The store is opened before the first step. But if only `crash`, `kill_at`, `fail` and `full`
/// precede the first `restart`, that step opens it. So these faults can hit the very first open.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(strum::EnumCount))]
pub enum StoreOp {
    /// Submits one batch, and waits for it. If its first index is at or below the last one, the
    /// batch replaces the suffix. `unsynced`: the batch need only be written, not synced.
    Append {
        entries: Vec<StoreEntry>,
        unsynced: bool,
    },
    /// Makes the unsynced appends durable.
    Sync,
    /// Drops the suffix from `from` on.
    Truncate {
        from: Index,
    },
    HardState {
        term: Term,
        vote: Option<NodeId>,
    },
    /// Reads the log from `from` to its end. Meanwhile, the store does not purge the unread part.
    Read {
        from: Index,
        background: bool,
    },
    /// Saves a snapshot of `bytes` bytes that covers the log up to `upto`.
    Save {
        upto: Index,
        bytes: u64,
        background: bool,
    },
    /// Installs a leader's snapshot of `bytes` bytes. Nothing is appended while an install goes on
    /// in the background.
    Install {
        last: Index,
        term: Term,
        bytes: u64,
        background: bool,
    },
    /// The log is committed up to here, so a replica may apply it. These entries are never replaced
    /// after that.
    Commit {
        upto: Index,
    },
    /// Deletes obsolete files until none is left, or in the background until the store is closed.
    Clean {
        background: bool,
    },
    /// Preallocates the next log file. In the background, keeps doing so like `Clean`.
    Prepare {
        background: bool,
    },
    /// Runs all background work until it is done.
    Wait,
    /// Cuts the power within the next step, at the file operation that `trigger` selects. If the
    /// step has no such operation, the trigger is dropped.
    Crash {
        trigger: CrashTrigger,
        /// The unsynced changes that survive; `None`: they are chosen by hash(seed, step id).
        keep: Option<Keep>,
    },
    /// Cuts the power now. `keep` is as for `Crash`.
    Cut {
        keep: Option<Keep>,
    },
    /// Kills the process. The disk's cache survives.
    Kill,
    /// Kills the process within the next step, after its `nth` matching operation. If the step has
    /// fewer, nothing happens.
    KillAt {
        pattern: Pattern,
        nth: u64,
    },
    /// Opens the store, after a cut or a kill. If the store is open, it is closed first, which has
    /// the same effect as a kill.
    Restart,
    /// Arms the failure of a file operation, in any later step.
    Fail(FailTrigger),
    /// The disk has only `bytes` bytes left.
    Full {
        bytes: u64,
    },
    /// The disk has space again.
    Space,
    /// Removes all armed failures and gives the disk space.
    Heal,
    /// Drops the cached pages that count as clean but differ from the disk, as after a failed sync.
    Evict,
    /// Corrupts a durable sector. Details that the plan leaves open are chosen by hash(seed, step
    /// id), and saved in the resolved plan for replay.
    Damage(Damage),
    /// Reads everything back, and lets the checkers judge it.
    Check,
}

impl StoreOp {
    /// A power cut at this point of the next step's `nth` operation that matches.
    pub fn crash(pattern: Pattern, nth: u64, point: CrashPoint, keep: Option<Keep>) -> Self {
        let trigger = CrashTrigger {
            pattern,
            nth,
            point,
        };
        StoreOp::Crash { trigger, keep }
    }
}

/// An entry to append, written `term/index:bytes`. Its data is derived from these three numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreEntry {
    pub term: Term,
    pub index: Index,
    /// Length of its data.
    pub bytes: u64,
}

impl StoreEntry {
    /// Whether this entry can come right after that one in a log.
    pub(crate) fn follows(&self, before: &StoreEntry) -> bool {
        self.index == before.index.next() && self.term >= before.term
    }
}
