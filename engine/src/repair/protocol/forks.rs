//! Keeps two histories apart, after a loss that no witness has shown in time or that was accepted.
//!
//! Each member knows every term of its history: the term's first index, and the nonce of its leader
//! (`raft/history.rs`). Each envelope has an [`Outline`] with the terms that the envelope refers to,
//! and with its sender's commit index. The receiver takes the envelope only if the outline agrees
//! with its own terms. It needs no memory of the sender for that.
//!
//! # An example
//!
//! A term is written as `term@first index#nonce`. While C is down, A wins term 2 with B. Then A is
//! down, B goes back to a copy from term 1, and C wins term 2 again with B:
//!
//! ```text
//! A:     1@1#17  2@5#41  3@9#52    committed up to 12
//! B, C:  1@1#17  2@5#68            committed up to 7
//! ```
//!
//! 1. A returns and greets C. By A's memory, C has committed up to 4, so the outline lists all terms
//!    from index 4 on.
//! 2. C finds term 2 with the nonce 41, and has the nonce 68. It notes a [`Fork`] at index 5, ignores
//!    A, and answers with its terms from index 5 on. B does the same.
//! 3. A finds the same contradiction in both answers. Two opponents are a majority of its three
//!    voters, so A stops for good. B and C have one opponent each, and go on.
//!
//! [`Protocol::contradiction`] has all the ways in which two histories can differ.

use std::cmp::Reverse;

use super::awaited::knows_voters;
use super::{Context, Protocol};
use crate::defensive::defensive;
use crate::ids::{Index, NodeId};
use crate::raft::history::{History, TermStart};
use crate::raft::{Body, Raft};
use crate::repair::envelope::Note;
use crate::repair::file::TERMS_MAX;
use crate::repair::outline::Outline;
use crate::repair::{Doubt, Envelope, Position, RepairEvent};
use crate::rule::rule;

/// A peer counts against this member for so many election timeouts after it was last heard.
const FORK_TIMEOUTS: u64 = 3;

/// A peer's history contradicts this member's.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Fork {
    /// The first index at which the two histories are known to differ.
    index: Index,
    /// While this is above 0, the peer is an *opponent*.
    pub ticks_left: u64,
}

// What this member knows of its own history, also after damage.
impl Protocol {
    /// At a start, recovers the terms that the log does not show: the terms of the snapshot, and the
    /// terms of the entries that were set aside.
    pub(super) fn recall_terms(&mut self, cx: &mut Context<'_>) {
        let covered = History::of_snapshot(cx.disk.snapshot_end(), &cx.disk.snapshot_terms());
        cx.raft.history.begin_with(covered);
        self.memory.committed = self
            .surviving_commit(cx.raft)
            .unwrap_or(self.memory.committed);
        self.terms_aside = [cx.disk.terms_aside(), self.memory.terms.clone()].concat();
        self.terms_aside
            .sort_by_key(|start| Reverse((start.term, start.nonce)));
        self.terms_aside.dedup();
        self.review_terms_aside(cx);
    }

    /// Damage may have ended the log before the term of the remembered commit. The log's last term
    /// was then committed too, up to where the next term began. Returns that position.
    fn surviving_commit(&self, raft: &Raft) -> Option<Position> {
        let remembered = &self.memory.terms;
        let last_in_log = raft.history.starts.last();
        let last_in_log = last_in_log
            .filter(|start| remembered.contains(start) && rule!(DamageKeepsEarlierCommits))?;
        let is_lost = |start: &&TermStart| {
            last_in_log.term < start.term && start.term <= self.memory.committed.term
        };
        // The log's own end would not do: the loss of a segment can bring back a dead tail.
        let first_lost = remembered
            .iter()
            .filter(is_lost)
            .map(|start| start.first)
            .min()?;
        (first_lost > last_in_log.first).then(|| Position::new(last_in_log.term, first_lost.prev()))
    }

    /// Forgets the terms that no file set aside refers to any more.
    pub(super) fn review_terms_aside(&mut self, cx: &Context<'_>) {
        if !self.terms_aside.is_empty() {
            let spans = cx.disk.spans_aside();
            self.terms_aside.retain(|start| {
                let term = start.term;
                (spans.iter()).any(|span| span.term == term || span.prev_term == Some(term))
                    && rule!(TermsAsideAreCompared)
            });
        }
    }

