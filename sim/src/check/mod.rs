//! The checkers decide whether a simulated run broke a rule. They see only its trace records.
//!
//! A rule ([`Invariant`]) has a name, such as `acked-durable`, and a file here. A few rules have a
//! second checker, in a file of its own. [`Checkers`] is the entry point: pass it every [`Record`]
//! of a run in order, then call [`Checkers::finish`]. What the checkers know of the past is in one
//! shared [`ClusterModel`], built from the same records.

mod acked_durable;
mod converges;
mod corruption_reported;
mod detail;
mod election_safety;
mod follower_commit;
mod fresh_reads;
mod hard_state_monotonic;
mod leader_completeness;
mod linearizable;
mod log_contiguous;
mod log_matching;
mod membership_safety;
mod model;
mod newer_term;
mod no_resurrection;
mod persist_before_send;
mod recovery_available;
mod recovery_idempotent;
mod snapshot_covers_log;
mod span;
mod state_machine_safety;
mod store_model;
#[cfg(test)]
pub(crate) mod testing;

use std::hash::Hash;

pub use model::{ClusterModel, Committed, DISK_LOST, DiskDamage, NodeModel, NodeState};
pub use span::Span;
pub use store_model::{Snapshot, StoreModel};

use afterimage_engine::{Event, NodeId};
use xxhash_rust::xxh3::Xxh3;

use self::detail::{CheckResult, ViolationDetail, broken};
use crate::trace::names::short;
use crate::trace::{Record, TraceEvent};
use crate::verdict::{Invariant, Particulars, Violation};

/// Watches a run and reports when its rule is broken. Each checker implements the methods that it
/// needs. `model` is the state before the record.
trait Checker: Fork + Send + Sync {
    /// Judges one record that is not a message. The only file operations passed here are those
    /// that damage the disk silently. The others are judged by what is read back.
    fn record(&mut self, record: &Record, model: &ClusterModel) -> CheckResult {
        let Some(id) = record.node else { return Ok(()) };
        let checked = self.on_node(id, &record.event, model);
        checked.map_err(|detail| detail.prefixed(&format!("n{id}")))
    }
    /// Called by the default [`Checker::record`] for each record that belongs to a node.
    fn on_node(&mut self, _id: NodeId, _what: &TraceEvent, _model: &ClusterModel) -> CheckResult {
        Ok(())
    }
    /// Judges a message that was sent, delivered or dropped. Only checkers of a cluster are called.
    fn message(&mut self, _record: &Record, _model: &ClusterModel) -> CheckResult {
        Ok(())
    }
    /// Judges the whole run when it is over. `model` is the state at the end.
    fn finish(&mut self, _model: &ClusterModel) -> CheckResult {
        Ok(())
    }
    /// Adds the checker's own state to [`Checkers::fingerprint`], if it matters for a single store.
    fn hash_memory(&self, _hasher: &mut Xxh3) {}
}

/// A checker that can be copied, to judge several possible continuations of a run.
trait Fork {
    fn fork(&self) -> Box<dyn Checker>;
}

impl<T: Checker + Clone + 'static> Fork for T {
    fn fork(&self) -> Box<dyn Checker> {
        Box::new(self.clone())
    }
}

impl Clone for Box<dyn Checker> {
    fn clone(&self) -> Self {
        (**self).fork()
    }
}

/// A checker, and the rule under whose name it reports.
type Rule = (Invariant, Box<dyn Checker>);

fn rule<C: Checker + Default + 'static>(invariant: Invariant) -> Rule {
    (invariant, Box::new(C::default()))
}

/// The checkers that look at one store at a time. They judge before the others, and in this order:
/// if one record breaks several rules, the first checker names the failure.
fn store_checkers() -> Vec<Rule> {
    vec![
        rule::<corruption_reported::CorruptionReported>(Invariant::CorruptionReported),
        rule::<acked_durable::AckedDurable>(Invariant::AckedDurable),
        rule::<no_resurrection::NoResurrection>(Invariant::NoResurrection),
        rule::<log_contiguous::LogContiguous>(Invariant::LogContiguous),
        rule::<snapshot_covers_log::SnapshotCoversLog>(Invariant::SnapshotCoversLog),
        rule::<recovery_idempotent::RecoveryIdempotent>(Invariant::RecoveryIdempotent),
        rule::<recovery_available::RecoveryAvailable>(Invariant::RecoveryAvailable),
        rule::<hard_state_monotonic::HardStateMonotonic>(Invariant::HardStateMonotonic),
    ]
}

