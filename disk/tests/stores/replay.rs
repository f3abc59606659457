//! The message, the explanation, the trace and the replay key of a failure are of one crash.

use std::process::Command;

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::{Explore, Explored, Failure};
use proptest::prelude::*;

use super::log::Variant;
use super::{explore, explore_with_check, unwrapped};

const BUGS: [Variant; 12] = [
    Variant::NoSync,
    Variant::NoDirSync,
    Variant::NoChecksum,
    Variant::NoRepair,
    Variant::RepairWithoutDirSync,
    Variant::RepairWithoutFileSync,
    Variant::RepairInPlace,
    Variant::IgnoresSyncError,
    Variant::IgnoresWriteError,
    Variant::IgnoresShortWrite,
    Variant::RetriesSync,
    Variant::AppendsAfterError,
];
/// From this one on, `BUGS` need a fault.
const FIRST_FAULT_BUG: usize = 7;

/// The bug, the profile, whether the recovery acknowledges, and whether crashes are sampled.
type Case = (usize, usize, bool, bool);

/// Tells a child process which case to run. A key is read from the environment, which the tests of
/// one process share.
const CASE: &str = "REPLAYED_CASE";

fn run((bug, profile, acknowledges, is_sampled): Case) -> Explored {
    let mut options = Explore::new().profile(Profile::ALL[profile]);
    if bug >= FIRST_FAULT_BUG {
        options = options.io_faults(true).depth(1);
    }
    if is_sampled {
        options = options.seeds(300);
    }
    if acknowledges {
        explore(options, BUGS[bug])
    } else {
        explore_with_check(options, BUGS[bug])
    }
}

/// A key counts the earlier passes of its thread, and a child process runs only one case.
fn run_as_first(case: Case) -> Explored {
    std::thread::scope(|scope| scope.spawn(|| run(case)).join().unwrap())
}

/// In a child process, runs its case and returns true.
fn is_child() -> bool {
    let Ok(case) = std::env::var(CASE) else {
        return false;
    };
    println!("RESULT {}", run(serde_json::from_str(&case).unwrap()));
    true
}

/// What this test prints for the case, with `AFTERIMAGE_REPLAY` set.
fn replayed(case: Case, key: &str) -> String {
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            std::thread::current().name().unwrap(),
            "--exact",
            "--nocapture",
        ])
        .env(CASE, serde_json::to_string(&case).unwrap())
        .env("AFTERIMAGE_REPLAY", key)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    printed.split_once("RESULT ").unwrap().1.to_owned()
}

/// A line of an explanation or of a trace, as its number or `ack`, and its first operand.
fn event(line: &str) -> Option<(&str, &str)> {
    let words: Vec<&str> = line
        .trim_start_matches([' ', '|'])
        .split_whitespace()
        .collect();
    let (number, operand) = match words[..] {
        ["ack", what] => return Some(("ack", what.trim_matches('"'))),
        [number, "fsync", "directory", path, ..] | [number, _, path, ..] => (number, path),
        _ => return None,
    };
    let number = number.trim_start_matches('.');
    let is_done = !line.contains("CRASH") && !line.contains("refused");
    (number.parse::<u32>().is_ok() && is_done).then(|| (number, operand.trim_matches([',', '"'])))
}

/// Compares the first crash that the explanation draws with the last one of the trace.
fn assert_one_crash(failure: &Failure) {
    let (drawn, notes) = failure.explanation.split_once(" power cut\n   ").unwrap();
    let result = unwrapped(notes.split_once("= result: ").unwrap().1);
    assert!(result.starts_with(&failure.what), "{failure}");
    let is_kill = drawn.ends_with("kill or");
    let drawn = Vec::from_iter(drawn.lines().filter(|line| line.starts_with("   |")));

    let is_restart = |line: &&str| matches!(line.trim(), "check" | "recovery");
    let lines: Vec<&str> = failure.trace.lines().collect();
    let process = lines.rsplit(is_restart).nth(1).unwrap();
    let is_crash = |line: &&str| line.starts_with("  CRASH") || *line == "  killed";
    let (before, crash) = process.split_at(process.iter().position(is_crash).unwrap());
    assert_eq!(is_kill, crash[0] == "  killed", "{failure}");

    let traced: Vec<_> = before.iter().filter_map(|line| event(line)).collect();
    let shown: Vec<_> = drawn.iter().filter_map(|line| event(line)).collect();
    assert_eq!(shown.last(), traced.last(), "{failure}");
    assert!(shown.iter().all(|one| traced.contains(one)), "{failure}");

    let lost = crash.iter().filter_map(|line| {
        let number = line.trim().strip_prefix("lost  .")?;
        number.split_whitespace().next()
    });
    let lost: Vec<&str> = lost.collect();
    for line in drawn
        .iter()
        .filter(|line| line.contains("<- ") && !line.ends_with("too early"))
    {
        assert!(lost.contains(&event(line).unwrap().0), "{line}\n{failure}");
    }
}