    /// The last entry of the log that this member, or an earlier incarnation, knew to be committed.
    pub fn committed(&self, raft: &Raft) -> Index {
        let Position { term, index } = self.memory.committed;
        if index <= raft.commit_index() || !rule!(CommitsAreRemembered) {
            return raft.commit_index();
        }
        let still_in_log = raft
            .history
            .find(term)
            .map_or(Index(0), |(_, last)| last.min(index));
        still_in_log.max(raft.commit_index())
    }

    /// The commit that the file `member` is to remember.
    fn committed_position(&self, raft: &Raft) -> Position {
        // The commit must wait until its term is durable. Otherwise, after a crash, the leader of an
        // earlier term would seem to lack a committed entry.
        if raft.promised().is_none() {
            return self.memory.committed;
        }
        let index = self.committed(raft).min(raft.durable_index());
        Position::new(raft.history.term_at(index).unwrap_or_default(), index)
    }

    /// A fork begins with a term's first entry, so that entry and its commit are saved at once.
    #[inline]
    pub(super) fn has_unsaved_term(&self, raft: &Raft) -> bool {
        let newest = raft.history.starts.last().filter(|start| start.nonce != 0);
        newest.is_some_and(|start| self.memory.terms.first() != Some(start))
            || self.committed_position(raft).term != self.memory.committed.term
    }

    /// Copies the commit and some terms into the memory, in case damage takes their entries. The
    /// newest term comes first, then the terms set aside, and then the log's earlier terms.
    pub(super) fn remember_history(&mut self, raft: &Raft) {
        self.memory.committed = self.committed_position(raft);
        let mut in_log = raft.history.starts.iter().rev();
        let newest = in_log.next();
        let by_priority = newest.into_iter().chain(&self.terms_aside).chain(in_log);
        let terms = &mut self.memory.terms;
        terms.clear();
        for start in by_priority.filter(|start| start.nonce != 0) {
            if terms.len() == TERMS_MAX {
                break;
            }
            if !terms.contains(start) {
                terms.push(*start);
            }
        }
    }
}

// What this member tells its peers, and how it checks what they tell it.
impl Protocol {
    /// The terms of all entries that the envelope refers to, and of all that are not committed.
    pub(super) fn outline_for(&self, envelope: &Envelope, raft: &Raft) -> Outline {
        let committed = self.committed(raft);
        let first_needed = match (envelope.message().map(|it| &it.body), envelope.note()) {
            // The receiver compares all terms before the transfer, and stores them at its end.
            _ if envelope.begins_or_ends_snapshot() => Index(0),
            (Some(Body::Append { prev_index, .. }), _) => *prev_index,
            (Some(Body::AppendAccepted { match_index }), _) => *match_index,
            (Some(_), _) => committed,
            (_, Some(Note::Entries(entries))) => entries[0].index.prev(),
            // Notes go to peers that may be far behind, and that must find a fork for themselves.
            (None, _) => {
                let fork = self.fork_with(envelope.to).map(|fork| fork.index);
                let peer = self.memory.peers.get(&envelope.to);
                let committed_there = peer.map(|peer| peer.promised.committed);
                fork.or(committed_there).unwrap_or(committed)
            }
        };
        let last = envelope.snapshot_end().unwrap_or(raft.history.last);
        let mut others = if matches!(envelope.note(), Some(Note::Holdings(_))) && knows_voters(raft)
        {
            let mut required = self.required_by_log(raft);
            required.insert(envelope.from);
            Vec::from_iter(required)
        } else {
            let members = raft.membership();
            let members = members.voters.iter().chain(&members.learners).copied();
            members.filter(|id| *id != envelope.from).collect()
        };
        others.retain(|id| *id != envelope.to);
        Outline {
            history: raft.history.between(first_needed.min(committed), last),
            committed,
            aside: self.terms_aside.clone(),
            others,
        }
    }

