//! Tells `idle_steps.rs` which steps of the plan are behind a record. The record does not say so:
//! a dropped message names no partition.

use std::collections::BTreeSet;

use super::{Members, World};
use crate::model::trace::{Record, TraceEvent};

impl<M: Members> World<M> {
    /// Notes that the step at this place in the plan had an effect.
    pub fn credit_step(&mut self, step_index: usize) {
        self.recorder.credit_step(self.plan.steps[step_index].id);
    }

    pub(super) fn track_effects(&mut self, record: &Record) {
        let Some(effects) = self.recorder.step_effects() else {
            return;
        };
        let machine = record.node.map(|id| &self.machines[id.0 as usize - 1]);
        let mut steps = self.plan.steps.iter();
        match (&record.event, machine) {
            (TraceEvent::Step { id, .. }, _) => {
                effects.begin(
                    steps
                        .find(|step| step.id == *id)
                        .expect("it is in the plan"),
                );
            }
            (
                &TraceEvent::Dropped {
                    from,
                    to,
                    kind,
                    why,
                },
                _,
            ) => match why {
                "partition" => effects.credit(self.net.cutting_steps((from, to))),
                "loss" => effects.credit(self.net.losing_steps((from, to), kind)),
                _ => {}
            },
            (TraceEvent::Disk(_), Some(machine)) => {
                let slowing = machine.slow_steps.iter().filter(|(_, factor)| **factor > 1);
                effects.credit(slowing.map(|(id, _)| *id));
            }
            (TraceEvent::Fault { kind: "pause" }, Some(machine)) => {
                effects.credit(machine.pause_step);
            }
            _ => {}
        }
        let none = BTreeSet::new();
        effects.record(record, machine.map_or(&none, |machine| &machine.full_steps));
    }
}
