//! Finds the nodes that the faults have spared, for the check of `available_within`.

use afterimage_host::NodeId;

use super::guest::GuestState;
use super::guests::Guests;
use super::operator::Operator;
use super::roster::Roster;
use super::surroundings::{ProgramWorld, REVIEW_EVERY_US, hardware};
use crate::check::majority::{Majority, MajorityWrites};

/// Tells the `check` which faults are in force. Returns the healthy majorities.
pub(super) fn note_faults(
    check: &mut MajorityWrites,
    world: &ProgramWorld,
    guests: &Guests,
    roster: &Roster,
    operator: &Operator,
) -> Vec<Majority> {
    // While the operator is at work, the members are not known.
    let healthy = if operator.is_busy() {
        Vec::new()
    } else {
        healthy_majorities(world, guests, roster)
    };
    let has_fault = is_any_out_of_reach(world, guests, &roster.required(world));
    check.note_faults(world.now_us, &healthy, has_fault);
    healthy
}

/// Each smallest majority of healthy nodes that all reach each other.
fn healthy_majorities(world: &ProgramWorld, guests: &Guests, roster: &Roster) -> Vec<Majority> {
    let net = &world.plan.net;
    if !net.loss.is_never() || !net.corrupt.is_never() {
        return Vec::new();
    }
    let mut nodes = roster.required(world);
    nodes.retain(|node| is_healthy(world, &guests[*node]));
    let members = roster.members(world);
    // The nodes may need each helper for a write.
    let helpers = Majority::from_iter(world.active().filter(|id| !members.contains(id)));
    let mut sets = linked_sets(world, nodes);
    sets.retain(|set| {
        set.len() == members.len() / 2 + 1 + helpers.len() && set.is_superset(&helpers)
    });
    sets
}

/// Other faults make a node unhealthy too, but it may still do its part of each write.
pub(super) fn is_any_out_of_reach(world: &ProgramWorld, guests: &Guests, nodes: &[NodeId]) -> bool {
    nodes.iter().any(|&node| {
        !guests[node].is_running()
            || hardware(world, node).paused_until_us > world.now_us
            || (nodes.iter()).any(|&peer| peer != node && world.net.is_disturbed((node, peer)))
    })
}

fn is_healthy(world: &ProgramWorld, node: &GuestState) -> bool {
    let now_us = world.now_us;
    let hardware = hardware(world, node.id);
    let is_unhindered = hardware.paused_until_us <= now_us
        && hardware.slow_factor() == 1
        && hardware.full_steps.is_empty()
        && !hardware.disk.is_read_only();
    // A restart between two reviews must show too.
    is_unhindered
        && (node.started_us).is_some_and(|us| us + REVIEW_EVERY_US < now_us)
        && (node.stall.as_ref()).is_none_or(|stall| stall.until_us <= now_us)
        && !node.excuses.apply()
}

/// Each set of these nodes in which all reach each other.
fn linked_sets(world: &ProgramWorld, nodes: Vec<NodeId>) -> Vec<Majority> {
    let mut sets = vec![Majority::new()];
    for node in nodes {
        let is_linked = |peer: &NodeId| {
            !world.net.is_disturbed((node, *peer)) && !world.net.is_disturbed((*peer, node))
        };
        let smaller = sets.iter().filter(|set| set.iter().all(is_linked));
        let larger = Vec::from_iter(smaller.map(|set| set | &[node].into()));
        sets.extend(larger);
    }
    sets
}
