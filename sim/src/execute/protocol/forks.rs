//! Goes on with a run that has left the fault model, and checks that forked histories stay apart.
//! `check/repair/forks.rs` watches each member's log meanwhile.

use std::any::Any;

use afterimage_engine::NodeId;
use afterimage_engine::repair::{Envelope, RepairEvent};

use super::ProtocolRun;
use super::member_state::Machine;
use super::repair::engine;
use crate::check::repair::aftermath::{ForkView, MetPeer};
use crate::check::repair::{Act, RepairFact};
use crate::execute::engine::Engine;
use crate::execute::world::{self, Duty, Members};
use crate::model::Finding;
use crate::model::member::erased::AnyMessage;

impl ProtocolRun {
    /// Shows the checker whom the member has just begun to ignore, and whether it stops for good.
    pub(super) fn observe_forks(&mut self, node: NodeId) {
        let events = self.world.machine(node).member.env.take_repairs();
        let has_doubted = (events.iter()).any(|it| matches!(it, RepairEvent::InDoubt { .. }));
        for event in events {
            // One hello can show a loss and a fork, and no doubt is judged after the stop.
            if has_doubted && matches!(event, RepairEvent::Diverged { .. }) {
                self.judge_doubt(node);
            }
            let fact = match event {
                RepairEvent::Forked { peer, .. } => RepairFact::Ignores(peer),
                RepairEvent::Diverged { .. } => RepairFact::StopsForGood {
                    voters: engine(self.world.machine(node)).map_or(0, Engine::voters),
                },
                _ => continue,
            };
            self.tell_repair(node, fact);
        }
    }

    fn is_opponent(&self, id: NodeId, peer: NodeId) -> bool {
        let incarnation = self.world.machines[peer.0 as usize - 1].member.incarnation;
        self.repair()
            .is_some_and(|check| check.is_opponent(id, peer, incarnation))
    }

    pub(super) fn has_left_fault_model(&self) -> bool {
        self.repair().is_some_and(|it| it.forks.is_watched)
    }

    /// Whether the member drops the message as invalid, as it may if a term has two leaders.
    pub(super) fn is_refused(&mut self, to: NodeId, message: &AnyMessage) -> bool {
        let envelope: Option<&Envelope> = (&**message as &dyn Any).downcast_ref();
        let Some(envelope) = envelope else {
            return false;
        };
        // A member without entries has no opponent, but can hear both leaders of a term.
        let is_of_contested_term = (envelope.message().zip(self.repair()))
            .is_some_and(|(message, check)| check.has_had_two_leaders(message.term));
        engine(self.world.machine(to)).is_some_and(|member| member.refuses(envelope))
            && (is_of_contested_term || self.is_opponent(to, envelope.sender()))
    }

    /// Carries out the rest of the plan, and accepts the loss if the cluster then waits. Returns
    /// whether the members have kept the promise.
    pub(super) fn watch_forks(&mut self, act: &Act) -> bool {
        self.tell_repair(act.member, RepairFact::LeavesFaultModel);
        let mut offence = self.run_until_offence();
        let waits = self.leader().is_none()
            && self
                .world
                .active()
                .all(|id| self.world.machines[id.0 as usize - 1].is_up())
            && !self.world.is_finished
            && self.world.refusal.is_none()
            && !self.world.recorder.is_overruled();
        if offence.is_none() && waits && self.accept_loss() {
            offence = self.run_until_offence();
        }
        if let Some((id, does)) = offence {
            self.world.recorder.overrule(act.offence(id, &does));
        }
        !self.world.recorder.is_overruled()
    }

    fn run_until_offence(&mut self) -> Option<(NodeId, String)> {
        let (from_us, for_us) = (
            self.world.now_us,
            self.world.plan.cluster.converge_ms * 1000,
        );
        let offence = |run: &Self| run.repair()?.forks.offence.clone();
        world::run_while(self, |run| {
            let world = &run.world;
            offence(run).is_none()
                && run.needless_caution().is_none()
                && !world.is_finished
                && !world.recorder.is_overruled()
                && (world.healed_us).is_none_or(|at_us| world.now_us < at_us.max(from_us) + for_us)
        });
        if let Some(found) = self.needless_caution().cloned() {
            self.world.recorder.overrule(found);
        }
        // In a run that was cut short, the members have not had their time to notice a fork.
        let mut ids = self
            .world
            .active()
            .filter(|_| self.world.is_healed() && self.world.refusal.is_none());
        offence(self).or_else(|| ids.find_map(|id| Some((id, self.ignored_fork(id)?))))
    }

    fn needless_caution(&self) -> Option<&Finding> {
        self.repair()?.needless_caution.as_ref()
    }

    /// Whether all members have come to follow one leader and one history, so that nothing is left to watch.
    pub(super) fn is_fork_over(&self) -> bool {
        let (Some(leader), Some(check)) = (self.leader(), self.repair()) else {
            return false;
        };
        let commit = self.world.machines[leader.0 as usize - 1].status.commit;
        self.world.active().all(|id| {
            let machine = &self.world.machines[id.0 as usize - 1];
            machine.status.applied == commit
                && !check.forks.have_forked(id, leader)
                && engine(machine).is_some_and(|it| it.doubt().is_none() && it.forked().is_empty())
        })
    }

    fn ignored_fork(&self, id: NodeId) -> Option<String> {
        let member = |id: NodeId| engine(&self.world.machines[id.0 as usize - 1]);
        let own = member(id)?;
        let check = self.repair()?;
        let meets = |peer: NodeId| {
            (own.lists(peer) || member(peer).is_some_and(|it| it.lists(id)))
                && self.is_in_reach(id, peer)
                && self.is_in_reach(peer, id)
        };
        let met = self.world.machines.iter().filter(|peer| meets(peer.id));
        let describe = |peer: &Machine| MetPeer {
            incarnation: peer.member.incarnation,
            is_active: peer.duty == Duty::Active,
        };
        check.ignored_fork(&ForkView {
            id,
            voters: own.voters(),
            named: own.forked(),
            met: met.map(|peer| (peer.id, describe(peer))).collect(),
        })
    }
}
