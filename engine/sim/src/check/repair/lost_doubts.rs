//! A peer that hears a member in doubt forgets that member's earlier promises. If the member's disk
//! then loses the doubting incarnation, nothing shows that those promises were ever made good. So the
//! member must doubt its votes when it meets that peer, even if it has been repaired since.
//!
//! A repair also makes good no term after that of its leader. A peer that has missed the repair may
//! remember such a term.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::{NodeId, Term};

use super::Word;

/// The incarnations of one member that have doubted their votes.
#[derive(Clone, Default)]
pub(super) struct LostDoubts {
    doubting: BTreeMap<u64, Doubting>,
    /// A fault has hit the file `member` since the last open.
    pub is_file_damaged: bool,
    /// The last incarnation that has had a message of a peer that may remember what no repair has made good.
    reminded: Option<u64>,
    /// The highest durable term that has reached each peer from each incarnation, and the last
    /// incarnation of the peer that has heard it.
    told_terms: BTreeMap<(NodeId, u64), (Term, u64)>,
    /// The incarnation and the term in which a leader has last restored its vote.
    pub repair: Option<(u64, Term)>,
}

#[derive(Clone, Default)]
struct Doubting {
    heard_by: BTreeSet<NodeId>,
    is_lost: bool,
}

impl LostDoubts {
    pub fn doubts_votes(&mut self, incarnation: u64) {
        self.doubting.entry(incarnation).or_default();
    }

    pub fn is_heard(&mut self, word: Word, peer: NodeId, peers_incarnation: u64) {
        let told = self.told_terms.entry((peer, word.incarnation)).or_default();
        *told = (word.durable_term.max(told.0), peers_incarnation);
        if let Some(doubting) = self.doubting.get_mut(&word.incarnation) {
            doubting.heard_by.insert(peer);
        }
    }

    pub fn was_heard_by(&self, peer: NodeId) -> bool {
        self.doubting.values().any(|it| it.heard_by.contains(&peer))
    }

    /// The member's disk knows no incarnation after this one.
    pub fn lose_after(&mut self, known: u64) {
        for (_, doubting) in self.doubting.range_mut(known + 1..) {
            doubting.is_lost = true;
        }
    }

    /// Damage that leaves a copy of the member's memory costs no vote.
    pub fn opens(&mut self, doubts_votes: bool) {
        if std::mem::take(&mut self.is_file_damaged) && doubts_votes {
            self.lose_after(0);
        }
    }

    /// The incarnation `now` gets a message of this peer.
    pub fn meets(&mut self, now: u64, peer: NodeId, word: Word) {
        let oldest = word.oldest_recalled;
        let reminds = |(_, it): (&u64, &Doubting)| it.heard_by.contains(&peer) && it.is_lost;
        let knows_later_term = self.repair.is_some_and(|(repaired, term)| {
            let mut told = (self.told_terms).range((peer, oldest.min(repaired))..(peer, repaired));
            told.any(|(_, (told, heard_in))| *told > term && *heard_in >= word.remembers_from)
        });
        if knows_later_term || (word.has_heard_doubt && self.doubting.range(oldest..).any(reminds))
        {
            self.reminded = Some(now);
        }
    }

    /// An incarnation's own repair makes up for all earlier ones, so only its first doubt is explained.
    pub fn explains_doubt(&self, now: u64) -> bool {
        self.reminded == Some(now) && !self.doubting.contains_key(&now)
    }
}