/// The fault that the explanation names is the one in the trace.
fn assert_one_fault(failure: &Failure) {
    let named = failure.explanation.split(['(', ')']).nth(1).unwrap();
    let mut lines = failure.trace.lines();
    let fault = lines.find(|line| line.contains("FAULT") || line.ends_with("short"));
    assert_eq!(event(fault.unwrap()).unwrap().0, named, "{failure}");
}

fn assert_consistent(case: Case, failure: &Failure) {
    if case.0 >= FIRST_FAULT_BUG {
        assert_one_fault(failure);
    } else {
        assert_one_crash(failure);
    }
    let last_line = format!("  FAIL            {}\n", failure.what);
    assert!(failure.trace.ends_with(&last_line), "{failure}");
    let again = replayed(case, &failure.crashes);
    let expected = format!("{}\n{}", failure.what, failure.trace);
    assert!(again.starts_with(&expected), "{again}\n{failure}");
}

#[test]
fn every_bug_is_reported_as_one_crash() {
    if is_child() {
        return;
    }
    let posix = Profile::ALL
        .iter()
        .position(|profile| *profile == Profile::default());
    for bug in 0..BUGS.len() {
        let case = (bug, posix.unwrap(), true, false);
        assert_consistent(case, &super::failure(run(case)));
    }
}

#[test]
fn a_report_is_of_one_crash_whatever_the_options() {
    if is_child() {
        return;
    }
    let cases = std::env::var("PROPTEST_CASES").map_or(16, |cases| cases.parse().unwrap());
    let config = ProptestConfig {
        cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let case = (
        0..BUGS.len(),
        0..Profile::ALL.len(),
        any::<bool>(),
        any::<bool>(),
    );
    proptest!(config, |(case in case)| {
        let failure = run_as_first(case).failure;
        // Some filesystems forgive some bugs.
        prop_assume!(failure.is_some());
        assert_consistent(case, &failure.unwrap());
    });
}

#[test]
fn the_key_of_a_second_exploration_is_not_given_to_the_first() {
    explore(Explore::new().depth(1), Variant::Correct).assert();
    if is_child() {
        return;
    }
    let case = (2, 0, false, false);
    let failure = super::failure(run(case));
    assert!(failure.crashes.ends_with(" after-passes=1"), "{failure}");
    assert_consistent(case, &failure);
}

#[test]
fn keys_of_the_first_release_replay() {
    if is_child() {
        return;
    }
    let posix = Profile::ALL
        .iter()
        .position(|profile| *profile == Profile::default());
    let no_checksum = (2, posix.unwrap(), false, false);
    let again = replayed(no_checksum, "10:9#");
    assert!(
        again.starts_with("acknowledged [], found {0, 9}\n"),
        "{again}"
    );
    let crash = "  .10  sync       log  CRASH before
  CRASH           lost=1 kept=1
       lost  .9    sector 0      log @0+300 zeroed
       kept  .9    size          log 0 -> 300
  check
";
    assert!(again.contains(crash), "{again}");
    let passing = replayed(no_checksum, "10:kill end:none");
    assert!(passing.contains("nothing else was tried"), "{passing}");
}

#[test]
fn a_key_whose_fault_or_crash_does_not_occur_fails() {
    if is_child() {
        return;
    }
    for (key, why) in [
        ("999:kill", "no operation 999"),
        ("eio@sync99 end:kill", "the fault eio@sync99"),
    ] {
        let printed = replayed((2, 0, false, false), key);
        assert!(
            printed.starts_with("the replay key does not fit") && printed.contains(why),
            "{printed}"
        );
    }
}

#[test]
fn a_bug_of_one_crash_costs_no_more_at_depth_two() {
    let [one, two] = [1, 2].map(|depth| explore(Explore::new().depth(depth), Variant::NoChecksum));
    assert!(one.failure.is_some());
    assert_eq!(one.counts, two.counts);
}

#[test]
fn sampled_crashes_give_the_same_with_any_number_of_jobs() {
    let [one, three] =
        [1, 3].map(|jobs| explore(Explore::new().seeds(300).jobs(jobs), Variant::NoRepair));
    assert!(one.failure.is_some());
    assert_eq!(
        (one.counts, one.to_string()),
        (three.counts, three.to_string())
    );
}
