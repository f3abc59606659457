//! The simulated operator of a cluster. It carries out the plan's steps that change the
//! membership, transfer the leadership or lose a disk.
//!
//! The operator knows nothing of terms and logs. It asks a member that says it leads, which may be
//! a leader that was deposed long ago. So a leader's consent proves nothing. The operator asks
//! again until a leader answers that the change has already been made.
//!
//! To keep a quorum it consults `recorder.model()`, the checkers' view of all nodes. There,
//! `members` is the newest committed membership, and *healthy* means that a disk has no damage.

use afterimage_host::raft::{Change, Refused};
use afterimage_host::{Membership, NodeId};

use super::process::Command;
use super::steps::TOO_FEW;
use super::{Hooks, ProtocolEvent, ProtocolRun};
use crate::check::available::Condition;
use crate::check::{ClusterModel, DISK_LOST};
use crate::execute::world::{self, Duty, Members, ProcessState};
use crate::model::Action;
use crate::model::member::Operate;
use crate::model::plan::Ask;
use crate::model::step_note::StepNote::{self, Described, Done, Skipped};
use crate::model::trace::TraceEvent;
use crate::rng::hash;

/// The time between two attempts.
const RETRY_US: u64 = 40_000;

/// An [`Action::Ask`] that has begun.
#[derive(Debug, Clone, Copy)]
pub struct PendingAsk {
    step_id: u32,
    ask: Ask,
    node: NodeId,
    /// Whether the node is stopped for good once it is removed.
    stop: bool,
    deadline_us: u64,
    attempts: u64,
    /// Whether a leader has agreed to do it.
    agreed: bool,
}

impl PendingAsk {
    fn given_up(&self, why: Option<&str>) -> StepNote {
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        let request = match self.ask {
            Ask::AddLearner => "add",
            Ask::Promote => "promote",
            Ask::Remove => "remove",
            Ask::Transfer => "hand over to",
        };
        let node = self.node;
        Described(
            format!("given up{why}"),
            format!("The operator stops trying to {request} n{node}{why}."),
        )
    }
}

/// The result of one attempt, with the step's note.
enum Attempt {
    /// No leader agreed, or the change is not confirmed yet. Retried until the deadline.
    Failed,
    Agreed(StepNote),
    /// The change is made, or the operator gives up.
    Over(StepNote),
}

impl<H: Hooks> ProtocolRun<H> {
    pub(super) fn begin_ask(&mut self, step_index: usize, ask: Ask, node: NodeId) -> StepNote {
        let Action::Ask { for_ms, stop, .. } = self.world.plan.steps[step_index].action else {
            unreachable!("the step is an `Ask`");
        };
        let machine = self.world.machine(node);
        if machine.duty == Duty::Retired && ask != Ask::Remove {
            return Skipped(format!("n{node} is gone"));
        }
        if machine.duty == Duty::Spare {
            if ask != Ask::AddLearner {
                return Skipped(format!("n{node} was never added"));
            }
            machine.duty = Duty::Active;
            self.world.boot_in(node, 0);
        }
        let pending = PendingAsk {
            step_id: self.world.plan.steps[step_index].id,
            ask,
            node,
            stop,
            deadline_us: self.world.now_us + for_ms * 1000,
            attempts: 0,
            agreed: false,
        };
        self.world.queue_in(0, ProtocolEvent::Ask(pending));
        let (goal, does) = match ask {
            Ask::AddLearner => ("be added", format!("adds n{node}, without a vote at first")),
            Ask::Promote => ("be promoted", format!("gives n{node} a vote")),
            Ask::Remove => ("be removed", format!("removes n{node}")),
            Ask::Transfer => ("lead", format!("wants n{node} to lead")),
        };
        Described(
            format!("n{node}: to {goal}"),
            format!("The operator {does}."),
        )
    }

    /// Makes one attempt, and queues the next one if it is needed.
    pub(super) fn attempt_ask(&mut self, mut pending: PendingAsk) {
        // The operator stops when the plan's faults have ended.
        if self.world.is_healed() {
            return;
        }
        pending.attempts += 1;
        let id = pending.step_id;
        match self.ask_a_leader(&pending) {
            Attempt::Over(note) => {
                world::record_step(self, id, note);
                return;
            }
            Attempt::Agreed(note) if !pending.agreed => {
                pending.agreed = true;
                self.world.recorder.credit_step(id);
                world::record_step(self, id, note);
                let kind = pending.ask.observed();
                self.record(None, TraceEvent::Fault { kind });
            }
            Attempt::Failed if self.world.now_us >= pending.deadline_us => {
                world::record_step(self, id, pending.given_up(None));
                return;
            }
            Attempt::Agreed(_) | Attempt::Failed => {}
        }
        // A transfer is not repeated, because no answer of a leader would confirm it.
        if pending.agreed && pending.ask == Ask::Transfer {
            return;
        }
        self.world.queue_in(RETRY_US, ProtocolEvent::Ask(pending));
    }

