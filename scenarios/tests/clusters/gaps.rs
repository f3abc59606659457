//! What a campaign has left untested decides its status, and keeps its class in each report.

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use super::assertions::own_workload;
use super::images::{file, node, with_base_image};
use super::{KILL, cluster_file, toy};

fn gap_of<'a>(gaps: &'a Value, kind: &str) -> &'a Value {
    let mut all = gaps.as_array().into_iter().flatten();
    let found = all.find(|gap| gap["kind"] == kind);
    found.unwrap_or_else(|| panic!("no {kind} in {gaps}"))
}

#[test]
fn a_cluster_without_a_workload_is_blind_in_each_command() {
    let shell = require!(with_base_image());
    let with_script = |script: &str| format!("faults = ['kill']\n{}", file(&node("base", script)));
    let remedy = "add a `model` and an [[adapter]]";
    shell.replays(&with_script("true"), KILL, 3, &[": vacuous", remedy]);
    let replayed = shell.json(super::REPLAY, 3);
    assert_eq!(gap_of(&replayed["gaps"], "no-workload")["class"], "blind");
    let campaign = "cluster toy.toml --seeds 1 --shard 0/1 --json part.json";
    shell.prints(campaign, 3, &["blind the file has no `model`", remedy]);
    let merged = shell.json("merge part.json --junit all.xml", 3);
    let gap = gap_of(&merged["programs"]["gaps"], "no-workload");
    assert_eq!([&gap["class"], &gap["runs"]], [&json!("blind"), &json!(1)]);
    assert_eq!(
        merged["programs"]["warnings"][gap["text"].as_str().unwrap()],
        1
    );
    assert!(shell.read("all.xml").contains("<error"));

    // The report of an earlier version has only the texts.
    let mut earlier: Value = shell.read("part.json").parse().unwrap();
    earlier["programs"].as_object_mut().unwrap().remove("gaps");
    shell.put("part.json", &earlier.to_string());
    shell.prints("merge part.json", 3, &["run that shard again"]);

    shell.put("toy.toml", &with_script(&own_workload()));
    shell.prints(campaign, 0, &[]);
    // A written plan without faults only asks whether the machines start.
    let excused = "excused the file has no `model`";
    let reason = "only asks whether the machines start";
    let rows = ["no fault was planned", excused, reason];
    shell.replays(&with_script("true"), "", 0, &rows);
    let replayed = shell.json(super::REPLAY, 0);
    let gap = gap_of(&replayed["gaps"], "no-workload");
    assert_eq!(gap["class"], "fact");
    assert!(gap["excused"].as_str().unwrap().ends_with(reason));
    let text = shell.replays(&with_script(&own_workload()), "", 0, &[]);
    assert!(!text.contains("excused"), "{text}");
}

#[test]
fn a_gap_that_another_shard_has_closed_is_only_sampled() {
    let shell = require!(toy());
    let file = format!("faults = []\n{}", cluster_file("register", 1, ""));
    // The same file is run twice. At first, its client never returns to its first key. The command does
    // not name `bug`, which would make the shards those of two builds.
    let client = "'BUG=$(cat bu?) exec ./toy client write'";
    shell.put(
        "toy.toml",
        &file.replace(r#"["./toy", "client", "write"]"#, client),
    );
    for (option, status) in [("", 0), ("--deny-warnings", 3)] {
        for (shard, bug, status) in [(0, "moves-on", 3), (1, "none", status)] {
            shell.put("bug", bug);
            let line = format!("cluster toy.toml --seeds 2 --shard {shard}/2 --json {shard}.json");
            shell.prints(&format!("{line} {option}"), status, &[]);
        }
        let row = "sampled some written keys were not read after the faults (1 run; 1 tested that)";
        shell.prints("merge 0.json 1.json --json all.json", status, &[row]);
        let merged: Value = shell.read("all.json").parse().unwrap();
        assert_eq!(
            gap_of(&merged["programs"]["gaps"], "unread-keys")["class"],
            "sampled"
        );
    }
}

#[test]
fn the_shards_of_two_builds_do_not_pass_together() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "").replace(r#"["./toy", "server"]"#, "'sh node.sh'");
    shell.put("toy.toml", &format!("faults = []\n{file}"));
    let run = |shard: u32, script: &str| {
        shell.put("node.sh", script);
        // The machines of shards may have different paths.
        let line = format!("cluster toy.toml --seeds 2 --shard {shard}/2 --json {shard}.json");
        shell.sh(&format!("PATH=$PATH:/{shard} afterimage {line}"), 0);
    };
    let merge = "merge 0.json 1.json";
    run(0, "exec ./toy server");
    run(1, "exec ./toy server");
    shell.prints(merge, 0, &[]);
    run(0, "exec ./toy server # new");
    let gap = "0.json and 1.json have tested different builds (they differ in node.sh)";
    shell.prints(merge, 3, &[gap]);
    assert!(
        shell.json(merge, 3)["inconclusive"]
            .to_string()
            .contains(gap)
    );

    // The reports of 0.1 name no build.
    for (name, status, expected) in [("0.json", 3, &["earlier version"][..]), ("1.json", 0, &[])] {
        let mut earlier: Value = shell.read(name).parse().unwrap();
        earlier.as_object_mut().unwrap().remove("build");
        shell.put(name, &earlier.to_string());
        shell.prints(merge, status, expected);
    }
}