fn cluster_checkers() -> Vec<Rule> {
    vec![
        rule::<persist_before_send::PersistBeforeSend>(Invariant::PersistBeforeSend),
        rule::<election_safety::ElectionSafety>(Invariant::ElectionSafety),
        rule::<log_matching::LogMatching>(Invariant::LogMatching),
        rule::<leader_completeness::LeaderCompleteness>(Invariant::LeaderCompleteness),
        rule::<membership_safety::MembershipSafety>(Invariant::MembershipSafety),
        rule::<state_machine_safety::StateMachineSafety>(Invariant::StateMachineSafety),
        rule::<follower_commit::FollowerCommit>(Invariant::StateMachineSafety),
        rule::<newer_term::NewerTerm>(Invariant::HardStateMonotonic),
        rule::<fresh_reads::FreshReads>(Invariant::FreshReads),
        rule::<converges::Converges>(Invariant::Converges),
        rule::<linearizable::Linearizable>(Invariant::Linearizable),
    ]
}

/// All checkers and their shared model. Only the first violation is kept: a run is not judged any
/// further after that, because one broken rule breaks others.
#[derive(Clone)]
pub struct Checkers {
    checkers: Vec<Rule>,
    /// The index in `checkers` of the first cluster checker.
    cluster_from: usize,
    model: ClusterModel,
    violation: Option<Violation>,
}

impl Checkers {
    pub fn of_a_cluster() -> Self {
        Checkers::with(store_checkers(), cluster_checkers())
    }

    /// Without the checkers that compare members of a cluster.
    pub fn of_a_store() -> Self {
        Checkers::with(store_checkers(), Vec::new())
    }

    fn with(mut checkers: Vec<Rule>, of_a_cluster: Vec<Rule>) -> Self {
        let cluster_from = checkers.len();
        checkers.extend(of_a_cluster);
        Checkers {
            checkers,
            cluster_from,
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
        for (_, checker) in &self.checkers {
            checker.hash_memory(&mut memory);
        }
        memory.digest()
    }

    /// Judges one record, unless an earlier one broke a rule. Returns the run's first violation.
    pub fn record(&mut self, record: &Record) -> Option<&Violation> {
        if self.violation.is_some() {
            return self.violation.as_ref();
        }
        let model = &self.model;
        // Messages and file operations are most of the records, and few checkers need them.
        let found = match &record.event {
            TraceEvent::Sent(_) | TraceEvent::Delivered { .. } | TraceEvent::Dropped { .. } => {
                let of_a_cluster = &mut self.checkers[self.cluster_from..];
                first_violation(of_a_cluster, |checker| checker.message(record, model))
            }
            TraceEvent::Disk(_) if DiskDamage::of(&record.event) == DiskDamage::None => None,
            _ => first_violation(&mut self.checkers, |checker| checker.record(record, model)),
        };
        let Some(mut violation) = found else {
            self.model.apply(record);
            return None;
        };
        let about = particulars(record);
        // Prefer the entry that the checker named to the record's own.
        let entry = violation.about.entry.or(about.entry);
        *violation.about = Particulars { entry, ..about };
        Some(self.violation.insert(violation))
    }

    /// Ends the run. Returns its first violation.
    pub fn finish(mut self) -> Option<Violation> {
        let at_the_end = |checker: &mut dyn Checker| checker.finish(&self.model);
        self.violation
            .or_else(|| first_violation(&mut self.checkers, at_the_end))
    }

    /// The cluster's state as derived from the records, up to but excluding the first violation.
    pub fn model(&self) -> &ClusterModel {
        &self.model
    }

    /// The first violation so far.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }
}

/// Asks the checkers in their order, until one finds its rule broken.
fn first_violation(
    rules: &mut [Rule],
    ask: impl Fn(&mut dyn Checker) -> CheckResult,
) -> Option<Violation> {
    rules.iter_mut().find_map(|(invariant, checker)| {
        let ViolationDetail { text, entry } = ask(checker.as_mut()).err()?;
        let mut violation = Violation::new(*invariant, text);
        violation.about.entry = entry;
        Some(violation)
    })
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
