//! Guesses when a cluster without a model commits a write, for the steps that wait for that.

use afterimage_disk::disk::{OpKind, OpRecord};
use afterimage_host::NodeId;
use afterimage_sim::plan::Milestone;

use super::surroundings::ProgramWorld;
use crate::file::ClusterFile;

/// Without a history, any reply may be an acknowledgement.
pub(super) fn follow_reply(world: &mut ProgramWorld, cluster: &ClusterFile, node: NodeId) {
    if cluster.model.is_none() {
        world.reach_milestone(Some(node), |awaited| awaited == Milestone::Commits);
    }
}

/// Without clients, a sync takes the place of a reply.
pub(super) fn follow_syncs(
    world: &mut ProgramWorld,
    cluster: &ClusterFile,
    node: NodeId,
    ops: &[OpRecord],
) {
    let has_clients = cluster.machines.iter().any(|role| role.is_client());
    if !has_clients && ops.iter().any(|op| op.kind == OpKind::Sync) {
        follow_reply(world, cluster, node);
    }
}