/// Scripts read these fields, and `merge` reads the first five from the reports of other shards.
#[test]
fn a_gap_has_the_documented_fields_in_each_report() {
    let shell = require!(toy());
    let file = format!("faults = []\n{}", cluster_file("register", 1, "moves-on"));
    shell.put("toy.toml", &file);
    shell.prints(
        "cluster toy.toml --seeds 1 --shard 0/1 --json part.json",
        3,
        &[],
    );
    let part: Value = shell.read("part.json").parse().unwrap();
    let merged = shell.json("merge part.json", 3);
    let gaps = &part["programs"]["gaps"];
    assert_eq!(*gaps, merged["programs"]["gaps"]);
    for (kind, subject, class, runs, has_remedy) in [
        ("unread-keys", "", "blind", 1, true),
        ("no-faults", "", "fact", 1, false),
        ("node-never-served", "n1", "tested", 0, true),
    ] {
        let gap = gap_of(gaps, kind);
        let expected = json!({
            "kind": kind,
            "subject": subject,
            "class": class,
            "runs": runs,
            "closed_runs": 1 - runs,
            "text": gap["text"].as_str().expect("a text"),
            "remedy": has_remedy.then(|| gap["remedy"].as_str().expect("a remedy")),
        });
        assert_eq!(*gap, expected);
    }
}

#[test]
fn a_client_that_overwrites_before_it_reads_is_blind() {
    let shell = require!(toy());
    let gap = "blind no value from before a node's restart was read";
    let cut = "s1 @500 crash n1 keep=none down=300";
    shell.replays(&cluster_file("register", 1, "covers-up"), cut, 3, &[gap]);
    shell.replays(&cluster_file("register", 1, ""), cut, 0, &[]);
}

/// Syncs a mapped page until that succeeds, without storing it again.
const RETRY_C: &str = r#"
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>
int main(int argc, char **argv) {
    int file = open("/data/mapped", O_RDWR | O_CREAT, 0600);
    if (write(file, "old", 3) != 3 || fsync(file)) return 1;
    char *map = mmap(0, 3, PROT_WRITE, MAP_SHARED, file, 0);
    sleep(1);
    *map = 'n';
    if (msync(map, 3, MS_SYNC) && !munmap(map, 3) && argc > 1) return fsync(file);
}
"#;

