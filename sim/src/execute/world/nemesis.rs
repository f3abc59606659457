//! The nemesis, Jepsen's word for a fault injector: carries out the steps of the plan.
//!
//! A step may leave open which member or which file operation it hits, for example "the leader".
//! That is decided when the step begins, and written back into the plan: a replay then hits the
//! same, even if other steps have been deleted.
//!
//! Each step returns a *note* for the trace: what it did, or why it was skipped. The more complex
//! steps are implemented in `partitions.rs` and `power_cuts.rs`, or by the members.

use afterimage_host::NodeId;

use super::healing::speed_up_disk;
use super::holds::release;
use super::partitions::{filter_messages, partition};
use super::power_cuts::crash;
use super::schedule::give_up_waiting;
use super::{Duty, Members, SimEvent, World, end_process};
use crate::model::plan::CountFrom;
use crate::model::step_note::StepNote::{self, Done, Skipped};
use crate::model::trace::TraceEvent;
use crate::model::{Action, Target};

/// What is to be done for a step at another time than its own.
#[derive(Debug, Clone, Copy)]
pub enum Followup {
    /// Ends the step's partition, loss of messages, or full or slow disk.
    Mend { step_id: u32 },
    /// Restores the links of an intermittent partition, or cuts them again.
    ToggleLinks { step_id: u32, every_ms: u64 },
    /// Ends the wait of an `await` step.
    GiveUpWaiting { step_id: u32 },
    /// Copies the disks, some time before a `roll_back` step.
    BackUp { step_id: u32 },
}

const US_PER_MS: u64 = 1000;

/// Begins a step of the plan, and records what it did or why it was skipped. Once the faults
/// have ended, the remaining steps do nothing.
pub(super) fn begin_step(members: &mut impl Members, step_index: usize) {
    let world = members.world_mut();
    if world.is_healed() {
        return;
    }
    world.schedule.begun = step_index + 1;
    world.resolve_any(step_index);
    world.choose_operation(step_index);
    let step = world.plan.steps[step_index].clone();
    let note = match step.action {
        _ if let Some(note) = members.take_step(step_index) => note,
        Action::Partition {
            side,
            one_way,
            for_ms,
            flap_ms,
        } => {
            let note = partition(members, step_index, side, one_way, for_ms);
            if flap_ms > 0 {
                let toggle = Followup::ToggleLinks {
                    step_id: step.id,
                    every_ms: flap_ms,
                };
                members.world_mut().follow_up_in(flap_ms, toggle);
            }
            note
        }
        Action::Filter {
            from,
            to,
            kind,
            handling,
            for_ms,
        } => filter_messages(members, step_index, from, to, kind, handling, for_ms),
        Action::Mend { step } => mend(members, step),
        Action::Await { target, .. } => {
            let node = resolve_target(members, step_index, target);
            members.world_mut().begin_await(step_index, node)
        }
        Action::Heal => {
            members.end_faults();
            Done("the faults end here".to_owned())
        }
        Action::Store(_) => Skipped("for a single store".to_owned()),
        action => {
            let target = action.target();
            match target.and_then(|target| resolve_target(members, step_index, target)) {
                Some(node) => apply_to_node(members, node, step_index, action),
                None => Skipped("no such target now".to_owned()),
            }
        }
    };
    record_step(members, step.id, note);
}

pub fn record_step(members: &mut impl Members, id: u32, note: StepNote) {
    members.record(None, note.event(id));
    members.world_mut().recorder.keep_note(id, note);
}

/// Carries out a step that aims at one member. Returns the step's note.
fn apply_to_node(
    members: &mut impl Members,
    node: NodeId,
    step_index: usize,
    action: Action,
) -> StepNote {
    if let Some(note) = members.take_step_on(node, step_index) {
        return note;
    }
    let world = members.world_mut();
    let step_id = world.plan.steps[step_index].id;
    match action {
        Action::Crash { nth, during, .. } => crash(members, step_index, node, nth, during),
        Action::Kill { down_ms, .. } => kill(members, node, down_ms),
        Action::Fail { trigger, .. } => {
            world.machine(node).disk.arm_fail(trigger);
            Done(format!("n{node}: a file operation will fail"))
        }
        Action::Full { bytes, for_ms, .. } => {
            let machine = world.machine(node);
            machine.full_steps.insert(step_id);
            machine.disk.limit_space(Some(bytes));
            world.follow_up_in(for_ms, Followup::Mend { step_id });
            Done(format!("n{node}: {bytes} bytes left"))
        }
        Action::Slow { factor, for_ms, .. } => {
            world
                .machine(node)
                .slow_steps
                .insert(step_id, factor.max(1));
            world.follow_up_in(for_ms, Followup::Mend { step_id });
            members.record(Some(node), TraceEvent::Fault { kind: "disk-slow" });
            Done(format!("n{node}: disk {factor} times as slow"))
        }
        Action::Pause { for_ms, .. } => {
            world.machine(node).pause_step = Some(step_id);
            world.pause(node, for_ms)
        }
        Action::Jump { by_ms, back, .. } => {
            let by_ms = if back { -(by_ms as i64) } else { by_ms as i64 };
            jump_clock(members, node, by_ms)
        }
        Action::KillAfter { .. }
        | Action::Reset { .. }
        | Action::Stall { .. }
        | Action::Preempt { .. }
        | Action::Flood { .. }
        | Action::Evict { .. }
        | Action::Damage { .. }
        | Action::LoseData { .. }
        | Action::Ask { .. }
        | Action::LoseDisk { .. }
        | Action::Act { .. }
        | Action::Upgrade { .. } => unreachable!("the members take or skip this step"),
        Action::Partition { .. }
        | Action::CrashOnAck { .. }
        | Action::Filter { .. }
        | Action::Mend { .. }
        | Action::Await { .. }
        | Action::Heal
        | Action::Store(_) => unreachable!("it does not aim at one member"),
    }
}

