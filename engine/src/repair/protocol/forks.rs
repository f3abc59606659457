//! Keeps two histories apart, after a loss that no witness has shown in time or that was accepted.
//!
//! Each envelope has an [`Outline`] of its sender's log, and counts only if that agrees with the
//! receiver's. This needs no memory of the peer. A member that is outnumbered stops for good.

use std::cmp::Reverse;

use super::{Context, Protocol};
use crate::defensive::defensive;
use crate::ids::{Index, NodeId};
use crate::raft::history::{History, TermStart};
use crate::raft::{Body, Raft};
use crate::repair::envelope::Note;
use crate::repair::file::TERMS_MAX;
use crate::repair::memory::Memory;
use crate::repair::outline::Outline;
use crate::repair::{Doubt, Envelope, Position, RepairEvent};
use crate::rule::rule;

/// A peer counts against this member for so many election timeouts after it was last heard.
const FORK_TIMEOUTS: u64 = 3;

/// A peer's history contradicts this member's.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Fork {
    index: Index,
    pub ticks_left: u64,
}

impl Protocol {
    /// Recovers the terms that the log does not show.
    pub(super) fn recall_terms(&mut self, cx: &mut Context<'_>) {
        let covered = History::of_snapshot(cx.disk.snapshot_end(), &cx.disk.snapshot_terms());
        cx.raft.history.begin_with(covered);
        self.memory.committed = self
            .surviving_commit(cx.raft)
            .unwrap_or(self.memory.committed);
        self.terms_aside = [cx.disk.terms_aside(), self.memory.terms.clone()].concat();
        self.terms_aside
            .sort_by_key(|it| Reverse((it.term, it.nonce)));
        self.terms_aside.dedup();
        self.review_terms_aside(cx);
    }

    /// If damage has cut the log before the term of its last commit, the end of the term that is left.
    fn surviving_commit(&self, raft: &Raft) -> Option<Position> {
        let Memory {
            terms, committed, ..
        } = &self.memory;
        let left = raft
            .history
            .starts
            .last()
            .filter(|it| terms.contains(it) && rule!(DamageKeepsEarlierCommits))?;
        // The loss of a segment can bring back the dead tail that it had replaced.
        let later = terms
            .iter()
            .filter(|it| left.term < it.term && it.term <= committed.term);
        let end = later
            .map(|it| it.first.prev())
            .min()
            .filter(|end| *end >= left.first)?;
        Some(Position::new(left.term, end))
    }

    pub(super) fn review_terms_aside(&mut self, cx: &Context<'_>) {
        if !self.terms_aside.is_empty() {
            let spans = cx.disk.spans_aside();
            self.terms_aside.retain(|start| {
                let term = start.term;
                (spans.iter()).any(|it| it.term == term || it.prev_term == Some(term))
                    && rule!(TermsAsideAreCompared)
            });
        }
    }

    /// The last entry of the log that this member, or an earlier incarnation, knew to be committed.
    pub(super) fn committed(&self, raft: &Raft) -> Index {
        let Position { term, index } = self.memory.committed;
        if index <= raft.commit_index() || !rule!(CommitsAreRemembered) {
            return raft.commit_index();
        }
        let left = raft
            .history
            .find(term)
            .map_or(Index(0), |(_, last)| last.min(index));
        left.max(raft.commit_index())
    }

    fn committed_position(&self, raft: &Raft) -> Position {
        // After a crash, the leader of an earlier term would seem to lack a committed entry.
        if raft.promised().is_none() {
            return self.memory.committed;
        }
        let index = self.committed(raft).min(raft.durable_index());
        Position::new(raft.history.term_at(index).unwrap_or_default(), index)
    }

    /// A fork begins with a term's first entry, so that entry and its commit are saved at once.
    #[inline]
    pub(super) fn has_unsaved_term(&self, raft: &Raft) -> bool {
        let newest = raft.history.starts.last().filter(|it| it.nonce != 0);
        newest.is_some_and(|it| self.memory.terms.first() != Some(it))
            || self.committed_position(raft).term != self.memory.committed.term
    }

    pub(super) fn remember_history(&mut self, raft: &Raft) {
        self.memory.committed = self.committed_position(raft);
        let mut in_log = raft.history.starts.iter().rev();
        let all = in_log
            .next()
            .into_iter()
            .chain(&self.terms_aside)
            .chain(in_log);
        let terms = &mut self.memory.terms;
        terms.clear();
        for start in all.filter(|it| it.nonce != 0) {
            if terms.len() < TERMS_MAX && !terms.contains(start) {
                terms.push(*start);
            }
        }
    }

    fn committed_by(&self, id: NodeId) -> Option<Index> {
        Some(self.memory.peers.get(&id)?.promised.committed)
    }

    /// The terms that a snapshot up to `last` stores. They include those in which the member that is
    /// furthest behind was last heard: it may return with another history.
    pub fn snapshot_terms(&self, last: Index, raft: &Raft) -> Vec<TermStart> {
        let commits = self
            .members(raft)
            .into_iter()
            .filter_map(|id| self.committed_by(id));
        raft.history
            .summary(commits.fold(last, Index::min), last)
            .starts
    }