    /// An index at which the sender's history differs from this member's.
    ///
    /// | The histories differ if | Because |
    /// |---|---|
    /// | they have two nonces for one term | the term has had two leaders |
    /// | they have two terms at an index that both know to be committed | a commit is final |
    /// | the sender leads, and has another term at an index that is committed here | a leader has all commits of earlier terms |
    /// | the sender's snapshot has so many later terms that it has dropped the term of this member's commit | nothing shows that the snapshot has that commit |
    ///
    /// The third row holds only if this member `knows_term`, and so can tell a deposed leader. The
    /// fourth does not cover the terms that an older release has dropped: those kept so few that an
    /// upgrade would stop healthy members. Their snapshot replaces the log, and the server warns.
    fn contradiction(&self, envelope: &Envelope, knows_term: bool, raft: &Raft) -> Option<Index> {
        let theirs = &envelope.outline;
        let committed = self.committed(raft);
        let must_have_all_commits = envelope.is_from_leader(raft.term())
            && knows_term
            && rule!(IncompleteLeadersAreRefused);
        let other_term = if must_have_all_commits || !rule!(DeadTailsAreNoForks) {
            theirs.other_term(&raft.history, committed)
        } else {
            (theirs.other_term(&raft.history, committed.min(theirs.committed)))
                .filter(|_| rule!(CommitsAreCompared))
        };
        let reused_term = theirs.reused_term(&raft.history, &self.terms_aside);
        defensive!("term-used-twice", reused_term.is_some());
        let is_incomparable = theirs.history.is_full() && envelope.lacks_term_of(committed);
        other_term
            .or(reused_term.filter(|_| rule!(TermsAreToldApart)))
            .or(is_incomparable.then_some(committed))
    }

    pub fn is_of_own_history(&self, envelope: &Envelope, raft: &Raft) -> bool {
        !self.memory.is_diverged
            && self.fork_with(envelope.from).is_none()
            && self.contradiction(envelope, true, raft).is_none()
    }
}

// What this member does about a fork.
impl Protocol {
    pub(super) fn fork_with(&self, id: NodeId) -> Option<Fork> {
        self.sessions.get(&id)?.fork
    }

    /// The peers of another history that were heard lately.
    pub(super) fn opponents(&self) -> impl Iterator<Item = NodeId> {
        let sessions = self.sessions.iter();
        sessions.filter_map(|(id, session)| (session.fork?.ticks_left > 0).then_some(*id))
    }

    /// The peers of another history that still run, or are members.
    pub(super) fn forked(&self, raft: &Raft) -> Vec<NodeId> {
        let matters = |id: &NodeId| {
            self.fork_with(*id)
                .is_some_and(|fork| fork.ticks_left > 0 || self.members(raft).contains(id))
        };
        self.sessions.keys().copied().filter(matters).collect()
    }

    /// Begins, renews or ends the fork with a peer, whose present incarnation has sent the envelope.
    pub(super) fn compare_histories(&mut self, envelope: &Envelope, cx: &mut Context<'_>) {
        // A member that has lost its term may hear a deposed leader. It only drops that message.
        let knows_term = cx.raft.doubt() != Some(Doubt::Votes);
        let peer = envelope.from;
        let contradiction = self.contradiction(envelope, knows_term, cx.raft);
        let fork = &mut self.sessions.entry(peer).or_default().fork;
        let Some(index) = contradiction else {
            defensive!("fork-expired", fork.is_some_and(|it| it.ticks_left == 0));
            // A fork among uncommitted entries ends when a leader replaces them.
            fork.take_if(|fork| fork.ticks_left == 0);
            return;
        };
        let ticks_left = FORK_TIMEOUTS * self.timeout_ticks;
        if fork.replace(Fork { index, ticks_left }).is_none() {
            defensive!("fork-found");
            self.outputs
                .events
                .push(RepairEvent::Forked { peer, index });
            self.gather.forget(peer);
            cx.raft.distrust(peer);
            self.greet(peer, None, false, cx);
        }
        // Any peer counts, because this log may lack the entry that has added the peer. Of two
        // groups that could each serve, at least one then stops.
        let against = self.opponents().count();
        let is_outnumbered =
            against > cx.raft.membership().voters.len() / 2 || !rule!(OnlyOutnumberedMembersStop);
        if is_outnumbered && rule!(OutnumberedMembersStop) {
            defensive!("outnumbered-in-fork");
            self.stop_for_good(peer, cx.raft);
        }
    }

    fn stop_for_good(&mut self, noticed_by: NodeId, raft: &mut Raft) {
        (self.memory.is_diverged, self.is_save_due) = (true, true);
        // The member must not lead while the stop is being saved.
        raft.raise_doubt(Some(Doubt::Votes));
        self.outputs
            .events
            .push(RepairEvent::Diverged { noticed_by });
    }
}
