//! The administrative calls of a Raft node: change the membership, or hand over the leadership. In
//! their nested results, the outer error is a failure of the node. The inner `Refused` only says
//! that Raft declines the request, for example because this node is not the leader.

use crate::error::Result;
use crate::ids::{Index, NodeId, Term};
use crate::membership::Membership;
use crate::raft::{Change, MajorityAtRisk, PeerProgress, Refused};

use super::{Node, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Proposes a change of the membership, and returns its position. The change is in effect at
    /// once, and done when it is no longer pending: see [`Node::change_is_pending`]. If this node
    /// loses its leadership before that, the next leader may undo the change: check that leader's
    /// [`Node::membership`].
    pub fn change_membership(&mut self, change: Change) -> Result<Result<(Index, Term), Refused>> {
        if let Change::Promote(id) = change
            && self.is_leader()
            && self.membership().learners.contains(&id)
            && self.is_first_peer_unsaved()
        {
            return Ok(Err(Refused::NotCaughtUp(id)));
        }
        let now_ms = self.host.env.now_ms();
        let answer = self.raft.change_membership(change, now_ms, &self.store)?;
        self.drain()?; // carries out what Raft has decided
        Ok(answer)
    }

    /// Refuses the removal of a voter if no majority of the others would be working: answering this
    /// leader, and keeping up with it. Call this just before [`Node::change_membership`], which
    /// would accept the removal. A member that died within the last three heartbeats still counts.
    pub fn check_removal(&self, id: NodeId) -> Result<(), MajorityAtRisk> {
        self.raft.check_removal(id)
    }

    /// What this leader knows of another member. `None` unless it leads.
    pub fn progress(&self, id: NodeId) -> Option<PeerProgress> {
        self.raft.peer_progress(id)
    }

    /// Whether this node knows that it is no longer a member.
    pub fn is_removed(&self) -> bool {
        self.raft.is_removed()
    }

    /// Hands the leadership to `to`. Commands are refused until `to` leads, or for an election
    /// timeout.
    pub fn transfer_leadership(&mut self, to: NodeId) -> Result<Result<(), Refused>> {
        let answer = self.raft.transfer_leadership(to);
        self.drain()?;
        Ok(answer)
    }

    /// For a leader that can't work: it asks its best follower to take over, and stops leading at
    /// once. An error is fatal for this node.
    pub fn step_down(&mut self) -> Result<()> {
        self.raft.step_down();
        self.drain()
    }

    /// The membership in effect here: the newest one in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.raft.membership()
    }
    /// Whether that membership is not committed yet, as far as this node knows.
    pub fn change_is_pending(&self) -> bool {
        self.raft.change_is_pending()
    }
}
