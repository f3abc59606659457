//! Each check and each exemption, with hand-written plans.

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use super::{CUT, KILL, REPLAY, cluster_file, toy};

const CAUSE: &str = "Unsynced writes were lost";

#[test]
fn an_acknowledgement_before_its_sync_fails_in_each_model() {
    let shell = require!(toy());
    for (model, verdict) in [
        ("register", "fail(linearizable)"),
        ("set", "fail(elements-kept)"),
        ("queue", "fail(elements-kept)"),
    ] {
        for (bug, status, expected) in [
            ("", 0, &[": pass"][..]),
            ("late-sync", 1, &[verdict, CAUSE]),
        ] {
            shell.put_cluster(&cluster_file(model, 1, bug), CUT);
            shell.prints(&format!("{REPLAY} --history h.jsonl"), status, expected);
            shell.text(&format!("check h.jsonl --model {model}"), status);
        }
    }
    shell.replays(
        &cluster_file("set", 1, "late-sync"),
        &CUT.replace("crash any keep=none", "kill any"),
        0,
        &[],
    );
}

#[test]
fn a_plan_can_aim_at_a_reply_whose_sender_has_not_synced() {
    let shell = require!(toy());
    let steps = CUT.replace("commits", "sends:reply-unsynced within=500");
    shell.replays(&cluster_file("set", 1, "late-sync"), &steps, 1, &[]);
    shell.replays(
        &cluster_file("set", 1, ""),
        &steps,
        3,
        &["s1 had no effect"],
    );
    shell.replays(
        &cluster_file("set", 1, "late-sync"),
        &CUT.replace("commits", "sends:reply"),
        1,
        &[],
    );
}

#[test]
fn a_loss_in_a_partition_is_not_blamed_on_a_power_cut() {
    let shell = require!(toy());
    let steps = "s1 @200 partition leader for=500\ns2 @750 crash n1 op=sync keep=none down=20";
    shell.replays(&cluster_file("set", 2, ""), steps, 0, &[]);
    let expected = [
        "cuts n1 off",
        "Lost: what was written",
        "No cause was identified",
    ];
    let text = shell.replays(
        &cluster_file("set", 2, "ignores-backup"),
        steps,
        1,
        &expected,
    );
    assert!(!text.contains(CAUSE), "{text}");
}

#[test]
fn an_element_that_nobody_added_is_a_failure() {
    require!(toy()).replays(
        &cluster_file("set", 1, "invents"),
        KILL,
        1,
        &["fail(elements-added)", "99999"],
    );
}

#[test]
fn only_the_process_that_has_met_an_error_may_exit() {
    let shell = require!(toy());
    let file = |bug| cluster_file("register", 1, bug);
    let fail = "s1 @100 fail n1 op=sync";
    for steps in [fail, "s1 @100 kill n1 down=10\ns2 @100 full n1 for=500"] {
        shell.put_cluster(&file(""), steps);
        shell.prints(&format!("{REPLAY} --trace"), 0, &["died exit status: 7"]);
    }
    shell.replays(&file("checks-space"), "s1 @100 full n1 for=800", 0, &[]);
    for steps in [fail, CUT] {
        shell.replays(
            &file("no-restart"),
            steps,
            1,
            &["fail(node-restarts)", "n1 | fatal: cannot open the log"],
        );
    }
    let long = format!("{fail}\ns2 @900 await n1 until=dies");
    shell.replays(
        &file("exits"),
        &long,
        1,
        &["fail(node-stays-up)", "n1 | fatal: too many numbers"],
    );
}

#[test]
fn a_node_must_survive_its_start_although_the_clients_are_served_without_it() {
    let shell = require!(toy());
    let second = "[[node]]\ncommand = 'test -e /data/log && sleep 3 && exit 9; exec ./toy server'\nenv.BUG = ''\n";
    let file = cluster_file("register", 1, "ignores-backup")
        .replace("\"server\"", "'server', '10.0.0.2'")
        + second;
    shell.replays(
        &file,
        "s1 @900 kill n2",
        1,
        &["n2 does not start again (exit status: 9)"],
    );
}