#[test]
fn a_repeated_sync_of_a_page_that_was_unmapped_is_blind() {
    let shell = require!(toy());
    shell.put("retry.c", RETRY_C);
    shell.sh("cc -o retry retry.c", 0);
    let gap = "blind n1 synced mapped pages again after a failed sync";
    for (argument, status, expected) in [("again", 3, &[gap][..]), ("", 0, &[])] {
        let command = format!("'./retry {argument} & exec ./toy server'");
        let file = cluster_file("set", 1, "").replace(r#"["./toy", "server"]"#, &command);
        shell.put_cluster(&file, "s1 @100 fail n1 op=sync:mapped");
        shell.sh("sed -i s/ms=1000/ms=1500/ a.plan", 0);
        shell.prints(super::REPLAY, status, expected);
    }
}

#[test]
fn a_map_that_is_too_large_to_follow_is_a_sampled_gap() {
    let shell = require!(toy());
    let script = "import mmap, sys, time\nfile = open('/data/mapped', 'w+b', 0)\n\
                  file.write(b'x' * int(sys.argv[1]))\nkept = mmap.mmap(file.fileno(), 0)\ntime.sleep(99)";
    shell.put("maps.py", script);
    for (bytes, is_gap) in [(300_000, true), (3000, false)] {
        let command = format!("'/usr/bin/python3 maps.py {bytes} & exec ./toy server'");
        let file = cluster_file("set", 1, "").replace(r#"["./toy", "server"]"#, &command);
        let text = shell.replays(&file, KILL, 0, &[]);
        assert_eq!(
            text.contains("sampled   a node has mapped"),
            is_gap,
            "{text}"
        );
        assert!(!text.contains("refused"), "{text}");
    }
}

#[test]
fn a_worker_that_crashes_before_the_first_success_is_a_blind_gap() {
    let shell = require!(toy());
    let with_worker = |worker: &str| {
        let command = format!("\"{worker}; BUG= exec ./toy server\"");
        cluster_file("set", 1, "frees-twice").replace(r#"["./toy", "server"]"#, &command)
    };
    let gap = "blind a process of n1 crashed before the cluster had served";
    shell.replays(&with_worker("sh -c 'kill -SEGV $$'"), "", 3, &[gap]);
    shell.replays(&with_worker("sh -c 'exit 1'"), "", 0, &[]);
    // The second proxy gives up at once, because the first has its port.
    let corrupt = with_worker("./toy proxy 1 & sleep 0.01; ./toy proxy 1; kill $!");
    shell.replays(&corrupt, "", 1, &["memory is corrupt"]);
}

#[test]
fn only_a_check_that_hears_from_the_nodes_after_a_restart_counts() {
    let shell = require!(with_base_image());
    let replays = |header: &str, script: &str, status, texts: &[&str]| {
        let server = node("base", "exec nc -ll -p 80 -e echo hi ");
        let other = node("base", script).replace("[[node]]", header);
        let other = match header {
            "[final]" => other
                .replace("; exec sleep 9999", "")
                .replace("health = ['true']\n", ""),
            _ => other,
        };
        shell.replays(
            &file(&(server + &other)),
            "s1 @500 kill n1 down=50",
            status,
            texts,
        );
    };
    let (ask, always) = (
        "until nc n1 80; do sleep 0.1; done",
        super::assertions::always(true),
    );
    let (too_early, no_workload) = (
        "none was evaluated on the nodes' data after a node's restart",
        "under a workload",
    );
    let client = "[[client]]";
    replays(
        client,
        &format!("while :; do {ask}; {always}; sleep 1; done"),
        0,
        &[],
    );
    replays(
        client,
        &format!("{ask}; {always}; while :; do {ask}; sleep 1; done"),
        3,
        &[too_early],
    );
    replays(
        client,
        &format!("{ask}; {}", own_workload()),
        3,
        &[too_early],
    );
    replays(client, &own_workload(), 3, &[no_workload]);
    replays("[final]", ask, 0, &[]);
    replays("[final]", "nc n1 81; true", 3, &[no_workload]);
}

#[test]
fn a_helper_of_the_host_keeps_data_in_its_directory() {
    let shell = require!(with_base_image());
    let user = node("base", &format!("nc store 80; {}", own_workload())) + "after = ['store']\n";
    for (save, keys, status) in [
        (":", "", 0),
        ("echo x >/v/log", "", 3),
        ("echo x >/v/log", "takes_faults = false", 0),
    ] {
        let command =
            format!("command = ['sh', '-c', '{save}; exec busybox nc -ll -p 80 -e true']");
        let store = format!("[[helper]]\nhostname = 'store'\ndata = '/v'\n{command}\n{keys}\n");
        let text = shell.replays(&file(&(user.clone() + &store)), KILL, status, &[]);
        assert_eq!(text.contains("store keeps data"), status == 3, "{text}");
    }
}