    /// It covers all entries that the envelope refers to.
    pub(super) fn outline_for(&self, envelope: &Envelope, raft: &Raft) -> Outline {
        let (all, committed) = (&raft.history, self.committed(raft));
        let after =
            |prev: Index| all.excerpt(prev.min(committed)..=prev + envelope.entries().len() as u64);
        let history = match (envelope.message().map(|it| &it.body), envelope.note()) {
            _ if let Some(last) = envelope.snapshot_end() => History {
                starts: self.snapshot_terms(last, raft),
                last,
            },
            (Some(Body::Append { prev_index, .. }), _) => after(*prev_index),
            (Some(Body::AppendAccepted { match_index }), _) => after(*match_index),
            (Some(_), _) => after(committed),
            (_, Some(Note::Entries(entries))) => after(entries[0].index.prev()),
            (None, _) => {
                let fork = self.fork_with(envelope.to).map(|it| it.index);
                all.summary(
                    fork.or(self.committed_by(envelope.to)).unwrap_or(committed),
                    all.last,
                )
            }
        };
        Outline {
            history,
            committed,
            aside: self.terms_aside.clone(),
        }
    }

    pub(super) fn fork_with(&self, id: NodeId) -> Option<Fork> {
        self.sessions.get(&id)?.fork
    }

    /// The peers of another history that were heard lately.
    pub(super) fn opponents(&self) -> impl Iterator<Item = NodeId> {
        let sessions = self.sessions.iter();
        sessions.filter_map(|(id, it)| (it.fork?.ticks_left > 0).then_some(*id))
    }

    /// The peers of another history that still run, or are members.
    pub(super) fn forked(&self, raft: &Raft) -> Vec<NodeId> {
        let matters = |id: &NodeId| {
            self.fork_with(*id)
                .is_some_and(|it| it.ticks_left > 0 || self.members(raft).contains(id))
        };
        self.sessions.keys().copied().filter(matters).collect()
    }

    pub fn is_of_own_history(&self, envelope: &Envelope, raft: &Raft) -> bool {
        !self.memory.is_diverged
            && self.fork_with(envelope.from).is_none()
            && self.contradiction(envelope, true, raft).is_none()
    }

    /// An index at which the sender's history differs from this member's. A leader of this term or a
    /// later one must have all that is committed here, if this member `knows_term`.
    fn contradiction(&self, envelope: &Envelope, knows_term: bool, raft: &Raft) -> Option<Index> {
        let Some(theirs) = &envelope.outline.0 else {
            // An older version or transport. Only a sole voter itself can have added another leader.
            let is_stranger = envelope.stamp.is_some()
                && raft.may_have_led_alone()
                && raft.is_from_unknown_leader(envelope.message()?);
            defensive!("lone-voter-meets-unknown-leader", is_stranger);
            return is_stranger.then_some(raft.history.last);
        };
        let committed = self.committed(raft);
        let leads = envelope.message().is_some_and(|it| {
            it.term >= raft.term()
                && matches!(it.body, Body::Append { .. } | Body::Heartbeat { .. })
        });
        let other_term = if (leads && knows_term && rule!(IncompleteLeadersAreRefused))
            || !rule!(DeadTailsAreNoForks)
        {
            theirs.other_term(&raft.history, committed)
        } else {
            (theirs.other_term(&raft.history, committed.min(theirs.committed)))
                .filter(|_| rule!(CommitsAreCompared))
        };
        let reused = theirs.reused_term(&raft.history, &self.terms_aside);
        defensive!("term-used-twice", reused.is_some());
        other_term.or(reused.filter(|_| rule!(TermsAreToldApart)))
    }

    /// The envelope is from the peer's present incarnation.
    pub(super) fn compare_histories(&mut self, envelope: &Envelope, cx: &mut Context<'_>) {
        // A member that has lost its term may hear a deposed leader. It only drops that message.
        let knows_term = cx.raft.doubt() != Some(Doubt::Votes);
        let (peer, found) = (
            envelope.from,
            self.contradiction(envelope, knows_term, cx.raft),
        );
        let fork = &mut self.sessions.entry(peer).or_default().fork;
        let Some(index) = found else {
            defensive!("fork-expired", fork.is_some_and(|it| it.ticks_left == 0));
            // A leader may have replaced the entries, if they were never committed.
            fork.take_if(|it| it.ticks_left == 0);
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
        // Any peer counts, because this log may lack the entry that has added it. Of two groups
        // that could each serve, at least one then stops.
        let against = self.opponents().count();
        let is_outnumbered =
            against > cx.raft.membership().voters.len() / 2 || !rule!(OnlyOutnumberedMembersStop);
        if is_outnumbered && rule!(OutnumberedMembersStop) {
            defensive!("outnumbered-in-fork");
            self.stop_for_good(peer, cx.raft);
        }
    }

    pub(super) fn stop_for_good(&mut self, noticed_by: NodeId, raft: &mut Raft) {
        (self.memory.is_diverged, self.is_save_due) = (true, true);
        // It must not lead while that is being saved.
        raft.raise_doubt(Some(Doubt::Votes));
        self.outputs
            .events
            .push(RepairEvent::Diverged { noticed_by });
    }
}
