//! Tests the linearizability check on handwritten histories whose verdict is obvious.

use afterimage_history::{Judgement, Model, check};

use super::{history, linearizable};

/// Makes JSON lines from events of the form `process type function [key] value`. The type is
/// `invoke`, `ok`, `fail`, or `info` for an unknown outcome.
fn lines(events: &[&str]) -> String {
    events
        .iter()
        .map(|event| {
            let mut words = event.split_whitespace();
            let mut word = || words.next().unwrap_or("null");
            let (process, kind, f, mut value) = (word(), word(), word(), word());
            let mut key = String::new();
            if let "get" | "put" | "append" = f {
                key = format!(r#","key":"{value}""#);
                value = word();
            }
            format!(r#"{{"process":{process},"type":"{kind}","f":"{f}"{key},"value":{value}}}"#)
                + "\n"
        })
        .collect()
}

/// Whether the events are a linearizable history of a register.
fn register_ok(events: &[&str]) -> bool {
    linearizable(&history(Model::Register, &lines(events)))
}

fn kv_ok(events: &[&str]) -> bool {
    linearizable(&history(Model::Kv, &lines(events)))
}

#[test]
fn an_empty_history_is_linearizable() {
    assert!(register_ok(&[]));
    assert!(kv_ok(&["0 invoke put a \"1\""]));
}

#[test]
fn a_register_starts_as_null_and_a_key_as_the_empty_string() {
    assert!(register_ok(&["0 invoke read", "0 ok read null"]));
    assert!(!register_ok(&["0 invoke read", "0 ok read 0"]));
    assert!(kv_ok(&["0 invoke get a", "0 ok get a \"\""]));
    assert!(!kv_ok(&["0 invoke get a", "0 ok get a \"x\""]));
}

#[test]
fn a_stale_read_is_not_linearizable() {
    let events = |value| {
        [
            "0 invoke write 1",
            "0 ok write 1",
            "0 invoke write 2",
            "0 ok write 2",
            "1 invoke read",
            value,
        ]
    };
    assert!(register_ok(&events("1 ok read 2")));
    assert!(!register_ok(&events("1 ok read 1")));
}

#[test]
fn an_unknown_write_takes_effect_at_any_later_time_once_or_never() {
    for end in ["0 info write 1", "0 info write null"] {
        let start = ["0 invoke write 1", end, "1 invoke write 2", "1 ok write 2"];
        let ok_with = |more: &[&'static str]| register_ok(&[&start[..], more].concat());
        let two = ["1 invoke read", "1 ok read 2"];
        let one = ["1 invoke read", "1 ok read 1"];
        assert!(ok_with(&[one, one].concat()));
        assert!(ok_with(&[two, one].concat()));
        assert!(ok_with(&[two, two].concat()));
        assert!(!ok_with(&[one, two].concat()));
        assert!(!ok_with(&[two, one, two].concat()));
    }
}

#[test]
fn a_process_may_go_on_after_an_unknown_operation() {
    assert!(register_ok(&[
        "0 invoke write 1",
        "0 info write 1",
        "0 invoke read",
        "0 ok read null",
        "0 invoke read",
        "0 ok read 1",
    ]));
}

#[test]
fn a_failed_operation_took_no_effect() {
    let read = ["0 invoke read", "0 ok read 1"];
    let start = ["0 invoke write 1", "0 fail write 1"];
    assert!(!register_ok(&[start, read].concat()));
    let start = ["0 invoke write 1", "0 ok write 1"];
    let cas = ["0 invoke cas [1,2]", "0 fail cas [1,2]"];
    // A failed `cas` claims that the value was not 1.
    assert!(!register_ok(&[start, cas].concat()));
    assert!(register_ok(&[cas, start, read].concat()));
    let cas = ["0 invoke cas [1,2]", "0 ok cas [1,2]"];
    assert!(register_ok(&[start, cas].concat()));
    assert!(!register_ok(&[start, cas, read].concat()));
}

#[test]
fn appends_are_ordered_by_what_is_read() {
    let start = [
        "0 invoke append a \"x\"",
        "1 invoke append a \"y\"",
        "2 invoke append a \"z\"",
        "0 ok append a \"x\"",
        "1 ok append a \"y\"",
        "2 info append a null",
    ];
    let ok_with = |value: &'static str| {
        let read = ["3 invoke get a", value];
        kv_ok(&[&start[..], &read].concat())
    };
    assert!(ok_with("3 ok get a \"xy\""));
    assert!(ok_with("3 ok get a \"yx\""));
    assert!(ok_with("3 ok get a \"yzx\""));
    assert!(!ok_with("3 ok get a \"x\""));
    assert!(!ok_with("3 ok get a \"xyx\""));
}

#[test]
fn keys_are_independent() {
    assert!(kv_ok(&[
        "0 invoke put a \"1\"",
        "0 ok put a \"1\"",
        "0 invoke get b",
        "0 ok get b \"\"",
    ]));
}

/// 1 is read although 2 was written after it. The other operations play no part in this.
#[test]
fn the_explanation_names_the_prefix_and_the_operations_that_cannot_be_ordered() {
    let text = lines(&[
        "2 invoke write 3",
        "2 info write 3",
        "3 invoke read",
        "3 ok read 3",
        "0 invoke write 1",
        "0 ok write 1",
        "0 invoke write 2",
        "0 ok write 2",
        "1 invoke read",
        "1 ok read 1",
        "0 invoke read",
        "0 ok read 9",
    ]);
    let Judgement::Fails(explanation) = check(&history(Model::Register, &text)) else {
        panic!("it is not linearizable");
    };
    assert_eq!(explanation.line, 10);
    assert_eq!((explanation.operations, explanation.completions), (5, 5));
    let stuck: Vec<usize> = explanation.stuck.iter().map(|o| o.invoked).collect();
    assert_eq!(stuck, [5, 7, 9]);
    assert_eq!(
        explanation.to_string(),
        "cannot be ordered: process 0: write 1, lines 5 to 6; \
         process 0: write 2, lines 7 to 8; process 1: read 1, lines 9 to 10"
    );
}
