//! Carries out, for `nemesis.rs`, the plan steps that cut links or drop messages. Each returns a
//! *note* for the trace. A side such as "the leader" is replaced by IDs in the plan, for replays.

use std::collections::BTreeSet;

use afterimage_host::NodeId;

use super::holds::hold_in_flight;
use super::nemesis::Followup;
use super::net::{Filter, Link};
use super::{Members, World};
use crate::model::plan::{Handling, MessageKind};
use crate::model::step_note::StepNote::{self, Done, Skipped};
use crate::model::trace::TraceEvent;
use crate::model::{Action, Side};

pub(super) fn partition(
    members: &mut impl Members,
    step_index: usize,
    side: Side,
    one_way: bool,
    for_ms: u64,
) -> StepNote {
    let ids = members.world().ids();
    let (links, note) = match side {
        Side::Ring => (
            cuts_for_ring(&ids),
            Done("each hears its neighbours".to_owned()),
        ),
        Side::Bridge(id) => (
            cuts_for_bridge(&ids, id),
            Done(format!("n{id}: between two halves")),
        ),
        side => match isolate(members, step_index, side, one_way) {
            Some(cut) => cut,
            None => return Skipped("no leader now".to_owned()),
        },
    };
    let world = members.world_mut();
    let step_id = world.plan.steps[step_index].id;
    world.net.cut(step_id, links);
    world.follow_up_in(for_ms, Followup::Mend { step_id });
    note
}

/// The links to cut so that no message gets from this side to the other members (nor back,
/// unless it is `one_way`), and the step's note.
fn isolate(
    members: &mut impl Members,
    step_index: usize,
    side: Side,
    one_way: bool,
) -> Option<(BTreeSet<Link>, StepNote)> {
    let nodes = resolve_side(members, side)?;
    if let Action::Partition { side, .. } = &mut members.world_mut().plan.steps[step_index].action {
        *side = Side::Nodes(nodes.clone());
    }
    let ids = members.world().ids();
    let inside = |position: usize| nodes.contains(&ids[position]);
    let links = cuts_between(&ids, |from, to| {
        inside(from) != inside(to) && (inside(from) || !one_way)
    });
    if one_way {
        return Some((
            links,
            Done(format!("{}: nothing sent arrives", names(&nodes))),
        ));
    }
    let leader = members.leader().filter(|id| nodes.contains(id));
    if leader.is_some() && nodes.len() <= members.world().minority() {
        // `trace/sometimes.rs` counts how often runs reach this situation.
        let kind = "leader-in-minority";
        members.record(leader, TraceEvent::Fault { kind });
    }
    Some((links, Done(format!("{}: cut off", names(&nodes)))))
}

pub(super) fn filter_messages(
    members: &mut impl Members,
    step_index: usize,
    from: Side,
    to: Option<Side>,
    kind: MessageKind,
    handling: Handling,
    for_ms: u64,
) -> StepNote {
    let senders = resolve_side(members, from);
    let receivers = match to {
        Some(to) => resolve_side(members, to),
        None => Some(members.world().ids()),
    };
    let (Some(senders), Some(receivers)) = (senders, receivers) else {
        return Skipped("no leader now".to_owned());
    };
    let world = members.world_mut();
    if let Action::Filter { from, to, .. } = &mut world.plan.steps[step_index].action {
        *from = Side::Nodes(senders.clone());
        *to = to.take().map(|_| Side::Nodes(receivers.clone()));
    }
    let links = senders
        .iter()
        .flat_map(|from| receivers.iter().map(|to| (*from, *to)));
    let step_id = world.plan.steps[step_index].id;
    let filter = Filter {
        kind,
        handling,
        naming: world.traits.naming,
        links: links.collect(),
        until_us: world.now_us + for_ms * 1000,
    };
    if handling == Handling::Hold {
        hold_in_flight(members, step_id, &filter);
    }
    let world = members.world_mut();
    world.net.filter(step_id, filter);
    world.follow_up_in(for_ms, Followup::Mend { step_id });
    if handling.holds() {
        let copies = if handling == Handling::HoldCopies {
            "a copy of "
        } else {
            ""
        };
        let what = if kind.name() == "*" {
            "message"
        } else {
            kind.name()
        };
        let (from, to) = (names(&senders), names(&receivers));
        return Done(format!(
            "{from}: {copies}every {what} to {to} is held for {for_ms} ms"
        ));
    }
    if kind == MessageKind::ANY {
        return Done(format!(
            "{}: every message to {} is lost",
            names(&senders),
            names(&receivers)
        ));
    }
    Done(format!(
        "{}: every {} is lost",
        names(&senders),
        kind.name()
    ))
}

