//! The options that sibling commands share.

use afterimage_prerequisites::require;

use crate::machine::recorder;
use crate::shell::{Shell, root};

/// A directory with the inputs, recordings and reports of the golden tests.
fn with_inputs() -> Shell {
    let shell = Shell::new();
    let golden = root().join("scenarios/tests/golden");
    shell.sh(
        &format!("cp -r '{0}/inputs' '{0}/v5/.' .", golden.display()),
        0,
    );
    shell
}

/// Checks that a CI system reads the exit status from the JUnit report.
#[track_caller]
fn check_junit(shell: &Shell, line: &str, status: i32, expected: &str) {
    let xml = shell.text(&line.replacen(' ', " --junit - ", 1), status);
    assert!(
        xml.starts_with("<?xml") && xml.contains(expected),
        "{line}: {xml}"
    );
    assert_eq!(xml.contains("<failure"), status == 1, "{line}: {xml}");
    assert_eq!(xml.contains("<error"), status == 3, "{line}: {xml}");
}

#[test]
fn a_junit_report_agrees_with_the_exit_status() {
    let shell = with_inputs();
    let check = |line: &str, status, expected| check_junit(&shell, line, status, expected);
    check("regress seeds", 0, "name=\"seeds/store.toml\"");
    check("regress inputs/unexpected", 1, "message=\"expected ");
    check(
        "mutants --only ack-before-sync --only hard-state-purged",
        0,
        "<skipped",
    );
    check("mutants --only misses-newer-term --seeds 1", 1, "survived");
    let explore = "explore append --level 1 --depth 1";
    check(explore, 0, "name=\"append\"");
    check(
        &format!("{explore} --mutant ack-before-sync"),
        1,
        " replay ",
    );
    check(&format!("{explore} --time 1ns"), 3, "no crash state");
    check(
        "explore recordings/unsynced.rec --check inputs/check",
        1,
        "--crash",
    );
}

#[test]
fn shards_are_merged_into_a_junit_report() {
    let shell = with_inputs();
    for (name, status, expected) in [
        ("run", 0, "4 seeds"),
        ("run-failed", 1, "name=\"store 0x1\""),
        ("outside", 0, "outside the fault model"),
        ("workload", 1, "name=\"append\""),
        ("program", 1, "RECORDING"),
        ("program-passed", 0, "NOTHING FOUND"),
    ] {
        let half = format!("merge reports/{name}-0.json");
        check_junit(
            &shell,
            &format!("{half} reports/{name}-1.json"),
            status,
            expected,
        );
        if status == 0 {
            check_junit(&shell, &half, 3, "absent shards: 1/2");
        }
    }
}

#[test]
fn a_programs_test_has_a_junit_report() {
    require!(recorder());
    let shell = with_inputs();
    let test = "test --check inputs/check --level 1";
    check_junit(
        &shell,
        &format!("{test} inputs/save sync sync"),
        0,
        "NOTHING FOUND",
    );
    check_junit(&shell, &format!("{test} inputs/save : :"), 1, "is gone");
    check_junit(&shell, &format!("{test} true"), 3, "nothing was tested");
    // The first report is no input of the second test.
    for _ in 0..2 {
        shell.text(
            "test --copy seeds --junit seeds/j.xml --check true touch new",
            0,
        );
    }
}

#[test]
fn a_junit_report_overwrites_no_input_or_other_report() {
    let shell = with_inputs();
    for line in [
        "regress seeds --junit seeds/store.toml",
        "merge reports/run-0.json --junit reports/run-0.json",
        "explore recordings/synced.rec --junit recordings/synced.rec",
        "test --check inputs/check --junit inputs/check true",
        "mutants --json same --junit same",
    ] {
        shell.refuses(line, "--junit");
    }
}
