//! Compares the verdict of `test` with the truth: generated programs are killed for real before each
//! of their operations, twice in a row. They sync all that they write, so a power cut does no more harm.

use std::collections::BTreeSet;

use afterimage_prerequisites::require;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};

use super::Shell;
use crate::machine::{ptrace, recorder};

const RECORDS: &str = "grep -axE '<[0-9]+>' data || :";
const REPLACE: &str = "echo \"$memory\" > new; $SYNC new; mv new data; $SYNC .";
const HALVES: &str = "printf '<' >> data; $SYNC data; echo \"$n>\" >> data; $SYNC data";
const WIPE: &str = ": > old; $SYNC old";

/// What a program does at its start, and at its end. The last two are wrong.
fn guards() -> Vec<(String, String)> {
    let lock = |name: &str, flags: &str| {
        let take = format!("mkdir -p plan4f2a; rmdir plan4f2a; mkdir {flags} {name}");
        (take, format!("rmdir {name}"))
    };
    let none = || (String::new(), String::new());
    vec![
        none(),
        none(),
        none(),
        lock("lock", "-p"),
        lock("lock4f2a", "-p"),
        lock("lock", ""),
        lock("lock4f2a", ""),
    ]
}

/// How a program recovers, and how it saves. The last three are wrong.
fn stores() -> Vec<(String, String)> {
    let if_torn =
        |repair: &str| format!("if ! echo \"$memory\" | cmp -s - data; then {repair}; fi");
    let linked = |wipe: &str| {
        let save = format!("ln data old; {REPLACE}; {wipe}; rm old");
        (format!("if [ -e old ]; then {wipe}; rm old; fi"), save)
    };
    vec![
        (String::new(), REPLACE.to_owned()),
        (if_torn(REPLACE), HALVES.to_owned()),
        linked(&format!("[ old -ef data ] || {{ {WIPE}; }}")),
        (String::new(), HALVES.to_owned()),
        (
            if_torn("echo \"$memory\" > data; $SYNC data"),
            HALVES.to_owned(),
        ),
        linked(WIPE),
    ]
}

fn programs() -> impl Strategy<Value = String> {
    let parts = (
        select(guards()),
        select(stores()),
        1..=2,
        prop::bool::weighted(0.15),
    );
    parts.prop_map(
        |((take, release), (recover, save), saves, saves_at_close)| {
            let next = "n=$(echo \"$memory\" | wc -l); memory=$(echo \"$memory\"; echo \"<$n>\")";
            let (save, close) = if saves_at_close {
                (":", format!("{REPLACE}; echo done"))
            } else {
                (&*save, String::new())
            };
            let saves = format!("for i in $(seq {saves}); do {next}; {save}; echo saved $n; done");
            let open = format!("#!/bin/sh\nset -e\n{take}\nmemory=$({RECORDS})");
            [open, recover, saves, close, release].join("\n")
        },
    )
}

/// Runs the program on a copy of `from` for each operation, and returns the directories that differ. Each
/// has all lines of its runs in `acks`. `None` if a run fails, or an acknowledged record is missing.
fn kill_everywhere(shell: &Shell, from: &str) -> Option<Vec<String>> {
    let (mut seen, mut dirs) = (BTreeSet::new(), Vec::new());
    for at in 1.. {
        let dir = format!("{from}-{at}");
        // A kill loses nothing that is unsynced, so these runs need not wait for the disk.
        let run = format!("SYNC=: afterimage kill --at {at} -- ../../program >> ../acks");
        let output = shell.run(&format!("cp -a {from} {dir} && cd {dir}/files && {run}"));
        let is_killed = output.status.success();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(is_killed || errors.contains("was not killed"), "{errors}");
        let acked = "for n in $(sed -n 's/saved //p' ../acks)";
        let missing = format!("{acked}; do grep -aqx \"<$n>\" data || echo missing; done");
        let look =
            format!("cd {dir}/files; {missing}; cat ../acks; stat -c '%n %h' *; grep -rs ^; :");
        let state = String::from_utf8(shell.run_expecting(&look, 0).stdout).unwrap();
        if state.contains("missing") || errors.contains("File exists") {
            return None;
        }
        dirs.extend(seen.insert(state).then_some(dir));
        if !is_killed {
            break;
        }
    }
    Some(dirs)
}

#[test]
fn a_program_passes_exactly_if_it_survives_any_two_real_kills() {
    require!(recorder());
    require!(ptrace());
    let config = Config {
        cases: std::env::var("PROPTEST_CASES").map_or(8, |cases| cases.parse().unwrap()),
        max_shrink_iters: 0,
        failure_persistence: None,
        ..Config::default()
    };
    let result = TestRunner::new(config).run(&programs(), |program| {
        let shell = Shell::new();
        shell.script("program", &program);
        let prepare =
            "mkdir -p run/files; echo saved 0 > run/acks; echo '<0>' | tee data > run/files/data";
        shell.run_expecting(prepare, 0);
        let survives = kill_everywhere(&shell, "run").is_some_and(|dirs| {
            dirs.iter()
                .all(|dir| kill_everywhere(&shell, dir).is_some())
        });
        let options =
            format!("--copy data --level 1 --jobs 1 --require-complete --observe \"{RECORDS}\"");
        let output = shell.run(&format!("SYNC=sync afterimage test {options} -- ./program"));
        let report = String::from_utf8_lossy(&output.stdout);
        // Lines before their save are a blind gap, and all else is a finding.
        let expected: &[i32] = match survives {
            true => &[0],
            false if program.contains("echo done") => &[1, 3],
            false => &[1],
        };
        prop_assert!(
            expected.contains(&output.status.code().unwrap()),
            "{program}\n{report}"
        );
        Ok(())
    });
    if let Err(error) = result {
        panic!("{error}");
    }
}