#[test]
fn a_cluster_must_serve_again_unless_the_clients_are_wrong() {
    let shell = require!(toy());
    shell.replays(
        &cluster_file("set", 1, "hangs"),
        KILL,
        1,
        &["fail(serves-again)", "no write of c1"],
    );
    for (model, bug, expected) in [
        ("register", "never-reads", "no read has succeeded"),
        ("set", "bad-final", "final | fatal: a typo"),
        ("set", "idle-final", "without a successful read"),
    ] {
        shell.replays(
            &cluster_file(model, 1, bug),
            KILL,
            3,
            &["even without faults", expected],
        );
    }
}

#[test]
fn a_wrong_setup_is_neither_a_pass_nor_a_failure() {
    let shell = require!(toy());
    let file = |bug| cluster_file("register", 1, bug);
    let silent =
        "[[node]]\ncommand = 'echo {name} {id} {address} {nodes} {data} {x}; exec sleep 999'\n";
    for (file, expected) in [
        (file("no-start"), "n1 does not start (exit status: 7)"),
        (
            file("").replace("[[node]]\n", &format!("{silent}[[node]]\n")),
            "no operation has succeeded within 2000 ms",
        ),
        (
            file("") + silent,
            "never sent any data n2 | n2 2 10.0.0.2 n1,n2 /data {x}",
        ),
        (
            file("").replace("[[node]]", "[[node]]\ndata = '/proc/x'"),
            "n1 can't be simulated: /proc/x",
        ),
        (file("chatter"), "c1 has printed a bad history"),
        (file("late-invoke"), "print and flush the invocation before"),
    ] {
        shell.put("toy.toml", &format!("faults = ['clock']\n{file}"));
        shell.prints(
            "cluster toy.toml --jobs 1",
            3,
            &[expected, "0 passed, 0 failed", "39 of 40 seeds not run"],
        );
    }
    shell.replays(
        &cluster_file("set", 1, "gives-up"),
        "s1 @300 kill n1",
        3,
        &["c1 has ended", "c1 | fatal: no answer"],
    );
}

#[test]
fn each_fault_reaches_the_programs_or_is_refused() {
    let shell = require!(toy());
    let file =
        cluster_file("set", 2, "") + "[leader]\ncommand = 'echo 10.0.0.2:7000; exec sleep 999'";
    for (steps, has_unknown) in [
        ("jump n1", false),
        ("pause leader for=800", true),
        ("slow n2 factor=90 for=300", true),
        ("slow n2 factor=1000000 for=800", true),
        ("slow n2 factor=1000000 for=900000", true),
        ("slow n2 factor=1000000 for=900000\ns2 @200 mend 1", false),
        ("hold n1 for=800", true),
        ("await n1 until=receives:request\ns2 @100 reset n1", true),
    ] {
        shell.put_cluster(&file, &format!("s1 @100 {steps}"));
        let trace = shell.prints(&format!("{REPLAY} --trace --history h"), 0, &[]);
        assert_eq!(shell.read("h").contains("info"), has_unknown, "{steps}");
        assert_eq!(trace.contains("n2: stands still"), steps.contains("leader"));
    }
    shell.replays(
        &file,
        &format!("{KILL}\ns2 unreadable n1"),
        3,
        &["skipped: it has no meaning for programs"],
    );
    shell.replays(
        &file,
        "workload clients=9",
        2,
        &["`clients=9` has no meaning"],
    );
}

#[test]
fn a_jump_of_the_clock_wakes_an_idle_node_that_waits_for_a_date() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "") + "[[node]]\ncommand = ['./toy', 'alarm']";
    for (by_ms, expected) in [(61_000, "n2 | awake"), (1000, "n2 has logged nothing")] {
        let jump = format!("s1 @100 jump n2 by={by_ms}");
        shell.replays(&file, &jump, 3, &[expected]);
    }
}

