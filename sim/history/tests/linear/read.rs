//! Tests of `HistoryFile::read`: each syntax gives the same history, and what is damaged or not
//! understood is refused.

use afterimage_history::{HistoryFile, Judgement, Model, Semantics, Unit, check, check_with};

#[track_caller]
fn read(text: &str) -> HistoryFile {
    HistoryFile::read(text, Model::Register).expect("a history")
}

#[track_caller]
fn passes(model: Model, text: &str) -> bool {
    let file = HistoryFile::read(text, model).expect("a history");
    check_with(&file.history, &Semantics::jepsen()) == Judgement::Linearizable
}

#[track_caller]
fn refused(model: Model, text: &str, expected: &str) {
    let error = HistoryFile::read(text, model).expect_err("no history");
    assert!(error.to_string().contains(expected), "{error}");
}

/// Process 0 does these operations one after another: `(f, value, type, value of the completion)`.
fn edn(operations: &[(&str, &str, &str, &str)]) -> String {
    let entry = |kind, f, value| format!("{{:process 0 :type :{kind} :f :{f} :value {value}}}\n");
    let both = |&(f, value, kind, end)| entry("invoke", f, value) + &entry(kind, f, end);
    operations.iter().map(both).collect()
}

const JSON: [&str; 5] = [
    r#"{"process":0,"type":"invoke","f":"cas","value":[null,2]}"#,
    r#"{"process":"nemesis","type":"info","f":"start","value":{"n1":["n2"]}}"#,
    r#"{"process":1,"type":"invoke","f":"read","value":null}"#,
    r#"{"process":0,"type":"info","f":"cas","value":"timed-out"}"#,
    r#"{"process":1,"type":"ok","f":"read","value":2}"#,
];
const EDN: [&str; 5] = [
    "{:process 0, :type :invoke, :f :cas, :value [nil 2], :time 1.5}",
    r#"{:process :nemesis, :type :info, :f :start, :value [:isolated {"n1" #{"n2"}}]}"#,
    "#jepsen.history.Op{:index 2 :process 1 :type :invoke :f :read :value nil}",
    r#"{:process 0, :type :info, :f :cas, :value :timed-out, :error #object[a.B 0x1f "]\";"]}"#,
    "{:process 1, :type :ok, :f :read, :value 2}",
];
const LOG: [&str; 5] = [
    "0\t:invoke\t:cas\t[nil 2]",
    ":nemesis\t:info\t:start\tcut off {n1",
    "1   :invoke :read   nil",
    "0\t:info\t:cas\t:timed-out\tindeterminate: Read timed out",
    "1\t:ok\t:read\t2",
];

