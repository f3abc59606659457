//! Hands the leadership to another member on request (Raft thesis, 3.10). The leader takes no
//! more proposals, brings the target up to date and tells it to campaign at once. Members vote
//! for the target although there is a live leader, because that leader asked for the election.

use super::change::Refused;
use super::core::{NotLeader, Raft, State};
use super::leader::Leader;
use super::view::View;
use super::{Body, LogView};
use crate::defensive::defensive;
use crate::error::Result;
use crate::event::Why;
use crate::ids::NodeId;
use crate::rule::rule;
use crate::sometimes::sometimes;

#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Handover {
    pub(super) to: NodeId,
    /// The handover is abandoned after an election timeout, because the target may be dead.
    elapsed_ticks: u32,
    /// `TimeoutNow` tells the target to campaign. It is sent only once: if it gets lost, the
    /// handover times out.
    timeout_now_sent: bool,
}

impl Raft {
    /// Hands the leadership to `to`, which must be another voter. Proposals are refused until `to`
    /// leads, or for an election timeout. Reads continue, because each one still asks a quorum.
    pub fn transfer_leadership(&mut self, to: NodeId) -> Result<(), Refused> {
        self.proposing_leader()?;
        if to == self.config.id || !self.is_voter(to) {
            return Err(Refused::NotVoter(to));
        }
        if let State::Leader(leader) = &mut self.state {
            leader.handover = Some(Handover {
                to,
                elapsed_ticks: 0,
                timeout_now_sent: false,
            });
        }
        Ok(())
    }

    /// The leader's state, if this node is a leader that takes proposals.
    pub(super) fn proposing_leader(&self) -> Result<&Leader, Refused> {
        match &self.state {
            State::Leader(Leader {
                handover: Some(Handover { to, .. }),
                ..
            }) if rule!(NothingIsProposedInAHandover) => Err(Refused::HandingOver { to: *to }),
            State::Leader(leader) => Ok(leader),
            _ => Err(Refused::NotLeader(NotLeader {
                leader: self.leader,
            })),
        }
    }

    /// Called on each tick of a leader. Abandons a handover that has timed out.
    pub(super) fn tick_handover(&mut self) {
        if let State::Leader(leader) = &mut self.state
            && let Some(handover) = &mut leader.handover
        {
            handover.elapsed_ticks += 1;
            if handover.elapsed_ticks >= self.config.election_ticks {
                sometimes!(HandoverGivenUp);
                leader.handover = None;
            }
        }
    }

    /// Tells the target to campaign if it has caught up. `leader.rs` calls this after replicating.
    pub(super) fn send_timeout_now_if_due(&mut self, log: &dyn LogView) {
        if let State::Leader(leader) = &mut self.state
            && let Some(handover) = &mut leader.handover
            && !handover.timeout_now_sent
            && leader.progress.get(&handover.to).is_some_and(|target| {
                target.counted_index() == View::new(log, &self.fresh).last_index()
            })
        {
            handover.timeout_now_sent = true;
            let to = handover.to;
            self.send(to, Body::TimeoutNow);
        }
    }

    /// The leader asks this node to take over the leadership.
    pub(super) fn on_timeout_now(&mut self, from: NodeId, log: &dyn LogView) -> Result<()> {
        let asked_by_leader = self.leader == Some(from) && matches!(self.state, State::Follower);
        defensive!("timeout-now-not-from-leader", !asked_by_leader);
        defensive!(
            "timeout-now-at-unfit-member",
            asked_by_leader && !self.may_campaign()
        );
        if asked_by_leader && self.may_campaign() {
            self.start_election(Why::Handover, log)?;
        }
        Ok(())
    }
}
