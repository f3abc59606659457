//! Decides whom a member in doubt must hear before it shows or accepts a loss.
//!
//! A wiped or rolled-back member has an outdated list of the members, or none. It must not fetch a
//! newer log without a consent, because entries tie an empty server to the cluster of their sender.
//! So each member names the servers that its log requires along with its holdings, and a member whose
//! log is superseded goes by those names. A doubt ends only at the best log, which nothing supersedes.

use std::collections::BTreeSet;

use super::Protocol;
use crate::defensive::defensive;
use crate::ids::{Index, NodeId};
use crate::raft::Raft;
use crate::repair::holdings::Salvage;
use crate::repair::outline::Outline;
use crate::repair::{Holdings, Position};
use crate::rule::rule;

/// What a peer has said along with its holdings.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Roster {
    committed: Index,
    /// The peer's [`Protocol::required_by_log`].
    required: Vec<NodeId>,
}

/// A joiner without a log does not know whom it has yet to hear.
pub(super) fn knows_voters(raft: &Raft) -> bool {
    !raft.membership().voters.is_empty()
}

/// Whether a log that ends at `end` is a proper prefix of the peer's log, or ends before an entry
/// that the peer has committed. All that it has and the peer lacks is then a dead tail.
fn is_superseded(end: Position, held: &Holdings, committed: Index) -> bool {
    let is_prefix = end.index < held.last_index && held.position_at(end.index) == Some(end);
    is_prefix || held.position_at(committed.min(held.last_index)) > Some(end)
}

impl Protocol {
    /// Takes the outline that comes with a peer's holdings.
    pub(super) fn note_roster(&mut self, from: NodeId, theirs: &Outline, raft: &Raft) {
        if theirs.others.contains(&from) {
            let roster = Roster {
                committed: theirs.committed,
                required: theirs.others.clone(),
            };
            self.gather.rosters.insert(from, roster);
        } else {
            self.gather.rosters.remove(&from);
        }
        // A fetch brings entries without their commit index, so a peer's has to stand in.
        let index = theirs.committed.min(raft.history.last);
        if let Some(term) = theirs.history.term_at(index)
            && raft.history.term_at(index) == Some(term)
            && raft.membership_if_undone().is_some()
        {
            self.gather.committed = self.gather.committed.max(Position::new(term, index));
        }
    }

    /// The members by this log, and those of a removal that may be part of a dead tail.
    pub(super) fn required_by_log(&self, raft: &Raft) -> BTreeSet<NodeId> {
        let mut required = self.members(raft);
        if let Some(former) = raft.membership_if_undone()
            && !self.is_change_committed(raft)
            && rule!(UncommittedRemovalsAreAwaited)
        {
            defensive!("loss-with-uncommitted-change");
            required.extend(former.voters.iter().chain(&former.learners));
        }
        required
    }

    /// Whether the newest change of the members in this log is committed, as an earlier incarnation
    /// knew or a peer has shown.
    fn is_change_committed(&self, raft: &Raft) -> bool {
        let Position { term, index } = self.gather.committed;
        let changed_at = raft.members_changed_at();
        let is_shown = index >= changed_at && raft.history.term_at(index) == Some(term);
        (is_shown || self.committed(raft) >= changed_at) && rule!(CommittedRemovalsAreNotAwaited)
    }

    /// The roster of the best log among those that supersede this member's.
    fn newer_roster(&self) -> Option<&Roster> {
        let holdings = &self.gather.holdings;
        let own_end = holdings.get(&self.memory.id)?.end()?;
        let newer = self.gather.rosters.iter().filter_map(|(id, roster)| {
            let held = holdings.get(id)?;
            is_superseded(own_end, held, roster.committed).then_some((held.end(), roster))
        });
        let (_, roster) = newer.max_by_key(|(end, roster)| (*end, roster.committed))?;
        rule!(NewerLogsNameTheMembers).then_some(roster)
    }

    /// Whether [`Protocol::unheard`] rests on any list of the members.
    pub(super) fn knows_members(&self, raft: &Raft) -> bool {
        knows_voters(raft) || self.newer_roster().is_some()
    }

    /// The members whose holdings must be known before a loss is accepted, and are not. A log may
    /// have lost the entries that added some, so a remembered peer counts too, unless a log shows
    /// that it has left.
    pub(super) fn unheard(&self, raft: &Raft) -> Vec<NodeId> {
        let Some(best) = Salvage::of(&self.gather.holdings).filter(|_| raft.doubt().is_some())
        else {
            return Vec::new();
        };
        let (mut awaited, shows_removals) = match self.newer_roster() {
            Some(roster) => (roster.required.iter().copied().collect(), true),
            None => (self.required_by_log(raft), !raft.has_configured_members()),
        };
        for (id, peer) in &self.memory.peers {
            let had = peer.promised.index.max(peer.promised.committed);
            // A shorter log is the better one if it ends in a later term.
            let may_have_more = had > best.end.index || peer.promised.term > best.end.term;
            defensive!("remembered-peer-may-have-more", may_have_more);
            awaited.extend((may_have_more || !shows_removals).then_some(*id));
        }
        awaited.retain(|id| *id != self.memory.id && !self.gather.holdings.contains_key(id));
        awaited.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Term;
    use crate::repair::Span;

    #[test]
    fn only_a_prefix_or_a_dead_tail_is_superseded() {
        let span = |term, first, last| Span {
            term: Term(term),
            first: Index(first),
            last: Index(last),
            is_intact: true,
            prev_term: None,
        };
        // The entries 3/10 and 3/11 are in a file that was set aside.
        let held = Holdings {
            last_index: Index(9),
            spans: vec![span(1, 1, 4), span(3, 5, 9), span(3, 10, 11)],
            ..Holdings::default()
        };
        for (what, (term, index), committed, expected) in [
            ("an empty log", (0, 0), 0, true),
            ("a prefix", (3, 8), 0, true),
            ("the same log", (3, 9), 9, false),
            ("a longer log", (3, 10), 11, false),
            ("a branch that may yet win", (2, 7), 4, false),
            ("a branch behind a commit", (2, 7), 5, true),
            ("a branch of a later term", (4, 6), 5, false),
        ] {
            let end = Position::new(Term(term), Index(index));
            let found = is_superseded(end, &held, Index(committed));
            assert_eq!(found, expected, "{what}");
        }
    }
}
