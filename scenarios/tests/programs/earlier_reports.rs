//! A command that does not finish leaves no report of an earlier run.

use std::fs;

use afterimage_prerequisites::require;

use super::Shell;
use crate::machine::recorder;

const FILES: [&str; 3] = ["0.json", "0.xml", "0.html"];

fn is_empty(shell: &Shell, name: &str) -> bool {
    fs::read(shell.path().join(name)).expect(name).is_empty()
}

#[test]
fn a_broken_program_leaves_no_earlier_pass() {
    require!(recorder());
    let shell = Shell::new();
    let shard = "afterimage test --level 1 --check ./check --shard 0/1";
    let shard = format!("{shard} --json 0.json --junit=0.xml --html 0.html");
    for broken in ["-- false", "--misspelt -- true", "--copy missing -- true"] {
        shell.run_expecting(&format!("{shard} -- ./save sync sync"), 0);
        shell.run_expecting("afterimage merge 0.json --json all.json", 0);
        shell.run_expecting(&format!("{shard} {broken}"), 2);
        assert!(FILES.iter().all(|name| is_empty(&shell, name)), "{broken}");
        shell.refuses("merge 0.json --json all.json", 3, "has not finished");
        assert!(is_empty(&shell, "all.json"));
    }
}

#[test]
fn a_campaign_that_does_not_finish_leaves_no_earlier_pass() {
    let shell = Shell::new();
    for (command, broken) in [
        ("run --scenario store --seeds 2", "--mutant misspelt"),
        ("explore append --level 1 --depth 1", "--junit save/j"),
    ] {
        let shard =
            |number| format!("afterimage {command} --shard {number}/2 --json {number}.json");
        for number in 0..2 {
            shell.run_expecting(&shard(number), 0);
        }
        shell.run_expecting("cp 1.json earlier.json; afterimage merge 0.json 1.json", 0);
        shell.run_expecting(&format!("{} {broken}", shard(1)), 2);
        for files in ["0.json 1.json", "0.json 1.json earlier.json"] {
            shell.run_expecting(&format!("afterimage merge {files} --junit j"), 3);
            shell.run_expecting("grep -q 'has not finished' j", 0);
        }
    }
}

#[test]
fn only_a_report_that_the_command_would_replace_is_emptied() {
    let shell = Shell::new();
    shell.run_expecting(
        "afterimage run --scenario store --seeds 1 --shard 0/1 --json 0.json",
        0,
    );
    shell.script("own.json", r#"{"files": []}"#);
    for line in [
        "run --json own.json --misspelt",
        "run --json 0.json --help",
        "merge 0.json --json ./0.json",
        "test false --json 0.json",
        "test --misspelt -- false --json 0.json",
    ] {
        shell.run(&format!("afterimage {line}"));
        assert!(
            !is_empty(&shell, "0.json") && !is_empty(&shell, "own.json"),
            "{line}"
        );
    }
}

#[test]
fn the_shard_of_an_earlier_check_does_not_complete_a_search() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting("afterimage record --out r.rec -- ./save sync sync", 0);
    let run_shard = |number| {
        let explore = "afterimage explore r.rec --level 1 --check ./check";
        shell.run_expecting(
            &format!("{explore} --shard {number}/2 --json {number}.json"),
            0,
        );
    };
    let merge = "afterimage merge 0.json 1.json";
    run_shard(0);
    shell.run_expecting("sh -c 'echo \"# stricter\" >> check'", 0);
    run_shard(1);
    let text = String::from_utf8(shell.run_expecting(merge, 3).stdout).unwrap();
    assert!(text.contains("./check"), "{text}");
    run_shard(0);
    shell.run_expecting(merge, 0);

    // The command line does not name this file.
    shell.run_expecting("mv check library", 0);
    shell.script("check", "#!/bin/sh\n. ./library\n");
    run_shard(0);
    run_shard(1);
    shell.run_expecting(merge, 0);
    shell.run_expecting("sh -c 'echo \"# stricter\" >> library'", 0);
    run_shard(1);
    let text = String::from_utf8(shell.run_expecting(merge, 3).stdout).unwrap();
    assert!(text.contains("the check's library"), "{text}");
}
