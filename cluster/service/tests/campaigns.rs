//! Seeds, the variables that choose them, and regressions.

use std::process::Command;
use std::{env, fs};

use afterimage_prerequisites::require;
use afterimage_service::{Cluster, Fault};

use crate::journal::{Journal, SKIPS_SYNC, serve};
use crate::{assert_has, assert_inconclusive, cluster, machines, panic_of};

pub const PASSING_TEST: &str = "campaigns::a_correct_service_passes";

fn journal<'a>(fault: Fault) -> Cluster<'a> {
    let cluster = cluster().nodes(1, |node| serve(node.dir()));
    cluster.set(Journal::connect).faults([fault])
}

#[test]
fn a_correct_service_passes() {
    require!(machines());
    let jobs = env::var("JOBS").map_or(1, |jobs| jobs.parse().unwrap());
    let outcome = journal(Fault::Kill).seeds(1).jobs(jobs).run();
    outcome.assert();
    println!("digest {}", outcome.digest());
}

fn output_of_passing_test(variables: &[(&str, &str)]) -> String {
    let mut test = Command::new(env::current_exe().unwrap());
    test.args(["--exact", PASSING_TEST, "--show-output"]);
    String::from_utf8(
        test.envs(variables.iter().copied())
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
}

#[test]
fn seeds_repeat_in_another_process_with_other_jobs() {
    require!(machines());
    let digest = |variables: &[(&str, &str)]| {
        let output = output_of_passing_test(variables);
        let line = output.lines().find(|line| line.starts_with("digest "));
        line.unwrap_or_else(|| panic!("{output}")).to_owned()
    };
    let two_seeds = digest(&[("AFTERIMAGE_SEEDS", "2")]);
    assert_eq!(
        two_seeds,
        digest(&[("AFTERIMAGE_SEEDS", "2"), ("JOBS", "2")])
    );
    let second_seed = digest(&[("AFTERIMAGE_FIRST_SEED", "2")]);
    assert_ne!(second_seed, two_seeds);
    assert_eq!(second_seed, digest(&[("AFTERIMAGE_REPLAY", "2")]));
}

#[test]
fn a_variable_that_leaves_no_seed_is_no_pass() {
    require!(machines());
    let output = output_of_passing_test(&[("AFTERIMAGE_TIME", "0s")]);
    assert_has(&output, &["no seed was run"]);
    let output = output_of_passing_test(&[("AFTERIMAGE_SEEDS", "many")]);
    assert_has(&output, &["AFTERIMAGE_SEEDS=many: invalid digit"]);
}

#[test]
fn a_failure_is_saved_and_replayed_first_until_it_is_fixed() {
    require!(machines());
    let dir = tempfile::tempdir().unwrap();
    let cluster = journal(Fault::PowerCut).regression_dir(dir.path());
    let cluster = cluster.env(SKIPS_SYNC, "1").seeds(1);
    let outcome = cluster.run();
    let violation = outcome.expect_violation();
    assert_has(
        violation,
        &[
            "the directory is synced",
            "journal.rs:",
            "AFTERIMAGE_REPLAY=1",
        ],
    );
    let trace = violation.short_trace();
    assert_has(
        &trace,
        &["crash n1", "elements-kept: An acknowledged write is gone"],
    );
    assert!(!trace.contains('@') && !trace.contains("down="), "{trace}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    let saved = dir.path().join("seed-1.toml");
    let row = |name| format!("{name} {}", saved.display());
    assert_has(&panic_of(|| outcome.assert()), &[&row("saved")]);
    assert!(
        fs::read_to_string(&saved)
            .unwrap()
            .contains(&violation.plan())
    );

    let cluster = cluster.seeds(0);
    let message = panic_of(|| cluster.run().assert());
    assert_has(&message, &["FAIL elements-kept", &row("plan")]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);

    let fixed = cluster.env(SKIPS_SYNC, "0").seeds(1).run();
    fixed.assert();
    assert_has(&fixed, &["after 1 regression"]);
}

#[test]
fn a_regression_that_cannot_run_is_no_pass() {
    require!(machines());
    let dir = tempfile::tempdir().unwrap();
    let cluster = journal(Fault::Kill).regression_dir(dir.path());
    let file = dir.path().join("old.toml");
    fs::write(&file, "plan 4\nscenario test\ncluster nodes=2").unwrap();
    assert_inconclusive(
        &cluster.run(),
        &["`cluster nodes=1`", "old.toml. Delete it"],
    );
    fs::write(&file, "about = 1").unwrap();
    assert_has(&panic_of(|| cluster.run()), &["old.toml: line 1"]);
}
