//! Carries out the steps `stall` and `preempt`, which make one thread of a node late.

use afterimage_disk::disk::OpRecord;
use afterimage_guest::{Event, PacketKind};
use afterimage_sim::plan::{Action, MessageKind, Naming};
use afterimage_sim::walkthrough::StepNote::{self, Described, Done, Skipped};

use super::guest::GuestState;
use super::guests::Guests;
use super::surroundings::{ProgramWorld, hardware};
use crate::model::excerpt;

const NAME_CHARS_MAX: usize = 100;

/// A node has one at a time, so that each delay is known to belong to its step.
pub(super) struct Stall {
    step_index: usize,
    /// For a preemption, it is 0 until that has come.
    pub until_us: u64,
    /// The packets whose work a preemption waits for.
    after: Option<MessageKind>,
}

impl Stall {
    /// Whether a preemption waits for the work that a packet of this kind causes.
    pub fn awaits(&self, kind: &str) -> bool {
        self.after
            .is_some_and(|after| after.covers(Naming::Packets, kind))
    }
}

/// A step has held up a thread that had something to do, and so counts as a fault.
pub(super) struct LateThread {
    pub step_index: usize,
    pub kind: &'static str,
    pub note: StepNote,
}

/// Carries out a `stall` or a `preempt`, which ends the node's earlier one.
pub(super) fn begin(world: &ProgramWorld, guest: &mut GuestState, step_index: usize) -> StepNote {
    let node = guest.id;
    if hardware(world, node).is_down() {
        return Skipped(format!("n{node} is down"));
    }
    guest.machine.end_stalls();
    match world.plan.steps[step_index].action {
        Action::Stall { thread, for_ms, .. } => {
            guest.stall = Some(Stall {
                step_index,
                until_us: world.now_us + for_ms * 1000,
                after: None,
            });
            guest
                .machine
                .stall_thread(world.now_us, thread, for_ms * 1000);
            Done(format!("n{node}: a thread will be late"))
        }
        Action::Preempt {
            after,
            place,
            for_ms,
            ..
        } => {
            guest.stall = Some(Stall {
                step_index,
                until_us: 0,
                after,
            });
            guest.machine.arm_preemption(place, for_ms * 1000);
            guest.machine.count_atomics(after.is_none());
            Done(format!("n{node}: a thread will be preempted"))
        }
        _ => unreachable!("no other step holds a thread"),
    }
}

/// The work that a packet has caused ends with its first effect outside the machine's memory.
pub(super) fn follow_work(guest: &mut GuestState, ops: &[OpRecord], events: &[Event]) {
    let sends_data =
        |event: &Event| matches!(event, Event::Sent(packet) if packet.kind() == PacketKind::Data);
    if (guest.stall.as_ref()).is_some_and(|stall| stall.after.is_some())
        && (ops.iter().any(|op| op.kind.mutates()) || events.iter().any(sends_data))
    {
        guest.machine.count_atomics(false);
    }
}

/// The thread that the machine's latest turn has held up.
pub(super) fn take_late_thread(world: &ProgramWorld, guest: &mut GuestState) -> Option<LateThread> {
    let thread = guest.machine.take_stalled()?;
    let stall = guest.stall.as_mut()?;
    let action = &world.plan.steps[stall.step_index].action;
    let for_ms = match *action {
        Action::Stall { for_ms, .. } => for_ms,
        Action::Preempt { for_ms, .. } => {
            stall.until_us = world.now_us + for_ms * 1000;
            for_ms
        }
        _ => unreachable!("no other step holds a thread"),
    };
    let node = guest.id;
    let thread = excerpt(&thread, NAME_CHARS_MAX);
    Some(LateThread {
        step_index: stall.step_index,
        kind: action.name(),
        note: Described(
            format!("n{node}: {thread} is late"),
            format!("On n{node}, {thread} is held up for at most {for_ms} ms."),
        ),
    })
}

/// Carries out `mend`, if the step with this ID holds up a thread or a whole node.
pub(super) fn release(
    world: &mut ProgramWorld,
    guests: &mut Guests,
    step_id: u32,
) -> Option<StepNote> {
    let now_us = world.now_us;
    for node in world.ids() {
        let guest = &mut guests[node];
        let stall = (guest.stall).take_if(|stall| world.plan.steps[stall.step_index].id == step_id);
        let hardware = world.machine(node);
        if let Some(stall) = stall {
            guest.machine.end_stalls();
            if stall.until_us <= now_us {
                return Some(Done(format!("n{node}: s{step_id} holds no thread")));
            }
        } else if hardware.pause_step == Some(step_id) && hardware.paused_until_us > now_us {
            hardware.paused_until_us = now_us;
        } else {
            continue;
        }
        let sentence = format!("n{node} is no longer held up.");
        return Some(Described(format!("n{node}: s{step_id} is over"), sentence));
    }
    None
}
