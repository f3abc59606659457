//! Goes on with a run in which a founder has led alone, for `check/repair/founder.rs`.

use afterimage_engine::NodeId;

use super::{World, timeout_us};
use crate::check::repair::{Act, RepairFact};
use crate::fault_model::UnnoticedLoss;
use crate::model::{Finding, RuleId};
use crate::plan::Heal;

/// The founder must have stopped when its peers have been back for this many election timeouts.
const STOP_TIMEOUTS: u64 = 20;

impl World {
    /// Brings the peers back, and goes on with the run. Returns whether the founder has kept the
    /// promise.
    pub(super) fn watch_lone_founder(&mut self, act: &Act) -> bool {
        let (id, model) = (act.member, self.recorder.model());
        let peers = Vec::from_iter(
            self.active()
                .filter(|peer| *peer != id && model.is_member(*peer)),
        );
        let is_witness = |peer: &NodeId| self.repair().is_some_and(|it| it.is_witness(*peer, id));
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
        self.tell_repair(id, RepairFact::MustStop);
        let until_us = self.now_us + STOP_TIMEOUTS * timeout_us(&self.plan);
        self.run_while(|world| {
            let founder = world.repair().and_then(|check| check.lone_founder);
            founder.is_some_and(|it| it.offence.is_none())
                && world.now_us < until_us
                && !world.recorder.is_overruled()
        });
        let offence = self.repair().and_then(|check| {
            // The peers may have lost their memory meanwhile, to damage that was still hidden.
            let is_known = peers.iter().any(|peer| check.is_witness(*peer, id));
            let runs = is_known.then_some("still runs although its peers are back");
            check.lone_founder?.offence.or(runs)
        });
        if let Some(does) = offence {
            let detail = format!("n{id} has led alone after its disk went back, and {does}");
            self.recorder
                .overrule(Finding::of_node(id, RuleId::LoneFounderStops, detail));
        }
        !self.recorder.is_overruled()
    }
}
