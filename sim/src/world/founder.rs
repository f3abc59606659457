//! A founder whose disk went back to when it was the only voter leads alone if no peer is in reach.
//! That is outside the fault model, but one promise remains: once its peers are back, it neither
//! follows them nor answers with the state that it has built alone.

use afterimage_engine::NodeId;
use afterimage_engine::node::Reply;

use super::{World, timeout_us};
use crate::check::repair::Act;
use crate::fault_model::UnnoticedLoss;
use crate::member::Claim;
use crate::model::{Finding, RuleId};
use crate::plan::Heal;

/// The founder must have stopped when its peers have been back for this many election timeouts.
const STOP_TIMEOUTS: u64 = 20;

#[derive(Debug, Clone, Copy)]
pub(super) struct LoneFounder {
    pub id: NodeId,
    /// A peer has told it what it remembers, and has had the answer.
    has_met_peer: bool,
}

impl World {
    /// Brings the peers back, and goes on with the run. Returns whether the founder has kept the
    /// promise.
    pub(super) fn watch_lone_founder(&mut self, act: &Act) -> bool {
        let (id, model) = (act.member, self.recorder.model());
        let peers = Vec::from_iter(
            self.active()
                .filter(|peer| *peer != id && model.is_member(*peer)),
        );
        let is_witness = |peer: &NodeId| {
            self.repair
                .as_ref()
                .is_some_and(|it| it.is_witness(*peer, id))
        };
        // A peer that has forgotten the founder can only take it for a new member, and no peer
        // talks to one that was removed.
        let will_learn = model.is_member(id) && !peers.is_empty() && peers.iter().all(is_witness);
        if act.cause != UnnoticedLoss::FounderAlone
            || !will_learn
            || self.plan.cluster.heal != Heal::All
        {
            return true;
        }
        if !self.is_healed() {
            self.end_faults();
        }
        let has_met_peer = false;
        self.lone_founder = Some(LoneFounder { id, has_met_peer });
        let until_us = self.now_us + STOP_TIMEOUTS * timeout_us(&self.plan);
        self.run_while(|world| {
            world.lone_founder.is_some()
                && world.now_us < until_us
                && !world.recorder.is_overruled()
        });
        // The peers may have lost their memory meanwhile, to damage that was still hidden.
        let is_known = |check: &_| {
            peers
                .iter()
                .any(|peer| super::RepairCheck::is_witness(check, *peer, id))
        };
        if self.lone_founder.is_some() && self.repair.as_deref().is_some_and(is_known) {
            self.founder_fails(id, "still runs although its peers are back");
        }
        !self.recorder.is_overruled()
    }

    #[inline]
    pub(super) fn founder_sends(&mut self, from: NodeId, claim: Claim) {
        if self.lone_founder.is_some_and(|it| it.id == from) && matches!(claim, Claim::Accepts(..))
        {
            self.founder_fails(from, "follows its peers");
        }
    }

    /// `to` takes a message of `from`. A server that has left before the copy was made has nothing
    /// to tell the founder.
    #[inline]
    pub(super) fn founder_is_heard(&mut self, from: NodeId, to: NodeId) {
        if let Some(founder) = self.lone_founder.as_mut().filter(|it| it.id == from) {
            founder.has_met_peer |= self.recorder.model().is_member(to)
                || (self.repair.as_ref()).is_some_and(|it| it.is_witness(to, from));
        }
    }

    #[inline]
    pub(super) fn founder_replies(&mut self, from: NodeId, reply: &Reply) {
        let has_met_peer = self
            .lone_founder
            .is_some_and(|it| it.id == from && it.has_met_peer);
        if has_met_peer && matches!(reply, Reply::Done(_)) {
            self.founder_fails(from, "answers a client after it has met its peers");
        }
    }

    fn founder_fails(&mut self, id: NodeId, does: &str) {
        let detail = format!("n{id} has led alone after its disk went back, and {does}");
        let mut violation = Finding::new(RuleId::LoneFounderStops, detail);
        violation.about.node = Some(id);
        self.recorder.overrule(violation);
    }
}
