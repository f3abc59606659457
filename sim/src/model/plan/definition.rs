//! A plan and its steps.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use afterimage_host::NodeId;

use super::external::ExternalSetup;
use super::{
    Cluster, Disk, Loss, MEMBER_STORE, NODES_MAX, Net, NodeSetup, STORE, StoreOp, Workload,
};
use crate::disk::{Fates, SimFs};
use crate::model::Action;
use crate::rng::hash;

/// A run, fully described: replaying it draws no fault from a random stream.
/// Latencies and the faults of single messages follow from `seed` by hashing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub scenario: String,
    pub seed: u64,
    pub cluster: Cluster,
    pub node: NodeSetup,
    pub net: Net,
    pub disk: Disk,
    pub workload: Workload,
    pub external: ExternalSetup,
    /// Carried out in the order of their times; steps with the same time in the order of this list.
    pub steps: Vec<Step>,
    /// Describes the members if they are real programs. A seed file has it beside the plan's text.
    pub cluster_file: Option<Arc<ClusterSource>>,
}

/// What a cluster of real programs was made from.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ClusterSource {
    /// The cluster file, or the seed file that contains it.
    pub path: PathBuf,
    pub text: String,
    /// The programs' working directory, without links.
    pub dir: PathBuf,
    /// Of the files that the commands name.
    pub hashes: BTreeMap<String, String>,
}

impl Plan {
    /// The number of members that the scenario's name ends with, as in `raft-5`.
    pub fn size_in_name(&self) -> Option<u32> {
        let size: u32 = self.scenario.rsplit_once('-')?.1.parse().ok()?;
        (1..=NODES_MAX).contains(&size.into()).then_some(size)
    }

    /// Whether the plan sets a key of the sections that configure the engine's node.
    pub fn configures_engine(&self) -> bool {
        self.node != self.node.defaults()
    }

    /// The first `key=value` that differs from its default, and whose key is not among the `known` ones.
    pub fn other_setting(&self, known: &[&str]) -> Option<String> {
        Some(self.settings(known).into_iter().next()?.field)
    }

    pub fn damages_its_store(&self) -> bool {
        self.store_ops().any(|op| matches!(op, StoreOp::Damage(_)))
    }

    /// Whether a step can make a disk go back in time, or drop what it has synced, without a trace.
    /// No run of any other plan is outside the fault model.
    pub fn may_lose_data_silently(&self) -> bool {
        self.steps.iter().any(|step| match &step.action {
            // Nothing may show the loss of a file that is new.
            Action::LoseData { loss, .. } => {
                matches!(loss, Loss::RollBack { .. } | Loss::Delete { .. })
            }
            Action::Fail { trigger, .. } => trigger.fault.is_latent(),
            _ => false,
        })
    }

    /// Whether its steps drive one store, without a cluster.
    pub fn is_for_a_store(&self) -> bool {
        self.scenario == STORE || self.scenario == MEMBER_STORE
    }

    /// The empty disk of a node.
    pub fn new_disk(&self, node: NodeId) -> SimFs {
        let disk = SimFs::with_profile(hash(&[self.seed, node.0]), self.disk.profile);
        disk.record_ops(true);
        disk.short_io(self.disk.short);
        disk.direct_io(self.disk.direct);
        if self.node.host.linux || self.node.detached {
            disk.lose_errors_on_close();
        }
        disk
    }

    /// The random number for this step's open choices, from the seed and the step's id.
    pub fn draw_for(&self, step_index: usize) -> u64 {
        hash(&[self.seed, u64::from(self.steps[step_index].id)])
    }

    /// Which unsynced changes survive the power cut of this step.
    pub fn fates(&self, step_index: usize) -> Fates {
        match self.steps[step_index].action.keep() {
            Some(keep) => Fates::Explicit(keep.clone()),
            None => Fates::Random(self.draw_for(step_index)),
        }
    }

    /// The steps of a plan for one store.
    pub fn store_ops(&self) -> impl Iterator<Item = &StoreOp> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Store(op) => Some(op),
            _ => None,
        })
    }

    /// Replaces the steps with these store operations, with ids from 1.
    pub fn with_store_ops(mut self, ops: Vec<StoreOp>) -> Plan {
        let step = |(id, op)| Step {
            id,
            at_ms: 0,
            action: Action::Store(op),
        };
        self.steps = (1..).zip(ops).map(step).collect();
        self
    }
}

/// The shortest election timeout.
pub fn timeout_us(plan: &Plan) -> u64 {
    u64::from(plan.cluster.tick_ms) * u64::from(plan.cluster.election_ticks) * 1000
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
