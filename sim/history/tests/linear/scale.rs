//! The linearizability checker on histories with thousands of concurrent operations, hundreds with
//! an unknown outcome. There is no time assertion: without good pruning, these would not finish.

use afterimage_history::{Call, Done, HistoryFile, Judgement, Model, Operation, check};

use super::generate::{Shape, linearizable, stale_read};

/// `reads` and `refused` are percentages, `unknown` is per 1,000. `special`: the percentage of
/// non-reads that are compare-and-sets or appends. `values: 0`: each written value is unique.
const MANY: Shape = Shape {
    model: Model::Register,
    operations: 5_000,
    processes: 10,
    reads: 50,
    special: 0,
    keys: 1,
    values: 0,
    unknown: 100,
    refused: 5,
};

/// Generates a linearizable history, which must pass. With some reads made stale, it must fail.
#[track_caller]
fn assert_both_verdicts(shape: &Shape) {
    let mut history = linearizable(shape, 1);
    assert_eq!(check(&history), Judgement::Linearizable);
    for seed in 0..10 {
        stale_read(&mut history, seed);
    }
    assert!(matches!(check(&history), Judgement::Fails(_)));
}

#[test]
fn a_register_with_many_unknown_writes() {
    assert_both_verdicts(&MANY);
    let history = linearizable(&MANY, 1);
    let unknown_writes = history.operations.iter().filter(|operation| {
        !matches!(operation.call, Call::Read { .. })
            && matches!(operation.ended, None | Some((_, Done::Info)))
    });
    assert!(unknown_writes.count() > 200);
}

#[test]
fn compare_and_sets() {
    let special = 40;
    assert_both_verdicts(&Shape { special, ..MANY });
}

#[test]
fn fifty_clients_at_a_time() {
    let processes = 50;
    assert_both_verdicts(&Shape { processes, ..MANY });
}

#[test]
fn puts_and_appends() {
    for special in [30, 95] {
        assert_both_verdicts(&Shape {
            model: Model::Kv,
            special,
            keys: 5,
            ..MANY
        });
    }
}

/// With few distinct values, very many orders fit the reads. The search must still end soon.
#[test]
fn few_values() {
    let shape = Shape {
        special: 30,
        values: 5,
        ..MANY
    };
    assert_eq!(check(&linearizable(&shape, 1)), Judgement::Linearizable);
}

#[test]
fn nothing_but_unknown_operations() {
    let shape = Shape {
        unknown: 1_000,
        reads: 0,
        ..MANY
    };
    assert_eq!(check(&linearizable(&shape, 1)), Judgement::Linearizable);
}

/// The checker must blame only this read: its line in the history, and no other operation. It
/// finds such a read without a search, and looks for an earlier failure only up to that line.
#[test]
fn a_read_of_an_unwritten_value() {
    for &model in Model::ALL {
        let shape = Shape {
            model,
            special: 30,
            values: 5,
            processes: 30,
            unknown: 300,
            ..MANY
        };
        let mut history = linearizable(&shape, 1);
        let half = history.lines / 2;
        let ended = |operation: &Operation| operation.ended.map_or(0, |(line, _)| line);
        let read = history.operations.iter_mut().find(|operation| {
            let is_read = matches!(operation.call, Call::Read { seen: Some(_) });
            is_read && ended(operation) > half
        });
        let read = read.expect("half of them are reads");
        read.call = Call::Read {
            seen: Some("never written".to_owned()),
        };
        let line = ended(read);
        let Judgement::Fails(why) = check(&history) else {
            panic!("no operation wrote it");
        };
        assert_eq!((why.line, why.stuck.len()), (line, 1), "{why}");
    }
}

#[test]
fn the_explanation_of_a_very_long_history_is_minimal() {
    let entries = |function: &str, value: u32| {
        let entry = |kind| format!("0 :{kind} :{function} {value}\n");
        entry("invoke") + &entry("ok")
    };
    // More than a quick search of the usual size could place.
    let reads = 51_000;
    let text = entries("write", 1) + &entries("write", 2) + &entries("read", 2).repeat(reads);
    let text = text + &entries("read", 1) + &entries("read", 2);
    let history = HistoryFile::read(&text, Model::Register).unwrap().history;
    let Judgement::Fails(why) = check(&history) else {
        panic!("the read of 1 is stale");
    };
    assert_eq!((why.line, why.stuck.len()), (2 * (reads + 3), 3));
}
