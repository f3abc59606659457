//! Carries out the `crash` steps of a plan, which cut a machine's power.
//!
//! Most do not cut it at once. They are *armed*: the disk counts file operations, and *fires* the
//! cut at the chosen one. A step with `during` first *waits* for that moment, and is armed then.
//! The members' implementation sees that the cut has fired, and calls `cut_power`.

use afterimage_host::{Event, NodeId};

use super::{Members, Stop, World};
use crate::disk::{CrashTrigger, Fates, Keep};
use crate::model::Action;
use crate::model::plan::CountFrom;
use crate::model::run::Safeguard;
use crate::model::step_note::StepNote::{self, Done, Skipped};
use crate::model::trace::TraceEvent;
use crate::rng::hash;

/// The downtime after a power cut that no step of the plan asked for.
pub const DOWN_MS: u64 = 500;

/// Cuts a member's power at its `nth` matching file operation, or now if `nth` is 0. With
/// `during`, counting starts at that moment. Returns the step's note for the trace.
pub(super) fn crash(
    members: &mut impl Members,
    step_index: usize,
    node: NodeId,
    nth: u64,
    during: Option<CountFrom>,
) -> StepNote {
    let machine = members.world_mut().machine(node);
    match during {
        Some(CountFrom::Recovery) => {
            // Each later boot arms one of these.
            machine.recovery_crashes.push_back(step_index);
            Done(format!("n{node}: power cut in a recovery"))
        }
        Some(moment) => {
            machine.waiting_crash = Some((step_index, moment));
            match moment {
                CountFrom::Phase(phase) => {
                    Done(format!("n{node}: power cut in a {}", phase.name()))
                }
                _ => Done(format!("n{node}: power cut in a new term")),
            }
        }
        None if machine.is_down() => Skipped(format!("n{node} is down")),
        None if nth == 0 => {
            cut_power(members, node, Some(step_index));
            Done(format!("n{node}: power cut"))
        }
        None => {
            members.world_mut().arm_crash(node, step_index);
            Done(format!("n{node}: power cut armed"))
        }
    }
}

/// Cuts the power of a member, or finishes the cut if an armed one has already fired.
/// `step_index` is the step of the plan that asked for it.
pub fn cut_power(members: &mut impl Members, node: NodeId, step_index: Option<usize>) {
    let world = members.world_mut();
    let fates = match step_index {
        Some(step_index) => world.plan.fates(step_index),
        None => Fates::Random(hash(&[world.plan.seed, node.0, world.now_us])),
    };
    if let Some(step_index) = step_index {
        world.credit_step(step_index);
    }
    (world.machine(node).waiting_crash).take_if(|(waiting, _)| Some(*waiting) == step_index);
    let kept = lose_power(members, node, fates);
    let world = members.world_mut();
    let action = step_index.map(|index| &mut world.plan.steps[index].action);
    let down_ms = if let Some(Action::Crash { keep, down_ms, .. }) = action {
        // Write the outcome into the plan, so that a replay loses exactly the same writes.
        *keep = Some(kept);
        *down_ms
    } else {
        DOWN_MS
    };
    world.boot_in(node, down_ms * 1000);
}

/// The *fates* decide which unsynced writes survive. Returns those writes.
pub fn lose_power(members: &mut impl Members, node: NodeId, mut fates: Fates) -> Keep {
    if members.world().options.safeguard == Some(Safeguard::NothingLost) {
        fates = Fates::KeepAll;
    }
    let was_running = !members.world_mut().machine(node).is_down();
    members.stop(node, Stop::PowerCut);
    let report = members.world_mut().machine(node).disk.power_cut(&fates);
    let kept_elsewhere = members.cut_power_of_other_disks(node, &fates);
    members.note_fates(node, &report.fates);
    let world = members.world_mut();
    // The recorder counts only a cut that finds unsynced writes.
    if world.traits.counts_clean_power_cuts && was_running && report.lost + report.kept == 0 {
        world.recorder.fault("power-cut");
    }
    let kept = report.keep.units().chain(kept_elsewhere.units()).collect();
    members.record(Some(node), TraceEvent::PowerCut(report));
    kept
}

impl<M: Members> World<M> {
    /// From now on, the disk counts operations up to the one at which this step cuts the power.
    pub fn arm_crash(&mut self, node: NodeId, step_index: usize) {
        let Action::Crash {
            pattern,
            nth,
            point,
            ..
        } = &self.plan.steps[step_index].action
        else {
            unreachable!("only a crash cuts the power");
        };
        let trigger = CrashTrigger {
            pattern: pattern.clone(),
            nth: (*nth).max(1), // 0 comes here only with `during`, and means the first operation
            point: *point,
        };
        let machine = self.machine(node);
        machine.armed_crash = Some(step_index);
        machine.disk.arm_crash(trigger);
    }

    /// A power cut that waits for a phase is armed when the phase begins, and disarmed if the phase
    /// ends before the cut. It stays in `waiting_crash`, so the next such phase arms it again.
    pub(crate) fn watch_phase(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Begin(phase) => self.arm_waiting_crash(node, CountFrom::Phase(*phase)),
            Event::End(phase) => {
                let machine = self.machine(node);
                if let Some((step_index, CountFrom::Phase(awaited))) = machine.waiting_crash
                    && awaited == *phase
                    && machine.armed_crash == Some(step_index)
                    && !machine.disk.crash_fired()
                {
                    machine.disk.disarm_crash();
                    machine.armed_crash = None;
                }
            }
            _ => {}
        }
    }

    /// Arms the power cut that waits for this moment.
    pub(crate) fn arm_waiting_crash(&mut self, node: NodeId, moment: CountFrom) {
        let machine = self.machine(node);
        if let Some((step_index, awaited)) = machine.waiting_crash
            && awaited == moment
            && machine.armed_crash.is_none()
        {
            self.arm_crash(node, step_index);
        }
    }
}
