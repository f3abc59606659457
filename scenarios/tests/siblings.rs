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
        "explore recordings/unsynced.rec --trust-recording --check inputs/check",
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
            "test --copy seeds --junit seeds/j.xml --integrity --check ls touch new",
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

const FAILING_SEED: &str = "1 --scenario store --mutant ack-before-sync";

#[test]
fn shrink_takes_a_profile() {
    let shell = Shell::new();
    shell.text(
        &format!("shrink {FAILING_SEED} --profile xfs --budget 1 -o a.toml"),
        0,
    );
    assert!(shell.read("a.toml").contains("profile=xfs"));
    let report = shell.json(
        "shrink a.toml --profile posix-worst --budget 1 -o b.toml",
        0,
    );
    assert_eq!(report["mutant"], "ack-before-sync");
    assert!(!shell.read("b.toml").contains("profile=xfs"));
    shell.text("regress .", 0);
}

#[test]
fn out_names_a_directory_for_plans() {
    let shell = with_inputs();
    for (command, dir, status) in [
        ("replay", "replayed", 1),
        ("shrink --budget 1", "new/", 0),
        ("shrink --budget 1", "plans", 0),
        ("keep --budget 1", "kept", 0),
    ] {
        let report = shell.json(&format!("{command} {FAILING_SEED} -o {dir}"), status);
        let file = shell.path(report["file"].as_str().unwrap());
        assert!(
            file.is_file() && file.parent() == Some(&*shell.path(dir)),
            "{report}"
        );
    }
    assert!(!shell.path("target").exists());
}

#[test]
fn out_names_a_directory_for_a_programs_files() {
    require!(recorder());
    let shell = with_inputs();
    let test = "afterimage test --check inputs/check --level 1 --out found";
    shell.sh(&format!("{test} --max-findings 1 inputs/save : :"), 1);
    shell.sh(
        &format!("{test} --faults io-error@write1 inputs/save sync sync"),
        1,
    );
    shell.text("record -o saved/ inputs/save : :", 0);
    shell.sh(
        "afterimage replay saved/*.rec --crash 1 --out left; ls -d left found/*.rec",
        0,
    );
    assert!(!shell.path("target").exists());
    shell.refuses("test --out inputs/check true", "cannot write");
    shell.refuses("replay a.rec --crash 1", "--into");
    shell.refuses("replay a.rec --crash 1 --into a --out b", "cannot be used");
}

#[test]
fn keep_and_renew_have_json_reports() {
    let shell = with_inputs();
    let keep = "keep seeds/store.toml --mutant ack-before-sync --budget 1 --dir kept";
    let first = shell.json(keep, 0);
    let again = shell.json(keep, 0);
    assert!(first["new"] == true && again["new"] == false);
    assert_eq!(first["file"], again["file"]);
    let report = shell.json("renew kept inputs/idle.plan", 1);
    assert_eq!(report["files"][0]["file"], first["file"]);
    assert!(report["files"][0]["passes"] == true && report["files"][1]["passes"] == false);
    for command in [keep, "keep 1", "renew seeds"] {
        shell.refuses(&format!("{command} --json seeds/store.toml"), "--json");
    }
    shell.put("log", &format!("sim replay {FAILING_SEED} --json of-log"));
    shell.sh(
        "afterimage keep - --budget 1 --json own < log; test -e own -a ! -e of-log",
        0,
    );
}

#[test]
fn mutants_takes_the_options_of_a_campaign() {
    let bug = afterimage_engine_sim::mutants::find("misses-newer-term").unwrap();
    assert!(bug.seeds > 1, "the default first seed would catch it too");
    let line = format!("mutants --mutant {} --first-seed {}", bug.name, bug.seeds);
    assert_eq!(Shell::new().json(&line, 0)["mutants"][0]["seeds"], 1);
}
