//! Tests `afterimage check` on the histories of sets and queues.

use crate::shell::Shell;

/// An entry is `TYPE F VALUE`, which stands for a whole operation, `> F VALUE` for an invocation alone, or
/// `< F VALUE` for its `ok`. The type `final` is an `ok` that is marked as final.
#[track_caller]
fn check(model: &str, entries: &str, status: i32, expected: &str) {
    let mut text = String::new();
    for entry in entries.split("; ") {
        let [kind, f, value] = Vec::from_iter(entry.split(' '))[..] else {
            panic!("{entry}")
        };
        let (process, types) = match kind {
            ">" => (1, vec!["invoke"]),
            "<" => (1, vec!["ok"]),
            "final" => (0, vec!["invoke", "ok"]),
            _ => (0, vec!["invoke", kind]),
        };
        let rest = format!(r#""f":"{f}","value":{value},"final":{}"#, kind == "final");
        text.extend(
            types
                .iter()
                .map(|it| format!("{{\"process\":{process},\"type\":\"{it}\",{rest}}}\n")),
        );
    }
    let shell = Shell::new();
    shell.put("h", &text);
    let printed = shell.sh(&format!("afterimage check h --model {model}"), status);
    assert!(printed.contains(expected), "{entries}: {printed}");
}

#[test]
fn a_set_keeps_what_it_has_acknowledged() {
    let set = |entries, status, expected| check("set", entries, status, expected);
    set(
        "ok add 1; info add 2; info add 3; fail add 4; ok read [1.0,3]",
        0,
        "",
    );
    set("ok add 1; ok add 2; ok read [1]", 1, "element: 2");
    set("ok add 1; ok read []; ok read [1]", 0, "");
    set("ok add 1; ok read [1]; ok read []", 1, "lacks");
    set(
        "ok add 1; final read []; final read [1]; ok read [1]",
        1,
        "lacks",
    );
    set("ok add 1; ok read [1,2]", 1, "nobody had added");
    set("ok read [1]; ok add 1; ok read [1]", 1, "nobody had added");
    set("fail add 1; ok read [1]", 1, "whose add failed");
    set("fail add 1; ok add 1; ok read [1]", 0, "");
    set("> read null; ok add 1; < read []", 3, "no successful read");
    set("ok add 1; fail read null", 3, "no successful read");
    set("info add 1; ok read []", 3, "no element was acknowledged");
    set("ok add 1; ok add 1", 2, "line 3: `value` is 1, not a new");
    set("ok add 1; ok read 1", 2, "an array");
    set(
        "ok add 90071992547409930; ok read [90071992547409931]",
        1,
        "931",
    );
}

#[test]
fn a_set_keeps_what_a_client_has_read() {
    let set = |reads, status| {
        let expected = ["", "previously read element: 2"][status as usize];
        check(
            "set",
            &format!("ok add 1; info add 2; {reads}"),
            status,
            expected,
        );
    };
    set("ok read [1,2]; final read [1]", 1);
    set("ok read [1,2]; ok read [1]", 1);
    set("final read [1]; ok read [1,2]", 0);
    set("> read null; final read [1]; < read [1,2]", 0);
    // The add may be on its way from one copy to the other.
    set("final read [1,2]; final read [1]", 0);
}

#[test]
fn a_queue_delivers_what_it_has_acknowledged() {
    let queue = |rest, status| {
        check(
            "queue",
            &format!("ok enqueue 1; ok enqueue 2; {rest}"),
            status,
            "",
        );
    };
    queue("ok dequeue 2; ok dequeue null; ok drain [1]", 0);
    queue("ok dequeue 2; ok drain [2,1]", 0);
    queue("ok dequeue 2; ok drain []", 1);
    queue("ok dequeue 3; ok drain [1,2]", 1);
    queue("info dequeue null; ok drain [2]", 3);
    queue("> dequeue null; ok drain [2]", 3);
    queue("info dequeue null; ok drain [1,2]", 0);
    queue("fail dequeue null; ok drain [2]", 1);
    queue("info dequeue null; ok drain []", 1);
    queue("info drain null; ok drain []", 3);
    queue("fail drain null; ok drain []", 1);
    queue("ok dequeue 1", 3);
}

#[test]
fn a_set_of_jepsen_is_read() {
    let shell = Shell::new();
    let entries = [
        "0 :type :invoke :f :add :value 1",
        "0 :type :ok :f :add",
        ":nemesis :type :info :f :start",
        "0 :type :invoke :f :read",
        "0 :type :ok :f :read :value #{1 2}",
    ];
    shell.put(
        "h",
        &entries.map(|it| format!("{{:process {it}}}\n")).concat(),
    );
    assert_eq!(
        shell.json("check h --model set", 1)["unexpected"],
        serde_json::json!([[5, "2"]])
    );
}

#[test]
fn each_key_is_a_collection_of_its_own() {
    let set = |rest: &str, status, expected| {
        let entries = format!("ok add [7,1]; ok add [8,1]; ok read [7,[1]]; {rest}");
        check("set", &entries, status, expected);
    };
    set("ok read [8,[1]]", 0, "no element is lost");
    set("ok read [8,[1]]; info add [9,1]", 0, "no element is lost");
    set("> read [8,null]; < read [1]", 0, "no element is lost");
    set("ok read [8,[]]", 1, "in key 8, the final read lacks");
    set("ok read [9,[1]]", 1, "in key 9, reads returned");
    set("ok read [7,[]]", 1, "in key 7, the final read lacks");
    set("fail read [8,null]", 3, "in key 8, no successful read");
    set("> read [8,null]; < read [7,[1]]", 2, "another `key`");
    set("ok add 2", 2, "`key` is missing");
    check("set", "ok add 1; ok add [7,2]", 2, "`key` is 7, not absent");
    let queue = "ok enqueue [7,1]; ok enqueue [8,2]; > dequeue [7,null]; < dequeue [7,1]";
    let drained = |rest| format!("{queue}; ok drain [7,[]]; {rest}");
    check("queue", &drained("ok drain [8,[2]]"), 0, "");
    let elsewhere = drained("info dequeue [7,null]; ok drain [8,[]]");
    check("queue", &elsewhere, 1, "in key 8");
}

#[test]
fn a_key_may_be_a_field() {
    let shell = Shell::new();
    let entries = [
        ":type :invoke :f :add :key 7 :value 1",
        ":type :ok :f :add",
        ":type :invoke :f :read :key 7",
        ":type :ok :f :read :key 7 :value #{1}",
        ":type :invoke :f :read :value [8 nil]",
        ":type :ok :f :read :value [8 #{1}]",
    ];
    let lines = entries.map(|entry| format!("{{:process 0 {entry}}}\n"));
    shell.put("h", &lines[..4].concat());
    shell.text("check h --model set", 0);
    shell.put("h", &lines.concat());
    assert_eq!(shell.json("check h --model set", 1)["key"], "8");
}
