//! Campaigns with generated plans, and what becomes of their failures.

use afterimage_prerequisites::require;

use super::{cluster_file, toy};
use crate::shell::same_fields;

#[test]
fn a_failure_is_found_shrunk_and_kept() {
    let shell = require!(toy());
    shell.put("toy.toml", &cluster_file("set", 1, "late-sync"));
    let log = shell.prints(
        "cluster toy.toml --seeds 3 --jobs 1 --json r.json",
        1,
        &["elements-kept", "The power of n1 is cut"],
    );
    let report: serde_json::Value = shell.read("r.json").parse().unwrap();
    let failure = &report["failures"][0];
    assert!(failure["shrunk"]["steps"].as_u64().unwrap() <= 3, "{log}");
    let file = failure["file"].as_str().unwrap();
    assert_eq!(
        shell.json(&format!("replay {file}"), 1)["detail"],
        failure["detail"]
    );
    shell.text(&format!("shrink {file} --budget 1 -o a/b/c/small.toml"), 0);
    shell.prints("keep a/b/c/small.toml --budget 1", 0, &[]);
    shell.put(
        "seeds/engine.plan",
        "plan 4\nscenario raft-3\ncluster duration_ms=600\ns1 @300 kill n1",
    );
    let before = shell.prints(
        "regress",
        1,
        &["on the programs: expected pass", "1 passed, 1 failed"],
    );
    assert!(!before.contains("changed since"), "{before}");
    // The fixed program does not know the bug's name.
    shell.sh("LC_ALL=C sed -i s/late-sync/late-gone/ toy", 0);
    shell.prints("regress", 0, &["changed since the file was written: ./toy"]);
}

#[test]
fn generated_plans_find_a_loss_in_a_partition() {
    let shell = require!(toy());
    shell.put(
        "toy.toml",
        &format!(
            "faults = ['partition']\n{}",
            cluster_file("set", 2, "ignores-backup")
        ),
    );
    shell.prints(
        "cluster toy.toml --seeds 1 --no-shrink",
        1,
        &["elements-kept", "0 power cuts, 0 kills"],
    );
}

#[test]
fn generated_kills_hit_the_moment_after_a_rename() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "renames-first");
    shell.put("toy.toml", &format!("faults = ['kill']\n{file}"));
    shell.prints(
        "cluster toy.toml --seeds 4 --no-shrink",
        1,
        &["elements-kept", "killed right after its rename of new"],
    );
}

#[test]
fn a_correct_server_passes_each_kind_of_episode() {
    let shell = require!(toy());
    shell.put(
        "toy.toml",
        &cluster_file("set", 2, "").replace("'5s'", "'60s'"),
    );
    let report = shell.json("cluster toy.toml --seeds 24", 0);
    for fault in
        "partition net-hold reset kill pause stall clock-jump power-cut disk-slow disk-eio disk-full"
            .split(' ')
    {
        assert!(
            report["faults"][fault].as_u64() > Some(0),
            "{fault}: {report}"
        );
    }
    assert_eq!(report["programs"]["warnings"], serde_json::json!({}));
}

#[test]
fn shards_and_jobs_do_not_change_a_campaign() {
    let shell = require!(toy());
    let file = format!("faults = ['reset']\n{}", cluster_file("register", 1, ""));
    shell.put("toy.toml", &file);
    let whole = shell.json("cluster toy.toml --seeds 2 --jobs 2 --twice", 0);
    let shard = |number| {
        shell.text(
            &format!("cluster toy.toml --seeds 2 --shard {number}/2 --json {number}.json"),
            0,
        )
    };
    _ = (shard(0), shard(1));
    same_fields(
        &whole,
        &shell.json("merge 0.json 1.json", 0),
        "digest passed faults programs",
    );
    shell.put("toy.toml", &file.replace("'5s'", "'6s'"));
    shard(1);
    shell.refuses("merge 0.json 1.json", "not a shard of the same run");
}

