//! Passes each observation of a run to the checkers.

use std::any::Any;
use std::hash::Hash;

use afterimage_host::{Event, NodeId};
use xxhash_rust::xxh3::Xxh3;

use super::available::{Availability, Resources};
use super::contract::Contract;
use super::{
    CheckResult, Checked, Checker, ClusterCheckers, ClusterModel, DiskDamage, Exemption, Fact,
    Observation, StoreCheckers, converges,
};
use crate::model::Finding;
use crate::model::trace::names::short;
use crate::model::trace::{Record, TraceEvent};
use crate::model::verdict::Particulars;

/// The checkers that a subject adds to the general ones. Their [`Checker::observe`] gets each
/// observation up to the first violation.
pub trait FurtherCheckers: Checker + Any + Send + Sync {
    /// Gets each observation before any other checker does, and also after a violation, for example to
    /// tell whether that is outside the fault model.
    fn follow(&mut self, seen: Observation, model: &ClusterModel) -> Checked;

    fn duplicate(&self) -> Box<dyn FurtherCheckers>;
}

impl Clone for Box<dyn FurtherCheckers> {
    fn clone(&self) -> Self {
        self.duplicate()
    }
}

/// All checkers and their shared model. Only the first violation is kept: a run is not judged any
/// further after that, because one broken rule breaks others.
#[derive(Clone)]
pub struct Checkers {
    /// `None` if the members show no stores. No other checker of records applies then either.
    of_stores: Option<StoreCheckers>,
    of_cluster: Option<Box<ClusterCheckers>>,
    availability: Option<Box<Availability>>,
    contract: Option<Box<Contract>>,
    further: Option<Box<dyn FurtherCheckers>>,
    /// Found by [`FurtherCheckers::follow`]. The other checkers still follow the rest of its event,
    /// which the explanation includes.
    early_violation: Option<Box<Finding>>,
    /// Shown by a fact. It is reported with the next record, unless that breaks a rule itself.
    observed: Option<Box<Finding>>,
    model: ClusterModel,
    violation: Option<Finding>,
}

impl Checkers {
    pub fn of_a_cluster() -> Self {
        Checkers {
            of_cluster: Some(Box::default()),
            ..Checkers::of_a_store()
        }
    }

    pub(crate) fn of_a_leaderless_cluster() -> Self {
        let of_cluster = ClusterCheckers {
            converges: converges::Converges::leaderless(),
            ..ClusterCheckers::default()
        };
        Checkers {
            of_cluster: Some(Box::new(of_cluster)),
            ..Checkers::of_a_store()
        }
    }

    /// Without the checkers that compare members of a cluster.
    pub fn of_a_store() -> Self {
        Checkers {
            of_stores: Some(StoreCheckers::default()),
            ..Checkers::none()
        }
    }

    /// For members whose records show neither logs nor operations. They bring their own checkers.
    pub(crate) fn none() -> Self {
        Checkers {
            of_stores: None,
            of_cluster: None,
            availability: None,
            contract: None,
            further: None,
            early_violation: None,
            observed: None,
            model: ClusterModel::default(),
            violation: None,
        }
    }

    /// A hash of the state that verdicts on a single store with an undamaged disk depend on: its
    /// promises, and what earlier opens have shown. Equal fingerprints and equal disks get the same
    /// verdicts from the next open on, so the crash explorer can skip duplicates.
    pub fn fingerprint(&self) -> u64 {
        let mut memory = Xxh3::new();
        for (id, node) in &self.model.nodes {
            id.hash(&mut memory);
            node.store.hash(&mut memory);
            node.disk_damage.hash(&mut memory);
        }
        if let Some(of_stores) = &self.of_stores {
            of_stores.hash_memory(&mut memory);
        }
        if let Some(of_cluster) = &self.of_cluster {
            of_cluster.hash_memory(&mut memory);
        }
        memory.digest()
    }

