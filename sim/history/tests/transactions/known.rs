//! Each anomaly in a history that is written by hand, and the nearest history without it.

use afterimage_history::Isolation::{
    self, ReadCommitted, Serializable, SnapshotIsolation, StrictSerializable,
};
use afterimage_history::{Done, IsolationVerdict, TransactionHistory};

use super::properties::assert_agreement;
use super::{Step, Transaction, anomalies, history, json_lines, one_by_one};

/// Transactions that run one after another, separated by `;`. `x+1` appends 1 to the key x, and `x=12`
/// reads the list of 1 and 2. `fail` and `info` set the outcome.
fn parse(text: &str) -> Vec<Transaction> {
    let step = |word: &str| {
        let (key, digits) = word.split_once(['+', '='])?;
        let key = usize::from(key.as_bytes()[0] - b'a');
        let list = Vec::from_iter(digits.bytes().map(|digit| usize::from(digit - b'0')));
        Some(match list[..] {
            [element] if word.contains('+') => Step::Append { key, element },
            _ => Step::Read { key, list },
        })
    };
    let steps = |text: &str| text.split(' ').filter_map(step).collect();
    let mut transactions = one_by_one(text.split("; ").map(steps));
    for (transaction, text) in transactions.iter_mut().zip(text.split("; ")) {
        if text.ends_with("fail") {
            transaction.done = Done::Fail;
        } else if text.ends_with("info") {
            transaction.done = Done::Info;
        }
    }
    transactions
}

fn names(text: &str, level: Isolation) -> Vec<&'static str> {
    let found = anomalies(&history(&parse(text)), level);
    found.iter().map(|anomaly| anomaly.kind.name()).collect()
}

#[test]
fn each_anomaly_is_forbidden_from_its_level_on() {
    let read_committed = [
        ("garbage-read", "a+1; a=12"),
        ("duplicate-elements", "a+1; a=11"),
        ("future-read", "a=1 a+1"),
        ("internal", "a+1 a="),
        ("G1a", "a+1 fail; a=1"),
        ("G1b", "a+1 a+2; a=1"),
        ("incompatible-order", "a+1; a+2; a=1; a=2"),
        ("incompatible-order", "a+1 a+2; a=2"),
        ("G0", "a+1 b+1; a+2 b+2; a=12 b=21"),
        ("G0", "a+1 a+3; a+2; a=12"),
        ("G1c", "a+1 b=1; b+1 a=1"),
    ];
    let snapshot_isolation = [
        ("non-repeatable-read", "a= a=1; a+1"),
        ("lost-update", "a= a+1; a= a+2"),
        ("G-single", "a+1 b+1; a=1 b="),
        ("G-single", "a+1 b+1 info; a=1 b="),
        ("G-nonadjacent", "a+1; b+1; a=1 b=; a= b=1"),
        ("write-conflict", "a= b+1 c+1; b= a+1 c+2"),
    ];
    let serializable = [
        ("G2-item", "a= b+1; b= a+1"),
        ("G2-item", "a= b= b+1; a+1; a=1 b="),
    ];
    let strict_serializable = [
        ("G0-realtime", "a+1; a+2; a=21"),
        ("G1c-realtime", "a=1; a+1"),
        ("G-single-realtime", "a+1; a="),
    ];
    let cases: [&[_]; 4] = [
        &read_committed,
        &snapshot_isolation,
        &serializable,
        &strict_serializable,
    ];
    for (from, cases) in Isolation::ALL.into_iter().zip(cases) {
        for (name, text) in cases {
            assert_eq!(names(text, from).first(), Some(name), "{text}");
            for level in Isolation::ALL {
                assert_eq!(names(text, level).is_empty(), level < from, "{text}");
            }
        }
    }
    let dirty = names("a+1 fail; a+2; a=12", ReadCommitted);
    assert_eq!(dirty, ["G1a", "dirty-update"]);
}

