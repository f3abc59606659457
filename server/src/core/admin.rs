//! Changes of the members and of the leader. Each succeeds if its goal is already reached, so a
//! client can repeat one whose outcome it did not learn.

use afterimage_engine::raft::{Change, Refused};
use afterimage_engine::{Index, Result, Term};

use super::{Caller, Core};
use crate::NodeId;
use crate::call::Answer;
use crate::config::ELECTION_TICKS;
use crate::machine::Command;

pub enum Pending {
    Change {
        index: Index,
        term: Term,
    },
    /// A transfer that has not begun, because it would stop the writes in vain.
    Successor {
        to: NodeId,
        last_tick: u64,
    },
    Transfer {
        to: NodeId,
        last_tick: u64,
    },
}

impl Core {
    pub(super) fn add_learner(
        &mut self,
        id: NodeId,
        address: String,
        caller: Caller,
    ) -> Result<()> {
        let is_member = self.is_member(id);
        if !self.may_change() {
            return self.change(Change::AddLearner(id), is_member, caller);
        }
        let addresses = self.shared.addresses.clone();
        let known = if is_member {
            addresses.get(id)
        } else {
            addresses.configured(id).map(str::to_owned)
        };
        if let Some(known) = known.filter(|known| *known != address) {
            let _ = caller.send(Answer::Refused(format!("node {id} is at {known}")));
            return Ok(());
        }
        if !is_member {
            // It precedes the change in the log, so whoever has the change has the address.
            if !self.propose_own(Command::Address(id, &address))? {
                let _ = caller.send(Answer::Busy("the leader takes no commands now".to_owned()));
                return Ok(());
            }
            addresses.set_replicated(id, address);
        }
        self.change(Change::AddLearner(id), is_member, caller)
    }

    pub(super) fn promote(&mut self, id: NodeId, caller: Caller) -> Result<()> {
        let is_voter = self.node.membership().voters.contains(&id);
        self.change(Change::Promote(id), is_voter, caller)
    }

    pub(super) fn remove(&mut self, id: NodeId, caller: Caller) -> Result<()> {
        if let Err(risk) = self.node.check_removal(id) {
            let _ = caller.send(if risk.lagging.is_empty() {
                Answer::Refused(risk.to_string())
            } else {
                Answer::Busy(risk.to_string())
            });
            return Ok(());
        }
        self.change(Change::Remove(id), !self.is_member(id), caller)
    }

    fn change(&mut self, change: Change, is_reached: bool, caller: Caller) -> Result<()> {
        if is_reached && self.may_change() {
            self.confirm(caller);
            return Ok(());
        }
        match self.node.change_membership(change)? {
            Ok((index, term)) => self.pending.push((Pending::Change { index, term }, caller)),
            Err(refused) => drop(caller.send(self.refusal(refused))),
        }
        Ok(())
    }

    /// Proposes the marker of a comparison, and answers with its index once it is committed.
    pub(super) fn compare(&mut self, mut caller: Caller) -> Result<()> {
        let answer = match self.shared.cluster.id() {
            _ if !self.node.is_leader() => self.shared.redirect(self.node.leader()),
            None => Answer::Busy("the cluster has no ID yet".to_owned()),
            Some(id) if self.propose_own(Command::Compare(id))? => {
                let (index, term) = (self.node.store().status().last_index, self.node.term());
                self.shared.comparisons.note_marker(index);
                caller.read_index = Some(index);
                self.pending.push((Pending::Change { index, term }, caller));
                return Ok(());
            }
            Some(_) => Answer::Busy("the leader takes no commands now".to_owned()),
        };
        drop(caller.send(answer));
        Ok(())
    }

    pub(super) fn transfer(&mut self, to: NodeId, caller: Caller) -> Result<()> {
        if self.node.is_leader() && to == self.shared.config.id {
            self.confirm(caller);
            return Ok(());
        }
        self.hand_over(to, self.ticks + u64::from(ELECTION_TICKS), caller)
    }

    /// Begins the transfers whose successor has caught up. Call it at each tick.
    pub(super) fn retry_transfers(&mut self) -> Result<()> {
        for (pending, caller) in std::mem::take(&mut self.pending) {
            match pending {
                Pending::Successor { to, last_tick } => self.hand_over(to, last_tick, caller)?,
                other => self.pending.push((other, caller)),
            }
        }
        Ok(())
    }

