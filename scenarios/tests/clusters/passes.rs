//! What a pass means: the cluster was ready, each node has served, and each run has come to an end.

use afterimage_prerequisites::require;

use super::{KILL, REPLAY, cluster_file, toy};

/// The client asks n1 and n2 in turn, and n2 passes each request on to n1.
fn with_proxy(bug: &str, keys: &str) -> String {
    cluster_file("set", 1, "").replace(r#""add""#, "'add', '10.0.0.2'")
        + &format!("[[node]]\ncommand = 'BUG={bug} exec ./toy proxy 10.0.0.1'\n{keys}")
}

#[test]
fn each_node_must_serve_again() {
    let shell = require!(toy());
    let kill = "s1 @950 kill n2 down=10";
    let text = shell.replays(&with_proxy("", ""), kill, 0, &["served n1 ", ", n2 "]);
    assert!(!super::has_gap(&text), "{text}");
    let expected = ["fail(serves-again)", "no write through n2 has succeeded"];
    shell.replays(&with_proxy("serves-once", ""), kill, 1, &expected);
    let exempt = with_proxy("serves-once", "serves = 'as-leader'");
    assert!(!super::has_gap(&shell.replays(&exempt, kill, 0, &[])));
    // So early, n2 may have been a leader that n1 has replaced.
    let early = "s1 @150 kill n2 down=10";
    let gap = "blind n2 has served no read since the faults";
    shell.replays(&with_proxy("serves-once", ""), early, 3, &[gap]);
}

#[test]
fn a_node_that_stops_serving_without_a_fault_is_no_mistake_of_the_setup() {
    let shell = require!(toy());
    let file = with_proxy("wears-out", "");
    let expected = ["fail(serves-again)", "no write through n2 has succeeded"];
    for steps in ["s1 @950 kill n2 down=900", ""] {
        shell.put_cluster(&file, steps);
        shell.sh("sed -i s/duration_ms=1000/duration_ms=2000/ a.plan", 0);
        shell.prints(REPLAY, 1, &expected);
    }
}

#[test]
fn a_node_at_which_an_operation_hangs_does_not_serve() {
    let shell = require!(toy());
    // The second process of the client gets on, so only the check of each node can see the first hang.
    let plain = r#"["./toy", "client", 'add', '10.0.0.2']"#;
    let both = "'BUG=patient ./toy client add 10.0.0.2 & sleep 2; BUG=later ./toy client add'";
    let file = |bug| with_proxy(bug, "").replace(plain, both);
    let kill = "s1 @950 kill n2 down=10";
    shell.replays(&file(""), kill, 0, &[]);
    let expected = ["fail(serves-again)", "no write through n2 has succeeded"];
    shell.replays(&file("holds-later"), kill, 1, &expected);
}

#[test]
fn a_node_that_never_serves_is_a_blind_gap_unless_the_file_says_so() {
    let shell = require!(toy());
    for (keys, status) in [("", 3), ("serves = 'never'", 0)] {
        let file = format!("faults = ['clock']\n{}", with_proxy("never-serves", keys));
        shell.put("toy.toml", &file);
        let text = shell.prints("cluster toy.toml --seeds 1 --json r", status, &[", n2 0"]);
        assert_eq!(text.contains("n2 has never served"), status == 3, "{text}");
        let report: serde_json::Value = shell.read("r").parse().unwrap();
        assert_eq!(report["programs"]["served"]["n1"], report["client_ops"]);
    }
}

#[test]
fn the_faults_wait_until_the_cluster_is_ready() {
    let shell = require!(toy());
    // The tenth number is written after more than a second.
    let ready = "[ready]\ncommand = 'BUG= ./toy final read 10.0.0.1 | grep -q ,10,'";
    for (more, is_ready) in [("", false), (ready, true)] {
        let file = cluster_file("set", 1, "").replace("'2s'", "'4s'") + more;
        shell.put_cluster(&file, KILL);
        let trace = shell.prints(&format!("{REPLAY} --trace"), 0, &[]);
        let (before, _) = trace.split_once("killed").unwrap();
        assert_eq!(before.contains("add null 10"), is_ready, "{trace}");
    }
    let never = cluster_file("set", 1, "") + "[ready]\ncommand = 'echo not yet; false'";
    let expected = [
        "[ready] has not succeeded within 2000 ms",
        "ready | not yet",
    ];
    shell.replays(&never, KILL, 3, &expected);
}

#[test]
fn a_run_without_faults_says_whether_the_system_works() {
    let shell = require!(toy());
    let note = "no fault was planned";
    shell.replays(&cluster_file("set", 1, ""), "", 0, &[": pass", note]);
    for (bug, status, expected) in [("", 0, note), ("exits", 1, "node-stays-up")] {
        let file = format!("faults = []\n{}", cluster_file("set", 1, bug));
        shell.put("toy.toml", &file);
        shell.prints("cluster toy.toml --seeds 1", status, &[expected]);
    }
}

#[test]
fn a_cluster_that_was_mostly_down_passes_as_sampled() {
    let shell = require!(toy());
    for (down_ms, warns) in [(25_000, false), (31_000, true)] {
        shell.put_cluster(
            &cluster_file("set", 1, ""),
            &format!("s1 @300 kill n1 down={down_ms}"),
        );
        shell.sh("sed -i s/duration_ms=1000/duration_ms=32000/ a.plan", 0);
        let text = shell.prints(REPLAY, 0, &[]);
        assert_eq!(text.contains("mostly down"), warns, "{text}");
    }
}

#[test]
fn a_misspelt_placeholder_gets_a_note() {
    let file = cluster_file("set", 1, "{adress}");
    let warning = "toy.toml: line 7: `{adress}` stays as it is";
    require!(toy()).replays(&file, KILL, 0, &[warning]);
}

#[test]
fn an_endless_loop_ends_the_run_at_the_same_point_each_time() {
    let shell = require!(toy());
    for (command, repeats) in [
        ("exec yes retrying", "it prints without a pause"),
        ("while :; do test -e /nothing; done", "(sh) repeats"),
    ] {
        let file = cluster_file("set", 1, "") + &format!("[[node]]\ncommand = '{command}'");
        shell.put_cluster(&format!("call_limit = 5000\n{file}"), KILL);
        shell.prints(REPLAY, 3, &["n2 seems to be in an endless loop", repeats]);
        let digest = || shell.json(REPLAY, 3)["digest"].clone();
        assert_eq!(digest(), digest());
    }
    let file = format!("call_limit = 5000\n{}", cluster_file("set", 1, ""));
    shell.replays(&file, KILL, 0, &[]);
}

#[test]
fn each_start_may_use_the_whole_limit_of_calls() {
    let shell = require!(toy());
    let file = |calls: u32| {
        let work = format!("i=0; while [ $((i += 1)) -le {calls} ]; do test -e /no; done");
        let server = format!("[[node]]\ncommand = '{work}; BUG= exec ./toy server'\n");
        let rest = "[[client]]\ncommand = 'BUG= exec ./toy client write'";
        format!("version = 1\nmodel = 'register'\ncall_limit = 5000\n{server}{rest}")
    };
    shell.replays(&file(3000), KILL, 0, &[]);
    shell.replays(&file(6000), KILL, 3, &["n1 seems to be in an endless loop"]);
}

#[test]
fn a_node_that_fills_its_disk_ends_the_run_at_the_limit_of_memory() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "") + "[[node]]\ncommand = 'exec yes > /data/y'";
    shell.put_cluster(&file, KILL);
    let line = format!("AFTERIMAGE_RUN_MEMORY_MIB=30 afterimage {REPLAY}");
    let text = shell.sh(&line, 3);
    assert!(text.contains("and 6 MiB on n2"), "{text}");
}

