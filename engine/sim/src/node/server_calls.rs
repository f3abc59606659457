//! Makes the calls that the engine has only for the server, and checks their results: the host holds
//! the log, runs queries of its own, ranks successors, and asks what an envelope carries.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use afterimage_engine::fs::Fs;
use afterimage_engine::node::{Loan, Node};
use afterimage_engine::raft::Body;
use afterimage_engine::repair::Envelope;
use afterimage_engine::{Index, NodeId, Result, Role, Term};
use afterimage_sim::member::Start;

use super::DIR;
use super::machine::TimedKv;

const QUERY_TICKS: u64 = 5;
const RANK_TICKS: u64 = 17;
const STEP_DOWN_TICK: u64 = 45;
/// The log is held for the last ticks of each period: too briefly to count as waste.
const HOLD_PERIOD_TICKS: u64 = 40;
const HOLD_TICKS: u64 = 14;

pub(super) struct ServerCalls {
    id: NodeId,
    fs: Arc<dyn Fs>,
    reserve_bytes: u64,
    ticks: u64,
    is_log_held: bool,
    /// Space has been short, so even a held log may be purged.
    was_short_of_space: bool,
    wants_query: bool,
    /// One leader of a run steps down. More would keep the cluster from serving.
    has_stepped_down: Rc<Cell<bool>>,
    /// The members of which one must be asked to take over, during the call in which this leader steps down.
    able_successors: Vec<NodeId>,
    /// The last change of the members that this node has proposed.
    change: Option<(Index, Term)>,
}

impl ServerCalls {
    pub fn new(start: &Start, has_stepped_down: Rc<Cell<bool>>) -> Self {
        ServerCalls {
            id: start.id,
            fs: start.host.fs.clone(),
            reserve_bytes: start.cluster.reserve_bytes,
            ticks: 0,
            is_log_held: false,
            was_short_of_space: false,
            wants_query: false,
            has_stepped_down,
            able_successors: Vec::new(),
            change: None,
        }
    }

    pub fn tick(&mut self, node: &mut Node<TimedKv>) -> Result<()> {
        self.ticks += 1;
        self.note_space(node);
        self.wants_query |= self.ticks.is_multiple_of(QUERY_TICKS);
        self.is_log_held = self.ticks % HOLD_PERIOD_TICKS >= HOLD_PERIOD_TICKS - HOLD_TICKS;
        node.hold_log(self.is_log_held);
        self.check_status(node);
        if self.ticks.is_multiple_of(RANK_TICKS) {
            let voters = &node.membership().voters;
            let turn = (self.ticks / RANK_TICKS) as usize % (voters.len() + 1);
            let unready = Vec::from_iter(voters.get(turn).copied());
            node.rank_successors(unready);
        }
        if self.ticks == STEP_DOWN_TICK && node.is_leader() && !self.has_stepped_down.replace(true)
        {
            self.step_down(node)?;
        }
        Ok(())
    }

    /// The follower with the longest log is not ready, so the leader must choose another if it can.
    fn step_down(&mut self, node: &mut Node<TimedKv>) -> Result<()> {
        let voters = node.membership().voters.iter();
        let mut followers =
            Vec::from_iter(voters.filter_map(|id| Some((*id, node.progress(*id)?))));
        followers.sort_by_key(|(_, progress)| progress.match_index);
        let best = followers.pop().map(|(id, _)| id);
        node.rank_successors(Vec::from_iter(best));
        let able = followers.iter().filter(|(_, progress)| progress.keeps_up);
        self.able_successors = able.map(|(id, _)| *id).collect();
        node.step_down()
    }

    pub fn proposed_change(&mut self, position: (Index, Term)) {
        self.change = Some(position);
    }

    fn check_status(&self, node: &Node<TimedKv>) {
        assert!(
            (node.role() == Role::Leader) == node.is_leader(),
            "its role contradicts `is_leader`"
        );
        if let Some((index, _)) = self.change.filter(|(_, term)| *term == node.term()) {
            assert!(
                node.change_is_pending() == (node.commit_index() < index) || !node.is_leader(),
                "`change_is_pending` is wrong about the change at {index}"
            );
        }
        let members = node.membership();
        let is_listed = members.voters.contains(&self.id) || members.learners.contains(&self.id);
        assert!(
            !(node.is_removed() && (is_listed || node.change_is_pending())),
            "it counts as removed before its removal is committed"
        );
    }

    /// Call this before each step: only steps measure the disk.
    pub fn note_space(&mut self, node: &Node<TimedKv>) {
        let status = node.store().status();
        self.was_short_of_space |= status.is_stalled
            || status.reserved_bytes < self.reserve_bytes
            || self.fs.free_space(Path::new(DIR)) != Some(u64::MAX);
    }

    /// Called after a step of the cleaner, before which the log began at `first`. A round that has
    /// begun takes its segments in its first step, so an earlier round can't move the log's start.
    pub fn check_purge(&self, node: &Node<TimedKv>, first: Index) {
        assert!(
            !self.is_log_held
                || self.was_short_of_space
                || node.store().status().first_index <= first,
            "it purges a log that is held, although the disk has space"
        );
    }

    pub fn has_query(&self, node: &Node<TimedKv>) -> bool {
        self.wants_query && node.can_query()
    }

    /// Borrows the state machine if a query is due. It must have the whole state that the node has applied.
    pub fn lend_for_query(&mut self, node: &mut Node<TimedKv>) -> Option<Loan<TimedKv>> {
        if !self.wants_query {
            return None;
        }
        let (is_possible, before) = (node.can_query(), node.checkpoint());
        let applied = node.applied_index();
        let loan = node.lend_for_queries();
        assert!(loan.is_some() == is_possible, "`can_query` is wrong");
        let mut loan = loan?;
        self.wants_query = false;
        assert!(
            !loan.machine_mut().is_half_restored(),
            "a query gets a state that is half restored"
        );
        assert!(
            node.applied_index() == applied
                && before.as_ref().is_some_and(|it| it.index == applied)
                && loan.checkpoint() == before,
            "a query does not get the state that is applied up to {applied}"
        );
        Some(loan)
    }

    pub fn check_received(node: &Node<TimedKv>, envelope: &Envelope) {
        let (last, entries) = match envelope.message().map(|it| &it.body) {
            Some(Body::Snapshot { meta, .. }) => (Some(meta.last_index), &[][..]),
            Some(Body::Append { entries, .. }) => (None, &entries[..]),
            Some(_) => (None, &[][..]),
            None => {
                let has_piece = envelope.name() == "fetched-piece";
                return assert!(
                    envelope.snapshot_end().is_some() == has_piece,
                    "`snapshot_in` is wrong about `{envelope}`"
                );
            }
        };
        assert!(
            envelope.snapshot_end() == last && envelope.entries().len() == entries.len(),
            "the envelope `{envelope}` misreports what it carries"
        );
        // Only an older release drops terms, and no run has enough to forget any.
        assert!(
            !node.replaces_unchecked(envelope),
            "the snapshot in `{envelope}` lacks the terms that would show a fork"
        );
    }

    pub fn check_sent(&mut self, envelope: &Envelope) {
        if let Some(Body::TimeoutNow) = envelope.message().map(|it| &it.body) {
            assert!(
                self.able_successors.is_empty()
                    || self.able_successors.contains(&envelope.receiver()),
                "it hands over to n{}, although another member is ready and keeps up",
                envelope.receiver()
            );
        }
    }

    pub fn end_call(&mut self) {
        self.able_successors.clear();
    }
}
