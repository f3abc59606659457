//! What the simulator learns from a program's behaviour, to aim faults and operations.

use afterimage_prerequisites::{program, require};
use serde_json::Value;

use super::{REPLAY, cluster_file, toy};

#[test]
fn the_leader_is_not_a_node_that_only_passes_writes_on() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "").replace(r#""add""#, "'add', '10.0.0.2'")
        + "[[node]]\ncommand = 'BUG= exec ./toy proxy 10.0.0.1'\n";
    let steps = "s1 @100 await n2 until=commits nth=8\ns2 @100 kill leader down=50";
    shell.put_cluster(&file, steps);
    shell.prints(&format!("{REPLAY} --trace"), 0, &["s2 n1: killed"]);
}

#[test]
fn a_paused_node_mostly_gets_its_request_just_before_it_goes_on() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put("adapter.py", include_str!("adapter.py"));
    let file = "version = 1\nmodel = 'set'\nrecovery_limit = '2s'\n\
                [[node]]\ncommand = 'BUG= exec ./toy server'\n[workload]\ntimeout = '300ms'\n\
                [[adapter]]\ncount = 1\ncommand = 'BUG= exec /usr/bin/python3 -S adapter.py'\n";
    let pause = |id| format!("s{id}1 await any until=commits\ns{id}2 pause n1 for=1000\n");
    let steps = String::from_iter((1..=8).map(pause));
    // The last pause outlasts the faults, and must not hold up the final read.
    shell.put_cluster(
        file,
        &(steps + "s98 await any until=commits\ns99 pause n1 for=60000"),
    );
    // That pause may find nothing to delay, which makes a hand-written plan vacuous.
    let report = shell.script(&format!("afterimage {REPLAY} --history h"));
    let text = String::from_utf8_lossy(&report.stdout);
    assert!(text.contains("served") && !text.contains("fail("), "{text}");
    let timeouts = shell.read("h").matches(r#""type":"info""#).count();
    assert!((1..12).contains(&timeouts), "{timeouts}");
}

#[test]
fn the_adapter_of_a_node_that_is_cut_off_only_reads_in_some_outages() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put("store.py", include_str!("any_model.py"));
    let store = "command = ['/usr/bin/python3', '-S', 'store.py'";
    let file = format!(
        "version = 1\nmodel = 'register'\n[[node]]\n{store}, 'server']\n\
         [[node]]\ncommand = 'BUG= exec ./toy server 10.0.0.1'\nserves = 'never'\n\
         [ready]\ncommand = 'BUG= ./toy final read 10.0.0.2'\n\
         [[adapter]]\ncount = 1\n{store}, 'adapter']\n[workload]\npause = '10ms'\n"
    );
    let outage = |id| format!("s{id} @{} partition n1 for=400\n", id * 500);
    shell.put_cluster(&file, &String::from_iter((1..=8).map(outage)));
    shell.put(
        "a.plan",
        &shell.read("a.plan").replace("ms=1000", "ms=4500"),
    );
    // No packet crosses the partitions, which makes a hand-written plan vacuous.
    shell.prints(&format!("{REPLAY} --events e"), 3, &[]);
    let events = shell.read("e");
    let events = Vec::from_iter(events.lines().map(|line| line.parse::<Value>().unwrap()));
    let has_write = |step: &Value| {
        let from_us = step["t"].as_u64().unwrap() + 1;
        let is_during = |event: &&Value| {
            (from_us..from_us + 390_000).contains(&event["t"].as_u64().unwrap_or(0))
        };
        let mut invocations = events
            .iter()
            .filter(is_during)
            .filter(|event| event["k"] == "invoke");
        assert!(invocations.clone().count() > 10);
        invocations.any(|event| !event["text"].as_str().unwrap().starts_with("read"))
    };
    let steps = (1..=8).map(|id| {
        events
            .iter()
            .find(|event| event["k"] == "step" && event["id"] == id)
    });
    let with_writes = steps
        .map(Option::unwrap)
        .filter(|step| has_write(step))
        .count();
    assert!((1..8).contains(&with_writes), "{with_writes}");
}

#[test]
fn the_power_is_cut_only_at_a_write_that_no_majority_has_synced() {
    let shell = require!(toy());
    let steps = "s1 @100 crash_on_ack down=50\ns2 @900 kill n1 down=20";
    let file = |bug| cluster_file("set", 1, bug);
    let idle = "s1 had no effect: no write was acknowledged before a majority had synced";
    shell.replays(&file(""), steps, 0, &[idle]);
    let story = "only 0 of 1 nodes seem to have synced it";
    shell.replays(
        &file("late-sync"),
        steps,
        1,
        &["fail(elements-kept)", story],
    );
}

#[test]
fn after_an_early_acknowledgement_the_nodes_without_the_write_go_on_alone() {
    let shell = require!(toy());
    // The first node acknowledges writes that its backup has not got, and loses none of them.
    let file = cluster_file("set", 2, "ignores-backup")
        .replace(r#""read", "10.0.0.2""#, "'read', '10.0.0.1'");
    let steps = "s1 @100 crash_on_ack down=2000\ns2 @200 partition n2 for=9000\n\
                 s3 @900 crash_on_ack\ns4 @900 kill n2 down=20";
    shell.put_cluster(&file, steps);
    let trace = shell.prints(&format!("{REPLAY} --trace"), 0, &["on 1 of 2 nodes"]);
    let (_, later) = trace.split_once("on 1 of 2 nodes").unwrap();
    let words = Vec::from_iter(later.split_whitespace()).join(" ");
    let at = |part| words.find(part).unwrap_or_else(|| panic!("no `{part}`"));
    let order = [
        "n2 boot",
        "n1 boot",
        "n2 receive n1",
        "s3 skip: a run has only one",
    ]
    .map(at);
    assert!(order.is_sorted(), "{later}");
}

#[test]
fn adapters_rush_while_the_plan_waits_for_many_writes() {
    let shell = require!(toy());
    require!(program("/usr/bin/python3"));
    shell.put("adapter.py", include_str!("adapter.py"));
    let file = "version = 1\nmodel = 'set'\n[[node]]\ncommand = 'BUG= exec ./toy server'\n\
                [[adapter]]\ncount = 1\ncommand = 'BUG= exec /usr/bin/python3 -S adapter.py'\n";
    // At the usual pace, a write comes about every 100 ms.
    for (nth, within, status) in [(100, 5000, 0), (8, 300, 3)] {
        let steps =
            format!("s1 @0 await any until=commits nth={nth} within={within}\ns2 @0 kill n1");
        shell.replays(file, &steps, status, &[]);
    }
}
