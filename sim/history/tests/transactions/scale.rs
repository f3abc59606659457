//! Long histories. There is no time assertion: a quadratic or recursive search would not finish.

use afterimage_disk::rng::SimRng;
use afterimage_history::{Isolation, IsolationVerdict};

use super::generate::{JEPSEN, Shape, of_database, ring};
use super::{Step, anomalies, history, one_by_one};

const LENGTH: usize = 20_000;

#[test]
fn a_database_keeps_its_own_level_and_no_stronger_level() {
    for (index, level) in Isolation::ALL.into_iter().enumerate() {
        let shape = Shape {
            level,
            transactions: 3000,
            ..JEPSEN
        };
        let history = history(&of_database(shape, &mut SimRng::new(1, "scale")));
        assert_eq!(history.check(level), IsolationVerdict::Holds);
        if let Some(stronger) = Isolation::ALL.get(index + 1) {
            let shortest = &anomalies(&history, *stronger)[0];
            assert_eq!(shortest.kind.forbidden_from(), *stronger);
            assert!(shortest.transactions.len() <= 2, "{shortest}");
        }
    }
}

#[test]
fn a_long_cycle_is_found_and_does_not_hide_a_short_cycle() {
    let mut transactions = ring(LENGTH);
    let long = history(&transactions);
    assert_eq!(anomalies(&long, Isolation::SnapshotIsolation), []);
    let found = anomalies(&long, Isolation::Serializable);
    assert_eq!(found[0].transactions.len(), LENGTH);

    let middle = LENGTH / 2;
    transactions[middle].steps.push(Step::Read {
        key: middle + 2,
        list: Vec::new(),
    });
    let found = anomalies(&history(&transactions), Isolation::Serializable);
    assert_eq!(found[0].transactions.len(), 3);
}

#[test]
fn many_stale_reads_of_many_unread_appends_have_no_edge_for_each_pair() {
    let steps = (0..LENGTH).map(|element| match element % 2 {
        0 => vec![Step::Append { key: 0, element }],
        _ => vec![Step::Read {
            key: 0,
            list: vec![0],
        }],
    });
    let history = history(&one_by_one(steps));
    let verdict = history.check(Isolation::SnapshotIsolation);
    assert_eq!(verdict, IsolationVerdict::Holds);
    let found = anomalies(&history, Isolation::StrictSerializable);
    assert_eq!(found[0].kind.name(), "G-single-realtime");
}