#[test]
fn each_syntax_gives_the_same_history() {
    let expected = read(&JSON.join("\n")).history.to_string();
    assert_eq!(expected.lines().count(), 4);
    let logged = |prefix: &str| LOG.map(|line| format!("{prefix}{line}\n")).concat();
    let texts = [
        format!("[{}]", JSON.join(",")),
        format!("[\n{}\n]\n", JSON.join(",\n").replace(r#",""#, ",\n  \"")),
        JSON.join("\n\u{feff}"),
        EDN.join("\n"),
        format!("; a [comment\n[{} #_{{:a 1}} ; ]\n]", EDN.join("\n ")),
        format!("({})", EDN.join(" ")),
        logged(""),
        logged("INFO  jepsen.util - "),
        logged("[main] INFO [2026-01-02 03:04:05,678] jepsen worker 4 - jepsen.util "),
        logged("2026-01-02 03:04:05,678{GMT}\tINFO\t[jepsen worker 0] jepsen.print: "),
    ];
    for text in texts {
        let marked = format!("\u{feff}{text}");
        for text in [
            text.replace('\n', "\r\n"),
            text.replace('\n', "\r"),
            marked,
            text,
        ] {
            let file = read(&text);
            assert_eq!(file.history.to_string(), expected, "{text}");
            assert_eq!((file.nemesis_entries, file.other_lines), (1, 0), "{text}");
        }
    }
}

#[test]
fn positions_are_lines_unless_entries_share_one() {
    let stale = edn(&[("write", "1", "ok", "1"), ("read", "nil", "ok", "nil")]);
    for (text, unit, expected) in [
        (
            format!(";\n{}", stale.replace(" :f", "\n:f")),
            Unit::Line,
            "lines 6 to 8",
        ),
        (stale.replace('\n', " "), Unit::Entry, "entries 3 to 4"),
    ] {
        let file = read(&text);
        let Judgement::Fails(explanation) = check(&file.history) else {
            panic!("the write is lost");
        };
        assert_eq!(file.unit, unit);
        let described = file.describe(&explanation.last);
        assert_eq!(described, format!("process 0: read null, {expected}"));
    }
    let twice = "{:process 0 :type :invoke :f :read}".repeat(2);
    let expected = "entry 2: process 0 invokes while its operation of entry 1 is open";
    refused(Model::Register, &twice, expected);
}

#[test]
fn a_failed_cas_says_nothing_unless_the_semantics_are_strict() {
    let start = [("write", "1", "ok", "1"), ("cas", "[1 2]", "fail", "[1 2]")];
    let history = read(&edn(&start)).history;
    assert!(passes(Model::Register, &edn(&start)));
    assert_ne!(
        check_with(&history, &Semantics::strict()),
        Judgement::Linearizable
    );
    assert_ne!(check(&history), Judgement::Linearizable);
    // It had no effect either way.
    let seen = edn(&start) + &edn(&[("read", "nil", "ok", "2")]);
    assert!(!passes(Model::Register, &seen));
}

#[test]
fn a_register_may_start_with_another_value() {
    let semantics = Semantics::jepsen().with_initial_register("0.0").unwrap();
    for (seen, expected) in [("0", true), ("nil", false), ("1", false)] {
        let history = read(&edn(&[("read", "nil", "ok", seen)])).history;
        let verdict = check_with(&history, &semantics);
        assert_eq!(verdict == Judgement::Linearizable, expected, "{seen}");
    }
    assert_eq!(Semantics::jepsen().with_initial_register("[0]"), None);
}

#[test]
fn independent_keys_are_checked_apart() {
    let start = edn(&[
        ("write", "[1 5]", "ok", "[1 5]"),
        ("write", "[:b 6]", "ok", "nil"),
        ("cas", "[1 [5 7]]", "ok", "[1 [5 7]]"),
        ("write", "[1 8]", "fail", "[1 :timed-out]"),
        ("cas", "[2 [nil 9]]", "info", ":timed-out"),
    ]);
    let then = |value, end| start.clone() + &edn(&[("read", value, "ok", end)]);
    for (value, end, expected) in [
        ("[1 nil]", "[1 7]", true),
        ("[1 nil]", "[1 6]", false),
        ("[1 nil]", "[1 8]", false),
        ("[:b nil]", "[:b 6]", true),
        ("[:b nil]", "[:b nil]", false),
        ("[2 nil]", "[2 9]", true),
        ("[3 nil]", "[3 nil]", true),
    ] {
        assert_eq!(
            passes(Model::Register, &then(value, end)),
            expected,
            "{end}"
        );
    }
    for (value, end, expected) in [
        ("[1 nil]", "[2 7]", "another `key`: 2, not 1"),
        ("[1 nil]", "7", "`value` is 7, not [key, value]"),
        ("nil", "[1 7]", "`key` is missing"),
        (
            r#"["1" nil]"#,
            r#"["1" 7]"#,
            r#"`key` is "1", not a number"#,
        ),
    ] {
        refused(Model::Register, &then(value, end), expected);
    }
    let history = read(&start).history.to_string();
    assert_eq!(read(&history).history.to_string(), history);
}

#[test]
fn kv_takes_integers_and_null() {
    let get = |seen| ("get", "[1 nil]", "ok", seen);
    let put = |value| ("put", value, "ok", value);
    let good = [
        get("[1 nil]"),
        put("[1 5]"),
        get("[1 5]"),
        put("[1 nil]"),
        get("[1 nil]"),
    ];
    assert!(passes(Model::Kv, &edn(&good)));
    assert!(!passes(Model::Kv, &edn(&[put("[1 5]"), get("[1 nil]")])));
    // These would pass if the values were compared as text.
    refused(
        Model::Kv,
        &edn(&[put("[1 5]"), get(r#"[1 "5"]"#)]),
        "not a number",
    );
    refused(
        Model::Kv,
        &edn(&[put(r#"[1 ""]"#), get("[1 nil]")]),
        "is null, not \"\"",
    );
    refused(
        Model::Kv,
        &edn(&[("append", "[1 5]", "ok", "nil")]),
        "not a string",
    );
}

#[test]
fn a_keyword_is_not_a_string() {
    let reading = |seen| edn(&[("write", ":a", "ok", ":a"), ("read", "nil", "ok", seen)]);
    assert!(passes(Model::Register, &reading(":a")));
    assert!(!passes(Model::Register, &reading(r#""a""#)));
    refused(
        Model::Register,
        &reading(r#"":a""#),
        "line 4: the history has both",
    );
}

#[test]
fn a_nemesis_that_reads_is_a_client() {
    let text = edn(&[("start", "nil", "info", "nil"), ("read", "nil", "ok", "1")]);
    let text = text.replace(":process 0", ":process :nemesis");
    assert_eq!(read(&text).nemesis_entries, 2);
    assert!(!passes(Model::Register, &text));
}

#[test]
fn what_is_not_understood_is_refused() {
    for (operation, expected) in [
        (("acquire", "nil", "ok", "nil"), "knows no `acquire`"),
        (("txn", "[[:r 1 nil]]", "fail", "nil"), "knows no `txn`"),
        (
            ("read", "nil", "ok", "#{1 2}"),
            r#"line 2: `value` is {"EDN":"set","elements":[1,2]}"#,
        ),
        (("read", "nil", "ok", "[1 2]"), "line 2: `value` is [1,2]"),
        (("write", "1", "fail", "2"), "another `value`"),
        (("write", "1", "done", "1"), "not invoke, ok, fail or info"),
        (
            ("write", "0x99999999999999999999", "ok", "nil"),
            "exceeds 64 bits",
        ),
    ] {
        refused(Model::Register, &edn(&[operation]), expected);
    }
    refused(
        Model::Register,
        "process,type,f\n0,invoke,read",
        "not a history",
    );
}

#[test]
fn a_truncated_array_is_refused() {
    for text in [
        format!("[{}]", JSON.join(",\n")),
        format!("[{}]", EDN.join("\n")),
    ] {
        for end in 1..text.len() {
            let read = HistoryFile::read(&text[..end], Model::Register);
            assert!(read.is_err(), "{}", &text[..end]);
        }
        refused(
            Model::Register,
            &format!("{text}\n{text}"),
            "line 6: text follows",
        );
    }
}

#[test]
fn a_log_may_have_other_messages_but_no_damaged_operation() {
    let start = "INFO jepsen.core - Running 2 workers\n0 :invoke :read nil\n";
    let analysis = "{:op\n {:process 0, :type :ok :f :read},\n  12\n";
    let file = read(&format!("{start}{analysis}"));
    assert_eq!((file.history.operations.len(), file.other_lines), (1, 4));
    for damaged in [
        "0",
        "0 :o",
        "INFO  jepsen.util - 0 :okay :read 1",
        "0 ok :read 1",
        "0 \x1b[32m:ok\x1b[0m :read 1",
        "0 :ok",
        "0 :ok :read",
        "0 :ok :read [1",
        "0 :ok :read 1 000",
        "x0 :ok :read 1",
        ":ok :read 1",
        "0 :fail :read nil 1 :invoke :read nil",
    ] {
        refused(Model::Register, &format!("{start}{damaged}"), "line 3: ");
    }
}

#[test]
fn deep_nesting_is_an_error() {
    let nested = |open: &str, close: &str| open.repeat(100_000) + "1" + &close.repeat(100_000);
    for value in [nested("[", "]"), nested("{:a ", "}")] {
        let log = format!("0 :invoke :write {value}");
        for text in [edn(&[("write", &value, "ok", "nil")]), log] {
            refused(
                Model::Register,
                &text,
                "line 1: the EDN is nested more than 128",
            );
        }
    }
    let tags = edn(&[("write", &nested("#a ", ""), "ok", "nil")]);
    refused(Model::Register, &tags, "tagged value");
    refused(Model::Register, &nested("[", "]"), "recursion limit");
}
