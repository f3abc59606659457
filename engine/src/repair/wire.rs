//! The bytes of the types of this module, on the disk and between members: each number is a
//! little-endian `u64`, and a list begins with its length.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::envelope::{Hello, Note, Piece, Recall, Stamp};
use super::memory::{HISTORY, Incarnation, Peer, Promised};
use super::outline::Outline;
use super::{Doubt, Holdings, Outlook, Position, RepairStatus, Span};
use crate::entry::{Entry, EntryKind, SnapshotMeta};
use crate::ids::{Index, NUMBER_MAX, NodeId, Term};
use crate::membership::Membership;
use crate::raft::history::{History, TermStart};

pub(crate) trait Wire: Sized {
    fn put(&self, out: &mut Vec<u8>);
    /// `None` if the bytes are not such a value. Allocates only in proportion to their number.
    fn take(bytes: &mut &[u8]) -> Option<Self>;

    fn from_all(mut bytes: &[u8]) -> Option<Self> {
        Self::take(&mut bytes).filter(|_| bytes.is_empty())
    }
}

impl Wire for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.to_le_bytes());
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (number, rest) = bytes.split_first_chunk()?;
        *bytes = rest;
        Some(u64::from_le_bytes(*number))
    }
}

/// Values that are stored as another type.
macro_rules! wire_as {
    ($($type:ty: $stored:ty, $to:expr, $from:expr;)*) => {$(
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                let to: fn(&$type) -> $stored = $to;
                to(self).put(out);
            }
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                let from: fn($stored) -> Option<$type> = $from;
                from(Wire::take(bytes)?)
            }
        }
    )*};
}

wire_as! {
    Index: u64, |index| index.0, |n| Some(Index(n));
    Term: u64, |term| term.0, |n| Some(Term(n));
    NodeId: u64, |id| id.0, |n| Some(NodeId(n));
    i64: u64, |n| *n as u64, |n| Some(n as i64);
    bool: u64, |flag| u64::from(*flag), |n| (n < 2).then_some(n == 1);
    EntryKind: u64, |kind| *kind as u64, |n| EntryKind::from_u8(n.try_into().ok()?);
    [u64; HISTORY]: Vec<u64>, |all| all.to_vec(), |all| all.try_into().ok();
    Recall: u64,
        |recall| *recall as u64,
        |n| [Recall::Kept, Recall::Lost, Recall::Regained].get(usize::try_from(n).ok()?).copied();
    Doubt: Option<Position>,
        |doubt| if let Doubt::Entries(bound) = doubt { Some(*bound) } else { None },
        |bound| Some(bound.map_or(Doubt::Votes, Doubt::Entries));
}

/// Structs, field by field.
macro_rules! wire_fields {
    ($($type:ident { $($field:ident),* })*) => {$(
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$field.put(out);)*
            }
            fn take(bytes: &mut &[u8]) -> Option<Self> {
                Some($type { $($field: Wire::take(bytes)?),* })
            }
        }
    )*};
}

wire_fields! {
    Position { term, index }
    Promised { term, index, committed }
    Peer { incarnation, promised }
    Stamp { from, to, promised, recall, needs_clearance }
    Hello { incarnation, remembered, checked, wants_reply }
    Span { term, first, last, is_intact, prev_term }
    TermStart { first, term, nonce }
    History { starts, last }
    Outlook { kept, known }
    Membership { voters, learners }
    SnapshotMeta { last_index, last_term, membership }
    Piece { term, meta, offset, data, done }
    Entry { index, term, kind, timestamp_ms, data }
}

/// `Envelope::history` adds the other members.
impl Wire for Outline {
    fn put(&self, out: &mut Vec<u8>) {
        self.history.put(out);
        self.committed.put(out);
        self.aside.put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(Outline {
            history: Wire::take(bytes)?,
            committed: Wire::take(bytes)?,
            aside: Wire::take(bytes)?,
            others: Vec::new(),
        })
    }
}

/// `unheard` and `forked` come last, and only if they are needed.
impl Wire for RepairStatus {
    fn put(&self, out: &mut Vec<u8>) {
        self.doubt.put(out);
        self.peers_in_doubt.put(out);
        self.holdings.put(out);
        self.missing.put(out);
        if !self.unheard.is_empty() || !self.forked.is_empty() {
            self.unheard.put(out);
        }
        if !self.forked.is_empty() {
            self.forked.put(out);
        }
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(RepairStatus {
            doubt: Wire::take(bytes)?,
            peers_in_doubt: Wire::take(bytes)?,
            holdings: Wire::take(bytes)?,
            missing: Wire::take(bytes)?,
            unheard: Wire::take(bytes).unwrap_or_default(),
            forked: Wire::take(bytes).unwrap_or_default(),
        })
    }
}

