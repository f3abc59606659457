//! What a step of a plan for one store does. `single/operate.rs` carries it out, and
//! `store_op_text.rs` has its text form.

use afterimage_engine::{Index, NodeId, Term};

use crate::disk::{CrashPoint, CrashTrigger, Damage, FailTrigger, Keep, Pattern};

/// An operation on one store that has no other users. Like every step, it can be given in any
/// state: an operation that does not apply (an append after a gap, a kill of a process that is
/// down) is skipped. The store is opened first, unless the plan begins with a `restart`. Faults may
/// come before that `restart`, and then hit the first open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreOp {
    /// Submits one batch, and waits for it. If its first index is at or below the last one, the
    /// batch replaces the suffix. `unsynced`: the batch need only be written, not synced.
    Append {
        entries: Vec<StoreEntry>,
        unsynced: bool,
    },
    /// Makes durable what was appended without a sync.
    Sync,
    /// Drops the suffix from `from` on.
    Truncate {
        from: Index,
    },
    HardState {
        term: Term,
        vote: Option<NodeId>,
    },
    /// Reads the log from `from` to its end. In the `background`, each step of later work reads one
    /// piece, and entries that are still to be read are not purged.
    Read {
        from: Index,
        background: bool,
    },
    /// Saves a snapshot of `bytes` bytes of state at `upto`. In the `background`, the save takes
    /// one step with each step of later work.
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
    /// Runs the cleaner until it is idle, or in the background until the store is closed.
    Clean {
        background: bool,
    },
    /// Runs the preallocator in the same way.
    Prepare {
        background: bool,
    },
    /// Runs all background work until it is done.
    Wait,
    /// Cuts the power within the next step, at its `nth` matching operation. If the step has fewer,
    /// nothing happens and the trigger is dropped.
    Crash {
        trigger: CrashTrigger,
        /// The unsynced changes that survive; `None`: they are chosen by hash(seed, step id).
        keep: Option<Keep>,
    },
    /// Cuts the power now.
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
    /// A file operation fails, whenever it comes from now on.
    Fail(FailTrigger),
    /// The disk has only `bytes` bytes left.
    Full {
        bytes: u64,
    },
    /// The disk has space again.
    Space,
    /// Removes all armed failures and gives the disk space.
    Heal,
    /// Drops the cached pages that count as clean but differ from the disk.
    Evict,
    /// A durable sector goes bad. Details that the plan leaves open are chosen by hash(seed, step
    /// id), and written back.
    Damage(Damage),
    /// Reads everything back, and lets the checkers judge it.
    Check,
}

impl StoreOp {
    /// A power cut at this point of the next step's `nth` operation that matches.
    pub(crate) fn crash(pattern: Pattern, nth: u64, point: CrashPoint, keep: Option<Keep>) -> Self {
        let trigger = CrashTrigger {
            pattern,
            nth,
            point,
        };
        StoreOp::Crash { trigger, keep }
    }
}

/// An entry to append: `term/index:bytes` in text. Its data follows from these three numbers.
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
