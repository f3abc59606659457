//! Carries out the steps of a plan that need to know the members' files, phases or clients.

use afterimage_host::NodeId;

use super::{Hooks, ProtocolRun};
use crate::disk::Damage;
use crate::execute::world::Members;
use crate::model::plan::Heal;
use crate::model::step_note::StepNote::{self, Done, Skipped};
use crate::model::trace::TraceEvent;
use crate::model::{Action, Target};

/// The reason for skipping a step that would leave no quorum of voters with healthy disks.
pub(super) const TOO_FEW: &str = "too few healthy voters";

impl<H: Hooks> ProtocolRun<H> {
    /// `None` if the world is to carry out the step.
    pub(super) fn apply_to_member(&mut self, node: NodeId, step_index: usize) -> Option<StepNote> {
        if let Some(note) = H::take_step_on(self, node, step_index) {
            return Some(note);
        }
        Some(match self.world.plan.steps[step_index].action.clone() {
            Action::Evict { .. } => {
                let machine = self.world.machine(node);
                let cache_differed = machine.disk.evict();
                // An open in progress may have read the evicted data, so its failure is excused.
                machine.member.cache_misled_open |= cache_differed;
                if cache_differed {
                    self.world.credit_step(step_index);
                }
                Done(format!("n{node}: cache evicted"))
            }
            Action::Damage { damage, .. } => self.damage(step_index, node, &damage),
            Action::LoseData { .. } => Skipped("only for a cluster of the engine".to_owned()),
            Action::Ask { ask, .. } => self.begin_ask(step_index, ask, node),
            Action::LoseDisk { .. } => self.lose_disk(node),
            _ => return None,
        })
    }

    /// The note of a step that must not damage this member's disk.
    pub fn refuse_damage(&self, node: NodeId) -> Option<StepNote> {
        // A cluster that must converge needs a quorum of good disks. The plan leaves one if the
        // members are fixed. With spares they change, so it is checked here.
        let must_converge =
            self.world.plan.cluster.heal != Heal::Nobody && !H::may_lose_quorum(self);
        let members_change = self.world.plan.cluster.spares > 0;
        let is_healthy = self.world.recorder.model().is_healthy(node);
        (must_converge
            && members_change
            && is_healthy
            && !self.world.recorder.model().has_healthy_quorum(Some(node)))
        .then(|| Skipped(format!("{TOO_FEW} without n{node}")))
    }

    fn damage(&mut self, step_index: usize, node: NodeId, damage: &Damage) -> StepNote {
        let draw = self.world.plan.draw_for(step_index);
        if let Some(note) = self.refuse_damage(node) {
            return note;
        }
        let Some(damage) = H::damage_disk(self, node, damage, draw) else {
            return Skipped("nothing to damage".to_owned());
        };
        let kind = damage.kind.observed();
        self.record(Some(node), TraceEvent::Fault { kind });
        let note = Done(format!("n{node}: {damage}"));
        let target = Target::Node(node);
        self.world.plan.steps[step_index].action = Action::Damage { target, damage };
        note
    }
}