#[test]
fn faults_that_miss_are_tolerated_only_beside_a_pass() {
    let shell = require!(toy());
    let file = cluster_file("register", 1, "no-disk");
    shell.put("toy.toml", &format!("faults = ['io-error']\n{file}"));
    shell.prints(
        "cluster toy.toml --seeds 1",
        3,
        &[
            "the faults of the disks had no data to lose",
            "refused sockets of family 2, type 3",
        ],
    );
    // The node now uses its disk, but only before the faults begin.
    let writes_once = "['sh', '-c', 'echo > {data}/started; exec ./toy server']";
    let file = file.replace(r#"["./toy", "server"]"#, writes_once);
    shell.put(
        "toy.toml",
        &format!("faults = ['io-error', 'clock']\n{file}"),
    );
    shell.prints(
        "cluster toy.toml --seeds 4 --junit j.xml",
        0,
        &["no fault had an effect", "`io-error` never had an effect"],
    );
    assert!(shell.read("j.xml").contains("<skipped") && !shell.read("j.xml").contains("<error"));
    shell.prints(
        "cluster toy.toml --first-seed 60 --seeds 3",
        0,
        &["1 passed, 0 failed, 2 vacuous", "The first vacuous run"],
    );
}

#[test]
fn power_cuts_prove_nothing_without_data() {
    let shell = require!(toy());
    // Only the last write is read, so nobody notices the loss.
    let file = cluster_file("register", 1, "never-reads").replacen("never-reads", "no-disk", 1)
        + "[final]\ncommand = 'BUG=last ./toy final read 10.0.0.1'";
    for (fault, needs_disk) in [
        ("kill", false),
        ("power-cut", true),
        ("kill', 'io-error", true),
    ] {
        shell.put("toy.toml", &format!("faults = ['{fault}']\n{file}"));
        let text = shell.prints(
            "cluster toy.toml --first-seed 0 --seeds 1",
            3,
            &["1 passed", "blind no value from before a node"],
        );
        assert_eq!(text.contains("no data to lose"), needs_disk, "{text}");
    }
}

/// The host's files are inputs of a run, and this one grows all the time.
#[test]
fn a_difference_between_two_runs_is_reported_with_its_call() {
    let shell = require!(toy());
    let probe = "[leader]\ncommand = 'cat grows | wc -c; exec sleep 999'";
    shell.put(
        "toy.toml",
        &format!(
            "faults = ['clock']\n{}{probe}",
            cluster_file("register", 1, "")
        ),
    );
    let script = "echo > grows; (while echo >> grows; do :; done) & trap \"kill $!\" EXIT; afterimage cluster toy.toml --seeds 1";
    let text = shell.sh(script, 3);
    let first = text.lines().find(|line| line.starts_with("  first"));
    assert!(
        text.contains("NONDETERMINISTIC") && first.is_some_and(|it| it.contains("leader   call")),
        "{text}"
    );
}

#[test]
fn logs_and_file_names_stay_text() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "no-restart").replace(
        r#"["./toy", "server"]"#,
        "'echo > /data/a##[error]; ./toy server'",
    );
    shell.put("toy.toml", &file);
    let text = shell.prints(
        "cluster toy.toml --seeds 1 --no-shrink --junit j --profile posix-worst",
        1,
        &[r"a##\[error]"],
    );
    let text = text + &shell.prints("replay 1 --cluster toy.toml --trace", 1, &[r"create a##\["]);
    assert!(!text.contains("##["), "{text}");
    assert!(shell.read("j").contains("[2J\u{fffd}"));
}

#[test]
fn a_file_can_limit_the_restarts_of_its_plans() {
    let shell = require!(toy());
    let kills = |limit: &str| {
        let file = format!("{limit}\nfaults = ['kill']\n{}", cluster_file("set", 1, ""));
        shell.put("toy.toml", &file);
        let trace = shell.prints("replay 3 --cluster toy.toml --trace", 0, &[]);
        trace.matches("recovered ").count() - 1
    };
    let (few, all) = (kills("restart_limit = 2"), kills(""));
    assert!((1..=2).contains(&few) && all > 4, "{few} {all}");
    let file = format!("restart_limit = 0\n{}", cluster_file("set", 1, ""));
    shell.put("toy.toml", &file);
    shell.refuses("cluster toy.toml", "line 1: `restart_limit` is a count");
}

#[test]
fn a_file_can_lengthen_its_plans() {
    let shell = require!(toy());
    let put = |count: i32| {
        let file = cluster_file("set", 1, "");
        shell.put("toy.toml", &format!("episodes = {count}\n{file}"));
    };
    put(9);
    let trace = shell.prints("replay 3 --cluster toy.toml --trace", 0, &["step s901"]);
    assert!(!trace.contains("s1001"), "{trace}");
    for count in [-1, 5, 51] {
        put(count);
        shell.refuses(
            "cluster toy.toml",
            "line 1: `episodes` is a count from 6 to 50",
        );
    }
}