    /// Passes an observation to each checker. Returns whether the run has a violation at this record,
    /// or, for any other observation, a new one that needs a record. One that
    /// [`FurtherCheckers::follow`] finds does not count.
    #[inline(always)] // Each caller has one kind of observation.
    pub fn observe(&mut self, seen: Observation) -> bool {
        if self.of_stores.is_none() {
            return false;
        }
        if let Some(further) = &mut self.further
            && let Err(found) = further.follow(seen, &self.model)
            && self.violation.is_none()
        {
            self.early_violation.get_or_insert(found);
        }
        if let Observation::Exemption(exemption) = seen {
            self.exempt(exemption);
        }
        if let Observation::Fact(id, Fact::OpensOn(intact), _) = seen {
            self.model.nodes.entry(id).or_default().intact = intact.clone();
        }
        if self.violation.is_some() {
            return matches!(seen, Observation::Record(_));
        }
        let model = &self.model;
        let available = self.availability.observe(seen, model);
        let causes = (self.contract.observe(seen, model))
            .and((self.further.as_mut()).map_or(Ok(()), |further| further.observe(seen, model)))
            .and(
                (self.of_stores.as_mut())
                    .map_or(Ok(()), |of_stores| of_stores.observe(seen, model)),
            )
            .and(self.of_cluster.observe(seen, model));
        if let Err(found) = causes {
            self.observed.get_or_insert(found);
        }
        match (seen, available) {
            (Observation::Record(record), available) => self.check(record, available).is_some(),
            (_, Err(found)) => {
                self.violation = Some(*found);
                true
            }
            (_, Ok(())) => matches!(seen, Observation::Fact(..)) && self.observed.is_some(),
        }
    }

    /// Observes a record, and returns the run's first violation.
    pub fn record(&mut self, record: &Record) -> Option<&Finding> {
        self.observe(Observation::Record(record));
        self.violation()
    }

    fn check(&mut self, record: &Record, available: Checked) -> Option<&Finding> {
        // Messages, file operations and phases are most of the records. Few checkers need them, and
        // they do not change the model.
        let checked = match &record.event {
            TraceEvent::Sent(_) | TraceEvent::Delivered { .. } | TraceEvent::Dropped { .. } => {
                let of_cluster = self.of_cluster.as_mut()?;
                of_cluster.ask(|checker| checker.message(record, &self.model))
            }
            TraceEvent::Disk(_) if DiskDamage::of(&record.event) == DiskDamage::None => Ok(()),
            TraceEvent::Engine(Event::Begin(_) | Event::End(_)) => Ok(()),
            _ => self
                .ask_all(|checker, model| checker.record(record, model))
                .map(|()| self.model.apply(record)),
        };
        let mut violation = *checked.and(available).err().or(self.observed.take())?;
        let about = particulars(record);
        // Prefer the entry that the checker named to the record's own.
        let entry = violation.about.entry.or(about.entry);
        *violation.about = Particulars { entry, ..about };
        Some(self.violation.insert(violation))
    }

    /// From now on, each request must get an answer, and each refusal must be true.
    pub fn check_contract(&mut self) {
        self.contract = Some(Box::default());
    }

    /// From now on, the membership that a follower uses is checked too, and not only a leader's.
    pub fn check_membership_of_followers(&mut self) {
        if let Some(of_cluster) = &mut self.of_cluster {
            of_cluster.membership_safety.checks_followers = true;
        }
    }

    /// The error names a request that the member's process has taken and not answered.
    pub(crate) fn has_answered(&self, id: NodeId) -> Result<(), String> {
        self.contract
            .as_ref()
            .map_or(Ok(()), |it| it.has_answered(id))
    }

    fn exempt(&mut self, exemption: Exemption) {
        match (exemption, &mut self.of_cluster) {
            (Exemption::StoreRestarts(id, contents), _) => {
                let node = self.model.nodes.entry(id).or_default();
                // A torn record that looks like damage has the same consequences.
                node.disk_damage = node.disk_damage.max(DiskDamage::Detectable);
                node.store.restart(contents);
                if let Some(of_stores) = &mut self.of_stores {
                    of_stores.corruption_reported.forget(id);
                }
            }
            (Exemption::InDoubt(id), _) => {
                self.model.nodes.entry(id).or_default().is_repaired = false;
            }
            (Exemption::Repaired(id), _) => {
                let node = self.model.nodes.entry(id).or_default();
                node.is_repaired = true;
                node.silent_losses = Default::default();
                node.disk_damage = node.disk_damage.min(DiskDamage::Detectable);
            }
            (Exemption::LossAccepted { first_lost }, Some(of_cluster)) => {
                let members =
                    (self.model.nodes.iter()).filter(|(id, _)| self.model.is_member(**id));
                if let Some(known) = members.map(|(_, node)| node.store.hard_state().term).max() {
                    of_cluster.election_safety.forget_after(known);
                    of_cluster.log_matching.forget_after(known);
                }
                if let Some(first) = first_lost {
                    self.model.committed.cut_from(first);
                    of_cluster.state_machine_safety.give_up(first);
                    of_cluster.fresh_reads.is_over = true;
                    of_cluster.linearizable.is_over = true;
                }
            }
            (Exemption::NeedNotConverge, Some(of_cluster)) => {
                of_cluster.converges = converges::Converges::default();
            }
            (Exemption::LossAccepted { .. } | Exemption::NeedNotConverge, None) => {}
        }
    }