#[test]
fn the_events_have_the_logs_as_text_and_in_order() {
    let shell = require!(toy());
    shell.put_cluster(&cluster_file("register", 2, "late-sync"), CUT);
    let text = shell.prints(
        &format!("{REPLAY} --trace --events e"),
        1,
        &["n1 log recovered 0 numbers <b>"],
    );
    assert!(!text.contains('\x1b') && !text.contains(" ack"), "{text}");
    let lines: Vec<Value> = shell
        .read("e")
        .lines()
        .map(|it| it.parse().unwrap())
        .collect();
    let (run, events) = (&lines[0]["run"], &lines[1..]);
    assert!(events.is_sorted_by_key(|it| it["t"].as_u64()));
    let event = |number: &Value| &events[number.as_u64().unwrap() as usize];
    let story = Vec::from_iter(
        run["story"]
            .as_array()
            .unwrap()
            .iter()
            .map(|note| &event(&note["i"])["k"]),
    );
    assert_eq!(story[story.len() - 3..], ["reply", "crash", "reply"]);
    for (field, kind) in [("msg", "send"), ("ask", "invoke"), ("ans", "reply")] {
        let linked = Vec::from_iter(events.iter().filter_map(|it| it.get(field)));
        assert!(
            !linked.is_empty() && linked.iter().all(|it| event(it)["k"] == kind),
            "{field}"
        );
    }
    // A run ends soon after its failure, so the failure must come late.
    let long = shell.read("a.plan").replace("=1000", "=6000");
    shell.put("a.plan", &long.replace("@", "@5"));
    let text = shell.sh(
        &format!("AFTERIMAGE_RUN_MEMORY_MIB=1 afterimage {REPLAY} --html page"),
        1,
    );
    assert!(
        text.contains("are left out") && text.contains("The power of n1 is cut"),
        "{text}"
    );
}

#[test]
fn a_loss_outranks_a_cluster_that_takes_no_writes() {
    require!(toy()).replays(
        &cluster_file("set", 1, "wipes"),
        KILL,
        1,
        &["fail(elements-kept)"],
    );
}

#[test]
fn a_run_that_ends_early_is_judged_only_by_what_is_certain() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "") + "[[client]]\ncommand = 'sleep 1; cat lines'";
    let entry = r#"{"process":0,"type":"invoke","f":"read","value":[X]}"#;
    for (seen, rest, status, expected) in [
        ("", "", 3, "c2 has ended"),
        ("999", "", 1, "fail(elements-added)"),
        ("999", "oops\n", 3, "a bad history"),
    ] {
        let lines = format!("{entry}\n{}\n{rest}", entry.replace("invoke", "ok"));
        shell.put("lines", &lines.replace('X', seen));
        shell.replays(&file, KILL, status, &[expected]);
    }
}

#[test]
fn half_a_line_of_a_killed_client_is_no_bad_history() {
    let shell = require!(toy());
    shell.put_cluster(
        &cluster_file("set", 1, "half-line"),
        "s1 @900 kill n1 down=10",
    );
    shell.prints(&format!("{REPLAY} --trace"), 0, &["c1 log {"]);
}

#[test]
fn a_run_waits_a_while_for_the_written_keys_to_be_read() {
    let shell = require!(toy());
    for (bug, status, expected) in [
        ("rereads", 1, "key \"1\": cannot be ordered"),
        ("moves-on", 3, "written keys were not read"),
    ] {
        shell.replays(&cluster_file("register", 1, bug), KILL, status, &[expected]);
    }
    assert!(!super::has_gap(&shell.replays(
        &cluster_file("register", 1, ""),
        KILL,
        0,
        &[]
    )));
}

