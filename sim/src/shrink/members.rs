//! Proposes plans with a smaller cluster, for the shrinker in `reduce.rs` to try: fewer members, and
//! fewer *spares* (machines that may join later). The remaining nodes are renumbered without gaps,
//! and steps that need a removed node are dropped.

use std::collections::BTreeMap;

use afterimage_host::NodeId;

use crate::model::{Action, Plan, RunReport, Side, Step, Target};

/// The candidate plans, in order: only the member that the steps name most often, only the top two,
/// and so on; then all but one member; then all but one spare.
pub(super) fn fewer(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    if plan.is_for_a_store() {
        return Vec::new();
    }
    let members: Vec<NodeId> = (1..=u64::from(plan.cluster.nodes)).map(NodeId).collect();
    let mut candidates = Vec::new();
    if members.len() > 1 {
        let mut most_named = members.clone();
        most_named.sort_by_key(|id| std::cmp::Reverse(steps_naming(plan, *id)));
        for n in 1..members.len() {
            candidates.push(with_only(plan, &most_named[..n]));
        }
        for removed in members.iter().rev() {
            let others = members.iter().filter(|id| *id != removed);
            candidates.push(with_only(plan, &others.copied().collect::<Vec<_>>()));
        }
    }
    for removed in spares(plan).rev() {
        candidates.push(without_spare(plan, removed));
    }
    candidates
}

fn spares(plan: &Plan) -> impl DoubleEndedIterator<Item = NodeId> + use<> {
    let nodes = u64::from(plan.cluster.nodes);
    (nodes + 1..=nodes + u64::from(plan.cluster.spares)).map(NodeId)
}

fn without_spare(plan: &Plan, removed: NodeId) -> Plan {
    let members = (1..=u64::from(plan.cluster.nodes)).map(NodeId);
    let remaining = members.chain(spares(plan).filter(|id| *id != removed));
    let mut fewer = renumbered(plan, remaining);
    fewer.cluster.spares -= 1;
    fewer
}

fn steps_naming(plan: &Plan, id: NodeId) -> usize {
    let names = |step: &&Step| match &step.action {
        Action::Partition { side, .. } | Action::Filter { from: side, .. } => {
            side.named().contains(&id)
        }
        action => action.target() == Some(Target::Node(id)),
    };
    plan.steps.iter().filter(names).count()
}

/// The plan with only these members, and all spares.
fn with_only(plan: &Plan, members: &[NodeId]) -> Plan {
    let mut remaining = members.to_vec();
    remaining.sort_unstable();
    let mut fewer = renumbered(plan, remaining.into_iter().chain(spares(plan)));
    fewer.cluster.nodes = members.len() as u32;
    fewer
}

/// The plan with new ids for the remaining nodes, and without steps that need others.
fn renumbered(plan: &Plan, remaining: impl Iterator<Item = NodeId>) -> Plan {
    let new_ids: BTreeMap<NodeId, NodeId> = remaining.zip((1..).map(NodeId)).collect();
    let mut fewer = plan.clone();
    fewer
        .steps
        .retain_mut(|step| renumber(&mut step.action, &new_ids));
    fewer
}

/// Gives the nodes in this action their new ids. Returns whether the action still makes sense
/// without the removed nodes.
fn renumber(action: &mut Action, new_ids: &BTreeMap<NodeId, NodeId>) -> bool {
    // Returns whether the node remains.
    let renumber_one = |id: &mut NodeId| new_ids.get(id).map(|new| *id = *new).is_some();
    match action {
        Action::Partition { side, .. } => match side {
            Side::Nodes(nodes) => {
                nodes.retain_mut(renumber_one);
                // Both sides of the partition need a node.
                (1..new_ids.len()).contains(&nodes.len())
            }
            Side::AnyAnd(nodes) => {
                nodes.retain_mut(renumber_one);
                nodes.len() + 1 < new_ids.len()
            }
            Side::Bridge(id) => renumber_one(id),
            Side::Leader | Side::LeaderMinority | Side::Ring | Side::AnyBridge => true,
        },
        Action::Filter { from, to, .. } => {
            let mut makes_sense = true;
            for side in std::iter::once(from).chain(to) {
                if let Side::Nodes(nodes) = side {
                    nodes.retain_mut(renumber_one);
                    makes_sense &= !nodes.is_empty();
                } else if let Side::AnyAnd(nodes) = side {
                    nodes.retain_mut(renumber_one);
                }
            }
            makes_sense
        }
        _ => match action.target_mut() {
            Some(Target::Node(id)) => renumber_one(id),
            _ => true,
        },
    }
}
