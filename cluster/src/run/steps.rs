//! Carries out the steps `kill_after` and `reset`.

use afterimage_disk::disk::{OpOutcome, OpRecord};
use afterimage_engine::NodeId;
use afterimage_sim::__private::Action;
use afterimage_sim::__private::external::StepNote::{self, Done, Skipped};
use afterimage_sim::__private::external::world::{self, Members};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use crate::model::excerpt;

impl ProgramRun {
    pub(super) fn arm_kill(&mut self, node: NodeId, step_index: usize) -> StepNote {
        self.world.machine(node).armed_kill = Some(step_index);
        Done(format!("n{node}: kill armed"))
    }

    /// Carries out the node's `kill_after` step, if one of its latest operations matches.
    pub(super) fn kill_if_armed(&mut self, node: NodeId, ops: &[OpRecord]) {
        let mut changes = ops
            .iter()
            .filter(|op| op.kind.mutates() && op.outcome == OpOutcome::Ok);
        if let Some(step_index) = self.world.machine(node).armed_kill
            && let Action::KillAfter {
                ref pattern,
                down_ms,
                ..
            } = self.world.plan.steps[step_index].action
            && let Some(op) =
                changes.find(|op| pattern.matches(op.kind, op.to.as_ref().unwrap_or(&op.path)))
            && let Done(_) = world::kill(self, node, down_ms)
        {
            self.world.machine(node).armed_kill = None;
            self.world.credit_step(step_index);
            let when = excerpt(&format!("right after its {} of {}", op.kind, op.path), 200);
            let sentence = format!("n{node}'s process is killed {when}.");
            let note = StepNote::Described(format!("n{node}: killed {when}"), sentence);
            world::record_step(self, self.world.plan.steps[step_index].id, note);
        }
    }

    pub(super) fn reset(&mut self, node: NodeId) -> StepNote {
        if self.world.machine(node).is_down() {
            return Skipped(format!("n{node} is down"));
        }
        let now_us = self.world.now_us;
        if !self.guest(node).machine.reset_connections(now_us) {
            return Skipped(format!("n{node} has no connection"));
        }
        self.record(Some(node), TraceEvent::Fault { kind: "reset" });
        Done(format!("n{node}: its connections are reset"))
    }
}