    fn ask_a_leader(&mut self, pending: &PendingAsk) -> Attempt {
        let node = pending.node;
        if self.world.machine(node).duty == Duty::Retired && pending.ask != Ask::Remove {
            return Attempt::Over(pending.given_up(Some(&format!("n{node} is gone"))));
        }
        let leaders: Vec<_> = self.world.machines.iter().filter(|m| m.leads()).collect();
        if leaders.is_empty() {
            return Attempt::Failed;
        }
        let draw = hash(&[
            self.world.plan.seed,
            pending.step_id.into(),
            pending.attempts,
        ]);
        let leader = leaders[(draw % leaders.len() as u64) as usize].id;
        let operate = match pending.ask {
            Ask::AddLearner => Operate::Change(Change::AddLearner(node)),
            Ask::Promote if !may_promote(self.world.recorder.model(), node, H::REPAIRS_ITSELF) => {
                return if H::REPAIRS_ITSELF {
                    Attempt::Failed // Until it has repaired itself.
                } else {
                    Attempt::Over(pending.given_up(Some("a bad disk")))
                };
            }
            Ask::Promote => Operate::Change(Change::Promote(node)),
            Ask::Remove if !may_remove(self.world.recorder.model(), node) => {
                let why = format!("{TOO_FEW} without n{node}");
                return Attempt::Over(pending.given_up(Some(&why)));
            }
            Ask::Remove => Operate::Change(Change::Remove(node)),
            Ask::Transfer => Operate::Transfer(node),
        };
        let mut outcome = self.call(leader, Command::Operate(operate));
        let answer = outcome.answer.take().map(|answer| *answer);
        self.after_call(leader, outcome, None);
        // An accepted change returns the position of its entry. An accepted transfer has none.
        match (answer, pending.ask) {
            (Some(Ok(Some((index, term)))), _) => Attempt::Agreed(Described(
                format!("n{leader} proposes it as {term}/{index}"),
                format!("n{leader} proposes that change as {term}/{index}."),
            )),
            (Some(Ok(None)), _) => {
                Attempt::Agreed(Done(format!("n{leader} hands over to n{node}")))
            }
            // These refusals mean that the change has already been made.
            (Some(Err(Refused::IsMember(_))), Ask::AddLearner) => already_done(leader),
            (Some(Err(Refused::NotLearner(_))), Ask::Promote)
                if has_as_voter(self.world.recorder.model(), leader, node) =>
            {
                already_done(leader)
            }
            (Some(Err(Refused::NotMember(_))), Ask::Remove) => self.finish_removal(pending, leader),
            (Some(Err(refused @ (Refused::LastVoter(_) | Refused::NotVoter(_)))), _) => {
                Attempt::Over(pending.given_up(Some(&refused.to_string())))
            }
            (Some(Err(Refused::NotCaughtUp(learner))), _) => {
                self.report_condition(Condition::PromotionRefused { leader, learner });
                Attempt::Failed
            }
            // Without an answer, the call failed, or the protocol has no such request.
            (Some(Err(_)) | None, _) => Attempt::Failed,
        }
    }

    /// The leader says that the node is removed. The node is stopped for good only when no other
    /// node still counts it as a member, because the answer may have come from a deposed leader.
    fn finish_removal(&mut self, pending: &PendingAsk, leader: NodeId) -> Attempt {
        let node = pending.node;
        if !pending.stop {
            return already_done(leader);
        }
        let model = self.world.recorder.model();
        let mut others = self.world.machines.iter().filter(|m| m.id != node);
        // A booting node's membership is not known yet.
        if others.any(|m| m.state == ProcessState::Booting || model.lists_as_member(m.id, node)) {
            return Attempt::Failed;
        }
        if !self.world.machine(node).is_down() {
            world::end_process(self, node, TraceEvent::Killed);
        }
        self.world.machine(node).duty = Duty::Retired;
        Attempt::Over(Done(format!(
            "n{leader} says that it is done; n{node} is stopped"
        )))
    }

    /// Takes the node's disk away. The node must never come back under its id, because it has
    /// forgotten what it acknowledged and voted.
    pub(super) fn lose_disk(&mut self, node: NodeId) -> StepNote {
        if self.world.machine(node).duty != Duty::Active {
            return Skipped(format!("n{node} does not run"));
        }
        if !self.world.recorder.model().has_healthy_quorum(Some(node)) {
            return Skipped(format!("{TOO_FEW} without n{node}"));
        }
        world::end_process(self, node, TraceEvent::Killed);
        self.world.machine(node).duty = Duty::Retired;
        self.record(Some(node), TraceEvent::Fault { kind: DISK_LOST });
        Done(format!("n{node}: its disk is gone"))
    }
}

fn has_as_voter(model: &ClusterModel, leader: NodeId, node: NodeId) -> bool {
    let own = model.node(leader).membership.as_ref();
    own.is_some_and(|(_, membership)| membership.voters.contains(&node))
}

/// A damaged learner gets a vote only if it can repair itself, and the others are still a majority.
fn may_promote(model: &ClusterModel, node: NodeId, repairs_itself: bool) -> bool {
    let has_majority = |(_, members): &(_, Membership)| {
        let others = || members.voters.iter().filter(|id| **id != node);
        others().filter(|id| model.is_healthy(**id)).count() * 2 > others().count() + 1
    };
    model.is_healthy(node) || (repairs_itself && model.members.as_ref().is_some_and(has_majority))
}

/// Whether a majority of the voters has healthy disks, both with and without this node.
fn may_remove(model: &ClusterModel, node: NodeId) -> bool {
    let Some((_, membership)) = &model.members else {
        return false;
    };
    let remaining = || membership.voters.iter().filter(|id| **id != node);
    let healthy = remaining().filter(|id| model.is_healthy(**id));
    model.has_healthy_quorum(None) && healthy.count() * 2 > remaining().count()
}

fn already_done(leader: NodeId) -> Attempt {
    Attempt::Over(Described(
        format!("n{leader} says that it is done"),
        format!("n{leader} reports that change as done."),
    ))
}