pub fn kill(members: &mut impl Members, node: NodeId, down_ms: u64) -> StepNote {
    if members.world_mut().machine(node).is_down() {
        return Skipped(format!("n{node} is down"));
    }
    end_process(members, node, TraceEvent::Killed);
    members.world_mut().boot_in(node, down_ms * US_PER_MS);
    Done(format!("n{node}: killed"))
}

fn jump_clock(members: &mut impl Members, node: NodeId, by_ms: i64) -> StepNote {
    members.world_mut().machine(node).clock_ahead_ms += by_ms;
    members.record(Some(node), TraceEvent::Fault { kind: "clock-jump" });
    Done(format!("n{node}: its clock jumps by {by_ms} ms"))
}

/// Ends what a step did to links or to a disk.
pub fn mend(members: &mut impl Members, step_id: u32) -> StepNote {
    release(members, |id| id == step_id);
    let world = members.world_mut();
    if world.net.mend(step_id) {
        return Done(format!("what s{step_id} did to links is over"));
    }
    for node in world.ids() {
        let factor = world.machine(node).slow_factor();
        if world.machine(node).mend(step_id) {
            speed_up_disk(members, node, factor);
            return Done(format!("what s{step_id} did to the disk is over"));
        }
    }
    Skipped(format!("nothing is left of s{step_id}"))
}

pub(super) fn follow_up(members: &mut impl Members, followup: Followup) {
    match followup {
        Followup::Mend { step_id } => {
            mend(members, step_id);
        }
        Followup::ToggleLinks { step_id, every_ms } => {
            let world = members.world_mut();
            if world.net.toggle_cut(step_id) {
                world.follow_up_in(every_ms, followup);
            }
        }
        Followup::GiveUpWaiting { step_id } => give_up_waiting(members, step_id),
        Followup::BackUp { step_id } => members.back_up(step_id),
    }
}

/// The node that the step aims at, written back into the plan.
pub fn resolve_target(
    members: &mut impl Members,
    step_index: usize,
    target: Target,
) -> Option<NodeId> {
    let node = match target {
        Target::Node(id) => members.world().ids().contains(&id).then_some(id),
        Target::Any => None,
        Target::Leader => members.leader(),
        Target::Follower(n) => {
            let leader = members.leader();
            let active = members.world().active();
            let others: Vec<_> = active.filter(|&id| Some(id) != leader).collect();
            others.get(n as usize % others.len().max(1)).copied()
        }
    }?;
    let action = &mut members.world_mut().plan.steps[step_index].action;
    if let Some(target) = action.target_mut() {
        *target = Target::Node(node);
    }
    Some(node)
}

impl<M: Members> World<M> {
    fn pause(&mut self, node: NodeId, for_ms: u64) -> StepNote {
        let until_us = self.now_us + for_ms * US_PER_MS;
        let machine = self.machine(node);
        machine.paused_until_us = until_us.max(machine.paused_until_us);
        machine.pause_recorded = false; // It is recorded when it first delays something.
        Done(format!("n{node}: stands still"))
    }

    pub(super) fn follow_up_in(&mut self, after_ms: u64, followup: Followup) {
        let due_us = self.now_us + after_ms * US_PER_MS;
        self.queue.push(due_us, SimEvent::Followup(followup));
    }

    /// Chooses the file operation that the step aims at, if the plan left it open. `nth` is reduced
    /// to at most about the number of such operations in a second, so that the fault fires soon.
    fn choose_operation(&mut self, step_index: usize) {
        let draw = self.plan.draw_for(step_index);
        // `op_stats` counts the operations of all machines, so their times are added up too.
        let observed_seconds = self.now_us * self.machines.len() as u64 / 1_000_000;
        let (during_recovery, pattern, nth) = match &mut self.plan.steps[step_index].action {
            Action::Crash {
                pattern,
                nth,
                during,
                ..
            } => (*during == Some(CountFrom::Recovery), pattern, nth),
            Action::KillAfter { pattern, .. } => (false, pattern, &mut 1),
            Action::Fail { trigger, .. } => (false, &mut trigger.pattern, &mut trigger.nth),
            _ => return,
        };
        self.op_stats
            .choose(during_recovery, pattern, nth, draw, observed_seconds);
    }

    /// The members that are meant to run.
    pub fn active(&self) -> impl Iterator<Item = NodeId> {
        let active = self.machines.iter().filter(|m| m.duty == Duty::Active);
        active.map(|m| m.id)
    }
}
