//! What a member remembers of itself and of its peers, and how it tells from a peer's memory that
//! its own disk has gone back in time. There is no I/O here; `file.rs` stores the [`Memory`].

use std::collections::BTreeMap;

use super::{Doubt, Position};
use crate::ids::{Index, NodeId, Term};
use crate::rule::rule;

/// A member knows the nonces of this many of its last incarnations.
pub(crate) const HISTORY: usize = 16;

/// One run of a member, from an open to its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Incarnation {
    /// Random. It is drawn with the directory, and again when the member has regained its vote.
    pub lineage: u64,
    /// Counts the opens.
    pub number: u64,
    /// Random, and never 0. Two copies of a directory reach the same number, but not this.
    pub nonce: u64,
    /// Its promises then say nothing of what the member had promised before.
    pub doubts_votes: bool,
}

/// What a member's disk had at one moment, and can never lose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Promised {
    pub term: Term,
    /// The log reaches this index as long as the term lasts.
    pub index: Index,
    /// The log reaches this index for ever.
    pub committed: Index,
}

impl Promised {
    /// The most that a member with this disk and this doubt can have promised.
    pub fn at_most(term: Term, last_index: Index, doubt: Option<Doubt>) -> Self {
        let index = match doubt {
            Some(Doubt::Entries(bound)) => last_index.max(bound.index),
            _ => last_index,
        };
        Promised {
            term,
            index,
            committed: index,
        }
    }

    fn position(self) -> Position {
        Position::new(self.term, self.index)
    }

    pub fn exceeds(self, other: Promised) -> bool {
        self.position() > other.position() || self.committed > other.committed
    }

    pub fn raise_to(&mut self, other: Promised) {
        let Position { term, index } = self.position().max(other.position());
        *self = Promised {
            term,
            index,
            committed: self.committed.max(other.committed),
        };
    }
}

/// What a member remembers of a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub incarnation: Incarnation,
    pub promised: Promised,
}

/// The content of the file `member`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Memory {
    pub id: NodeId,
    pub lineage: u64,
    pub number: u64,
    /// That of incarnation `n` is at `n % HISTORY`.
    pub nonces: [u64; HISTORY],
    pub doubt: Option<Doubt>,
    /// Whatever it had promised up to here was made good, or given up by an operator.
    pub forgiven: Option<Position>,
    /// With `generation`, this shows that the end of the log or its last file has gone missing.
    pub promised: Promised,
    /// That of the last segment.
    pub generation: u64,
    /// The directory is from an older version, to which the member may still have to go back.
    pub is_upgrading: bool,
    pub peers: BTreeMap<NodeId, Peer>,
}

impl Memory {
    pub fn new(id: NodeId, lineage: u64, doubt: Option<Doubt>) -> Self {
        Memory {
            id,
            lineage,
            doubt,
            ..Memory::default()
        }
    }

    pub fn begin_incarnation(&mut self, random: u64) {
        self.number += 1;
        self.nonces[self.number as usize % HISTORY] = random.max(1);
    }

    pub fn incarnation(&self) -> Incarnation {
        Incarnation {
            lineage: self.lineage,
            number: self.number,
            nonce: self.nonces[self.number as usize % HISTORY],
            doubts_votes: self.doubt == Some(Doubt::Votes),
        }
    }

    /// Peers that were away still remember the lost incarnations, and must not start the repair
    /// again. The new lineage tells those incarnations from later ones.
    pub fn forgive(&mut self, upto: Position, lineage: u64) {
        (self.forgiven, self.lineage) = (Some(upto), lineage);
    }

    /// What peers are to remember. It reaches the last repair, so that the disk of an earlier repair
    /// does not take this incarnation for one that it has made good.
    pub fn announced(&self) -> Promised {
        let mut promised = self.promised;
        if let Some(Position { term, index }) = self.forgiven
            && rule!(PeersRememberRepairs)
        {
            promised.raise_to(Promised {
                term,
                index,
                ..promised
            });
        }
        promised
    }