#[test]
fn a_file_that_a_rename_has_replaced_takes_no_memory() {
    let shell = require!(toy());
    let replace = "head -c 1M /dev/zero > new; mv new file; sync .";
    let node =
        format!("cd /data; for i in $(seq 12); do {replace}; done; cd -; BUG= exec ./toy server");
    let file =
        cluster_file("set", 1, "").replacen(r#"["./toy", "server"]"#, &format!("'{node}'"), 1);
    shell.put_cluster(&file, KILL);
    shell.sh(
        &format!("AFTERIMAGE_RUN_MEMORY_MIB=30 afterimage {REPLAY}"),
        0,
    );
}

#[test]
fn a_late_thread_shows_an_answer_that_comes_before_its_write_is_applied() {
    let shell = require!(toy());
    let file = |bug| cluster_file("register", 1, bug);
    shell.replays(&file("applies-late"), "s1 @300 pause n1 for=300", 0, &[]);
    let stalls = "s1 @200 stall n1 thread=0 for=300\ns2 @600 stall n1 thread=1 for=300";
    shell.replays(&file(""), stalls, 0, &[]);
    let expected = ["fail(linearizable)", "(toy) is held up for at most 300 ms"];
    shell.replays(&file("applies-late"), stalls, 1, &expected);
    shell.put(
        "toy.toml",
        &format!("faults = ['pause']\n{}", file("applies-late")),
    );
    shell.prints("cluster toy.toml --seeds 2 --no-shrink", 1, &["is held up"]);
}