#[test]
fn a_torn_write_is_told_from_a_lost_write() {
    let steps = "s1 @150 crash n1 op=sync nth=1 point=mid keep=none down=20\n\
                 s2 @150 crash n1 during=recovery op=sync nth=2 point=mid keep=6# down=20";
    let expected = [
        "keep all of them, or none. 1 ",
        "! 2 ",
        "is torn: its new length",
    ];
    require!(toy()).replays(&cluster_file("set", 1, "no-zeros"), steps, 1, &expected);
}

#[test]
fn an_error_excuses_neither_a_late_exit_nor_a_segmentation_fault() {
    let shell = require!(toy());
    for (bug, more, status) in [
        ("aborts", "", 0),
        ("segfaults", "", 1),
        ("', FOR = '9", "", 0),
        ("', FOR = '11", "", 1),
        (
            "', FOR = '11",
            "s2 @500 pause n1 for=12000\ns3 @500 await n1 until=dies within=13000",
            0,
        ),
    ] {
        let file = cluster_file("set", 1, bug).replace("'5s'", "'20s'");
        let text = shell.replays(
            &file,
            &format!("s1 @100 fail n1 op=sync\n{more}"),
            status,
            &[],
        );
        assert_eq!(text.contains("fail(node-stays-up)"), status == 1, "{text}");
        assert!(!text.contains("then stops"), "{text}");
    }
}

#[test]
fn a_node_has_time_to_shut_down_after_its_disk_was_full() {
    let shell = require!(toy());
    for (seconds, status, expected) in [(9, 0, ": pass"), (11, 1, "fail(node-stays-up)")] {
        let file = cluster_file("set", 1, &format!("checks-space', FOR = '{seconds}"));
        let steps = "s1 @100 full n1 for=300";
        shell.replays(&file.replace("'5s'", "'20s'"), steps, status, &[expected]);
    }
}

#[test]
fn a_full_disk_of_long_ago_gets_no_credit_for_an_exit() {
    let shell = require!(toy());
    let steps = "s1 @100 full n1 bytes=1000000 for=100\ns2 @11000 fail n1 op=sync";
    shell.put_cluster(&cluster_file("register", 1, ""), steps);
    let plan = shell.read("a.plan");
    shell.put("a.plan", &plan.replace("ms=1000", "ms=11500"));
    let expected = ["died exit status: 7", "s1 had no effect"];
    shell.prints(&format!("{REPLAY} --trace"), 3, &expected);
}

#[test]
fn a_restarted_node_may_stay_silent_only_if_nobody_asks_it() {
    let shell = require!(toy());
    let asked =
        cluster_file("register", 1, "ignores-backup").replace("\"server\"", "'server', '10.0.0.2'");
    let asked_once = cluster_file("register", 1, "")
        + "[leader]\ncommand = 'sleep 0.2; BUG= ./toy final read 10.0.0.2; sleep 999'\n";
    for (file, seconds, status, expected) in [
        (&asked, 11, 0, ": pass"),
        (&asked, 99, 1, "n2 has sent no data since its restart"),
        (&asked_once, 99, 0, "a node has sent nothing"),
    ] {
        let second = format!(
            "[[node]]\ncommand = 'test -e /data/log && sleep {seconds}; BUG= ./toy server'\nserves = 'never'"
        );
        shell.replays(
            &(file.replace("'5s'", "'12s'") + &second),
            "s1 @900 kill n2",
            status,
            &[expected],
        );
    }
}

#[test]
fn a_loss_that_a_dequeue_may_explain_is_a_blind_gap() {
    let shell = require!(toy());
    shell.put(
        "lines",
        "{\"process\":1,\"type\":\"invoke\",\"f\":\"dequeue\"}\n",
    );
    for bug in ["", "late-sync"] {
        let file = cluster_file("queue", 1, bug).replace(
            r#"["./toy", "client", "enqueue"]"#,
            "'cat lines; ./toy client enqueue'",
        );
        let status = if bug.is_empty() { 0 } else { 3 };
        let text = shell.replays(&file, CUT, status, &[]);
        assert_eq!(text.contains("may hide a loss"), !bug.is_empty(), "{text}");
    }
}

