//! The checkers decide whether a simulated run broke a rule. They see only its observations: the
//! records of its trace, and what else `observation.rs` lists.
//!
//! Each checker has a file or a directory here, and `all.rs` feeds them. What they know of the past
//! is in one shared [`ClusterModel`], built from the records.
//!
//! Some rules need an action, such as opening a copy of a disk, or facts that no record has. The code
//! that executes the plan then passes the result to a function here, which decides: see
//! `own_invariant`. A subject can add [`FurtherCheckers`].

pub mod acked_durable;
pub(crate) mod all;
pub mod available;
mod contract;
pub(crate) mod converges;
mod corruption_reported;

mod detail;
mod election_safety;

mod follower_commit;
mod fresh_reads;
mod hard_state_monotonic;
pub mod intact;
mod leader_completeness;
mod linearizable;
mod log_contiguous;
mod log_matching;
mod membership_safety;
pub mod model;
mod newer_term;
mod no_resurrection;
mod observation;

pub(crate) mod own_invariant;
mod persist_before_send;
mod recovery_available;
mod recovery_idempotent;

mod snapshot_covers_log;

mod span;
mod state_machine_safety;
mod store_model;

#[cfg(test)]
pub(crate) mod testing;

use afterimage_host::NodeId;
use xxhash_rust::xxh3::Xxh3;

pub use self::all::{Checkers, FurtherCheckers};
use self::detail::broken;
pub use self::detail::{CheckResult, ViolationDetail};
pub use crate::model::plan::DISK_ROLLED_BACK;
pub use crate::model::plan::DISK_WIPED;
pub use crate::model::plan::FILE_DELETED;
use crate::model::trace::{Contents, Record, TraceEvent};
use crate::model::verdict::Invariant;
use crate::model::{Finding, RuleId};
pub use model::{ClusterModel, Committed, DISK_LOST, DiskDamage, NodeModel, NodeState};
pub use observation::Exemption;
pub use observation::Fact;
pub use observation::Observation;
pub use span::Span;
pub use store_model::{Snapshot, StoreModel};

pub type Checked = Result<(), Box<Finding>>;

/// Watches a run and reports when its rule is broken. Each checker implements the methods that it
/// needs. `model` is the state before the record.
pub trait Checker {
    /// Gets every observation, and names the rule itself. The other methods get only some records,
    /// and report under the rule with which the checker is listed below.
    #[inline(always)]
    fn observe(&mut self, _seen: Observation, _model: &ClusterModel) -> Checked {
        Ok(())
    }
    /// Judges one record that is not a message, or the beginning or end of a phase. The only file
    /// operations passed here are those that damage the disk silently. The others are judged by
    /// what is read back.
    #[inline(always)]
    fn record(&mut self, record: &Record, model: &ClusterModel) -> CheckResult {
        let Some(id) = record.node else { return Ok(()) };
        let checked = self.on_node(id, &record.event, model);
        checked.map_err(|detail| detail.of_node(id))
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

/// A checker that only some runs have. It implements `observe` alone.
impl<C: Checker> Checker for Option<Box<C>> {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
        self.as_mut().map_or(Ok(()), |it| it.observe(seen, model))
    }
}

/// Defines a struct of checkers, each with the rule under whose name it reports. They are fields
/// and not boxes, and their methods are inlined, because most ignore most records: a call then costs
/// more than the check.
macro_rules! checkers {
    ($(#[$doc:meta])* $list:ident: $($module:ident::$checker:ident => $rule:path,)*) => {
        $(#[$doc])*
        #[derive(Clone, Default)]
        struct $list {
            $($module: $module::$checker,)*
        }

        impl $list {
            /// Asks the checkers in their order, until one finds its rule broken.
            #[inline]
            fn ask(&mut self, ask: impl Fn(&mut dyn Checker) -> CheckResult) -> Checked {
                $(ask(&mut self.$module).map_err(|detail| violation($rule.into(), detail))?;)*
                Ok(())
            }
        }

        impl Checker for $list {
            #[inline(always)]
            fn observe(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
                $(self.$module.observe(seen, model)?;)*
                Ok(())
            }

            fn hash_memory(&self, hasher: &mut Xxh3) {
                $(self.$module.hash_memory(hasher);)*
            }
        }
    };
}

checkers! {
    /// The checkers that look at one store at a time. They judge before the others, and in this
    /// order: if one record breaks several rules, the first checker names the failure.
    StoreCheckers:
    corruption_reported::CorruptionReported => Invariant::CorruptionReported,
    acked_durable::AckedDurable => Invariant::AckedDurable,
    no_resurrection::NoResurrection => Invariant::NoResurrection,
    log_contiguous::LogContiguous => Invariant::LogContiguous,
    snapshot_covers_log::SnapshotCoversLog => Invariant::SnapshotCoversLog,
    recovery_idempotent::RecoveryIdempotent => Invariant::RecoveryIdempotent,
    recovery_available::RecoveryAvailable => Invariant::RecoveryAvailable,
    hard_state_monotonic::HardStateMonotonic => Invariant::HardStateMonotonic,

}

checkers! {
    ClusterCheckers:
    persist_before_send::PersistBeforeSend => Invariant::PersistBeforeSend,
    election_safety::ElectionSafety => Invariant::ElectionSafety,
    log_matching::LogMatching => Invariant::LogMatching,
    leader_completeness::LeaderCompleteness => Invariant::LeaderCompleteness,
    membership_safety::MembershipSafety => Invariant::MembershipSafety,
    state_machine_safety::StateMachineSafety => Invariant::StateMachineSafety,

    follower_commit::FollowerCommit => RuleId::FollowerCommit,
    newer_term::NewerTerm => RuleId::HeedsNewerTerm,
    fresh_reads::FreshReads => Invariant::FreshReads,
    converges::Converges => Invariant::Converges,
    linearizable::Linearizable => Invariant::Linearizable,
}

#[cold]
fn violation(rule: RuleId, detail: ViolationDetail) -> Box<Finding> {
    let mut violation = Finding::new(rule, detail.text);
    violation.about.entry = detail.entry;
    Box::new(violation)
}

/// Checks what an open has found on a copy of the disk. `after_damage` is what a fault has left intact,
/// if the open has reported an ambiguous tail.
pub fn check_copy(
    acked: &StoreModel,
    found: &Contents,
    after_damage: Option<intact::Intact>,
) -> Result<(), String> {
    let may_end_early = after_damage.is_some_and(|it| it.wrongly_dropped(acked, found).is_none());
    let upto = if may_end_early {
        found.last_index
    } else {
        acked.durable_index()
    };
    acked_durable::check_hard_state(acked, found)
        .and_then(|()| acked_durable::check_log(acked, found, upto))
        .and_then(|()| no_resurrection::check(acked, found))
        .and_then(|()| snapshot_covers_log::check(found))
        .map_err(|detail| detail.text)
}