    pub fn with_further(mut self, further: impl FurtherCheckers) -> Self {
        self.further = Some(Box::new(further));
        self
    }

    /// # Panics
    ///
    /// Unless [`Checkers::with_further`] was given checkers of this type. The same holds for the next two methods.
    #[inline]
    pub fn further<C: FurtherCheckers>(&self) -> &C {
        let further = self
            .further
            .as_deref()
            .and_then(|further| (further as &dyn Any).downcast_ref());
        further.expect(OTHER_CHECKERS)
    }

    pub fn further_mut<C: FurtherCheckers>(&mut self) -> &mut C {
        downcast(&mut self.further)
    }

    /// Like [`Checkers::observe`], for a fact that only the further checkers understand. The two
    /// functions take the places of [`FurtherCheckers::follow`] and [`Checker::observe`].
    #[inline]
    pub fn tell<C: FurtherCheckers>(
        &mut self,
        follow: impl FnOnce(&mut C, &ClusterModel) -> Checked,
        observe: impl FnOnce(&mut C, &ClusterModel) -> Checked,
    ) -> bool {
        let further = downcast(&mut self.further);
        let followed = follow(further, &self.model);
        if self.violation.is_some() {
            return false;
        }
        if let Err(found) = followed {
            self.early_violation.get_or_insert(found);
        }
        if let Err(found) = observe(further, &self.model) {
            self.observed.get_or_insert(found);
        }
        self.observed.is_some()
    }

    /// From now on, a healthy majority must keep serving.
    pub fn check_availability(&mut self, resources: Resources) {
        self.availability = Some(Box::new(Availability::new(resources)));
    }

    pub(crate) fn availability(&self) -> Option<&Availability> {
        self.availability.as_deref()
    }

    /// Ends the run. Returns its first violation.
    pub fn finish(mut self) -> Option<Finding> {
        if let Some(found) = self.violation().or(self.observed.as_deref()) {
            return Some(found.clone());
        }
        let checked = self.ask_all(|checker, model| checker.finish(model));
        Some(*checked.err()?)
    }

    fn ask_all(&mut self, ask: impl Fn(&mut dyn Checker, &ClusterModel) -> CheckResult) -> Checked {
        if let Some(of_stores) = &mut self.of_stores {
            of_stores.ask(|checker| ask(checker, &self.model))?;
        }
        match &mut self.of_cluster {
            Some(of_cluster) => of_cluster.ask(|checker| ask(checker, &self.model)),
            None => Ok(()),
        }
    }

    /// The cluster's state as derived from the records, up to but excluding the first violation.
    pub fn model(&self) -> &ClusterModel {
        &self.model
    }

    /// The first violation so far.
    pub fn violation(&self) -> Option<&Finding> {
        self.early_violation.as_deref().or(self.violation.as_ref())
    }
}

const OTHER_CHECKERS: &str = "the run has no further checkers of this type";

#[inline]
fn downcast<C: FurtherCheckers>(further: &mut Option<Box<dyn FurtherCheckers>>) -> &mut C {
    let further = further
        .as_deref_mut()
        .and_then(|further| (further as &mut dyn Any).downcast_mut());
    further.expect(OTHER_CHECKERS)
}

/// The node, message or other details that a record is about.
fn particulars(record: &Record) -> Particulars {
    let mut about = Particulars {
        node: record.node,
        ..Particulars::default()
    };
    match &record.event {
        TraceEvent::Sent(sent) => about.message = Some((sent.message.kind(), sent.to)),
        TraceEvent::Reply {
            client, sequence, ..
        } => about.request = Some((*client, *sequence)),
        TraceEvent::Disk(op) => about.file = Some(short(&op.path).into_owned()),
        TraceEvent::OpenFailed { error, .. }
        | TraceEvent::Died { error, .. }
        | TraceEvent::Reopened {
            contents: Err(error),
        } => {
            let blamed = error.blamed.as_ref();
            about.file = blamed.map(|blamed| short(&blamed.path).into_owned());
        }
        TraceEvent::Engine(Event::Applied { entry }) => about.entry = Some(entry.into()),
        _ => {}
    }
    about
}
