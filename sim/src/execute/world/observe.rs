//! Shows the checkers and the search what no record has: the contents of messages, each request and
//! reply at a member, and the members' states.

use std::any::Any;

use afterimage_engine::__private::take_branch;
use afterimage_engine::NodeId;
use afterimage_engine::node::{Reply, Request};

use super::World;
use super::process::Process;
use crate::check::Fact;
use crate::execute::states::{Seen, Trigger};
use crate::model::member::erased::AnyMessage;
use crate::model::reached::Moment;
use crate::model::trace::{Record, TraceEvent};
use crate::model::walkthrough::events::About;

impl World {
    #[inline]
    pub(super) fn observe_send(&mut self, from: NodeId, message: &AnyMessage) {
        if let Some(envelope) = (&**message as &dyn Any).downcast_ref() {
            self.recorder.fact(from, Fact::Sends(envelope));
            if self.is_healed() {
                self.allow_for_small_piece(envelope);
            }
        }
    }

    pub(super) fn observe_request(&mut self, node: NodeId, request: &Request) {
        self.recorder.fact(node, Fact::Request(request));
        self.note_state(node, Trigger::Request(request.kind));
    }

    pub(super) fn observe_reply(&mut self, node: NodeId, id: (u64, u64), reply: &Reply) {
        if self.recorder.fact(node, Fact::Replies(id, reply)) {
            // The run ends here, and its explanation begins at a record.
            let ((client, sequence), reply) = (id, reply.clone());
            self.recorder.annotate(About::AnsweredBy(node));
            self.record(
                None,
                TraceEvent::Reply {
                    client,
                    sequence,
                    reply,
                },
            );
        }
    }

    pub(super) fn observe_state(&mut self, record: &Record) {
        if let (Some(node), Some(watch)) = (record.node, &mut self.states)
            && let Some(trigger) = watch.trigger(node, &record.event)
        {
            self.note_state(node, trigger);
        }
    }

    /// Notes the defensive branches that the last call of this member has taken.
    pub(super) fn observe_branches(&mut self, node: NodeId) {
        while let Some(name) = take_branch() {
            self.note_state(node, Trigger::Branch(name));
        }
    }

    fn note_state(&mut self, node: NodeId, trigger: Trigger) {
        // No step can follow the end of the faults.
        let (Some(watch), None) = (&mut self.states, self.healed_us) else {
            return;
        };
        let members = self.machines.iter().map(|machine| Seen {
            id: machine.id,
            status: machine.is_up().then_some(machine.status),
        });
        let machine = &self.machines[node.0 as usize - 1];
        let own = match &machine.process {
            Process::Up(member) => machine.scope.enter(|| member.fingerprint()),
            _ => 0,
        };
        let (steps, at_ms) = self.schedule.position(self.now_us);
        let moment = Moment {
            events: self.recorder.events(),
            steps,
            at_ms,
            node,
        };
        watch.note(moment, trigger, own, members, self.recorder.model());
    }
}
