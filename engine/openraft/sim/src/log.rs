//! The log store that OpenRaft uses in the simulation: a wrapper around the real `LogStore`. It
//! reports votes, roles and commits to the observer, for the checkers, before it passes a call on.
//! It can also plant one of three bugs, which the constants below name.

use std::io;
use std::sync::Arc;

use afterimage_engine::{Env, Event, HardState, NodeId, Role, Term};
use afterimage_openraft::{LogId, LogReader, LogStore, position};
use openraft::alias::{EntryOf, VoteOf};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend};

use crate::Types;
use crate::observer::Observer;
use crate::shared::Shared;

/// Entries are reported as durable as soon as they are handed over.
pub const ACKS_BEFORE_SYNC: &str = "adapter-acks-before-sync";
/// A vote is reported as durable, but never written.
pub const VOTE_NOT_SAVED: &str = "adapter-vote-not-saved";
/// A truncation is reported as done, but is not done.
pub const TRUNCATION_LEFT_OUT: &str = "adapter-truncation-left-out";

pub struct Log {
    pub inner: LogStore<Types>,
    pub observer: Arc<Observer>,
    pub shared: Shared,
    pub id: NodeId,
    pub term: Term,
    /// The name of the planted bug.
    pub bug: Option<&'static str>,
}

impl Log {
    /// Reports the initial role, from the stored vote, before OpenRaft starts.
    pub fn report_initial_role(&mut self, hard_state: HardState) {
        if let Some(NodeId(number)) = hard_state.vote {
            // The stored number is the node's id times two, plus one if the vote is committed.
            let (node, committed) = (NodeId(number >> 1), number & 1 == 1);
            // A former leader knows no leader, and must win a new election.
            let node = Some(node).filter(|node| *node != self.id);
            self.report_role(hard_state.term, node, committed);
        }
    }

    /// Reports the role that follows from a vote for `node`. OpenRaft calls a vote `committed` once
    /// a quorum has granted it.
    fn report_role(&mut self, term: Term, node: Option<NodeId>, committed: bool) {
        let role = match (node == Some(self.id), committed) {
            (true, true) => Role::Leader,
            (true, false) => Role::Candidate,
            (false, _) => Role::Follower,
        };
        self.term = term;
        self.shared.lock().leads = role == Role::Leader;
        self.observer.observe(Event::RoleChanged {
            term,
            role,
            leader: node.filter(|_| committed),
            why: None,
        });
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = LogReader<Types>;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        self.inner.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogReader<Types> {
        self.inner.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> Result<(), io::Error> {
        let leader = &vote.leader_id;
        let (term, node) = (Term(leader.term), NodeId(leader.voted_for));
        if !vote.committed {
            self.observer.note_vote(term, node);
        }
        self.report_role(term, Some(node), vote.committed);
        match self.bug {
            Some(VOTE_NOT_SAVED) => Ok(()),
            _ => self.inner.save_vote(vote).await,
        }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some((index, _)) = committed.as_ref().map(position) {
            let leads = self.shared.lock().leads;
            self.observer.report_commit(index, self.term, leads);
        }
        self.inner.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.inner.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        if self.bug == Some(ACKS_BEFORE_SYNC) {
            self.inner.append(entries, IOFlushed::noop()).await?;
            callback.io_completed(Ok(()));
            return Ok(());
        }
        self.inner.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        match self.bug {
            Some(TRUNCATION_LEFT_OUT) => Ok(()),
            _ => self.inner.truncate_after(last_log_id).await,
        }
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.inner.purge(log_id).await
    }
}