#[test]
fn real_time_can_separate_two_anti_dependencies() {
    let mut transactions = parse("a+1; a=1 b=; b+1; a=");
    transactions[0].ended = 10;
    transactions[1].ended = 11;
    let found = anomalies(&history(&transactions), StrictSerializable);
    assert_eq!(found[0].kind.name(), "G-nonadjacent-realtime");
    transactions[2].ended = 12;
    assert_eq!(anomalies(&history(&transactions), StrictSerializable), []);
}

#[test]
fn an_unknown_transaction_may_commit_late_or_never() {
    for text in [
        "a+1 info; a=; a=1",
        "a+1 info; a+2; a=2",
        "a+1 b= info; b+1 a=; a=1",
    ] {
        assert_eq!(names(text, StrictSerializable), [""; 0], "{text}");
    }
    assert!(!names("a+1 info; a=1; a=", StrictSerializable).is_empty());
    assert_eq!(names("a=1; a+1 info", StrictSerializable), ["G1c-realtime"]);
}

#[test]
fn a_cycle_leaves_out_transactions_that_only_extend_a_list() {
    let history = history(&parse("a+1; a+2; a+3 b+1; a= b=1; a=123"));
    let found = &anomalies(&history, SnapshotIsolation)[0];
    let reasons = Vec::from_iter(found.dependencies.iter().map(|edge| &edge.reason));
    let expected = [
        "T2 read key 1 with 1, which T1 appended",
        "T2 read key 0 without 3, which T1 appended",
    ];
    assert_eq!(reasons, expected);
}

#[test]
fn a_cycle_keeps_the_transactions_that_its_name_or_its_reasons_need() {
    let separator = "a= c=1; a+1; a+2 b=; b+1 c+1; a=12";
    assert_eq!(names(separator, SnapshotIsolation), ["G-nonadjacent"]);
    assert_agreement(&parse("a+1 a+4; a+2; a+3; a=1234"));
}

#[test]
fn a_short_anomaly_does_not_hide_a_more_serious_anomaly() {
    let text = "a= b+1; b= a+1; c+1 e=1; d+1 c=1; e+1 d=1";
    assert_eq!(names(text, Serializable), ["G2-item", "G1c"]);
    let verdict = history(&parse(text)).check(Serializable);
    assert_eq!(verdict.most_serious().unwrap().kind.name(), "G1c");
}

#[test]
fn only_a_final_read_must_have_each_acknowledged_append() {
    let check = |text: &str, reader: usize| {
        let process = format!(r#""process":{reader},"#);
        let marked =
            json_lines(&parse(text)).replace(&process, &format!(r#"{process}"final":true,"#));
        let history = TransactionHistory::read(&marked).unwrap();
        let found = anomalies(&history, Serializable);
        found.first().map(|anomaly| anomaly.kind.name())
    };
    assert_eq!(check("a+1; a+2; a=1", 2), Some("lost-append"));
    assert_eq!(check("a+1; a+2; a=12; a=1", 3), Some("lost-append"));
    assert_eq!(check("a+1; a+2; a=1; a=12", 3), None);
    assert_eq!(check("a+1; a=1; a+2", 1), None);
    assert_eq!(check("a+1; a+2 info; a=1", 2), None);
    // An append that was read has taken effect.
    let lost = Some("lost-append");
    assert_eq!(check("a+1; a+2 info; a=12; a=1", 3), lost);
    assert_eq!(check("a+1; a+2 info; a=1; a=12", 2), None);
}

#[test]
fn a_history_proves_nothing_unless_a_transaction_reads_from_another() {
    let check = |text| history(&parse(text)).check(Serializable);
    for text in ["a+1; a+2", "a=; a+1", "a+1 a=1", "a+1; a=1 info"] {
        assert_eq!(check(text), IsolationVerdict::NothingObserved, "{text}");
    }
    assert_eq!(check("a+1; a=1"), IsolationVerdict::Holds);
}
