//! The entries of the log, and the other state that is stored with it.

use std::sync::Arc;

use crate::ids::{Index, NodeId, Term};

/// What an entry is for. The discriminant is the on-disk value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum EntryKind {
    /// A leader's own entry, such as its first one. Its data means nothing to the state machine.
    Blank = 1,
    /// A command for the state machine.
    Command = 2,
    /// A change of the membership.
    Membership = 3,
}

impl EntryKind {
    /// The kind with this on-disk value, if there is one.
    #[inline]
    pub fn from_u8(value: u8) -> Option<Self> {
        match value {
            1 => Some(Self::Blank),
            2 => Some(Self::Command),
            3 => Some(Self::Membership),
            _ => None,
        }
    }
}

/// One entry of the replicated log. Cloning shares the data.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    pub index: Index,
    pub term: Term,
    pub kind: EntryKind,
    /// Milliseconds since the epoch at the leader that proposed it.
    pub timestamp_ms: i64,
    pub data: Arc<[u8]>,
}

impl Entry {
    /// A command for the state machine, without a timestamp.
    pub fn command(index: Index, term: Term, data: impl Into<Arc<[u8]>>) -> Self {
        Entry {
            index,
            term,
            kind: EntryKind::Command,
            timestamp_ms: 0,
            data: data.into(),
        }
    }

    /// The memory that entries take in bytes, including the structs themselves.
    #[inline]
    pub fn bytes_of(entries: &[Entry]) -> usize {
        size_of_val(entries) + entries.iter().map(|e| e.data.len()).sum::<usize>()
    }

    /// A short identifier of the entry's content: CRC-32 over kind, timestamp and data.
    pub fn fingerprint(&self) -> u32 {
        let mut header = [self.kind as u8; 9];
        header[1..].copy_from_slice(&self.timestamp_ms.to_le_bytes());
        let mut crc = crc32fast::Hasher::new();
        crc.update(&header);
        crc.update(&self.data);
        crc.finalize()
    }

    /// What identifies this entry in a trace.
    #[inline]
    pub fn id(&self) -> EntryId {
        EntryId {
            index: self.index,
            term: self.term,
            fingerprint: self.fingerprint(),
        }
    }
}

/// An entry that borrows its data from the buffer it was read into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryRef<'a> {
    pub index: Index,
    pub term: Term,
    pub kind: EntryKind,
    pub timestamp_ms: i64,
    pub data: &'a [u8],
}

impl<'a> From<&'a Entry> for EntryRef<'a> {
    #[inline]
    fn from(entry: &'a Entry) -> Self {
        EntryRef {
            index: entry.index,
            term: entry.term,
            kind: entry.kind,
            timestamp_ms: entry.timestamp_ms,
            data: &entry.data,
        }
    }
}

impl EntryRef<'_> {
    /// A copy that owns its data.
    #[inline]
    pub fn to_entry(&self) -> Entry {
        Entry {
            index: self.index,
            term: self.term,
            kind: self.kind,
            timestamp_ms: self.timestamp_ms,
            data: self.data.into(),
        }
    }
}

/// An entry without its data: enough to tell two entries apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    pub index: Index,
    pub term: Term,
    pub fingerprint: u32,
}

/// What a Raft node must never forget (Raft figure 2, "persistent state").
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<NodeId>,
}

/// What a snapshot replaces: everything up to and including `last_index`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct SnapshotMeta {
    pub last_index: Index,
    pub last_term: Term,
    pub membership: Membership,
}

/// The members of a cluster. Learners receive the log but do not vote. In a log entry both lists
/// are sorted and without duplicates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
}

impl Membership {
    /// A membership with these voters and no learners. It does not sort them.
    pub fn of(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Membership {
            voters: voters.into_iter().collect(),
            learners: Vec::new(),
        }
    }
}
