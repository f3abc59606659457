//! Carries out the step `stall`, which makes one thread of a node late.

use afterimage_engine::NodeId;
use afterimage_sim::__private::Action;
use afterimage_sim::__private::external::StepNote::{self, Described, Done, Skipped};
use afterimage_sim::__private::external::world::{self, Members};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::model::excerpt;

const NAME_CHARS_MAX: usize = 100;

impl ProgramRun {
    /// A node has one stall at a time, so that each delay is known to belong to its step.
    pub(super) fn stall(
        &mut self,
        node: NodeId,
        step_index: usize,
        thread: u64,
        for_ms: u64,
    ) -> StepNote {
        if self.world.machine(node).is_down() {
            return Skipped(format!("n{node} is down"));
        }
        let now_us = self.world.now_us;
        let guest = self.guest(node);
        guest.machine.end_stalls();
        guest.machine.stall_thread(now_us, thread, for_ms * 1000);
        guest.stall_step = Some(step_index);
        guest.stalled_until_us = now_us + for_ms * 1000;
        Done(format!("n{node}: a thread will be late"))
    }

    /// A stall counts as a fault once its thread has had something to do.
    pub(super) fn record_stall(&mut self, node: NodeId) {
        let guest = self.guest(node);
        let Some((thread, step_index)) = guest.machine.take_stalled().zip(guest.stall_step) else {
            return;
        };
        let step = &self.world.plan.steps[step_index];
        let (step_id, Action::Stall { for_ms, .. }) = (step.id, &step.action) else {
            unreachable!("only a stall holds a thread");
        };
        let thread = excerpt(&thread, NAME_CHARS_MAX);
        let sentence = format!("On n{node}, {thread} is held up for at most {for_ms} ms.");
        self.record(Some(node), TraceEvent::Fault { kind: "stall" });
        self.world.credit_step(step_index);
        world::record_step(
            self,
            step_id,
            Described(format!("n{node}: {thread} is late"), sentence),
        );
    }
}
