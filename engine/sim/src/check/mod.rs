//! The checkers that only the engine has. They know its messages, its files and its repair.

mod damage_causes;
mod evidence;
#[cfg(test)]
mod exemptions;
pub(crate) mod on_disk;
pub(crate) mod one_store;
pub(crate) mod repair;
pub(crate) mod resources;
mod snapshot_state;
mod stored;
#[cfg(test)]
pub(crate) mod testing;

use afterimage_engine::repair::{Envelope, Position};
use afterimage_engine::{Event, Index, NodeId};
use afterimage_sim::check::{
    Checked, Checker, Checkers, ClusterModel, FurtherCheckers, Observation,
};
use afterimage_sim::disk::{Fates, SimFs};
use afterimage_sim::execute::Recorder;

use self::damage_causes::DamageCauses;
use self::evidence::Evidence;
use self::on_disk::stored::{StoredSnapshot, durable_snapshot};
use self::repair::{RepairCheck, RepairFact};
use self::snapshot_state::SnapshotState;

/// What a node gets or gives, in terms that only these checkers know.
#[derive(Clone, Copy)]
pub(crate) enum EngineFact<'a> {
    Sends(&'a Envelope),
    /// A message that counts for its receiver. The run's messages are numbered as they are sent.
    Takes(&'a Envelope, u64),
    /// Its open has found that it may have lost data.
    StartsInDoubt,
    /// It acknowledges a snapshot up to `end`, and a power cut would leave `stored`.
    HasSnapshot {
        end: Position,
        stored: Option<&'a StoredSnapshot>,
        sessions_max: u32,
    },
    WritesHint(Index),
    Repair(&'a RepairFact<'a>),
}

/// If one observation breaks several rules, the first of these checkers names the failure.
#[derive(Clone, Default)]
pub(crate) struct EngineCheckers {
    repair: Option<Box<RepairCheck>>,
    evidence: Option<Box<Evidence>>,
    damage_causes: Option<Box<DamageCauses>>,
    snapshot_state: Option<Box<SnapshotState>>,
}

impl EngineCheckers {
    pub fn of_a_store() -> Checkers {
        Checkers::of_a_store().with_further(EngineCheckers::default())
    }

    /// With `checks_causes`, each request must get an answer, and each step of Raft must rest on what
    /// its member has been told.
    pub fn of_a_cluster(timeout_ticks: u64, checks_causes: bool) -> Checkers {
        let mut checkers = Checkers::of_a_cluster();
        if checks_causes {
            checkers.check_contract();
            checkers.check_membership_of_followers();
        }
        checkers.with_further(EngineCheckers {
            repair: Some(Box::new(RepairCheck::new(timeout_ticks))),
            evidence: checks_causes.then(Box::default),
            damage_causes: checks_causes.then(Box::default),
            snapshot_state: Some(Box::default()),
        })
    }

    /// From now on, a member needs a cause to call a file damaged or to doubt its votes.
    pub fn check_damage_causes(&mut self) {
        self.damage_causes = Some(Box::default());
    }

    #[inline]
    pub fn repair(&self) -> &RepairCheck {
        self.repair.as_ref().expect("a cluster repairs itself")
    }

    /// `messages`: how many the run has sent so far.
    #[inline]
    fn tell(checkers: &mut Checkers, id: NodeId, fact: EngineFact, messages: u64) -> bool {
        let follow = |own: &mut Self, model: &ClusterModel| match (&mut own.repair, fact) {
            (Some(repair), EngineFact::Repair(fact)) => repair.learn(id, fact, model),
            _ => Ok(()),
        };
        checkers.tell(follow, |own: &mut Self, model| {
            let evidence = own
                .evidence
                .as_mut()
                .map_or(Ok(()), |evidence| evidence.learn(id, fact, messages, model));
            let causes = match (&mut own.damage_causes, fact) {
                (Some(causes), EngineFact::Repair(fact)) => causes.learn(id, fact),
                _ => Ok(()),
            };
            let state = own
                .snapshot_state
                .as_mut()
                .map_or(Ok(()), |state| state.learn(id, fact, model));
            evidence
                .and(causes)
                .and(stored::check(id, fact, model))
                .and(state)
        })
    }
}

impl Checker for EngineCheckers {
    fn observe(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
        (self.evidence.observe(seen, model))
            .and(self.damage_causes.observe(seen, model))
            .and(self.snapshot_state.observe(seen, model))
    }
}

impl FurtherCheckers for EngineCheckers {
    fn follow(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
        self.repair.observe(seen, model)
    }

    fn duplicate(&self) -> Box<dyn FurtherCheckers> {
        Box::new(self.clone())
    }
}

/// Returns whether the run has a violation whose explanation needs a record next.
#[inline]
pub(crate) fn tell(recorder: &mut Recorder, node: NodeId, fact: EngineFact) -> bool {
    let messages = recorder.messages();
    EngineCheckers::tell(recorder.checkers_mut(), node, fact, messages)
}

/// Shows the checkers the snapshot that the node acknowledges with its next record, if it does.
pub(crate) fn check_snapshot(
    recorder: &mut Recorder,
    node: NodeId,
    event: &Event,
    disk: &SimFs,
    sessions_max: u32,
) {
    let (Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. }) = event else {
        return;
    };
    let end = Position::new(meta.last_term, meta.last_index);
    let stored = durable_snapshot(disk);
    let fact = EngineFact::HasSnapshot {
        end,
        stored: stored.as_ref(),
        sessions_max,
    };
    let is_violated = tell(recorder, node, fact);
    let is_lost = stored.is_none_or(|snapshot| snapshot.end != end);
    if is_violated
        && is_lost
        && let Some(walkthrough) = recorder.walkthrough()
    {
        let cut = disk.fork().power_cut(&Fates::Lose);
        walkthrough.fail_next_record_by(cut);
    }
}
