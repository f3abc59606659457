//! Translates the events of an OpenRaft member into those that the simulator's checkers expect.
//!
//! Each item names an expectation of the checkers, and how OpenRaft differs from it:
//!
//! - A vote names a node. OpenRaft's vote is (term, node, committed), and a node that voted for a
//!   loser later saves the winner's committed vote over its own. The checkers are shown the node
//!   that it voted for.
//! - A leader commits by an entry of its own term. OpenRaft also accepts the commit index of a
//!   leader whose term is over, even while it leads itself. Entries that the cluster has committed
//!   before are not shown again.
//! - Members change one at a time, in one step. OpenRaft takes two steps, and in between it needs a
//!   majority of the old members and one of the new members. The checkers are shown the new
//!   members.
//! - A leader that was removed commits nothing more. In OpenRaft it leads on for a moment
//!   (`removed_leader_step_down`), with the majority of the others. What it commits then is not
//!   shown.
//! - A member acts on the report of its open, so reporting an ambiguous tail excuses the loss of
//!   damaged entries. OpenRaft never gets that report, so the checkers do not get its warnings.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_engine::{
    EntryId, Env, Event, HardState, Index, Membership, NodeId, SnapshotMeta, Term,
};
use afterimage_openraft::{LogId, position};
use openraft::alias::StoredMembershipOf;

use crate::Types;

thread_local! {
    // Each run has a thread of its own. These values outlast restarts of members, as the trace
    // does.
    /// The candidate that each node voted for in each term.
    static VOTES: RefCell<BTreeMap<(NodeId, Term), NodeId>> = const { RefCell::new(BTreeMap::new()) };
    /// The highest commit index that any member has reported.
    static COMMITTED: Cell<Index> = const { Cell::new(Index(0)) };
    /// The memberships, by the index from which each applies.
    static MEMBERS: RefCell<BTreeMap<Index, Membership>> = const { RefCell::new(BTreeMap::new()) };
}

/// Sits between a member's log store and the simulator's `Env`. Each restart creates a new one.
pub struct Observer {
    env: Arc<dyn Env>,
    id: NodeId,
    /// The log, as it was given to its store.
    log: Mutex<BTreeMap<Index, EntryId>>,
    /// The log id of the membership that was shown last, and whether this node votes in it.
    members: Mutex<Option<(LogId, bool)>>,
}

impl Observer {
    pub fn new(id: NodeId, env: Arc<dyn Env>) -> Self {
        Observer {
            env,
            id,
            log: Mutex::default(),
            members: Mutex::default(),
        }
    }

    fn log(&self) -> MutexGuard<'_, BTreeMap<Index, EntryId>> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note_entries(&self, entries: &[EntryId]) {
        let entries = entries.iter().map(|entry| (entry.index, *entry));
        self.log().extend(entries);
    }

    /// The entry at this position. If the log does not have it, its fingerprint is 0.
    pub fn entry(&self, index: Index, term: Term) -> EntryId {
        let known = self.log().get(&index).copied();
        known.filter(|entry| entry.term == term).unwrap_or(EntryId {
            index,
            term,
            fingerprint: 0,
        })
    }

    /// Notes that this member votes for `node`.
    pub fn note_vote(&self, term: Term, node: NodeId) {
        VOTES.with_borrow_mut(|votes| votes.insert((self.id, term), node));
    }

    /// Reports a commit up to `index`. `term` is this member's current term, not the entry's.
    pub fn report_commit(&self, index: Index, term: Term, leads: bool) {
        let members = *self.members.lock().unwrap_or_else(PoisonError::into_inner);
        // A leader that was removed.
        if leads && members.is_some_and(|(_, is_voter)| !is_voter) {
            return;
        }
        let known = COMMITTED.get();
        let is_of_older_term = self
            .log()
            .get(&index)
            .is_some_and(|entry| entry.term < term);
        // An entry of an earlier term, whose commit was already reported.
        if index <= known && is_of_older_term {
            return;
        }
        COMMITTED.set(known.max(index));
        self.env.observe(Event::Committed { index, term });
    }

    /// Reports that this node uses these members now.
    pub fn report_members(&self, stored: &StoredMembershipOf<Types>) {
        let mut shown = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        // During a change, the joint config has two sets of voters. The last is the new one.
        let (Some(at), Some(voters)) = (*stored.log_id(), stored.get_joint_config().last()) else {
            return;
        };
        let is_voter = stored.voter_ids().any(|id| id == self.id.0);
        if shown.replace((at, is_voter)) == Some((at, is_voter)) {
            return;
        }
        let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
        let all = stored.nodes().map(|(id, _)| NodeId(*id));
        let learners = all.filter(|id| !voters.contains(id)).collect();
        let (index, _) = position(&at);
        // Entry 1 holds the initial membership, so it is not a change.
        if index > Index(1) {
            let membership = Membership { voters, learners };
            MEMBERS.with_borrow_mut(|members| members.insert(index, membership.clone()));
            self.env
                .observe(Event::MembershipChanged { index, membership });
        }
    }

    /// The hard state, with the vote as the checkers know it.
    pub fn with_noted_vote(&self, hard_state: HardState) -> HardState {
        let term = hard_state.term;
        HardState {
            term,
            vote: VOTES.with_borrow(|votes| votes.get(&(self.id, term)).copied()),
        }
    }
}

impl Env for Observer {
    /// OpenRaft's entries carry no time. Otherwise each member would stamp its own time, and copies
    /// of the same entry would differ.
    fn now_ms(&self) -> i64 {
        0
    }

    fn random(&self) -> u64 {
        self.env.random()
    }

    fn observe(&self, event: Event) {
        self.env.observe(match event {
            Event::Appended { entries } => {
                self.note_entries(&entries);
                Event::Appended { entries }
            }
            Event::Recovered(mut report) => {
                report.ambiguous_tail = false;
                report.bad_hard_state_slot = false;
                Event::Recovered(report)
            }
            Event::HardStateSubmitted { hard_state } => Event::HardStateSubmitted {
                hard_state: self.with_noted_vote(hard_state),
            },
            Event::HardStateDurable { hard_state } => Event::HardStateDurable {
                hard_state: self.with_noted_vote(hard_state),
            },
            Event::SnapshotSaved { meta } => Event::SnapshotSaved {
                meta: with_members(meta),
            },
            Event::SnapshotInstalled { meta, kept_suffix } => Event::SnapshotInstalled {
                meta: with_members(meta),
                kept_suffix,
            },
            event => event,
        });
    }
}

/// In the log's store a snapshot only marks where the log begins. This adds the members to it.
fn with_members(meta: SnapshotMeta) -> SnapshotMeta {
    let membership = MEMBERS.with_borrow(|members| {
        let latest = members.range(..=meta.last_index).next_back();
        latest.map(|(_, membership)| membership.clone())
    });
    SnapshotMeta {
        membership: membership.unwrap_or_default(),
        ..meta
    }
}

/// An `Env` that drops all events, for the snapshot directory. Snapshots are checked through the
/// state that is restored from them.
pub struct Unobserved(pub Arc<dyn Env>);

impl Env for Unobserved {
    fn now_ms(&self) -> i64 {
        0
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn observe(&self, _: Event) {}
}
