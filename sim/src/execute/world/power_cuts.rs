//! Carries out the `crash` steps of a plan, which cut a machine's power.
//!
//! Most do not cut it at once. They are *armed*: the disk counts file operations, and *fires* the
//! cut at the chosen one. A step with `during` first *waits* for that moment, and is armed then.
//! When the member's call returns, `after_call` sees that the cut fired, and calls `cut_power`.

use afterimage_engine::{Event, NodeId};

use super::World;
use super::members::Stop;
use crate::disk::{CrashTrigger, Fates, Keep};
use crate::model::Action;
use crate::model::plan::CountFrom;
use crate::model::run_options::Safeguard;
use crate::model::step_note::StepNote::{self, Done, Skipped};
use crate::model::trace::TraceEvent;
use crate::rng::hash;

/// The downtime after a power cut that no step of the plan asked for.
pub(super) const DOWN_MS: u64 = 500;

impl World {
    /// Cuts a member's power at its `nth` matching file operation, or now if `nth` is 0. With
    /// `during`, counting starts at that moment. Returns the step's note for the trace.
    pub(super) fn crash(
        &mut self,
        step_index: usize,
        node: NodeId,
        nth: u64,
        during: Option<CountFrom>,
    ) -> StepNote {
        let machine = self.machine(node);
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
                self.cut_power(node, Some(step_index));
                Done(format!("n{node}: power cut"))
            }
            None => {
                self.arm_crash(node, step_index);
                Done(format!("n{node}: power cut armed"))
            }
        }
    }

    /// From now on, the disk counts operations up to the one at which this step cuts the power.
    pub(super) fn arm_crash(&mut self, node: NodeId, step_index: usize) {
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
    pub(super) fn watch_phase(&mut self, node: NodeId, event: &Event) {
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
    pub(super) fn arm_waiting_crash(&mut self, node: NodeId, moment: CountFrom) {
        let machine = self.machine(node);
        if let Some((step_index, awaited)) = machine.waiting_crash
            && awaited == moment
            && machine.armed_crash.is_none()
        {
            self.arm_crash(node, step_index);
        }
    }

    /// Cuts the power of a member, or finishes the cut if an armed one has already fired.
    /// `step_index` is the step of the plan that asked for it.
    pub(super) fn cut_power(&mut self, node: NodeId, step_index: Option<usize>) {
        let fates = match step_index {
            Some(step_index) => self.plan.fates(step_index),
            None => Fates::Random(hash(&[self.plan.seed, node.0, self.now_us])),
        };
        if let Some(step_index) = step_index {
            self.credit_step(step_index);
        }
        (self.machine(node).waiting_crash).take_if(|(waiting, _)| Some(*waiting) == step_index);
        let kept = self.lose_power(node, fates);
        let action = step_index.map(|index| &mut self.plan.steps[index].action);
        let down_ms = if let Some(Action::Crash { keep, down_ms, .. }) = action {
            // Write the outcome into the plan, so that a replay loses exactly the same writes.
            *keep = Some(kept);
            *down_ms
        } else {
            DOWN_MS
        };
        self.boot_in(node, down_ms * 1000);
    }

    /// The *fates* decide which unsynced writes survive. Returns those writes.
    pub(super) fn lose_power(&mut self, node: NodeId, mut fates: Fates) -> Keep {
        if self.options.safeguard == Some(Safeguard::NothingLost) {
            fates = Fates::KeepAll;
        }
        let was_running = !self.machine(node).is_down();
        self.members.stop(self, node, Stop::PowerCut);
        let machine = self.machine(node);
        let report = machine.disk.power_cut(&fates);
        machine.settled = true; // no unsynced writes: the next boot's recovery probe needs to know
        // The recorder counts only a cut that finds unsynced writes. A user's protocol may never
        // have any between two calls, and still loses its memory.
        if self.traits.is_foreign && was_running && report.lost + report.kept == 0 {
            self.recorder.fault("power-cut");
        }
        let kept = report.keep.clone();
        self.record(Some(node), TraceEvent::PowerCut(report));
        kept
    }
}
