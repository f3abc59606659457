//! Tests the stories: plans for a cluster that are written by hand (`plans/stories`).
//!
//! With each of `SEEDS`, a story must pass, and its trace must have the expected lines in order
//! (`n1` is a node, `s5` a step of the plan). It must also fail with the planted bug (*mutant*) that
//! it was written for. A shortened trace of seed 1 is an insta snapshot.

use afterimage_engine_sim::mutants;
use afterimage_engine_sim::named::NamedPlan;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::Verdict;

/// The seed varies the latencies and the clients' operations, not the plan's steps.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=12;

/// An expectation of the trace. A line matches if `words(line)` begins with its text.
enum Expected {
    Then(&'static str),
    /// No such line comes between the `Then` before this and the one after it.
    Not(&'static str),
}
use Expected::{Not, Then};

/// A trace line without its time, operation number and padding: `n1 write log-1.1 @0+8`.
fn words(line: &str) -> String {
    let words = line.split_whitespace().skip(1);
    let is_no_op_number = |word: &&str| {
        word.strip_prefix('.')
            .is_none_or(|n| n.parse::<u64>().is_err())
    };
    words.filter(is_no_op_number).collect::<Vec<_>>().join(" ")
}

fn story(name: &str) -> Plan {
    let plan = NamedPlan::story(name).expect("a story").plan();
    assert_eq!(plan.node, afterimage_sim::plan::NodeSetup::server());
    assert_eq!(plan.scenario, name);
    plan
}

fn run(plan: &Plan, seed: u64) -> RunReport {
    run_with(plan, seed, RunOptions::default().traced(Detail::Story))
}

fn run_with(plan: &Plan, seed: u64, options: RunOptions) -> RunReport {
    let mut plan = plan.clone();
    plan.seed = seed;
    afterimage_engine_sim::runner(None).run_with(&plan, options)
}

#[track_caller]
fn check_course(plan: &Plan, expected: &[Expected]) {
    for seed in SEEDS {
        let report = run(plan, seed);
        let trace = report.trace.as_deref().expect("asked for");
        let violation = &report.violation;
        assert_eq!(report.verdict, Verdict::Pass, "{plan}{seed}: {violation:?}");
        check_order(trace, expected).unwrap_or_else(|what| panic!("{plan}seed {seed}: {what}"));
    }
}

/// Runs the story `name` and checks its trace. The insta snapshot shows these `members`, and the saves
/// and purges of the others. It has file operations only if a fault hit them or their line contains
/// `files`.
#[track_caller]
fn check(name: &str, expected: &[Expected], members: &[&str], files: Option<&str>) {
    let plan = story(name);
    check_course(&plan, expected);
    let report = run(&plan, 1);
    let again =
        afterimage_engine_sim::runner(None).run_with(&report.resolved, RunOptions::default());
    assert_eq!(again.digest, report.digest, "{name} replays differently");
    let trace = shorten(&report.trace.expect("asked for"), members, files);
    let mut settings = insta::Settings::clone_current();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| insta::assert_snapshot!(name, trace));
}

/// Checks that no step of the plan was skipped, and that the expected lines come in order.
fn check_order(trace: &str, expected: &[Expected]) -> Result<(), String> {
    let mut lines = trace.lines().map(words);
    let is_skipped_step = |line: &String| line.starts_with("step") && line.contains("skip");
    if let Some(line) = lines.clone().find(is_skipped_step) {
        return Err(line);
    }
    let mut forbidden = Vec::new();
    for expectation in expected {
        let awaited = match expectation {
            Not(what) => {
                forbidden.push(*what);
                continue;
            }
            Then(what) => *what,
        };
        loop {
            let line = lines.next().ok_or(format!("no `{awaited}`"))?;
            if line.starts_with(awaited) {
                break;
            }
            if let Some(what) = forbidden.iter().find(|what| line.starts_with(**what)) {
                return Err(format!("`{what}` before `{awaited}`"));
            }
        }
        forbidden.clear();
    }
    Ok(())
}

/// Events that are alike in every run, and are left out of the snapshot.
const ROUTINE_EVENTS: [&str; 11] = [
    "receive",
    "apply",
    "drop",
    "hard_state",
    "segment",
    "invoke",
    "reply",
    "reopened",
    "fault",
    "recovered",
    "vote",
];
const ROUTINE_MESSAGES: [&str; 5] = [
    "hello",
    "heartbeat",
    "heartbeat-reply",
    "pre-vote",
    "pre-vote-reply",
];

fn shorten(trace: &str, members: &[&str], files: Option<&str>) -> String {
    let mut kept = String::new();
    let mut shows = false;
    for line in trace.lines() {
        // The indented lines below a power cut say what it kept and lost. They are shown if it is.
        let is_fate = line.starts_with("                  ");
        if !is_fate {
            shows = is_shown(line, members, files);
        }
        if shows {
            kept.push_str(line);
            kept.push('\n');
        }
    }
    kept
}

fn is_shown(line: &str, members: &[&str], files: Option<&str>) -> bool {
    let line_words = words(line);
    let mut words = line_words.split(' ');
    let first = words.next().unwrap_or_default();
    let is_member = first.starts_with('n') && first[1..].parse::<u64>().is_ok();
    if !is_member {
        return !ROUTINE_EVENTS.contains(&first);
    }
    let verb = words.next().unwrap_or_default();
    // Only file operations have a number, like `.3`, after the time and the node.
    let op_number = line.split_whitespace().nth(2).unwrap_or_default();
    if !members.contains(&first) {
        return ["saved", "purged"].contains(&verb);
    }
    if op_number.starts_with('.') {
        let named = files.is_some_and(|name| line.contains(name));
        return named || line.contains("CRASH") || line.contains("FAULT");
    }
    let message_kind = words.nth(1).unwrap_or_default(); // as in `n1 send n2 heartbeat`
    let is_routine = verb == "send" && ROUTINE_MESSAGES.contains(&message_kind);
    !is_routine && !ROUTINE_EVENTS.contains(&verb)
}

#[test]
fn figure_8() {
    let expected = [
        // Stage (a) of figure 8 in the Raft paper.
        Then("n1 role leader term=1"),
        Then("step s5 n1: cut off"),
        Then("n1 durable"),
        Then("n1 CRASH"),
        // (b)
        Then("n5 role leader term=2"),
        Then("step s11 n5: cut off"),
        Then("n5 durable"),
        Then("n5 CRASH"),
        // (c) n3 and n4 have the entry of term 1 on their disks, and n1 knows.
        Then("n1 role leader term=3"),
        Not("n1 commit"),
        Then("n3 durable"),
        Not("n1 commit"),
        Then("n1 receive n3 append-accepted"),
        Not("n1 commit"),
        Then("n4 durable"),
        Not("n1 commit"),
        Then("n1 receive n4 append-accepted"),
        Not("n1 commit"),
        Then("step s25 n1: cut off"),
        // (d)
        Then("n5 role leader term=4"),
        Then("n4 truncated"),
    ];
    check("figure-8", &expected, &["n1", "n3", "n4", "n5"], None);
}

#[test]
fn deposed_leader() {
    let expected = [
        Then("n1 role leader term=1"),
        Then("step s4 n1: cut off"),
        Then("n1 durable"),
        Then("n2 role leader term=2"),
        Then("n2 commit"),
        Then("step s10"),
        Not("n1 commit"),
        Then("n1 append 2/"),
        Then("n1 commit"),
        Then("n1 truncated"),
    ];
    check("deposed-leader", &expected, &["n1", "n2"], None);
}

#[test]
fn missed_purge() {
    let expected = [
        Then("step s3 n3: cut off"),
        Then("n1 purged"),
        Then("n3 receive n1 snapshot"),
        Then("n3 receive n1 snapshot"),
        Not("n3 installed"),
        Then("n3 killed"),
        Then("n3 up"),
        Then("n3 receive n1 snapshot"),
        Then("n3 send n1 snapshot-wanted"),
        Then("n3 installed"),
        Then("n3 commit"),
    ];
    check("missed-purge", &expected, &["n3"], Some("snapshot"));
}

#[test]
fn leader_crash_before_sync() {
    // A member first allocates space, so its write comes only after the follower's answer.
    let expected = [
        Then("step s6 n1: power cut armed"),
        Not("n1 commit"),
        Then("n1 receive n2 append-accepted"),
        Not("n1 commit"),
        Then("n1 write log-"),
        Not("n1 commit"),
        Then("n1 sync log-1.1 CRASH before"),
        Then("n3 role leader term=2"),
        Then("n3 commit"),
        Then("n2 truncated"),
    ];
    check(
        "leader-crash-before-sync",
        &expected,
        &["n1", "n2", "n3"],
        Some("log-"),
    );
}

#[test]
fn save_during_transfer() {
    let expected = [
        Then("n1 saved snapshot=1/2"),
        Then("step s7"),
        // The log is kept for the transfer, until that seems hopeless.
        Then("n1 saved"),
        Not("n1 purged"),
        Then("n1 saved"),
        Not("n3 installed"),
        Then("n1 purged"),
        Then("n3 installed snapshot=1/2"),
        Then("n1 send n3 snapshot term=1"),
        Then("n3 installed snapshot=1/"),
    ];
    check(
        "save-during-transfer",
        &expected,
        &["n3"],
        Some("-> snapshot"),
    );
}

#[test]
fn crash_in_install() {
    let expected = [
        Then("step s3 n3: cut off"),
        Then("n1 purged"),
        Not("n3 installed"),
        Then("n3 create snapshot.tmp CRASH after"),
        Not("n3 installed"),
        // That power cut, then three more: before a write, in its middle, and after the next write.
        Then("n3 CRASH"),
        Not("n3 installed"),
        Then("n3 CRASH"),
        Not("n3 installed"),
        Then("n3 CRASH"),
        Not("n3 installed"),
        Then("n3 CRASH"),
        Not("n3 installed"),
        Then("n3 sync snapshot.tmp CRASH before"),
        Not("n3 installed"),
        Then("n3 sync snapshot.tmp CRASH after"),
        Not("n3 installed"),
        Then("n3 rename snapshot.tmp -> snapshot CRASH before"),
        Not("n3 installed"),
        Then("n3 rename snapshot.tmp -> snapshot CRASH after"),
        Then("n3 installed"),
        Then("n3 commit"),
    ];
    check("crash-in-install", &expected, &["n3"], Some("snapshot"));
}

#[test]
fn leader_disk_full() {
    let expected = [
        Then("step s3 n1: 100 bytes left"),
        Then("n1 stalled"),
        Not("n1 durable"),
        Then("n1 commit"),
        Then("n1 durable"),
        Then("n1 CRASH"),
        Then("n1 up"),
    ];
    check("leader-disk-full", &expected, &["n1"], Some("log-"));
}

#[test]
fn late_answer() {
    let expected = [
        Then("step s6 n2: stands still"),
        Then("n1 durable"),
        Then("n3 role leader term=2"),
        Then("n1 truncated"),
        Then("n1 role leader term=3"),
        // This answer is about entries that n1 has truncated.
        Then("n2 send n1 append-accepted term=1"),
        Then("n1 receive n2 append-accepted"),
        Then("n2 truncated"),
        Then("n2 commit"),
    ];
    check("late-answer", &expected, &["n2"], None);
}

#[test]
fn corrupt_follower() {
    let expected = [
        Then("step s6 n3: a bit flips"),
        Then("n3 decide this member may have lost entries"),
        Not("n2 role leader"),
        Not("n3 role leader"),
        Then("step s11"),
        Then("n3 commit"),
        Then("converged after"),
    ];
    check("corrupt-follower", &expected, &["n3"], None);
}

#[test]
fn stale_read() {
    let expected = [
        Then("step s4 n1: stands still"),
        Then("n1 role follower"),
        Then("step s7"),
        Then("n1 commit"),
    ];
    check_course(&story("stale-read"), &expected);
}

#[test]
fn abandoned_snapshot() {
    let expected = [
        Then("step s9 n3: 0 bytes left"),
        Then("n3 send n1 snapshot-wanted"),
        Not("n3 installed"),
        Then("n2 role leader term=2"),
        Not("n3 installed"),
        Then("n3 durable"),
        Then("converged after"),
    ];
    check_course(&story("abandoned-snapshot"), &expected);
}

#[test]
fn missed_repair() {
    let expected = [
        Then("n3 decide the directory was wiped"),
        Then("n3 decide this member is repaired"),
        Then("n3 killed"),
        Then("n2 up"),
        Not("n3 decide the directory was wiped"),
        Then("converged after"),
    ];
    check_course(&story("missed-repair"), &expected);
}

#[test]
fn a_follower_that_drops_its_pieces_takes_the_next_leaders() {
    let expected = [
        Then("n3 receive n1 snapshot"),
        Then("n3 receive n2"),
        Then("n3 receive n2 snapshot"),
        Then("converged after"),
    ];
    check_course(&story("dropped-piece"), &expected);
}

#[test]
fn a_term_that_waits_for_an_install_is_stored_when_that_fails() {
    let expected = [
        Then("n3 receive n1 snapshot"),
        Then("n3 role follower term=2"),
        Not("n3 hard_state"),
        Then("n3 put_off"),
        Then("n3 hard_state term=2"),
    ];
    check_course(&story("failed-install"), &expected);
}

#[test]
fn a_save_that_fails_is_repeated() {
    let expected = [Not("n1 saved"), Then("n1 put_off"), Then("n1 saved")];
    check_course(&story("failed-save"), &expected);
}

#[test]
fn a_transfer_begins_again_with_the_next_leaders_snapshot() {
    let expected = [
        Then("n3 send n1 snapshot-wanted"),
        Not("n3 installed"),
        Then("n2 role leader term=2"),
        Then("n3 installed"),
        Then("converged after"),
    ];
    check_course(&story("second-sender"), &expected);
}

#[test]
fn a_held_read_returns_when_its_step_is_mended() {
    let expected = [
        Then("n2 role leader term=2"),
        Then("n1 truncated"),
        Then("n1 role leader term=3"),
        Then("n1 receive n3 append-rejected"),
        Not("n3 durable"),
        Then("step s21"),
        Then("n3 durable"),
        Then("step s23"),
    ];
    check_course(&story("late-read"), &expected);
}

#[test]
fn each_kills_its_mutant() {
    use afterimage_sim::verdict::Invariant::{self, *};
    // A member starts in spite of the damage, and may then be in doubt without a cause.
    const DAMAGE: &[Invariant] = &[CorruptionReported, AckedDurable, RecoveryIdempotent];
    let written_for: [(&str, &str, &[Invariant]); 17] = [
        ("figure-8", "commit-old-term", &[LeaderCompleteness]),
        (
            "deposed-leader",
            "commit-past-append",
            &[StateMachineSafety],
        ),
        ("missed-purge", "transfer-not-resumed", &[Converges]),
        (
            "leader-crash-before-sync",
            "leader-counts-early",
            &[MembershipSafety],
        ),
        (
            "save-during-transfer",
            "sends-purged-snapshot",
            &[Converges],
        ),
        ("crash-in-install", "snapshot-renamed-before-sync", DAMAGE),
        ("leader-disk-full", "hole-after-failed-write", DAMAGE),
        (
            "corrupt-follower",
            "votes-by-shortened-log",
            &[CorruptionReported, LeaderCompleteness],
        ),
        ("late-answer", "old-answer-counts", &[StateMachineSafety]),
        (
            "abandoned-snapshot",
            "abandoned-snapshot-kept",
            &[Converges],
        ),
        ("stale-read", "read-without-quorum", &[FreshReads]),
        ("missed-repair", "repaired-again", &[CorruptionReported]),
        ("dropped-piece", "dropped-piece-awaited", &[Converges]),
        ("failed-install", "failed-install-drops-term", &[Converges]),
        ("failed-save", "failed-save-never-ends", &[Converges]),
        ("second-sender", "snapshots-spliced", &[RecoveryAvailable]),
        ("late-read", "late-read-sent", &[StateMachineSafety]),
    ];
    let names: Vec<&str> = written_for.iter().map(|(story, ..)| *story).collect();
    for story in afterimage_engine_sim::named::STORIES {
        assert!(names.contains(&story.name), "{} has no mutant", story.name);
    }
    for (name, mutant, invariants) in written_for {
        let plan = story(name);
        let bug = mutants::find(mutant).expect("a mutant");
        for seed in SEEDS {
            let report = run_with(&plan, seed, RunOptions::with_mutant(Some(bug)));
            let fails = matches!(report.verdict, Verdict::Fail(rule) if invariants.contains(&rule));
            let violation = report.violation;
            assert!(fails, "{plan}with {mutant}, seed {seed}: {violation:?}");
        }
    }
}