    /// Whether a peer remembers more of this member than its disk had at the open.
    pub fn has_forgotten(&self, remembered: &Peer, at_open: Promised) -> bool {
        let Peer {
            incarnation: then,
            promised,
        } = remembered;
        if then.nonce == self.incarnation().nonce {
            return false;
        }
        let is_forgiven =
            self.forgiven >= Some(promised.position()) && rule!(RepairedMembersStayRepaired);
        let is_own_lineage = then.lineage == self.lineage;
        let is_long_ago = self.number.saturating_sub(then.number) >= HISTORY as u64;
        let is_known = self.nonces.contains(&then.nonce);
        // The peer has given up its earlier memory for this one. Only the disk on which that
        // incarnation was repaired, and so got a new lineage, makes up for it.
        if then.doubts_votes && (is_own_lineage || !is_known) && rule!(PeersRememberRepairs) {
            return true;
        }
        if is_known || (is_own_lineage && is_long_ago) {
            promised.exceeds(at_open) && !is_forgiven && rule!(PeersRememberPromises)
        } else {
            (is_own_lineage || !is_forgiven) && rule!(PeersRememberIncarnations)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promised(term: u64, index: u64, committed: u64) -> Promised {
        Promised {
            term: Term(term),
            index: Index(index),
            committed: Index(committed),
        }
    }

    fn opened(mut memory: Memory, nonce: u64) -> Memory {
        memory.begin_incarnation(nonce);
        memory
    }

    fn met(memory: &Memory, promised: Promised) -> Peer {
        Peer {
            incarnation: memory.incarnation(),
            promised,
        }
    }

    #[test]
    fn only_a_lost_incarnation_or_a_broken_promise_counts_as_forgotten() {
        let first = opened(Memory::new(NodeId(1), 7, None), 101);
        let second = opened(first.clone(), 102);
        let restored = opened(first.clone(), 103);
        let wiped = opened(Memory::new(NodeId(1), 8, None), 104);
        let much_later = (200..240).fold(second.clone(), opened);
        let (nothing, disk) = (promised(0, 0, 0), promised(3, 10, 10));
        for (now, remembered, is_forgotten) in [
            (&second, met(&second, promised(9, 99, 99)), false),
            (&second, met(&first, disk), false),
            (&second, met(&first, promised(2, 50, 10)), false),
            (&much_later, met(&first, disk), false),
            (&second, met(&first, promised(3, 11, 0)), true),
            (&second, met(&first, promised(4, 0, 0)), true),
            (&second, met(&first, promised(2, 50, 11)), true),
            (&restored, met(&second, nothing), true),
            (&wiped, met(&first, nothing), true),
        ] {
            let found = now.has_forgotten(&remembered, disk);
            assert_eq!(found, is_forgotten, "{remembered:?}");
        }
    }

    #[test]
    fn a_repair_covers_the_incarnations_before_it_and_none_after_it() {
        let lost = opened(Memory::new(NodeId(1), 7, None), 101);
        let mut repaired = opened(Memory::new(NodeId(1), 8, None), 102);
        repaired.forgive(Position::new(Term(3), Index(10)), 9);
        let later = opened(repaired.clone(), 103);
        let restored = opened(repaired.clone(), 104);
        let disk = promised(3, 10, 10);
        assert!(!later.has_forgotten(&met(&lost, promised(3, 9, 9)), disk));
        assert!(later.has_forgotten(&met(&lost, promised(4, 0, 0)), disk));
        assert!(restored.has_forgotten(&met(&later, promised(3, 0, 0)), disk));
    }

    #[test]
    fn a_repair_does_not_cover_a_later_wipe() {
        let mut backup = opened(Memory::new(NodeId(1), 7, None), 101);
        backup.forgive(Position::new(Term(3), Index(10)), 8);
        let (restored, disk) = (opened(backup, 104), promised(3, 10, 10));
        let unaware = opened(Memory::new(NodeId(1), 9, None), 102);
        let mut wiped = unaware.clone();
        wiped.doubt = Some(Doubt::Votes);
        let in_doubt = met(&wiped, wiped.announced());
        assert!(restored.has_forgotten(&in_doubt, disk));
        assert!(opened(unaware, 105).has_forgotten(&in_doubt, disk));

        wiped.doubt = None;
        wiped.forgive(Position::new(Term(3), Index(20)), 10);
        let repaired = met(&wiped, wiped.announced());
        assert!(restored.has_forgotten(&repaired, disk));
        let next = opened(wiped, 103);
        assert!(!next.has_forgotten(&in_doubt, disk) && !next.has_forgotten(&repaired, disk));
    }
}
