use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::generate::script::IDS_PER_EPISODE;

fn drawn(nodes: u32, classes: &[Fault], seed: u64, shape: Shape) -> Script {
    let mut script = Script::new(nodes, classes.to_vec(), seed);
    shape(&mut script);
    script
}

#[test]
fn a_pivot_talks_to_one_side_at_a_time_and_ends_with_all_links() {
    for (nodes, seed) in (3..=7).flat_map(|nodes| (0..40).map(move |seed| (nodes, seed))) {
        let script = drawn(nodes, &Fault::ALL, seed, Script::turn_on_pivot);
        assert!(script.last_id < IDS_PER_EPISODE / 4 * 3);
        let mut blocked = BTreeMap::new();
        let mut majorities = Vec::new();
        for step in &script.steps {
            match &step.action {
                Action::Filter {
                    from: Side::Nodes(from),
                    to: Some(Side::Nodes(to)),
                    ..
                } => _ = blocked.insert(step.id, (from, to)),
                Action::Mend { step } => assert!(blocked.remove(step).is_some()),
                Action::Await { .. } => {
                    // Only the side that is left out has blocked links to all other nodes.
                    let reaches_nobody = |node| {
                        let links = blocked.values().filter(|(from, _)| from.contains(&node));
                        let others = BTreeSet::from_iter(links.flat_map(|(_, to)| *to));
                        others.len() > nodes as usize / 2
                    };
                    let all = (1..=nodes.into()).map(afterimage_host::NodeId);
                    majorities.push(Vec::from_iter(all.filter(|id| !reaches_nobody(*id))));
                }
                _ => {}
            }
        }
        assert!(blocked.is_empty());
        majorities.dedup();
        assert!(majorities.len() >= 3, "{majorities:?}");
        for majority in majorities {
            assert_eq!(majority.len(), nodes as usize / 2 + 1);
        }
    }
}

#[test]
fn a_pivots_messages_are_held_even_if_every_wait_of_the_burst_times_out() {
    let mut outlasting = 0;
    for seed in 0..100 {
        let script = drawn(3, &Fault::ALL, seed, Script::turn_on_pivot);
        let (mut held, mut waited_ms) = (BTreeMap::new(), 0);
        for step in &script.steps {
            let now_ms = step.at_ms + waited_ms;
            match step.action {
                Action::Await { within_ms, .. } => waited_ms += within_ms,
                Action::Filter {
                    kind: MessageKind::ANY,
                    handling: Handling::Hold,
                    for_ms,
                    ..
                } => {
                    held.insert(step.id, (now_ms, for_ms));
                }
                Action::Filter { for_ms, .. } => assert!(for_ms <= OUTAGE_MS_MAX),
                Action::Mend { step } if let Some((since_ms, for_ms)) = held.get(&step) => {
                    assert!(now_ms < since_ms + for_ms, "seed {seed}, s{step}");
                    outlasting += u32::from(now_ms > since_ms + OUTAGE_MS_MAX);
                }
                _ => {}
            }
        }
    }
    assert!(outlasting > 50, "{outlasting}");
}

#[test]
fn a_node_that_has_fallen_behind_loses_its_connections_before_it_catches_up() {
    for seed in 0..40 {
        let faults = [Fault::Partition, Fault::Kill, Fault::PowerCut];
        let script = drawn(3, &faults, seed, Script::interrupt_catch_up);
        let actions = Vec::from_iter(script.steps.iter().map(|step| &step.action));
        let [
            Action::Partition { side, .. },
            Action::Await { nth: 16.., .. },
            Action::Mend { .. },
            stop,
            ..,
        ] = actions[..]
        else {
            panic!("{actions:?}");
        };
        assert!(["kill", "crash"].contains(&stop.name()));
        assert_eq!(stop.target(), Some(Target::Node(side.named()[0])));
    }
}

#[test]
fn a_stranded_leader_is_cut_off_after_its_pause_begins_and_before_its_clock_jumps() {
    let orders = (0..20).map(|seed| {
        let script = drawn(3, &Fault::ALL, seed, Script::strand_leader);
        let [.., first, second, _] = &script.steps[..] else {
            panic!()
        };
        assert!(first.at_ms < second.at_ms);
        [first.action.name(), second.action.name()]
    });
    let expected = [["pause", "partition"], ["partition", "jump"]];
    assert_eq!(BTreeSet::from_iter(orders), expected.into());
}
