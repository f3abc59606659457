//! The checkers decide whether a simulated run broke a rule. They see only its trace records.
//!
//! A rule ([`Invariant`]) has a name, such as `acked-durable`, and a file here. A few rules have a
//! second checker, in a file of its own. [`Checkers`] is the entry point: pass it every [`Record`]
//! of a run in order, then call [`Checkers::finish`]. What the checkers know of the past is in one
//! shared [`ClusterModel`], built from the same records.

mod acked_durable;
pub(crate) mod all;
pub(crate) mod available;
mod contract;
mod converges;
mod corruption_reported;
mod detail;
mod election_safety;
mod evidence;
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
pub(crate) mod repair;
mod snapshot_covers_log;
mod span;
mod state_machine_safety;
mod store_model;
#[cfg(test)]
pub(crate) mod testing;

pub use crate::compat::checkers::Checkers;
pub use model::{ClusterModel, Committed, DISK_LOST, DiskDamage, NodeModel, NodeState};
pub(crate) use model::{DISK_ROLLED_BACK, DISK_WIPED, FILE_DELETED};
pub use span::Span;
pub use store_model::{Snapshot, StoreModel};

use afterimage_engine::NodeId;
use afterimage_engine::node::{Reply, Request};
use afterimage_engine::repair::Envelope;
use xxhash_rust::xxh3::Xxh3;

use self::detail::{CheckResult, ViolationDetail, broken};
use crate::trace::{Record, TraceEvent};

/// Watches a run and reports when its rule is broken. Each checker implements the methods that it
/// needs. `model` is the state before the record.
trait Checker {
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

/// What a member gets or gives, in more detail than a record has.
#[derive(Clone, Copy)]
pub(crate) enum Fact<'a> {
    Sends(&'a Envelope),
    /// A message that counts for its receiver. The run's messages are numbered as they are sent.
    Takes(&'a Envelope, u64),
    /// Its open has found that it may have lost data.
    StartsInDoubt,
    Request(&'a Request),
    /// With the client and the sequence number.
    Replies((u64, u64), &'a Reply),
}
