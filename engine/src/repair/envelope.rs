//! What members send each other.

use std::fmt;
use std::sync::Arc;

use super::memory::{Incarnation, Peer, Promised};
use super::outline::Outline;
use super::wire::Wire;
use super::{Holdings, Position};
use crate::entry::{Entry, SnapshotMeta};
use crate::ids::{Index, NodeId, Term};
use crate::raft::{Body, Message};
use crate::snapshot::HEADER_TERMS_MAX;

/// A message of Raft or of the repair, with the incarnations of its sender and its receiver.
///
/// A transport sends [`Envelope::message`], [`Envelope::attachment`] and [`Envelope::history`], and
/// the receiver calls [`Envelope::from_parts`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Envelope {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) stamp: Stamp,
    pub(crate) content: Content,
    pub(crate) outline: Outline,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Content {
    Raft(Message),
    Repair(Box<Note>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Stamp {
    /// The nonce of the sender's incarnation.
    pub from: u64,
    /// That of the receiver, as far as the sender has admitted one. Otherwise 0.
    pub to: u64,
    pub promised: Promised,
    pub recall: Recall,
    /// The sender is in doubt, and no leader has told it yet what it needs.
    pub needs_clearance: bool,
}

/// Whether a member knows its votes. This only rises within an incarnation, so the order in which
/// messages arrive does not matter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Recall {
    #[default]
    Kept,
    Lost,
    Regained,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Note {
    Hello(Hello),
    /// From a leader: a log up to `last` has all that the receiver may have lost.
    Clearance {
        last: Position,
        restores_vote: bool,
    },
    Holdings(Holdings),
    /// Asks for this entry, and those of its term after it.
    Fetch(Position),
    Entries(Vec<Entry>),
    /// Asks for a piece of the snapshot that ends here. It goes only to a member that has offered it.
    FetchPiece {
        last_index: Index,
        offset: u64,
    },
    Piece(Piece),
}

/// A piece of a snapshot, from a member that does not lead.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Piece {
    /// The snapshot was committed in this term or before.
    pub term: Term,
    pub meta: SnapshotMeta,
    pub offset: u64,
    pub data: Arc<[u8]>,
    pub done: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Hello {
    pub incarnation: Incarnation,
    /// What the sender remembers of the receiver.
    pub remembered: Option<Peer>,
    /// The receiver's memory of the sender, which the sender has compared with its disk.
    pub checked: Option<Peer>,
    pub wants_reply: bool,
}

impl Envelope {
    pub fn sender(&self) -> NodeId {
        self.from
    }

    pub fn receiver(&self) -> NodeId {
        self.to
    }

    /// `None` if it is about a repair, and the attachment says it all.
    pub fn message(&self) -> Option<&Message> {
        match &self.content {
            Content::Raft(message) => Some(message),
            Content::Repair(_) => None,
        }
    }

    pub fn into_message(self) -> Option<Message> {
        match self.content {
            Content::Raft(message) => Some(message),
            Content::Repair(_) => None,
        }
    }

    pub(crate) fn note(&self) -> Option<&Note> {
        match &self.content {
            Content::Raft(_) => None,
            Content::Repair(note) => Some(note),
        }
    }

    /// The message in which a leader would send the same entries or piece, to check their form. The
    /// error says why no member can have sent this.
    pub(crate) fn note_as_message(&self) -> Result<Option<Message>, &'static str> {
        let (term, body) = match self.note() {
            Some(Note::Holdings(held)) if !held.is_possible() => {
                return Err("its spans are impossible");
            }
            Some(Note::Entries(entries)) => {
                let ends = entries.first().zip(entries.last());
                let is_valid = |(first, last): &(&Entry, &Entry)| {
                    first.term == last.term && first.index > Index(0)
                };
                let (first, _) =
                    (ends.filter(is_valid)).ok_or("the entries are not those of one term")?;
                let prev_index = first.index.prev();
                let body = Body::Append {
                    prev_index,
                    prev_term: if prev_index == Index(0) {
                        Term(0)
                    } else {
                        first.term
                    },
                    commit: Index(0),
                    entries: entries.clone(),
                };
                (first.term, body)
            }
            Some(Note::Piece(piece)) => {
                let body = Body::Snapshot {
                    meta: piece.meta.clone(),
                    offset: piece.offset,
                    data: Vec::new(),
                    done: piece.done,
                };
                (piece.term, body)
            }
            _ => return Ok(None),
        };
        Ok(Some(Message {
            from: self.from,
            to: self.to,
            term,
            body,
        }))
    }

    /// The entries that it carries, from a leader or for a repair.
    pub fn entries(&self) -> &[Entry] {
        match (self.message().map(|message| &message.body), self.note()) {
            (Some(Body::Append { entries, .. }), _) | (_, Some(Note::Entries(entries))) => entries,
            _ => &[],
        }
    }

    /// The bytes of all but the message and the history.
    pub fn attachment(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(size_of::<Stamp>() + 16);
        self.stamp.put(&mut out);
        if let Some(note) = self.note() {
            note.put(&mut out);
        }
        out
    }

    /// The bytes by which the receiver notices that the sender's history has forked from its own, or has
    /// other members: the outline, the terms of a snapshot that the outline has no room for, and the
    /// other members. Empty lists at the end are left out.
    pub fn history(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(size_of::<Outline>());
        let outline = &self.outline;
        let has_others = !outline.others.is_empty();
        match outline.history.starts.len().checked_sub(self.terms_max()) {
            Some(surplus) if surplus > 0 || has_others => {
                let mut newest = outline.clone();
                let earlier = Vec::from_iter(newest.history.starts.drain(..surplus));
                newest.put(&mut out);
                earlier.put(&mut out);
            }
            _ => outline.put(&mut out),
        }
        // A version that adds more must write this list even if it is empty.
        if has_others {
            outline.others.put(&mut out);
        }
        out
    }

    /// Puts together what a transport has carried. `None` if no member can have sent that. Bytes that
    /// a later version has added to the history are ignored.
    pub fn from_parts(
        from: NodeId,
        to: NodeId,
        message: Option<Message>,
        attachment: &[u8],
        mut history: &[u8],
    ) -> Option<Self> {
        let (stamp, content) = match message {
            Some(message) if (message.from, message.to) != (from, to) => return None,
            Some(message) => (Stamp::from_all(attachment)?, Content::Raft(message)),
            None => {
                let (stamp, note) = Wire::from_all(attachment)?;
                (stamp, Content::Repair(Box::new(note)))
            }
        };
        let mut envelope = Envelope {
            from,
            to,
            stamp,
            content,
            outline: Outline::take(&mut history)?,
        };
        let terms_max = envelope.terms_max();
        let starts = &mut envelope.outline.history.starts;
        if starts.len() == terms_max {
            starts.splice(..0, Vec::take(&mut history).unwrap_or_default());
        }
        if !starts.is_sorted_by_key(|start| start.first) {
            return None;
        }
        envelope.outline.others = Vec::take(&mut history).unwrap_or_default();
        Some(envelope)
    }

    /// Whether it is an append or a heartbeat of the leader of this term, or of a later term.
    pub(crate) fn is_from_leader(&self, term: Term) -> bool {
        self.message().is_some_and(|message| {
            message.term >= term
                && matches!(message.body, Body::Append { .. } | Body::Heartbeat { .. })
        })
    }

    /// How many terms the outline itself may list.
    fn terms_max(&self) -> usize {
        self.snapshot_end().map_or(usize::MAX, |_| HEADER_TERMS_MAX)
    }

    /// Whether it carries the first or the last piece of a snapshot.
    pub(crate) fn begins_or_ends_snapshot(&self) -> bool {
        match (self.message().map(|it| &it.body), self.note()) {
            (Some(Body::Snapshot { offset, done, .. }), _)
            | (_, Some(Note::Piece(Piece { offset, done, .. }))) => *offset == 0 || *done,
            _ => false,
        }
    }

    /// Whether it lists the terms of a snapshot that covers this entry, and the entry's is not among them.
    pub(crate) fn lacks_term_of(&self, index: Index) -> bool {
        let theirs = &self.outline.history;
        self.begins_or_ends_snapshot()
            && (Index(1)..=theirs.last).contains(&index)
            && theirs.term_at(index).is_none()
    }

    /// The last index of the snapshot of which it carries a piece.
    pub fn snapshot_end(&self) -> Option<Index> {
        match (self.message().map(|it| &it.body), self.note()) {
            (Some(Body::Snapshot { meta, .. }), _) | (_, Some(Note::Piece(Piece { meta, .. }))) => {
                Some(meta.last_index)
            }
            _ => None,
        }
    }

    /// The random numbers of the sender's incarnation, and of the receiver's as far as the sender
    /// knows it.
    pub fn incarnations(&self) -> (u64, u64) {
        (self.stamp.from, self.stamp.to)
    }

    /// Its name in traces.
    pub fn name(&self) -> &'static str {
        match &self.content {
            Content::Raft(message) => message.body.name(),
            Content::Repair(note) => match **note {
                Note::Hello(_) => "hello",
                Note::Clearance { .. } => "clearance",
                Note::Holdings(_) => "holdings",
                Note::Fetch(_) => "fetch",
                Note::Entries(_) => "fetched",
                Note::FetchPiece { .. } => "fetch-piece",
                Note::Piece(_) => "fetched-piece",
            },
        }
    }
}

/// Its name, and for a message of the repair what it says.
impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        match self.note() {
            None => Ok(()),
            Some(Note::Hello(hello)) => write!(f, " incarnation={}", hello.incarnation.number),
            Some(Note::Clearance { last: at, .. } | Note::Fetch(at)) => write!(f, " {at}"),
            Some(Note::Holdings(holdings)) => write!(f, ": {holdings}"),
            Some(Note::Entries(entries)) => write!(f, " {} entries", entries.len()),
            Some(Note::FetchPiece { last_index, offset }) => write!(f, " {last_index} @{offset}"),
            Some(Note::Piece(it)) => write!(f, " {} @{}", it.meta.last_index, it.offset),
        }
    }
}