/// The members of one side. `None` for a ring or a bridge, or if it needs a leader and there is
/// none.
fn resolve_side(members: &impl Members, side: Side) -> Option<Vec<NodeId>> {
    let leader = match side {
        Side::Nodes(nodes) => return Some(nodes),
        Side::Leader => return Some(vec![members.leader()?]),
        Side::LeaderMinority => members.leader()?,
        // These are not sets of members.
        Side::Ring | Side::Bridge(_) => return None,
        Side::AnyAnd(_) | Side::AnyBridge => unreachable!("a step begins by resolving `any`"),
    };
    let world = members.world();
    let followers = world.active().filter(|&id| id != leader);
    let mut nodes: Vec<_> = followers.take(world.minority().saturating_sub(1)).collect();
    nodes.push(leader);
    // The plan's text requires ascending order.
    nodes.sort_unstable();
    Some(nodes)
}

impl<M: Members> World<M> {
    /// The largest number of members without which the others are still a majority.
    fn minority(&self) -> usize {
        self.active().count().saturating_sub(1) / 2
    }
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(|id| format!("n{id}")).collect();
    names.join(",")
}

/// The links to cut so that each member hears only its two neighbours in a ring.
fn cuts_for_ring(ids: &[NodeId]) -> BTreeSet<Link> {
    let n = ids.len();
    cuts_between(ids, |a, b| a != b && (a + 1) % n != b && (b + 1) % n != a)
}

/// The links to cut so that two halves of the members hear each other only through `bridge`.
fn cuts_for_bridge(ids: &[NodeId], bridge: NodeId) -> BTreeSet<Link> {
    // The first half needs a member besides the bridge, or no link would be cut.
    let len_min = if ids.first() == Some(&bridge) { 2 } else { 1 };
    let in_first_half = |position: usize| position < (ids.len() / 2).max(len_min);
    cuts_between(ids, |a, b| {
        in_first_half(a) != in_first_half(b) && ids[a] != bridge && ids[b] != bridge
    })
}

/// The links whose sender and receiver, by their positions in `ids`, are `apart`.
fn cuts_between(ids: &[NodeId], apart: impl Fn(usize, usize) -> bool) -> BTreeSet<Link> {
    let positions = || 0..ids.len();
    let pairs = positions().flat_map(|a| positions().map(move |b| (a, b)));
    let cut = pairs.filter(|(a, b)| apart(*a, *b));
    cut.map(|(a, b)| (ids[a], ids[b])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(links: BTreeSet<Link>, expected: &[(u64, u64)]) {
        let both_ways = expected.iter().flat_map(|&(a, b)| [(a, b), (b, a)]);
        let expected_links = both_ways.map(|(a, b)| (NodeId(a), NodeId(b)));
        assert_eq!(links, expected_links.collect());
    }

    fn ids(n: u64) -> Vec<NodeId> {
        (1..=n).map(NodeId).collect()
    }

    #[test]
    fn a_ring_leaves_only_the_links_between_neighbours() {
        check(
            cuts_for_ring(&ids(5)),
            &[(1, 3), (1, 4), (2, 4), (2, 5), (3, 5)],
        );
        check(cuts_for_ring(&ids(3)), &[]);
        check(cuts_for_ring(&ids(1)), &[]);
    }

    #[test]
    fn only_the_bridge_keeps_links_to_both_halves() {
        check(
            cuts_for_bridge(&ids(5), NodeId(3)),
            &[(1, 4), (1, 5), (2, 4), (2, 5)],
        );
        check(cuts_for_bridge(&ids(3), NodeId(1)), &[(2, 3)]);
    }
}
