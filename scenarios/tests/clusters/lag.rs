//! Copies that may lag behind each other, and replicas that are late to serve.

use afterimage_prerequisites::{program, require};

use super::{KILL, REPLAY, cluster_file, toy};

/// One adapter asks both nodes, so a final read at a random node could miss a copy.
fn lagging(key: &str, mode: &str) -> String {
    let command = |role| format!("command = 'exec /usr/bin/python3 -S set.py {role}'\n");
    let (node, adapter) = (format!("[[node]]\n{}", command(mode)), command("adapter"));
    format!("version = 1\nmodel = 'set'\n{key}\n{node}{node}[[adapter]]\ncount = 1\n{adapter}")
}

#[test]
fn copies_get_their_limit_to_agree_and_no_more() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put("set.py", include_str!("lagging_set.py"));
    let (long, short) = ("lag_limit = '1h'", "lag_limit = '3s'");
    // The run ends as soon as the copies agree.
    shell.put_cluster(&lagging(long, "late"), "");
    let report = shell.json(REPLAY, 0);
    assert!(report["simulated_s"].as_f64().unwrap() < 15.0, "{report}");
    let differ = ["fail(copies-agree)", "do not come to agree"];
    shell.replays(&lagging(short, "late"), "", 1, &differ);
    shell.replays(&lagging("lag_limit = '12s'", "never"), "", 1, &differ);
    let gone = [
        "fail(elements-kept)",
        "An acknowledged write is gone",
        "lacks 1 acknowledged element: 3",
    ];
    shell.replays(&lagging("lag_limit = '12s'", "drops"), "", 1, &gone);

    let unlimited = lagging("", "late").replace("count = 1", "count = 2");
    let stale = ["fail(elements-kept)", "A stale read", "set lag_limit"];
    shell.replays(&unlimited, "", 1, &stale);
}

#[test]
fn a_final_program_waits_for_the_whole_limit() {
    let shell = require!(toy());
    let limited = |model| format!("lag_limit = '30s'\n{}", cluster_file(model, 1, ""));
    shell.put_cluster(&limited("set"), "");
    let report = shell.json(REPLAY, 0);
    assert!(report["simulated_s"].as_f64().unwrap() > 30.0, "{report}");
    // Copies get their time also if the cluster does not serve again.
    let broken = limited("set").replace("BUG = ''", "BUG = 'wipes'");
    shell.put_cluster(&broken, KILL);
    let report = shell.json(REPLAY, 1);
    assert!(report["simulated_s"].as_f64().unwrap() > 35.0, "{report}");
    shell.put_cluster(&limited("queue"), "");
    shell.refuses(REPLAY, "line 1: `lag_limit` needs the model set");
}

#[test]
fn a_node_that_fails_its_old_keys_is_asked_for_them_again() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put("node.py", include_str!("forgetful.py"));
    let command = |role| format!("command = 'exec /usr/bin/python3 -S node.py {role}'\n");
    let file = |mode| {
        let nodes = format!("[[node]]\n{}[[node]]\n{}", command("store"), command(mode));
        let adapters = format!(
            "[[adapter]]\n{}[workload]\npause = '20ms'",
            command("adapter")
        );
        format!("version = 1\nmodel = 'register'\nrecovery_limit = '8s'\n{nodes}{adapters}")
    };
    let restart = "s1 @999 kill n2";
    let text = shell.replays(&file("late"), restart, 0, &[]);
    assert!(!text.contains("older key"), "{text}");
    let lack = "no read of an older key through n2 has succeeded";
    shell.replays(&file("never"), restart, 1, &[lack]);
}
