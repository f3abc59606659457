//! Compares the checker with the reference on random histories, and verifies what it reports.

use std::collections::BTreeSet;

use afterimage_disk::rng::SimRng;
use afterimage_history::{Anomaly, Done, Isolation};

use super::generate::{Shape, damage, of_database, of_random_graph, of_unread_pairs};
use super::{Transaction, anomalies, brute, history, json_lines};

fn cases() -> u64 {
    let asked = std::env::var("AFTERIMAGE_TRANSACTION_CASES");
    asked.map_or(1200, |count| count.parse().expect("a number"))
}

/// Returns the names of the anomalies.
pub fn assert_agreement(transactions: &[Transaction]) -> Vec<&'static str> {
    let history = history(transactions);
    let mut names = Vec::new();
    let mut weakest_violated = None;
    for level in Isolation::ALL {
        let found = anomalies(&history, level);
        let context = || format!("{level}: {found:#?}\n{}", json_lines(transactions));
        let is_valid = brute::is_valid(transactions, level);
        assert_eq!(found.is_empty(), is_valid, "{}", context());
        weakest_violated = weakest_violated.or((!is_valid).then_some(level));
        for anomaly in &found {
            let forbidding = weakest_violated.expect("it is violated")..=level;
            let is_named_well = forbidding.contains(&anomaly.kind.forbidden_from());
            assert!(is_named_well, "{}", context());
            assert!(is_true_cycle(anomaly, transactions), "{}", context());
            names.push(anomaly.kind.name());
        }
    }
    names
}

/// Whether the dependencies form a cycle, and the history bears out the reason of each.
fn is_true_cycle(anomaly: &Anomaly, transactions: &[Transaction]) -> bool {
    let shown = |index: usize| {
        let process: usize = anomaly.transactions[index].process.parse().unwrap();
        &transactions[process]
    };
    let edges = &anomaly.dependencies;
    let is_conflict = anomaly.kind.name() == "write-conflict";
    let is_simple = edges.is_empty() || edges.len() == anomaly.transactions.len();
    let mut pairs = edges.iter().zip(edges.iter().cycle().skip(1));
    (is_simple || is_conflict)
        && pairs.all(|(edge, next)| {
            let (from, to) = (shown(edge.from), shown(edge.to));
            let words = edge.reason.split([' ', ',', ':']);
            let numbers: Vec<usize> = words.filter_map(|word| word.parse().ok()).collect();
            let appends = |writer: &Transaction, key, element| {
                writer.appends().any(|append| append == (key, element))
            };
            let reads = |reader: &Transaction, key, fits: &dyn Fn(&[usize]) -> bool| {
                reader.reads().any(|(read, list)| read == key && fits(list))
            };
            let is_true = match (edge.relation, &numbers[..]) {
                ("realtime", []) => from.done == Done::Ok && from.ended < to.invoked,
                ("wr", &[key, seen]) => {
                    appends(from, key, seen) && reads(to, key, &|list| list.contains(&seen))
                }
                ("rw", &[key, missed]) => {
                    appends(to, key, missed) && reads(from, key, &|list| !list.contains(&missed))
                }
                ("ww", &[earlier, key, later, ..]) => {
                    let shows_order = |list: &[usize]| {
                        list.iter()
                            .find(|element| [earlier, later].contains(element))
                            == Some(&earlier)
                    };
                    let mut readers = transactions.iter();
                    appends(from, key, earlier)
                        && appends(to, key, later)
                        && (is_conflict || readers.any(|reader| reads(reader, key, &shows_order)))
                }
                _ => false,
            };
            is_true && edge.to == next.from && edge.from != edge.to
        })
}

#[track_caller]
fn assert_all_met(names: &BTreeSet<&str>, expected: &str) {
    let missing = Vec::from_iter(expected.split(' ').filter(|name| !names.contains(name)));
    assert!(missing.is_empty(), "no history had {missing:?}");
}

#[test]
fn histories_of_a_faulty_database_get_the_verdict_of_the_reference() {
    let mut names = BTreeSet::new();
    for seed in 0..cases() {
        let rng = &mut SimRng::new(seed, "database");
        let shape = Shape {
            level: *rng.pick(&Isolation::ALL),
            transactions: rng.between(2, 6) as usize,
            clients: rng.between(1, 4) as usize,
            keys: rng.between(1, 3) as usize,
            appends_per_key: 100,
        };
        let mut transactions = of_database(shape, rng);
        assert!(brute::is_valid(&transactions, shape.level), "seed {seed}");
        for _ in 0..rng.below(4) {
            damage(&mut transactions, rng);
        }
        names.extend(assert_agreement(&transactions));
    }
    assert_all_met(
        &names,
        "garbage-read duplicate-elements future-read internal G1a G1b dirty-update \
         incompatible-order non-repeatable-read lost-update G-single G2-item G-single-realtime",
    );
}

#[test]
fn random_graphs_get_the_verdict_of_the_reference() {
    let mut names = BTreeSet::new();
    for seed in 0..cases() {
        let transactions = of_random_graph(&mut SimRng::new(seed, "graph"));
        names.extend(assert_agreement(&transactions));
    }
    assert_all_met(
        &names,
        "G0 G1c G-single G-nonadjacent write-conflict G2-item G0-realtime G1c-realtime \
         G-single-realtime G2-item-realtime",
    );
}

#[test]
fn unread_appends_get_the_verdict_of_the_reference() {
    let mut conflicts = 0;
    for seed in 0..cases() / 4 {
        let transactions = of_unread_pairs(&mut SimRng::new(seed, "unread"));
        let level = Isolation::SnapshotIsolation;
        let found = anomalies(&history(&transactions), level);
        let is_valid = brute::is_valid(&transactions, level);
        assert_eq!(found.is_empty(), is_valid, "seed {seed}");
        assert!(
            found
                .iter()
                .all(|anomaly| is_true_cycle(anomaly, &transactions))
        );
        conflicts += found.len() as u64;
    }
    assert!(
        (cases() / 100..cases() / 5).contains(&conflicts),
        "{conflicts}"
    );
}

#[test]
fn the_cycles_of_longer_histories_are_true() {
    for seed in 0..cases() / 20 {
        let rng = &mut SimRng::new(seed, "longer");
        let shape = Shape {
            level: *rng.pick(&Isolation::ALL),
            transactions: 40,
            clients: 8,
            keys: 6,
            appends_per_key: 8,
        };
        let transactions = of_database(shape, rng);
        let history = history(&transactions);
        assert_eq!(anomalies(&history, shape.level), [], "seed {seed}");
        for anomaly in anomalies(&history, Isolation::StrictSerializable) {
            assert!(anomaly.kind.forbidden_from() > shape.level, "{anomaly}");
            assert!(is_true_cycle(&anomaly, &transactions), "{anomaly}");
        }
    }
}
