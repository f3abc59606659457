//! What a member reports about damage and its repair.

use std::fmt;
use std::path::PathBuf;

use super::{Doubt, Status};
use crate::ids::{Index, NodeId};

/// The content of an [`Event::Repair`](crate::Event::Repair).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RepairEvent {
    /// A damaged file was moved to `kept_as`.
    SetAside { path: PathBuf, kept_as: PathBuf },
    /// A damaged file is deleted, to stay within the limit or to make room.
    Dropped { path: PathBuf },
    /// This member is in doubt. `noticed_by`: the peer that remembers more than this disk does.
    InDoubt {
        doubt: Doubt,
        noticed_by: Option<NodeId>,
    },
    /// A peer that this member has met before says that it is in doubt.
    PeerInDoubt { id: NodeId },
    /// Without a leader, entries were taken from a peer, or from this member's files set aside.
    Fetched {
        from: NodeId,
        first: Index,
        last: Index,
    },
    /// Without a leader, the last piece of a snapshot up to `last` was taken from a peer.
    FetchedSnapshot { from: NodeId, last: Index },
    /// This member's history has forked from that of too many peers.
    /// It stops: see [`Error::Forked`](crate::Error::Forked).
    Diverged { noticed_by: NodeId },
    /// As an operator has agreed, this member gives up what no member has.
    LossAccepted(Outlook),
    /// There is no leader, and no entry can be fetched. Reported again whenever the status changes.
    Waiting(Status),
    /// The doubt has ended: this is a full member again.
    Repaired,
    /// The scrub has found this much intact.
    Scrubbed { bytes: u64 },
    /// This member and a peer have different histories, from `index` on at the latest. They take no
    /// messages from each other.
    Forked { peer: NodeId, index: Index },
    /// This member has no entry, and doubts its votes because it may have lost a directory. It is
    /// new, unless a peer's memory of it leads to `InDoubt`.
    BeganEmpty,
    /// The doubt of `BeganEmpty` has ended, and no `InDoubt` came in between.
    CaughtUp,
}

impl fmt::Display for RepairEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RepairEvent::SetAside { path, kept_as } => {
                let (path, kept_as) = (path.display(), kept_as.display());
                write!(f, "{path} is damaged, and is kept as {kept_as}")
            }
            RepairEvent::Dropped { path } => {
                write!(
                    f,
                    "the damaged file {} can't be kept, and is deleted",
                    path.display()
                )
            }
            RepairEvent::InDoubt { doubt, noticed_by } => {
                if let Some(id) = noticed_by {
                    write!(
                        f,
                        "the directory was wiped or rolled back, since member {id} "
                    )?;
                    f.write_str("remembers more of it: ")?;
                }
                write!(f, "this member {doubt}, and repairs itself from its peers")
            }
            RepairEvent::PeerInDoubt { id } => {
                write!(
                    f,
                    "member {id} may have lost data, and is being repaired"
                )
            }
            RepairEvent::Fetched { from, first, last } => {
                write!(f, "took the entries {first} to {last} from member {from}")
            }
            RepairEvent::FetchedSnapshot { from, last } => {
                write!(f, "took the snapshot up to entry {last} from member {from}")
            }
            RepairEvent::Diverged { noticed_by } => write!(
                f,
                "this member stops: it may have committed entries that member {noticed_by} never had"
            ),
            RepairEvent::Forked { peer, index } => write!(
                f,
                "member {peer} has another history, from entry {index} on at the latest, and is \
                 ignored: a disk was wiped or rolled back, or a loss was accepted"
            ),
            RepairEvent::LossAccepted(outlook) => {
                write!(f, "the loss is accepted: the cluster {outlook}")
            }
            RepairEvent::Waiting(status) => write!(f, "the cluster waits for a repair: {status}"),
            RepairEvent::Repaired => f.write_str("this member is repaired, and counts again"),
            RepairEvent::BeganEmpty => f.write_str(
                "this member has an empty directory, and does not vote until a leader has filled it",
            ),
            RepairEvent::CaughtUp => f.write_str("this member has caught up, and counts now"),
            RepairEvent::Scrubbed { bytes } => write!(f, "scrubbed {bytes} bytes"),
        }
    }
}

/// What is left to a waiting cluster if an operator accepts the loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Outlook {
    /// The end of the best log that all members together have.
    pub kept: Index,
    /// The last entry of which a member has any trace. There may have been later ones.
    pub known: Index,
}

/// The end of a sentence about the cluster.
impl fmt::Display for Outlook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outlook { kept, known } = *self;
        write!(f, "keeps its log up to entry {kept}, and ")?;
        if known <= kept {
            f.write_str("has no trace of a later one")
        } else if known == kept.next() {
            write!(f, "loses entry {known}")
        } else {
            write!(f, "loses the entries {} to {known}", kept.next())
        }
    }
}
