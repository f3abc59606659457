//! Checks Raft's invariants in these tests. The test members report their decisions to one shared
//! [`Oracle`]. On a violation it panics with a message that begins with the invariant's name. An
//! `Image` is a member's storage: `view` has everything submitted, `disk` only the durable part.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use afterimage_engine::raft::{Body, LogView, Message, Raft, ReadState};
use afterimage_engine::{Entry, EntryId, Event, HardState, Index, NodeId, Role, Term};

use crate::raft::image::Image;

#[derive(Debug, Default)]
pub struct Oracle {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(NodeId, Term), NodeId>,
    hard_states: BTreeMap<NodeId, HardState>,
    /// Every entry that ever was in a log, and the term of the one before it.
    entries: BTreeMap<(Index, Term), (EntryId, Term)>,
    roles: BTreeMap<NodeId, (Term, Role)>,
    /// Everything that any member believes to be committed; index 1 first.
    committed: Vec<EntryId>,
    /// The state machine after each of these.
    states: Vec<u64>,
    /// For each unanswered read, by its id (`context`): the commit index when it was requested.
    reads: BTreeMap<u64, Index>,
    /// The terms whose election was started by a leadership transfer.
    handed_over: BTreeSet<Term>,
    /// Snapshots that were installed.
    pub installs: u64,
    /// How many leaders were elected after a leadership transfer.
    pub handovers: u64,
}

/// The members' state machine: its state is a hash of all applied entries, in their order.
pub fn apply(state: u64, entry: EntryId) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((state, entry))
}

impl Oracle {
    pub fn committed_index(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    pub fn event(&mut self, id: NodeId, event: &Event, view: &Image) {
        if let Event::RoleChanged { term, role, .. } = *event {
            self.roles.insert(id, (term, role));
        }
        match *event {
            Event::RoleChanged {
                term,
                role: Role::Leader,
                ..
            } => self.elected(id, term, view),
            Event::Voted { term, candidate } => {
                let before = *self.votes.entry((id, term)).or_insert(candidate);
                assert_eq!(before, candidate, "hard-state-monotonic: {id} in {term}");
            }
            // This catches the wrong decision of the Raft paper's figure 8 before it does harm.
            Event::Committed { term, index } => {
                if let Some(&(own, Role::Leader)) = self.roles.get(&id) {
                    assert_eq!(own, term, "commits-own-term: {id} commits {index}");
                }
            }
            _ => {}
        }
    }

    fn elected(&mut self, id: NodeId, term: Term, view: &Image) {
        self.handovers += u64::from(self.handed_over.contains(&term));
        let first = *self.leaders.entry(term).or_insert(id);
        assert_eq!(first, id, "election-safety: both lead term {term}");
        for entry in &self.committed {
            let is_covered = view.meta().is_some_and(|m| entry.index <= m.last_index);
            if !is_covered && view.term(entry.index).ok() != Some(entry.term) {
                panic!("leader-completeness: {id} leads term {term} without {entry:?}");
            }
        }
    }

    /// A leader whose removal is committed must have stepped down, and so must a learner that has committed.
    pub fn check_steps_down(&mut self, id: NodeId, core: &Raft, view: &Image) {
        let is_voter = core.membership().voters.contains(&id);
        let stands_in = core.membership().learners.contains(&id)
            && view
                .term(core.commit_index())
                .is_ok_and(|term| term < core.term());
        if core.is_leader() && !is_voter && !stands_in && !core.change_is_pending() {
            panic!(
                "removed-leader-steps-down: {id} leads {:?}",
                core.membership()
            );
        }
    }

    /// Member `id` appends `entries` after an entry of the term `prev`.
    pub fn appended(&mut self, id: NodeId, mut prev: Term, entries: &[Entry]) {
        for entry in entries {
            let appended = (entry.id(), prev);
            // The same index and term imply, entry by entry, the same log before it.
            let key = (entry.index, entry.term);
            let first_seen = *self.entries.entry(key).or_insert(appended);
            assert_eq!(appended, first_seen, "log-matching: {id} and another");
            prev = entry.term;
        }
    }

    /// `id` believes everything after `before` and up to `upto` to be committed.
    pub fn commits(&mut self, id: NodeId, (before, upto): (Index, Index), view: &Image) {
        for index in view.first_index().max(before.next()).0..=upto.0 {
            let entry = view.entry(Index(index)).id();
            if let Some(&known) = self.committed.get(index as usize - 1) {
                assert_eq!(entry, known, "state-machine-safety: {id} and another");
            } else {
                assert_eq!(self.committed.len() as u64 + 1, index);
                let state = self.states.last().copied().unwrap_or(0);
                self.states.push(apply(state, entry));
                self.committed.push(entry);
            }
        }
    }

    /// Checks the state machine of `id` after it has applied the entries up to `index`.
    pub fn check_state(&self, id: NodeId, index: Index, state: u64) {
        if index > Index(0) && self.states.get(index.0 as usize - 1) != Some(&state) {
            panic!("state-machine-safety: {id} has another state after {index}");
        }
    }

    /// Checks that everything a message promises is durable on its sender's `disk`.
    pub fn check_message(&mut self, message: &Message, disk: &Image) {
        if let Body::Vote { handover: true, .. } = message.body {
            self.handed_over.insert(message.term);
        }
        let durable = disk.hard_state;
        // Once a later term is durable, the sender can't vote again in the message's term.
        let voted = |candidate| {
            message.term < durable.term
                || (message.term == durable.term && durable.vote == Some(candidate))
        };
        let is_durable = match message.body {
            Body::PreVote { .. } | Body::PreVoteReply { granted: true } => true,
            Body::Vote { .. } => voted(message.from),
            Body::VoteReply { granted: true } => voted(message.to),
            // In a later term, the acknowledged entries may legitimately have been replaced.
            Body::AppendAccepted { match_index } => {
                message.term < durable.term
                    || (message.term == durable.term && match_index <= disk.last_index())
            }
            _ => message.term <= durable.term,
        };
        if !is_durable {
            panic!(
                "persist-before-send: {message:?} with {durable:?}, log to {}",
                disk.last_index()
            );
        }
    }

    /// Checks that the durable term of `id` never decreases, and that its vote in a term stays.
    pub fn hard_state_written(&mut self, id: NodeId, new: HardState) {
        let old = self.hard_states.insert(id, new).unwrap_or_default();
        let same_vote = old.vote.is_none() || old.vote == new.vote;
        if new.term < old.term || (new.term == old.term && !same_vote) {
            panic!("hard-state-monotonic: {id}: {old:?}, then {new:?}");
        }
    }

    /// `id` loses power: votes that were in memory only were never cast.
    pub fn crashed(&mut self, id: NodeId) {
        self.roles.remove(&id);
        let durable = self.hard_states.get(&id).copied().unwrap_or_default();
        self.votes.retain(|&(voter, term), vote| {
            voter != id
                || term < durable.term
                || (term == durable.term && durable.vote == Some(*vote))
        });
    }

    pub fn read_asked(&mut self, context: u64) {
        self.reads.insert(context, self.committed_index());
    }

    pub fn read_failed(&mut self, context: u64) {
        assert!(self.reads.remove(&context).is_some(), "answered twice");
    }

    pub fn read_granted(&mut self, id: NodeId, read: ReadState) {
        let needed = self.reads.remove(&read.context).expect("answered twice");
        if read.index < needed {
            panic!(
                "linearizable: {id} reads at {}, {needed} was committed",
                read.index
            );
        }
    }
}
