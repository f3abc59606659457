//! Shows `check/repair` the inside of members that repair themselves, and demands of them at the end
//! of a run that they are repaired.

use std::any::Any;
use std::sync::Arc;

use afterimage_engine::raft::Body;
use afterimage_engine::repair::{Envelope, Position};
use afterimage_engine::{Host, NodeId};

use super::World;
use super::machine::{Duty, Machine};
use super::process::Process;
use crate::check::DiskDamage;
use crate::check::repair::RepairCheck;
use crate::engine::{Engine, store_options, unreadable_file};
use crate::env::SimEnv;
use crate::member::{Claim, Member};
use crate::trace::Contents;
use crate::verdict::{Invariant, Violation};

fn engine<M: Member>(machine: &Machine<M>) -> Option<&Engine> {
    match &machine.process {
        Process::Up(member) => (&**member as &dyn Any).downcast_ref(),
        _ => None,
    }
}

impl<M: Member> World<M> {
    /// Nothing is judged after the first violation.
    #[inline]
    pub(super) fn judge_repair<T>(
        &mut self,
        node: Option<NodeId>,
        judge: impl FnOnce(&mut RepairCheck, &Self) -> Result<T, String>,
    ) -> Option<T> {
        let mut check = self.repair.take()?;
        let judged = judge(&mut check, self);
        if let (Err(why), Some(node), None) = (&judged, node, self.recorder.violation()) {
            let mut violation =
                Violation::new(Invariant::CorruptionReported, format!("n{node}: {why}"));
            violation.about.node = Some(node);
            self.recorder.violate(violation);
            // Without the check, no loss can excuse this violation.
            return None;
        }
        self.repair = Some(check);
        judged.ok()
    }

    pub(super) fn judge_open(&mut self, node: NodeId, contents: &Contents) {
        let doubt = engine(self.machine(node)).and_then(Engine::doubt);
        let has_lost = self.judge_repair(Some(node), |check, world| {
            check.opened(node, doubt, contents, world.recorder.model())
        });
        if has_lost == Some(true) {
            self.recorder.begin_store_anew(node, contents);
        }
    }

    pub(super) fn judge_doubt(&mut self, node: NodeId) {
        let doubt = engine(self.machine(node)).and_then(Engine::doubt);
        if self
            .repair
            .as_ref()
            .is_some_and(|check| check.doubt(node) != doubt)
        {
            self.judge_repair(Some(node), |check, _| check.says(node, doubt));
            self.report_faults();
        }
    }

    /// The claim of a message as its receiver takes it: one of another incarnation counts for
    /// nothing.
    pub(super) fn judge_delivery(
        &mut self,
        (from, to): (NodeId, NodeId),
        sent_in: u64,
        message: &M::Message,
        claim: Claim,
    ) -> Claim {
        let envelope: Option<&Envelope> = (message as &dyn Any).downcast_ref();
        let Some((envelope, receiver)) = envelope.zip(engine(self.machine(to))) else {
            return claim;
        };
        if !receiver.knows_sender(envelope) {
            return Claim::Nothing;
        }
        let sender = self.machine(from);
        let is_present = sender.incarnation == sent_in && sender.is_up();
        if let Some(message) = envelope.message() {
            let last = match message.body {
                Body::Vote {
                    last_index,
                    last_term,
                    ..
                } => Some(Position::new(last_term, last_index)),
                _ => None,
            };
            let sender = is_present.then_some((from, claim));
            self.judge_repair(Some(to), |check, _| check.hears(to, sender, last));
        }
        claim
    }

    /// Whether the member has a damaged disk, and must repair it.
    pub(super) fn must_repair(&self, id: NodeId) -> bool {
        let damage = self.recorder.model().node(id).disk_damage;
        self.repair.is_some()
            && self.core.is_none()
            && matches!(damage, DiskDamage::Detectable | DiskDamage::Silent)
            && self.machines[id.0 as usize - 1].duty == Duty::Active
    }

    /// The error says what is left to do.
    pub(super) fn is_repaired(&self, machine: &Machine<M>) -> Result<(), String> {
        let id = machine.id;
        if let Some(doubt) = self.repair.as_ref().and_then(|check| check.doubt(id)) {
            return Err(format!("n{id} says that it {doubt}"));
        }
        if !self.must_repair(id) {
            return Ok(());
        }
        let disk = machine.disk.fork();
        disk.evict();
        let (fs, env) = (disk.boot(), Arc::new(SimEnv::new(0, "scrub")));
        match unreadable_file(Host { fs, env }, store_options(&self.plan.cluster)) {
            Some(why) => Err(format!("n{id} has not found its damage: {why}")),
            None => Ok(()),
        }
    }

    /// Whether enough has survived that the cluster must converge. `None`: the members do not
    /// repair themselves.
    pub(super) fn can_recover(&self) -> Option<bool> {
        let (check, model) = (self.repair.as_ref()?, self.recorder.model());
        let is_there = |id: NodeId| {
            self.is_in_core(id) && self.machines[id.0 as usize - 1].duty == Duty::Active
        };
        if self.plan.cluster.nodes == 1 && !model.is_healthy(NodeId(1)) {
            return Some(false); // It may have no peer, and then refuses to open.
        }
        let is_sound = |id| is_there(id) && check.doubt(id).is_none();
        let are_all_there = self
            .ids()
            .into_iter()
            .all(|id| is_there(id) || !model.is_member(id));
        Some(model.is_quorum(is_sound) || (are_all_there && check.survivors.are_enough(model)))
    }
}