#[test]
fn a_reset_without_a_connection_has_no_effect() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "");
    // The client closes its connection, and sleeps for 100 ms after each answer.
    shell.replays(&file, "s1 @50 reset n1", 3, &["n1 has no connection"]);
    let in_a_request = "s1 @50 await n1 until=receives:request\ns2 @50 reset n1";
    shell.replays(&file, in_a_request, 0, &[]);
}

#[test]
fn the_kind_data_includes_what_is_sent_before_a_sync() {
    let shell = require!(toy());
    // With this bug, all data between the nodes is `data-unsynced`.
    let file = cluster_file("set", 2, "late-sync");
    for step in [
        "lose n1 kind=data for=300",
        "hold n1 kind=data for=300",
        "await n1 until=sends:data within=500\ns2 @100 jump any",
        "await n2 until=receives:data within=500\ns2 @100 jump any",
    ] {
        let text = shell.replays(&file, &format!("s1 @100 {step}"), 0, &[]);
        assert!(!text.contains("no effect"), "{text}");
    }
}

#[test]
fn a_retransmission_for_a_dead_process_does_not_show_that_its_successor_is_up() {
    let shell = require!(toy());
    let steps = "s1 @100 lose n1 kind=data for=150\ns2 @200 kill n1 down=1\n\
        s3 @202 pause n1 for=600\ns4 @202 await n1 until=up within=500";
    shell.put_cluster(&cluster_file("set", 2, ""), steps);
    let idle = "s4 had no effect: skipped: timed out waiting for n1";
    let trace = shell.prints(&format!("{REPLAY} --trace"), 3, &[idle]);
    let (_, waiting) = trace.split_once("s4 n1: awaited").unwrap();
    let (waiting, _) = waiting.split_once("timed out").unwrap();
    assert!(waiting.contains("send       n2 data"), "{waiting}");
}

#[test]
fn an_undecided_history_is_no_pass() {
    let shell = require!(toy());
    // The last two swaps can't happen, which shows only after all orders of the others.
    let pairs = (0..36).map(|n| [n / 6, n % 6]).filter(|[a, b]| a != b);
    let pairs = Vec::from_iter(pairs.chain([[8, 9], [9, 8]]));
    for kind in ["invoke", "ok"] {
        let entry = |process: usize, f: &str, value: Value| {
            json!({"process": process, "type": kind, "f": f, "key": 3, "value": value}).to_string()
                + "\n"
        };
        let swaps = (2..)
            .zip(&pairs)
            .map(|(n, pair)| entry(n, "cas", json!(pair)));
        shell.put(
            kind,
            &(entry(1, "write", json!(0)) + &String::from_iter(swaps)),
        );
    }
    let file = cluster_file("register", 1, "moves-on").replace(
        r#"["./toy", "client", "write"]"#,
        "'(cat invoke; sleep 1; cat ok) & ./toy client write'",
    );
    shell.replays(&file, KILL, 3, &["linearizability is undecided"]);
}

#[test]
fn a_node_may_exit_on_a_short_write_and_must_not_ignore_it() {
    let shell = require!(toy());
    let steps = "s1 @300 fail n1 op=write nth=1 fault=short\ns2 @900 kill n1 down=50";
    shell.replays(&cluster_file("set", 1, ""), steps, 0, &[]);
    let ignoring = cluster_file("set", 1, "ignores-short");
    let text = shell.replays(&ignoring, steps, 1, &["fail(elements-"]);
    assert!(!text.contains("according to the file"), "{text}");
    shell.put(
        "toy.toml",
        &format!("faults = ['io-error', 'kill']\n{ignoring}"),
    );
    let line = "cluster toy.toml --seeds 40 --jobs 1 --no-shrink";
    shell.prints(line, 1, &["elements-"]);
}
