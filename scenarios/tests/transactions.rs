//! Tests `afterimage check` on histories of transactions. The simulator's tests cover the anomalies.

use serde_json::{Value, json};

use crate::shell::Shell;

const CHECK: &str = "check h --model list-append --isolation";

/// A write skew as Jepsen writes it, with a fault, a failure and an unknown outcome.
const SKEW: &str = "\
{:type :invoke, :f :txn, :value [[:r :x nil] [:append :y 1]], :process 0, :time 5}
{:type :invoke, :f :txn, :value [[:r :y] [:append :x 1]], :process 1}
{:type :info, :f :start-partition, :value {:n1 #{:n2}}, :process :nemesis}
{:type :ok, :f :txn, :value [[:r :x nil] [:append :y 1]], :process 0}
{:type :ok, :f :txn, :value [[:r :y []] [:append :x 1]], :process 1}
{:type :invoke, :value [[:append :x 2]], :process 0}
{:type :fail, :value [[:append :x 2]], :process 0, :error [:conflict]}
{:type :invoke, :f :txn, :value [[:append :x 3]], :process 0}
{:type :info, :f :txn, :value :timed-out, :process 0}
{:type :invoke, :f :txn, :value [[:r :x nil] [:r :y nil]], :process 1}
{:type :ok, :f :txn, :value [[:r :x [1 3]] [:r :y [1]]], :process 1}
";

#[test]
fn a_history_of_jepsen_is_checked_for_the_level_that_is_named() {
    let shell = Shell::new();
    shell.put("h", SKEW);
    let allowed = shell.json(&format!("{CHECK} snapshot-isolation"), 0);
    assert_eq!(allowed["anomalies"], json!([]));
    assert_eq!(allowed["acknowledged"], 3);
    assert_eq!(allowed["gaps"], json!([]));
    let report = shell.json(&format!("{CHECK} serializable"), 1);
    assert_eq!(report["valid"], false);
    let anomaly = &report["anomalies"][0];
    assert_eq!(anomaly["name"], "G2-item");
    let second = json!({
        "process": "1", "invoked": 2, "ended": 5, "outcome": "ok",
        "steps": [r#"read ":y" -> []"#, r#"append 1 to ":x""#],
    });
    assert_eq!(anomaly["transactions"][1], second);
    let back = json!({
        "from": 1, "to": 0, "relation": "rw",
        "reason": r#"T2 read key ":y" without 1, which T1 appended"#,
    });
    assert_eq!(anomaly["dependencies"][1], back);
}

#[test]
fn each_key_with_an_append_must_be_read_afterwards() {
    let shell = Shell::new();
    for (key, status, class, expected) in [
        (
            ":y",
            0,
            "sampled",
            "no read has followed 1 acknowledged write",
        ),
        (":z", 3, "blind", "for 1 key, such as"),
    ] {
        let append = |kind| format!("{{:type {kind}, :value [[:append {key} 7]], :process 1}}\n");
        shell.put("h", &[SKEW, &append(":invoke"), &append(":ok")].concat());
        let output = shell.text(&format!("{CHECK} snapshot-isolation"), status);
        assert!(output.contains(expected), "{output}");
        let gap = &shell.json(&format!("{CHECK} snapshot-isolation"), status)["gaps"][0];
        assert_eq!(gap["class"], class);
        assert!(output.contains(gap["text"].as_str().unwrap()), "{gap}");
    }
}

#[test]
fn an_append_that_the_last_read_lacks_does_not_pass_at_any_level() {
    let shell = Shell::new();
    let txn = |step: Value, is_final: bool| {
        let entry = |kind| json!({"type": kind, "value": [step], "process": 0, "final": is_final});
        format!("{}\n{}\n", entry("invoke"), entry("ok"))
    };
    let append = |element: u32| txn(json!(["append", "x", element]), false);
    let read = |list: &[u32], is_final| txn(json!(["r", "x", list]), is_final);
    let start = [append(1), append(2), read(&[1, 2], false)];
    let stale = read(&[1], false);
    for (end, weak_status, strict_status) in [
        (stale.clone(), 3, 1),
        (read(&[1], true), 1, 1),
        (stale.clone() + &read(&[1, 2], false), 0, 1),
        (read(&[1, 2], true) + &stale, 0, 1),
        (append(3), 0, 0),
    ] {
        shell.put("h", &(start.concat() + &end));
        for level in ["read-committed", "snapshot-isolation", "serializable"] {
            let output = shell.text(&format!("{CHECK} {level}"), weak_status);
            let is_missing = output.contains("the last reads lack 1 acknowledged append");
            assert_eq!(is_missing, weak_status == 3, "{output}");
        }
        shell.text(&format!("{CHECK} strict-serializable"), strict_status);
    }
}

#[test]
fn an_edn_history_can_mark_its_final_reads() {
    let shell = Shell::new();
    for (mark, status) in [("", 3), (":final true", 1)] {
        let steps = [
            ("[:append 1 1]", ""),
            ("[:r 1 [1]]", ""),
            ("[:append 1 2]", ""),
            ("[:r 1 [1]]", mark),
        ];
        let lines = steps.map(|(step, mark)| {
            ["invoke", "ok"]
                .map(|kind| {
                    format!("{{:type :{kind} :f :txn :process 0 :value [{step}] {mark}}}\n")
                })
                .concat()
        });
        shell.put("h", &lines.concat());
        shell.text(&format!("{CHECK} serializable"), status);
    }
}

#[test]
fn a_history_that_proves_nothing_does_not_pass() {
    let shell = Shell::new();
    for text in ["", &SKEW.replace("[1 3]", "[]").replace(":y [1]", ":y []")] {
        shell.put("h", text);
        let report = shell.json(&format!("{CHECK} read-committed"), 3);
        assert_eq!(report["conclusive"], false);
        assert_eq!(report["gaps"][0]["class"], "blind");
    }
}

#[test]
fn bad_input_is_refused_with_its_cause() {
    let shell = Shell::new();
    let refuses = |line: &str, expected: &str| {
        let printed = shell.sh(&format!("afterimage {line}"), 2);
        assert!(printed.contains(expected), "{expected}: {printed}");
    };
    for (old, new, expected) in [
        (":x 3]", ":x 2]", "appended to this key before"),
        ("[:r :y]", "[:w :y 1]", r#"not ["append", key, element] or"#),
        ("[:r :y]", "[:append :y]", "not an element"),
        ("[:r :y]", "[:r nil]", "not a key"),
        ("[:r :y []]", "[:r :y]", "line 5: `value`"),
        ("[:r :y []]", "[:r :z []]", "line 5: ends the operation of"),
        (
            "[[:r :x [1 3]] [:r :y [1]]]",
            "nil",
            "not an array of steps",
        ),
        ("[1 3]", "#{1 3}", "line 11: `value`"),
        (":f :txn", ":f :read", "list-append knows no `read`"),
        (":time 5", ":key 5", "each step names its key"),
        (":process 1", ":process 0", "line 2: process 0 invokes"),
        (":type :invoke", ":type :ok", "no open operation"),
    ] {
        shell.put("h", &SKEW.replacen(old, new, 1));
        refuses(&format!("{CHECK} serializable"), expected);
    }
    refuses("check h --model list-append", "needs --isolation");
    refuses(&format!("{CHECK} repeatable-read"), "snapshot-isolation");
    refuses(&format!("{CHECK} serializable --strict-cas"), "is for");
    let with_set = "check h --model set --isolation serializable";
    refuses(with_set, "--isolation is for the model list-append");
}
