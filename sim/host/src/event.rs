//! The events that the store and the node report to their host, through `Env::observe`.
//!
//! The simulator builds its trace, coverage counters and checks on them. A production host can use
//! them for logs and metrics.

use crate::entry::{EntryId, HardState, Membership, SnapshotMeta};
use crate::ids::{Index, NodeId, Term};
use crate::repair::RepairEvent;
use crate::store::Report;

/// Which protocol is running. A phase begins before its first file operation and ends after its
/// last one, so a crash between them falls into the phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    Recovery,
    Append,
    /// Starting the next segment of the log.
    Roll,
    Truncate,
    HardState,
    /// Preallocating the file for a future segment.
    Prepare,
    SnapshotSave,
    SnapshotInstall,
    Clean,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Phase::Recovery => "recovery",
            Phase::Append => "append",
            Phase::Roll => "roll",
            Phase::Truncate => "truncate",
            Phase::HardState => "hard-state",
            Phase::Prepare => "prepare",
            Phase::SnapshotSave => "snapshot-save",
            Phase::SnapshotInstall => "snapshot-install",
            Phase::Clean => "clean",
        }
    }
}

/// Why a node changed its role, or follows another leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Why {
    /// It has not heard from a leader for longer than its timeout.
    Silence,
    /// A majority supports it.
    Majority,
    /// It can no longer get a majority.
    Refused,
    /// The leader asked it to take over.
    Handover,
    /// It heard from the leader of this term.
    Leader,
    /// It heard of a newer term.
    NewerTerm,
    /// It was the leader, and no longer hears from a majority.
    QuorumLost,
    /// It was the leader, and is no longer a member.
    Removed,
}

impl Why {
    pub fn name(self) -> &'static str {
        match self {
            Why::Silence => "no leader heard",
            Why::Majority => "a majority is for it",
            Why::Refused => "no majority is for it",
            Why::Handover => "the leader hands over",
            Why::Leader => "the leader was heard",
            Why::NewerTerm => "a newer term was heard of",
            Why::QuorumLost => "no majority heard",
            Why::Removed => "no member any more",
        }
    }
}

/// A node's part in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// One decision, or one effect of it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    // --- the store
    Begin(Phase),
    End(Phase),
    /// Entries were handed to the store. Not durable.
    Appended {
        entries: Vec<EntryId>,
    },
    /// The suffix from `from` on was dropped from the store's view. Not durable.
    TruncateRequested {
        from: Index,
    },
    /// Everything up to and including `index` is durable. May be lower than
    /// before only right after a `Truncated` or an installed snapshot.
    Durable {
        index: Index,
    },
    /// The truncation from `from` on is durable: the removed entries can't come back.
    Truncated {
        from: Index,
    },
    /// A hard state was handed to the store. Not durable.
    HardStateSubmitted {
        hard_state: HardState,
    },
    HardStateDurable {
        hard_state: HardState,
    },
    /// A segment file got its name. If an unsynced append began the segment, the name may not be
    /// durable yet; otherwise it is.
    SegmentCreated {
        base: Index,
        generation: u64,
    },
    /// The snapshot is durable under its final name.
    SnapshotSaved {
        meta: SnapshotMeta,
    },
    /// A leader's snapshot is durable. `kept_suffix`: the log after it was kept. Otherwise the
    /// whole log was discarded, and continues at `last_index + 1`.
    SnapshotInstalled {
        meta: SnapshotMeta,
        kept_suffix: bool,
    },
    /// The log now starts at `first`; `segments` files were permanently removed.
    Purged {
        first: Index,
        segments: usize,
    },
    /// Recovery made a decision, described in one line for people.
    Decided {
        what: String,
    },
    /// The result of recovery.
    Recovered(Box<Report>),
    /// There was no space. The batch is kept, and tried again in a new segment.
    Stalled,
    /// Work failed that no acknowledgement depends on. It is tried again after a pause.
    PutOff {
        why: String,
    },
    /// A write or a sync failed. Nothing is acknowledged until the store is reopened.
    Poisoned,
    // --- the node
    RoleChanged {
        term: Term,
        role: Role,
        leader: Option<NodeId>,
        /// `None` if the protocol does not report a reason.
        why: Option<Why>,
    },
    /// This node's vote in `term`, in memory; durable with `HardStateDurable`.
    Voted {
        term: Term,
        candidate: NodeId,
    },
    /// The membership in effect on this node is now the one from `index`: it was appended, came
    /// with a snapshot, or a later one was truncated. Also emitted at startup for a membership
    /// found in the log or the snapshot, even if that equals the configured one.
    MembershipChanged {
        index: Index,
        membership: Membership,
    },
    Committed {
        index: Index,
        term: Term,
    },
    /// The state machine applied this entry.
    Applied {
        entry: EntryId,
    },
    /// The state machine was replaced by the snapshot's state.
    Restored {
        last_index: Index,
        last_term: Term,
    },
    /// Damage was looked for or found, or a repair has made a step.
    Repair(Box<RepairEvent>),
}

impl From<RepairEvent> for Event {
    fn from(event: RepairEvent) -> Self {
        Event::Repair(Box::new(event))
    }
}
