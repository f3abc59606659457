//! Shows a search the states of the members, which no record has.

use afterimage_host::NodeId;

use super::process::Process;
use super::{Hooks, ProtocolRun};
use crate::execute::states::{Seen, Trigger};
use crate::model::reached::Moment;
use crate::model::trace::Record;

impl<H: Hooks> ProtocolRun<H> {
    pub(super) fn observe_state(&mut self, record: &Record) {
        if let (Some(node), Some(watch)) = (record.node, &mut self.states)
            && let Some(trigger) = watch.trigger(node, &record.event)
        {
            self.note_state(node, trigger);
        }
    }

    /// Notes for a search that the last call of this member has taken a defensive branch.
    pub fn note_branch(&mut self, node: NodeId, name: &'static str) {
        self.note_state(node, Trigger::Branch(name));
    }

    pub(super) fn note_state(&mut self, node: NodeId, trigger: Trigger) {
        // No step can follow the end of the faults.
        let (Some(watch), None) = (&mut self.states, self.world.healed_us) else {
            return;
        };
        let members = self.world.machines.iter().map(|machine| Seen {
            id: machine.id,
            status: machine.is_up().then_some(machine.status),
        });
        let machine = &self.world.machines[node.0 as usize - 1];
        let own = match &machine.member.process {
            Process::Up(member) => machine.member.scope.enter(|| member.fingerprint()),
            _ => 0,
        };
        let (steps, at_ms) = self.world.schedule.position(self.world.now_us);
        let moment = Moment {
            events: self.world.recorder.events(),
            steps,
            at_ms,
            node,
        };
        watch.note(moment, trigger, own, members, self.world.recorder.model());
    }
}
