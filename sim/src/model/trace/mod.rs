//! The events of a run, as data. One stream of [`Record`]s feeds the text trace, the digest, the
//! counters of rare situations ([`Sometimes`]) and the checkers. It contains no addresses and no
//! wall time, so that the same run always gives the same records.

pub mod blame;
mod changes;
mod complaint;
mod difference;
mod digest;
mod history;
pub mod names;
pub(crate) mod shown;
pub mod sometimes;
#[cfg(test)]
mod tests;
pub mod text;
mod watermarks;

pub(crate) use complaint::cause_of;
pub use complaint::{Blamed, Complaint};
pub use difference::first_difference;
pub use digest::Digest;
pub use history::History;
pub use sometimes::Sometimes;
pub use text::Style;
pub use watermarks::Watermarks;

use afterimage_host::{
    EntryId, Event, HardState, Index, Membership, NodeId, Reply, RequestKind, Role, Term,
};

use crate::disk;
use crate::model::kv::Operation;
use crate::model::member::{Claim, Sent, Status};

/// One event of a run.
#[derive(Debug, Clone, Hash)]
pub struct Record {
    /// Simulated microseconds since the start of the run.
    pub time_us: u64,
    /// The node it happened at; `None` for clients, lost messages and the run itself.
    pub node: Option<NodeId>,
    pub event: TraceEvent,
}

/// A store's whole content, read back through its public interface.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Contents {
    pub hard_state: HardState,
    /// Last index and term of the snapshot, and a CRC of its data.
    pub snapshot: Option<(Index, Term, u32)>,
    pub first_index: Index,
    pub last_index: Index,
    /// The entries from `first_index` to `last_index`, as far as they are readable.
    pub entries: Vec<EntryId>,
    /// Why reading the log or the snapshot stopped early.
    pub unreadable: Option<Complaint>,
    /// Reading stopped at a corruption, and the store named the file and the offset.
    pub corrupt: bool,
}

impl Contents {
    /// The snapshot's last index, or 0.
    pub fn snapshot_index(&self) -> Index {
        self.snapshot.map_or(Index(0), |(last, ..)| last)
    }
}

/// What happened.
#[derive(Debug, Clone, Hash)]
pub enum TraceEvent {
    /// The members at the very beginning. This record comes first.
    Members(Membership),
    /// A decision of the engine or the node.
    Engine(Event),
    /// A file operation of a node's disk.
    Disk(disk::OpRecord),
    /// A node's power was cut. The report says which unsynced changes survived.
    PowerCut(disk::CrashReport),
    /// A node's process was killed. Its disk's cache survives.
    Killed,
    /// The node failed by itself (for example with a poisoned store) and will be reopened.
    /// `excused`: an injected runtime fault is to blame. `corrupt`: it found its files corrupt, and
    /// named the file and the offset.
    Died {
        error: Complaint,
        excused: bool,
        corrupt: bool,
    },
    /// A node starts to open its store; `incarnation` counts its starts, from 1.
    Boot {
        incarnation: u64,
    },
    /// The open failed. `excused`: an injected runtime fault reached it.
    /// `corrupt`: as above.
    OpenFailed {
        error: Complaint,
        excused: bool,
        corrupt: bool,
    },
    /// The node is up, with this content.
    Up(Contents),
    /// A member that does not expose its log to the checkers has become leader.
    Leads {
        term: Term,
    },
    /// The store of a running node was read back, with this content.
    Read(Contents),
    /// A node's store was given a snapshot, to save or to install. None of it is durable yet. The
    /// CRC is of its data.
    SnapshotGiven {
        last_index: Index,
        last_term: Term,
        crc: u32,
    },
    /// A probe of whether recovery is repeatable: before this open, a copy of the disk was opened,
    /// lost power (perhaps during that open), and was opened again, with this result.
    Reopened {
        contents: Result<Contents, Complaint>,
    },
    Sent(Sent),
    Delivered {
        from: NodeId,
        kind: &'static str,
        /// What the message promises, for the checkers. The text shows it only for the send.
        claim: Claim,
    },
    /// Lost on the way: `loss`, `corrupt` (its checksum is wrong), `queue` (the link had too much
    /// to carry), `partition`, `down`, `disconnected` (with `Member::ORDERED`), or `old` (with
    /// `Safeguard::NoOldAnswers`).
    Dropped {
        from: NodeId,
        to: NodeId,
        kind: &'static str,
        why: &'static str,
    },
    Invoke {
        client: u64,
        sequence: u64,
        kind: RequestKind,
        operation: Operation,
    },
    Reply {
        client: u64,
        sequence: u64,
        reply: Reply,
    },
    /// A step of the plan was carried out or skipped. The note says what it did, or why it was
    /// skipped.
    Step {
        id: u32,
        note: String,
    },
    /// A fault had an effect.
    Fault {
        kind: &'static str,
    },
    /// The faults have ended, and the cluster must converge from here on. If there is a `core` (a
    /// minimal quorum), they have ended only for its members, which must converge on their own.
    Healed {
        core: Option<Vec<NodeId>>,
    },
    /// A node's state at the end.
    Final {
        status: Status,
        /// Digest of the state machine's content.
        state: u64,
    },
    /// How long the cluster took to converge. `None`: it missed the time limit.
    Converged {
        within_us: Option<u64>,
    },
}

impl TraceEvent {
    /// The death of a node whose store was just read back and found corrupt. `None` if the store is
    /// not corrupt.
    pub fn died_of(contents: &Contents) -> Option<TraceEvent> {
        let error = contents.unreadable.clone().filter(|_| contents.corrupt)?;
        Some(TraceEvent::Died {
            error,
            excused: false,
            corrupt: true,
        })
    }

    /// The term in which the node begins to lead, if the event says that.
    pub fn leads(&self) -> Option<Term> {
        match self {
            TraceEvent::Engine(Event::RoleChanged { term, role, .. }) => {
                (*role == Role::Leader).then_some(*term)
            }
            TraceEvent::Leads { term } => Some(*term),
            _ => None,
        }
    }

    /// The contents of the node's store at this moment, if it was read back.
    pub fn contents(&self) -> Option<&Contents> {
        match self {
            TraceEvent::Up(contents) | TraceEvent::Read(contents) => Some(contents),
            _ => None,
        }
    }
}