/// The snapshot comes first among the spans, as a damaged one from index 0 on. It has a
/// `prev_term` if the snapshot is on offer.
impl Wire for Holdings {
    fn put(&self, out: &mut Vec<u8>) {
        let snapshot = self.snapshot_term.map(|term| Span {
            term,
            first: Index(0),
            last: self.snapshot_index,
            is_intact: false,
            prev_term: self.offers_snapshot.then_some(term),
        });
        let spans = Vec::from_iter(snapshot.into_iter().chain(self.spans.iter().copied()));
        ((self.doubt, self.snapshot_index), (self.last_index, spans)).put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let ((doubt, snapshot_index), last_index) = Wire::take(bytes)?;
        let mut spans = Vec::<Span>::take(bytes)?;
        let has_snapshot = spans.first().is_some_and(|span| span.first == Index(0));
        let snapshot = has_snapshot.then(|| spans.remove(0));
        Some(Holdings {
            doubt,
            snapshot_index,
            last_index,
            spans,
            snapshot_term: snapshot.map(|span| span.term),
            offers_snapshot: snapshot.is_some_and(|span| span.prev_term.is_some()),
        })
    }
}

/// The flag is the number's highest bit, so that eight peers fit into a sector.
impl Wire for Incarnation {
    fn put(&self, out: &mut Vec<u8>) {
        let number = self.number | u64::from(self.doubts_votes) << 63;
        (self.lineage, (number, self.nonce)).put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (lineage, (number, nonce)): (u64, (u64, u64)) = Wire::take(bytes)?;
        Some(Incarnation {
            lineage,
            number: number & NUMBER_MAX,
            nonce,
            doubts_votes: number > NUMBER_MAX,
        })
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::take(bytes)?, B::take(bytes)?))
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        if bool::take(bytes)? {
            T::take(bytes).map(Some)
        } else {
            Some(None)
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u64).put(out);
        for value in self {
            value.put(out);
        }
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        (0..u64::take(bytes)?).map(|_| T::take(bytes)).collect()
    }
}

impl<T: Wire + Clone> Wire for BTreeMap<NodeId, T> {
    fn put(&self, out: &mut Vec<u8>) {
        Vec::from_iter(self.clone()).put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Vec::take(bytes).map(BTreeMap::from_iter)
    }
}

impl Wire for Arc<[u8]> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u64).put(out);
        out.extend_from_slice(self);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let len = usize::try_from(u64::take(bytes)?).ok()?;
        bytes.split_off(..len).map(Arc::from)
    }
}

/// The number of the variant comes first.
impl Wire for Note {
    fn put(&self, out: &mut Vec<u8>) {
        fn variant(number: u64, value: &impl Wire, out: &mut Vec<u8>) {
            number.put(out);
            value.put(out);
        }
        match self {
            Note::Hello(hello) => variant(0, hello, out),
            Note::Clearance {
                last,
                restores_vote,
            } => variant(1, &(*last, *restores_vote), out),
            Note::Holdings(holdings) => variant(2, holdings, out),
            Note::Fetch(first) => variant(3, first, out),
            Note::Entries(entries) => variant(4, entries, out),
            Note::FetchPiece { last_index, offset } => variant(5, &(*last_index, *offset), out),
            Note::Piece(piece) => variant(6, piece, out),
        }
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(match u64::take(bytes)? {
            0 => Note::Hello(Wire::take(bytes)?),
            1 => Note::Clearance {
                last: Wire::take(bytes)?,
                restores_vote: Wire::take(bytes)?,
            },
            2 => Note::Holdings(Wire::take(bytes)?),
            3 => Note::Fetch(Wire::take(bytes)?),
            4 => Note::Entries(Wire::take(bytes)?),
            5 => Note::FetchPiece {
                last_index: Wire::take(bytes)?,
                offset: Wire::take(bytes)?,
            },
            6 => Note::Piece(Wire::take(bytes)?),
            _ => return None,
        })
    }
}
