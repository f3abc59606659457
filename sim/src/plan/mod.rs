//! A plan describes a run completely: the configuration, the workload and the faults. It is plain
//! data, with one text form for found failures and plans written by hand.
//!
//! `text.rs` has the grammar. `generate.rs` draws a plan from a seed.
//!
//! A step may leave a choice open, such as which member is "the leader". A run writes its choices
//! back into the plan, which is then called *resolved*.

#[doc(hidden)]
pub mod generate;
#[doc(hidden)]
pub mod seed_file;
pub mod text;

mod action;
mod action_text;
mod disk_fault_text;
mod edit;
mod fields;
mod full;
mod kinds;
mod loss;
mod milestone;
mod named;
mod problem;
mod sections;
mod store_op;
mod store_op_text;
mod words;

#[cfg(test)]
mod tests;

pub(crate) use action::NET_HOLD;
pub use action::{Action, Ask, CountFrom, Side, Target};
pub(crate) use full::NodeKind;
pub use full::{FullPlan, NodeSetup};
#[doc(hidden)]
pub use generate::{UnknownScenario, generate};
pub(crate) use loss::Loss;
pub(crate) use milestone::Handling;
pub use milestone::{MessageKind, Milestone};
#[doc(hidden)]
pub use named::{NamedPlan, STORIES, WORKLOADS};
pub use problem::{PlanError, Problem};
pub use sections::{Cluster, Disk, Heal, Net, Workload};
#[doc(hidden)]
pub use seed_file::SeedFile;
pub use store_op::{StoreEntry, StoreOp};
pub(crate) use words::NODES_MAX;

use afterimage_engine::NodeId;

use crate::disk::{Fates, SimFs};
use crate::rng::hash;

/// The newest version of the text form. A plan is written in the oldest one that can say it.
const VERSION: u32 = 3;

/// The scenario whose steps drive one store directly: all of them are
/// [`Action::Store`], and no cluster has such steps.
#[doc(hidden)]
pub const STORE: &str = "store";
/// Like [`STORE`], but the store is opened as that of a cluster's member that repairs itself.
#[doc(hidden)]
pub const MEMBER_STORE: &str = "member-store";
/// The node to which the events of that scenario belong.
pub(crate) const NODE: NodeId = NodeId(1);
/// `any` in a plan's text. In an `await` step, it is whichever member gets there first. In any other
/// step, it is the member that ended the last wait, or a random one if none did.
pub(crate) const ANY: NodeId = NodeId(0);

/// A run, fully described unless it is the base of a [`FullPlan`]: replaying it draws no fault from
/// a random stream.
/// Latencies and the faults of single messages follow from `seed` by hashing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub scenario: String,
    pub seed: u64,
    pub cluster: Cluster,
    pub net: Net,
    pub disk: Disk,
    pub workload: Workload,
    /// Carried out in the order of their times; steps with the same time in the order of this list.
    pub steps: Vec<Step>,
}

impl Plan {
    pub(crate) fn damages_its_store(&self) -> bool {
        self.store_ops().any(|op| matches!(op, StoreOp::Damage(_)))
    }

    /// Whether its steps drive one store, without a cluster.
    pub(crate) fn is_for_a_store(&self) -> bool {
        self.scenario == STORE || self.scenario == MEMBER_STORE
    }

    /// The empty disk of a node.
    pub(crate) fn new_disk(&self, node: NodeId) -> SimFs {
        let disk = SimFs::with_profile(hash(&[self.seed, node.0]), self.disk.profile);
        disk.record_ops(true);
        disk.short_io(self.disk.short);
        disk.direct_io(self.disk.direct);
        disk
    }

    /// The random number for this step's open choices, from the seed and the step's id.
    pub(crate) fn draw_for(&self, step_index: usize) -> u64 {
        hash(&[self.seed, u64::from(self.steps[step_index].id)])
    }

    /// Which unsynced changes survive the power cut of this step.
    pub(crate) fn fates(&self, step_index: usize) -> Fates {
        match self.steps[step_index].action.keep() {
            Some(keep) => Fates::Explicit(keep.clone()),
            None => Fates::Random(self.draw_for(step_index)),
        }
    }

    /// The steps of a plan for one store.
    pub(crate) fn store_ops(&self) -> impl Iterator<Item = &StoreOp> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Store(op) => Some(op),
            _ => None,
        })
    }

    /// Replaces the steps with these store operations, with ids from 1.
    pub(crate) fn with_store_ops(mut self, ops: Vec<StoreOp>) -> Plan {
        let step = |(id, op)| Step {
            id,
            at_ms: 0,
            action: Action::Store(op),
        };
        self.steps = (1..).zip(ops).map(step).collect();
        self
    }
}

/// One step. The id is stable: deleting other steps does not change it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub id: u32,
    /// When it begins, not counting the time that earlier `await` steps waited. At time 0, steps
    /// come before the first boot. Always 0 in a plan for one store, whose steps run in sequence.
    pub at_ms: u64,
    pub action: Action,
}
