//! Tests that the numbers of a history are compared exactly, in each syntax and in each field.

use afterimage_history::{History, HistoryFile, Judgement, Model, Semantics, check, check_with};

/// The spellings in one row are of one number, and no two rows have the same. Numbers that are
/// easily taken for each other are in adjacent rows.
const NUMBERS: &[&[&str]] = &[
    &["1e-400", "0.1e-399"],
    &["0", "-0", "0.0", "-0.0", "0e999"],
    &["1", "1.0", "1.000000000000000000000", "10e-1", "0.1E+1"],
    &["1.0000000000000000000001"],
    &["-1.0000000000000000000001"],
    &["1000", "1e3", "1E3", "1000.0"],
    &["0.1", "0.10", "1e-1"],
    &["0.10000000000000000001"],
    &["1000000000000000", "1e15"],
    &["1000000000000001"],
    &[
        "9007199254740992",
        "9007199254740992.0",
        "9.007199254740992e15",
    ],
    &["9007199254740993", "9007199254740993.0"],
    &["-9223372036854775809"],
    &["-9223372036854775810", "-922337203685477581e1"],
    &["10000000000000000000", "1e19"],
    &["18446744073709551617"],
    &["18446744073709551618"],
    &["-18446744073709551618"],
    &["1e41", "100000000000000000000000000000000000000000"],
    &["1e400", "10e399"],
    &["2e400"],
];

/// Calls `test` with each spelling and the first of its own row, and with that of the next row.
fn each_pair(mut test: impl FnMut(&str, &str, bool)) {
    for (row, next) in NUMBERS.iter().zip(NUMBERS.iter().cycle().skip(1)) {
        for spelling in *row {
            test(spelling, row[0], true);
            test(spelling, next[0], false);
        }
    }
}

/// `(process, type, f, key, value)` as JSON, as EDN and as a log.
fn texts(entries: &[(&str, &str, &str, &str, &str)]) -> [String; 3] {
    let mut texts = [const { String::new() }; 3];
    let time = "123456789012345678901234.5";
    for (process, kind, f, key, value) in entries {
        texts[0] += &format!(
            r#"{{"time":{time},"process":{process},"type":"{kind}","f":"{f}","key":{key},"value":{value}}}"#
        );
        texts[1] += &format!(
            "{{:time {time} :process {process} :type :{kind} :f :{f} :value [{key} {value}]}}"
        );
        texts[2] += &format!("{process} :{kind} :{f} [{key} {value}]");
        for text in &mut texts {
            text.push('\n');
        }
    }
    texts
}

/// Asserts whether a read of `(key, value)` is right after that write.
#[track_caller]
fn assert_read(write: (&str, &str), read: (&str, &str), expected: bool) {
    for (model, put, get) in [
        (Model::Register, "write", "read"),
        (Model::Kv, "put", "get"),
    ] {
        let texts = texts(&[
            ("0", "invoke", put, write.0, write.1),
            ("0", "ok", put, write.0, write.1),
            ("0", "invoke", get, read.0, "0"),
            ("0", "ok", get, read.0, read.1),
        ]);
        let passes = |history: &History| check(history) == Judgement::Linearizable;
        assert_eq!(passes(&History::parse(&texts[0], model).unwrap()), expected);
        for text in texts {
            let history = HistoryFile::read(&text, model).expect(&text).history;
            assert_eq!(passes(&history), expected, "{text}");
            let again = History::parse(&history.to_string(), model).unwrap();
            assert_eq!(again.operations, history.operations);
        }
    }
}

#[test]
fn values_and_keys_are_equal_only_if_their_numbers_are() {
    each_pair(|one, other, is_same| {
        assert_read(("7", one), ("7", other), is_same);
        assert_read((one, "7"), (other, "7"), is_same);
    });
}

#[test]
fn the_initial_value_and_a_cas_are_exact() {
    each_pair(|one, other, is_same| {
        let semantics = Semantics::jepsen().with_initial_register(one).expect(one);
        let text = format!("0 :invoke :cas [{other} 5]\n0 :ok :cas [{other} 5]");
        let history = HistoryFile::read(&text, Model::Register).unwrap().history;
        let passes = check_with(&history, &semantics) == Judgement::Linearizable;
        assert_eq!(passes, is_same, "{one} and {other}");
    });
}

#[test]
fn processes_of_any_size_are_told_apart() {
    let (one, other) = ("18446744073709551617", "-18446744073709551618");
    for text in texts(&[
        (one, "invoke", "write", "1", "1"),
        (other, "invoke", "write", "1", "2"),
        (one, "ok", "write", "1", "1"),
        ("18446744073709551618", "ok", "write", "1", "2"),
    ]) {
        let error = HistoryFile::read(&text, Model::Register).unwrap_err();
        let expected = "line 4: process 18446744073709551618 has no open operation to end";
        assert_eq!(error.to_string(), expected);
    }
}

/// The value that an EDN entry writes, or the error.
fn written(value: &str) -> String {
    let text = format!("{{:process 0 :type :invoke :f :write :value {value}}}");
    match HistoryFile::read(&text, Model::Register) {
        Ok(file) => match &file.history.operations[0].call {
            afterimage_history::Call::Write { value } => value.clone(),
            call => panic!("{call:?}"),
        },
        Err(error) => error.what,
    }
}

#[test]
fn edn_has_further_spellings() {
    for (value, expected) in [
        ("18446744073709551617N", "18446744073709551617"),
        ("+1.50M", "1.5"),
        ("1.", "1"),
        ("0x38d7ea4c68001 :time 0.5", "1000000000000001"),
        ("#_99999999999999999999 2.0 :other #{1 1.0}", "2"),
        (r#"#_\" 2.0"#, "2"),
        ("; \"\n 2.0", "2"),
        // These are not numbers.
        (r#""\" 1.0""#, r#""\" 1.0""#),
        (":1.0", r#"":1.0""#),
    ] {
        assert_eq!(written(value), expected, "{value}");
    }
}

#[test]
fn an_error_shows_the_number_and_none_is_rounded() {
    assert!(written("[1 [2.50 1e20]]").starts_with("`value` is [2.5,100000000000000000000], not"));
    assert!(written("1e-99999999999999999999").starts_with("`value` is "));
    for (process, value, expected) in [
        ("1.5", "1", "`process` is 1.5, not an integer"),
        ("1", "1e-99999999999999999999", "exponent"),
        ("1", "01.5", "not JSON"),
        ("1", "1.", "not JSON"),
        ("1", "1.5x", "not JSON"),
    ] {
        let [json, ..] = texts(&[(process, "invoke", "write", "1", value)]);
        let error = HistoryFile::read(&json, Model::Register).unwrap_err();
        assert!(error.what.contains(expected), "{error}");
    }
}
