//! Schedules the steps of the plan; `nemesis.rs` carries them out. A hand-written plan may contain
//! `await` steps. Each holds back all later steps until a member reaches a *milestone*, such as
//! becoming leader. So the steps happen in the same order whatever the latencies are.

use afterimage_host::NodeId;

use super::nemesis::Followup;
use super::{Members, SimEvent, World, record_step};
use crate::model::plan::{Loss, Milestone};
use crate::model::step_note::StepNote::{self, Done, Skipped};
use crate::model::{Action, Target};

#[derive(Debug, Default)]
pub struct Schedule {
    /// How long `await` steps have waited so far. All later steps are delayed by this time.
    waited_us: u64,
    awaited: Option<Awaited>,
    /// The member that ended the last wait.
    reached_by: Option<NodeId>,
    /// The number of steps that have begun.
    pub begun: usize,
}

impl Schedule {
    /// The number of steps without which the run would not be where it is, and the plan's time.
    pub fn position(&self, now_us: u64) -> (usize, u64) {
        let steps = self.begun - usize::from(self.awaited.is_some());
        (steps, now_us.saturating_sub(self.waited_us) / 1000)
    }

    /// Since when the plan waits for writes, if it does.
    pub fn awaits_commits_since_us(&self) -> Option<u64> {
        let awaited = self.awaited.as_ref();
        (awaited.filter(|it| it.milestone == Milestone::Commits)).map(|it| it.since_us)
    }

    /// How many more writes the plan waits for.
    pub fn awaited_commits(&self) -> u64 {
        let awaited = self.awaited.as_ref();
        (awaited.filter(|it| it.milestone == Milestone::Commits)).map_or(0, |it| it.left)
    }
}

#[derive(Debug)]
struct Awaited {
    /// The index of the `await` step in the plan.
    step_index: usize,
    /// `None`: any member.
    node: Option<NodeId>,
    milestone: Milestone,
    /// How many more times the milestone must be reached.
    left: u64,
    since_us: u64,
}

/// The timeout of an `await` step: if the step is still waiting, the plan continues without it.
pub(super) fn give_up_waiting(members: &mut impl Members, step_id: u32) {
    let world = members.world();
    if let Some(awaited) = &world.schedule.awaited
        && world.plan.steps[awaited.step_index].id == step_id
    {
        let note = match awaited.node {
            None => Skipped("timed out waiting for any member".to_owned()),
            Some(node) => Skipped(format!("timed out waiting for n{node}")),
        };
        record_step(members, step_id, note);
        members.world_mut().end_wait();
    }
}

impl<M: Members> World<M> {
    /// Sets the plan's time 0.
    pub fn begin_plan_in(&mut self, delay_ms: u64) {
        self.schedule.waited_us = self.now_us + delay_ms * 1000;
        self.queue_steps(0);
    }

    /// Puts off the steps that have not begun, and the end of the faults.
    pub fn delay_plan(&mut self, by_ms: u64) {
        self.schedule.waited_us += by_ms * 1000;
        self.queue.reschedule(|due_us, event| match event {
            SimEvent::Step(_) | SimEvent::Heal => due_us + by_ms * 1000,
            _ => due_us,
        });
    }

    /// Queues the steps from index `from` up to and including the next `await`.
    pub(crate) fn queue_steps(&mut self, from: usize) {
        let end_ms = (self.traits.waits_extend_plan).then_some(self.plan.cluster.duration_ms);
        for (step_index, step) in self.plan.steps.iter().enumerate().skip(from) {
            let time_us = step.at_ms * 1000 + self.schedule.waited_us;
            if let Action::LoseData {
                loss: Loss::RollBack { by_ms },
                ..
            } = step.action
            {
                let copy = SimEvent::Followup(Followup::BackUp { step_id: step.id });
                let copy_us = time_us.saturating_sub(by_ms * 1000);
                self.queue.push(copy_us.max(self.now_us), copy);
            }
            self.queue
                .push(time_us.max(self.now_us), SimEvent::Step(step_index));
            if matches!(step.action, Action::Await { .. }) {
                if end_ms.is_some_and(|ms| step.at_ms > ms) {
                    break;
                }
                return;
            }
        }
        if let Some(end_ms) = end_ms {
            let time_us = end_ms * 1000 + self.schedule.waited_us;
            self.queue.push(time_us.max(self.now_us), SimEvent::Heal);
        }
    }

    /// Begins an `await` step. It ends at once if no member matches its target,
    /// or if the milestone already holds. Returns the step's note for the trace.
    pub(super) fn begin_await(&mut self, step_index: usize, node: Option<NodeId>) -> StepNote {
        let Action::Await {
            target,
            until,
            nth,
            within_ms,
            ..
        } = self.plan.steps[step_index].action
        else {
            unreachable!("only an await waits");
        };
        self.schedule.reached_by = None;
        if node.is_none() && target != Target::Any {
            self.queue_steps(step_index + 1);
            return Skipped("no such target now".to_owned());
        }
        let holds_already = match (node, until) {
            (Some(node), Milestone::Leads) => self.machine(node).leads(),
            (Some(node), Milestone::Up) => self.machine(node).is_up(),
            _ => false,
        };
        if holds_already && nth == 1 {
            self.schedule.reached_by = node;
            self.credit_step(step_index);
            self.queue_steps(step_index + 1);
            return Done(format!("{}: so it is", name(node)));
        }
        self.schedule.awaited = Some(Awaited {
            step_index,
            node,
            milestone: until,
            left: nth,
            since_us: self.now_us,
        });
        let step_id = self.plan.steps[step_index].id;
        self.follow_up_in(within_ms, Followup::GiveUpWaiting { step_id });
        Done(format!("{}: awaited", name(node)))
    }

    /// Writes the member that `any` stands for into a step that is no `await` or `act`, which choose later.
    pub(super) fn resolve_any(&mut self, step_index: usize) {
        let active = Vec::from_iter(self.active());
        let drawn = active.get(self.plan.draw_for(step_index) as usize % active.len().max(1));
        let member = (self.schedule.reached_by.or(drawn.copied())).unwrap_or(NodeId(1));
        match &mut self.plan.steps[step_index].action {
            Action::Await { .. } | Action::Act { .. } => {}
            action => action.replace_any(member),
        }
    }

    /// Called as an event is recorded. Ends the wait once the milestone was reached often enough.
    pub fn reach_milestone(
        &mut self,
        node: Option<NodeId>,
        is_reached: impl Fn(Milestone) -> bool,
    ) {
        let Some(awaited) = &mut self.schedule.awaited else {
            return;
        };
        let is_awaited = node.is_some_and(|node| awaited.node.is_none_or(|it| it == node));
        if !is_awaited || !is_reached(awaited.milestone) {
            return;
        }
        awaited.left -= 1;
        if awaited.left == 0 {
            let step_index = awaited.step_index;
            self.schedule.reached_by = node;
            self.credit_step(step_index);
            self.end_wait();
        }
    }

    fn end_wait(&mut self) {
        if let Some(awaited) = self.schedule.awaited.take() {
            self.schedule.waited_us += self.now_us - awaited.since_us;
            self.queue_steps(awaited.step_index + 1);
        }
    }
}

fn name(node: Option<NodeId>) -> String {
    match node {
        None => "any member".to_owned(),
        Some(node) => format!("n{node}"),
    }
}
