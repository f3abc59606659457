//! `replay --until` stops a run, and `replay --into` writes out the files of its nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use afterimage_prerequisites::require;
use serde_json::Value;

use super::{CUT, KILL, REPLAY, cluster_file, toy};
use crate::shell::Shell;

/// The numbers in a log of the toy server.
fn numbers(shell: &Shell, path: &str) -> Vec<u32> {
    let bytes = fs::read(shell.path(path)).unwrap();
    let words = bytes.as_chunks().0.iter();
    words.map(|word| u32::from_ne_bytes(*word)).collect()
}

fn acknowledged(shell: &Shell, dir: &str) -> Vec<u32> {
    let history = shell.read(&format!("{dir}/history.jsonl"));
    let entries = (history.lines()).map(|line| serde_json::from_str::<Value>(line).unwrap());
    let adds = entries.filter(|it| it["type"] == "ok" && it["f"] == "add");
    adds.map(|it| it["value"].as_u64().unwrap() as u32)
        .collect()
}

/// The node runs `script` before its server.
fn after(script: &str) -> String {
    let command = format!("'''cd /data; {script}; cd - > /dev/null; exec ./toy server'''");
    cluster_file("set", 1, "").replace(r#"["./toy", "server"]"#, &command)
}

#[test]
fn the_files_have_an_unsynced_write_until_the_power_cut_takes_it() {
    let shell = require!(toy());
    shell.put_cluster(&cluster_file("set", 1, "late-sync"), CUT);
    let text = shell.prints(
        &format!("{REPLAY} --into failed"),
        0,
        &["when the operation ends that shows", "elements-kept"],
    );
    let kept = numbers(&shell, "failed/n1/log");
    let mut lost = acknowledged(&shell, "failed");
    lost.retain(|number| !kept.contains(number));
    let [lost] = lost[..] else { panic!("{lost:?}") };
    shell.prints("check failed/history.jsonl --model set", 1, &[]);

    let (_, rest) = text.split_once("last power cut at ").unwrap();
    let (cut, _) = rest.split_once(" ms").unwrap();
    let cut_us: u64 = cut.replace('.', "").parse().unwrap();
    let before = format!("{REPLAY} --until {}us --into before", cut_us - 1);
    shell.prints(&before, 0, &["n1: running, unsynced changes included"]);
    assert_eq!(numbers(&shell, "before/n1/log"), Vec::from_iter(1..=lost));
    let at = format!("{REPLAY} --until {cut}ms --into after");
    let expected = [
        &format!("files at {cut} ms"),
        "n1: down, no unsynced changes",
    ];
    shell.prints(&at, 0, &expected);
    assert_eq!(numbers(&shell, "after/n1/log"), Vec::from_iter(1..lost));
    assert_eq!(acknowledged(&shell, "after"), Vec::from_iter(1..=lost));
}

#[test]
fn a_failed_start_gives_the_files_that_it_found() {
    let shell = require!(toy());
    shell.put_cluster(&after("test -e log && mv log spoiled && exit 1"), KILL);
    let expected = ["when n1 begins the start that fails", "n1: starting"];
    shell.prints(&format!("{REPLAY} --into left"), 0, &expected);
    assert_eq!(shell.sh("ls left/n1", 0), "log\n");
}

#[test]
fn each_node_has_its_own_files() {
    let shell = require!(toy());
    let file = cluster_file("set", 2, "ignores-backup");
    shell.put_cluster(&file, "s1 @300 kill n2 down=500");
    let line = format!("{REPLAY} --until 0.9s --into left");
    shell.prints(&line, 0, &["n1: running", "n2: down"]);
    let [all, backup] = ["left/n1/log", "left/n2/log"].map(|path| numbers(&shell, path));
    assert!(!backup.is_empty() && backup.len() < all.len() && all.starts_with(&backup));
}

#[test]
fn the_files_keep_their_modes_and_no_link_leads_out() {
    let shell = require!(toy());
    let script = "mkdir -m 750 d; echo x > d/f; chmod 640 d/f; chmod 710 .; \
        ln -s /data/d/f d/absolute; ln -s /data root; ln -s ../d/f d/relative; ln -s .. d/up; \
        ln -s /etc host; ln -s ../.. d/above; ln -s d/up/.. through; ln -s /data/../etc back";
    shell.put_cluster(&after(script), "");
    let expected = [
        "when the run ends with pass",
        "left out the symbolic link left/n1/host -> /etc",
        "made the symbolic link left/n1/root -> /data relative",
    ];
    shell.prints(&format!("{REPLAY} --into left"), 0, &expected);
    assert_eq!(
        shell.sh("find left/n1 -type l -printf '%P %l\\n' | sort", 0),
        "d/absolute ../d/f\nd/relative ../d/f\nd/up ..\nroot .\n"
    );
    for (path, mode) in [("", 0o710), ("d", 0o750), ("d/f", 0o640)] {
        let metadata = shell.path("left/n1").join(path).metadata().unwrap();
        assert_eq!(metadata.permissions().mode() & 0o7777, mode, "{path}");
    }
}

#[test]
fn a_stopped_run_is_the_beginning_of_the_whole_run_and_never_passes() {
    let shell = require!(toy());
    shell.put_cluster(&cluster_file("set", 1, ""), KILL);
    let line = format!("{REPLAY} --until 700ms --history part");
    shell.prints(&line, 3, &["the run was stopped at 700.000 ms"]);
    shell.prints(&format!("{REPLAY} --until 1h --history whole"), 0, &[]);
    let (part, whole) = (shell.read("part"), shell.read("whole"));
    assert!(!part.is_empty() && part.len() < whole.len() && whole.starts_with(&part));
}

#[test]
fn a_wrong_request_for_files_writes_nothing() {
    let shell = require!(toy());
    shell.put_cluster(&cluster_file("set", 1, ""), KILL);
    shell.sh("mkdir mine; echo x > mine/notes; ln -s nowhere link", 0);
    for (line, expected) in [
        (format!("{REPLAY} --into mine"), "File exists"),
        (format!("{REPLAY} --into link"), "File exists"),
        (format!("{REPLAY} --into d --until 1h"), "the run ends at"),
        (
            format!("{REPLAY} --into d --until 700"),
            "such as 362.120ms",
        ),
        (format!("{REPLAY} --into d --trace"), "cannot be used with"),
        ("replay 1 --into d".to_owned(), "a cluster of programs"),
        ("replay 1 --until 1s".to_owned(), "a cluster of programs"),
    ] {
        shell.refuses(&line, expected);
    }
    assert_eq!(shell.sh("ls mine; cat mine/notes", 0), "notes\nx\n");
    assert!(!shell.path("d").exists() && !shell.path("nowhere").exists());
}