    /// Waits for the successor until `last_tick`.
    fn hand_over(&mut self, to: NodeId, last_tick: u64, caller: Caller) -> Result<()> {
        let is_voter = self.node.membership().voters.contains(&to);
        let lags_at = self.lags_at(to);
        if is_voter
            && self
                .node
                .progress(to)
                .is_some_and(|it| !it.keeps_up || lags_at.is_some())
        {
            if self.ticks < last_tick {
                self.pending
                    .push((Pending::Successor { to, last_tick }, caller));
            } else if let Some(ready) = lags_at.filter(|_| !self.is_silent(to)) {
                let why = match (ready, self.node.applied_index()) {
                    (Index(0), _) => {
                        "is loading its state, or has a problem that `status` shows".to_owned()
                    }
                    (_, all) => format!("has applied {ready} of {all} entries"),
                };
                drop(caller.send(Answer::Busy(format!(
                    "member {to} can't serve yet: it {why}"
                ))));
            } else {
                drop(caller.send(self.refusal(Refused::NotCaughtUp(to))));
            }
            return Ok(());
        }
        // The node gives up after one election timeout, and the election may take another.
        let last_tick = self.ticks + 2 * u64::from(ELECTION_TICKS);
        match self.node.transfer_leadership(to)? {
            Ok(()) => self
                .pending
                .push((Pending::Transfer { to, last_tick }, caller)),
            Err(refused) => drop(caller.send(self.refusal(refused))),
        }
        Ok(())
    }

    /// Reports success once a quorum confirms that this server leads: a leader that was replaced
    /// may know an outdated membership.
    fn confirm(&mut self, caller: Caller) {
        self.confirmations.add(caller);
    }

    /// Answers the changes that are done, or whose outcome this server will not learn.
    pub(super) fn settle_pending(&mut self) {
        for (pending, caller) in std::mem::take(&mut self.pending) {
            let node = &self.node;
            let outcome = match pending {
                // Within the term in which it was proposed, no other entry can take its place.
                Pending::Change { index, term } if node.term() == term => {
                    if node.commit_index() >= index {
                        Some(Ok(()))
                    } else {
                        (!node.is_leader()).then_some(Err("the leader has stepped down"))
                    }
                }
                Pending::Change { .. } => Some(Err("the leader has stepped down")),
                Pending::Successor { .. } => None,
                Pending::Transfer { to, .. } if node.leader() == Some(to) => Some(Ok(())),
                Pending::Transfer { last_tick, .. } => {
                    (self.ticks > last_tick).then_some(Err("the successor has not taken over"))
                }
            };
            match outcome {
                Some(Ok(())) => drop(caller.send(Answer::Done(Vec::new()))),
                Some(Err(why)) => drop(caller.send(Answer::Unknown(why.to_owned()))),
                None => self.pending.push((pending, caller)),
            }
        }
    }

    /// Whether this server leads, and its membership is committed.
    fn may_change(&self) -> bool {
        self.node.is_leader() && !self.node.change_is_pending()
    }

    fn is_member(&self, id: NodeId) -> bool {
        let members = self.node.membership();
        members.voters.contains(&id) || members.learners.contains(&id)
    }

    fn is_silent(&self, id: NodeId) -> bool {
        let silent_ticks = self.node.progress(id).and_then(|it| it.silent_ticks);
        silent_ticks.is_none_or(|ticks| ticks >= u64::from(ELECTION_TICKS))
    }

    fn refusal(&self, refused: Refused) -> Answer {
        match refused {
            Refused::NotLeader(_) => self.shared.redirect(self.node.leader()),
            Refused::NotCaughtUp(id) if self.is_silent(id) => {
                Answer::Busy(format!("member {id} does not answer"))
            }
            Refused::HandingOver { .. }
            | Refused::ChangePending { .. }
            | Refused::CommitUnknown
            | Refused::NotCaughtUp(_) => Answer::Busy(refused.to_string()),
            Refused::IsMember(_)
            | Refused::NotMember(_)
            | Refused::NotLearner(_)
            | Refused::NotVoter(_)
            | Refused::LastVoter(_) => Answer::Refused(refused.to_string()),
        }
    }
}
