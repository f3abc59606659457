//! What a member may have forgotten.

use std::fmt;

use crate::entry::Entry;
use crate::ids::{Index, Term};

/// The end of a log. Positions are ordered as Raft orders logs in an election.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub term: Term,
    pub index: Index,
}

impl Position {
    #[inline]
    pub fn new(term: Term, index: Index) -> Self {
        Position { term, index }
    }

    /// The end of a log whose last entry this is.
    #[inline]
    pub fn of(entry: &Entry) -> Self {
        Position::new(entry.term, entry.index)
    }

    /// At or after the end of any log of a member whose term is `term`.
    #[inline]
    pub fn open_ended(term: Term) -> Self {
        Position::new(term, Index(u64::MAX))
    }

    /// Whether the index is unknown, and may be any of this term.
    #[inline]
    pub fn is_open_ended(self) -> bool {
        self == Position::open_ended(self.term)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_open_ended() {
            write!(f, "an unknown entry of term {} or before", self.term)
        } else {
            write!(f, "entry {} of term {}", self.index, self.term)
        }
    }
}

/// What a member may have forgotten. A greater doubt includes the smaller ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Doubt {
    /// It may have acknowledged entries up to here, and votes as if it still had them.
    Entries(Position),
    /// It may have forgotten its term and its vote too. It counts for nothing, until the others
    /// have committed an entry without it.
    Votes,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doubt::Entries(bound) => write!(f, "may have lost entries, up to {bound}"),
            Doubt::Votes => f.write_str("may have forgotten its votes and its entries"),
        }
    }
}
