//! The problems that inspecting a store's directory can find, with the description and the advice
//! that `afterimage log verify` prints for each.

use std::fmt;
use std::path::PathBuf;

use crate::error::{Corruption, Error};
use crate::ids::{Index, Term};

/// Something that is wrong, and where.
#[derive(Debug, Clone)]
pub struct Problem {
    /// The directory itself if entries are missing, and no file that is left is known to be at fault.
    pub path: PathBuf,
    pub offset: u64,
    pub what: ProblemKind,
    pub effect: Effect,
}

/// What a problem means to a store, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The store does not open.
    Refuses,
    /// The store opens, and fails once it reads this.
    FailsOnRead,
    /// The store opens, and repairs this by itself.
    Heals,
}

impl Effect {
    pub fn as_str(self) -> &'static str {
        match self {
            Effect::Refuses => "refuses to open",
            Effect::FailsOnRead => "opens, fails where this is read",
            Effect::Heals => "opens, and mends it",
        }
    }
}

/// What is wrong.
#[derive(Debug, Clone)]
pub enum ProblemKind {
    /// Corruption, as the error of an open would name it.
    Corrupt(Corruption),
    /// A newer build wrote it.
    Version { found: u32, known: u32 },
    /// The operating system could not read it.
    Unreadable(Error),
    /// A segment continues a snapshot that ended at `last`, but that snapshot is missing.
    NoSnapshot { last: Index },
    /// A segment's file name does not match its header. `truth` is the name that would.
    Misnamed { truth: String },
    /// One slot of the hard state is bad. `term` is from the other one.
    Slot { term: Term },
    /// A bad record at the end of the log, as a power cut leaves it: nothing on the disk states
    /// that it was synced. If it was, and rotted later, an acknowledged entry is lost.
    TornTail { index: Index },
    /// A bad record in the middle of the log. The rest of its segment can't be read either.
    /// `covered`: the snapshot covers all of that, so nothing is lost.
    Record { index: Index, covered: bool },
    /// Chunks of the snapshot are bad: `bad` is how many, and `first` is the first of them.
    Chunks { first: u64, bad: u64 },
    /// All chunks are valid, but they do not match the checksum in the header.
    Sum,
}

impl ProblemKind {
    /// What to do.
    pub fn remedy(&self) -> &'static str {
        match self {
            ProblemKind::Corrupt(Corruption::HardState | Corruption::NoHardState) => {
                "restore the directory from a backup of this node, or remove the node from its \
                 cluster and add it as a new one: a node that forgot its vote must not vote again"
            }
            ProblemKind::NoSnapshot { .. }
            | ProblemKind::Corrupt(Corruption::SnapshotHeader | Corruption::SnapshotData) => {
                "restore the snapshot from a backup of this node, or add the node as a new one: \
                 what the snapshot covers is nowhere else in this directory"
            }
            ProblemKind::Corrupt(Corruption::Foreign) => {
                "it is from another log: move it away; if it is a segment, `repair` removes it"
            }
            ProblemKind::Corrupt(
                Corruption::Gap { from: Index(1), .. }
                | Corruption::Committed { from: Index(1), .. },
            ) => {
                "restore the missing snapshot or segments from a backup of this node, or add the \
                 node as a new one"
            }
            ProblemKind::Corrupt(Corruption::Gap { .. } | Corruption::Committed { .. }) => {
                "restore the file that had these entries from a backup, or let `repair` end the log \
                 before them; the leader then sends the rest again"
            }
            ProblemKind::Corrupt(_) | ProblemKind::Record { covered: false, .. } => {
                "restore the file from a backup, or let `repair` end the log before the damage; \
                 the leader then sends the rest again"
            }
            ProblemKind::Version { .. } => "use a newer build",
            ProblemKind::Unreadable(_) => {
                "check the device and the permissions first; the content could not be read"
            }
            ProblemKind::Misnamed { .. } => "give it its name back, if no other file has it",
            ProblemKind::Slot { .. } => {
                "`repair` writes it again; if it was the newer of the two, a vote is forgotten: \
                 let the node catch up before it votes"
            }
            ProblemKind::TornTail { .. } => {
                "the next open ends the log here, and so does `repair`; if the record was \
                 acknowledged just before the crash, it is lost: let the node catch up before it \
                 votes; if the OpenRaft adapter refuses this log, the record is damaged: replace the member"
            }
            ProblemKind::Record { covered: true, .. } => {
                "let `repair` remove what the snapshot covers anyway"
            }
            ProblemKind::Chunks { .. } | ProblemKind::Sum => {
                "a restart needs the snapshot: if the node is still running, let it save a new one \
                 or get one from its leader first"
            }
        }
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProblemKind::Corrupt(corruption) => corruption.fmt(f),
            ProblemKind::Version { found, known } => {
                write!(f, "format version {found}; this build knows up to {known}")
            }
            ProblemKind::Unreadable(error) => error.fmt(f),
            ProblemKind::NoSnapshot { last } => write!(
                f,
                "the log continues a snapshot up to {last}, but that snapshot is missing"
            ),
            ProblemKind::Misnamed { truth } => write!(f, "the header is that of {truth}"),
            ProblemKind::Slot { term } => {
                write!(
                    f,
                    "a slot of the hard state is bad; the other one says term {term}"
                )
            }
            ProblemKind::TornTail { index } => write!(
                f,
                "no valid record where {index} would be, and nothing newer: a torn tail"
            ),
            ProblemKind::Record { index, covered } => {
                let note = if *covered {
                    " (the snapshot covers it)"
                } else {
                    ""
                };
                write!(f, "record {index} is bad, in the middle of the log{note}")
            }
            ProblemKind::Chunks { first, bad: 1 } => write!(f, "chunk {first} is bad"),
            ProblemKind::Chunks { first, bad } => {
                write!(f, "{bad} chunks are bad, from {first} on")
            }
            ProblemKind::Sum => f.write_str("the chunks do not match the header's checksum"),
        }
    }
}
