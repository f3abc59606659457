//! A *story* is the few events of a failed run that explain it to the user. These tests plant known
//! bugs, and look in each story for the event that the catalogue of bugs gives as the cause.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use afterimage_engine_sim::generate::plan_of_seed;
use afterimage_engine_sim::mutants;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{Plan, STORE, SeedFile};
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::trace::{Blamed, Complaint, TraceEvent};
use afterimage_sim::walkthrough::{Note, Story, Tone};

const SERVING: [&str; 2] = ["serving", "failed-save"];
const REPAIRS: [&str; 2] = ["repair", "missed-repair"];

/// The plans in `seeds/` that fail with a seeded bug: name, plan and bug.
fn kept_failures() -> Vec<(String, Plan, &'static MutantInfo)> {
    let mut all = Vec::new();
    let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../seeds");
    let files = fs::read_dir(seeds).expect("the directory of the seeds");
    let mut files: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
    files.sort();
    for path in files {
        if path.extension().is_none_or(|end| end != "toml") {
            continue;
        }
        let text = fs::read_to_string(&path).expect("a text");
        let file: SeedFile = text.parse().expect("a seed file");
        let Some(mutant) = file.expect.iter().find_map(|one| one.mutant.as_deref()) else {
            continue;
        };
        let name = path.file_stem().expect("a name").to_string_lossy();
        let mutant = mutants::find(mutant).expect("a known bug");
        all.push((name.into_owned(), file.plan, mutant));
    }
    all
}

/// Adds, for a bug without a file, the plan of the first seed that finds it: `seeds`, 0 if unknown.
fn planted_failures() -> Vec<(String, Plan, &'static MutantInfo)> {
    let mut all = kept_failures();
    let kept: BTreeSet<&str> = all.iter().map(|(.., mutant)| mutant.name).collect();
    for bug in mutants::SEEDED_BUGS
        .iter()
        .filter(|bug| bug.seeds > 0 && !kept.contains(bug.name))
    {
        let plan = plan_of_seed(bug.scenario, bug.seeds, false).expect("a known scenario");
        all.push((format!("{} at seed {}", bug.name, bug.seeds), plan, bug));
    }
    all
}

/// Whether the note is about the bug's event. A note may stand for several events.
fn is_about_cause(note: &Note, report: &RunReport, bug: &MutantInfo) -> bool {
    let events = &report
        .walkthrough
        .as_ref()
        .expect("comes with the trace")
        .events;
    let mut places = note.related.iter().chain([&note.at]);
    places.any(|at| events[*at].text.contains(bug.cause))
}

#[test]
fn a_story_marks_the_true_cause_or_its_bug_is_listed() {
    let mut unmarked = BTreeSet::new();
    let mut wrong = Vec::new();
    for (name, plan, bug) in kept_failures() {
        if SERVING.contains(&bug.scenario) || REPAIRS.contains(&bug.scenario) {
            continue;
        }
        let report = run_traced(&plan, bug.name);
        let story = story_in(&report);
        let last = story.notes.last().expect("the violation");
        assert_eq!((last.at, last.tone), (story.end, Tone::Symptom), "{name}");
        let marks = Vec::from_iter(story.notes.iter().filter(|note| note.tone == Tone::Mistake));
        // This bug shows only with a second one, which it seeds too, and which is what loses the data.
        let culprit = match bug.name {
            "gap-accepted" => mutants::find("snapshot-name-not-synced").expect("a known bug"),
            _ => bug,
        };
        if marks.is_empty() {
            assert_eq!((&*story.reason, story.fix), ("", ""), "{name}");
            unmarked.insert(bug.name);
        } else if !marks
            .iter()
            .all(|note| is_about_cause(note, &report, culprit))
        {
            wrong.push(name);
        }
    }
    let list = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/unmarked_causes.txt");
    let list = fs::read_to_string(list).expect("the list");
    let lines = list.lines();
    let listed: BTreeSet<&str> = lines.filter(|line| !line.starts_with('#')).collect();
    assert!(
        unmarked == listed,
        "unmarked_causes.txt lacks {:?}, and should not have {:?}",
        &unmarked - &listed,
        &listed - &unmarked
    );
    assert!(wrong.is_empty(), "another event is marked in {wrong:?}");
}

/// A story must fit a screen. At least 95 % must show the bug's event, in a note or in the excerpts
/// of the trace.
#[test]
fn nearly_every_story_contains_the_cause() {
    let mut missed = Vec::new();
    let mut failures = planted_failures();
    failures
        .retain(|(.., bug)| !SERVING.contains(&bug.scenario) && !REPAIRS.contains(&bug.scenario));
    let all = failures.len();
    assert!(all > 90, "only {all} failures");
    for (name, plan, bug) in failures {
        let report = run_traced(&plan, bug.name);
        assert!(report.violation.is_some(), "{name} does not fail");
        let story = story_in(&report);
        assert!(story.notes.len() <= 16, "{name}: {}", story.notes.len());
        if story
            .notes
            .iter()
            .any(|note| is_about_cause(note, &report, bug))
        {
            continue;
        }
        let text = text_of(report);
        let mut excerpts = text.split("\n\n").filter(|part| {
            ["Earlier decisions", "Events of", "Last events"]
                .iter()
                .any(|title| part.starts_with(title))
        });
        if !excerpts.any(|excerpt| excerpt.contains(bug.cause)) {
            missed.push(name);
        }
    }
    println!("of {all}, without the cause: {missed:#?}");
    assert!(missed.len() * 20 <= all, "of {all}: {missed:#?}");
}

#[test]
fn without_a_cause_the_plan_and_both_states_are_shown() {
    let plan = "plan 1\nscenario store\ns1 install last=5 term=3\ns2 restart";
    let text = text_of(run_traced(&plan.parse::<Plan>().unwrap(), "starts-at-one"));
    for part in [
        "No cause was identified",
        "Expected by snapshot-covers-log:",
        "s1 install last=5 term=3",
        "n1 when it last stopped: snapshot 3/5, log empty",
        "n1 as it opened: snapshot 3/5",
        "installed snapshot=3/5",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

/// No seeded bug dies of a full disk, so the last event of another failure is replaced.
#[test]
fn a_full_disk_is_not_called_corrupt() {
    let mut report = kept_run("hard-state-not-atomic-store");
    let mut error = Complaint::from("reserve.tmp: no space left".to_owned());
    error.blamed = Some(Blamed {
        path: "raft/reserve.tmp".to_owned(),
        problem: "no space left".to_owned(),
    });
    report.violation.as_mut().unwrap().detail = error.to_string();
    let end = story_in(&report).end;
    report.walkthrough.as_mut().unwrap().events[end]
        .record
        .event = TraceEvent::Died {
        error,
        excused: false,
        corrupt: false,
    };
    let story = story_in(&report);
    assert_eq!(story.finding, "reserve.tmp: no space left.");
    assert_eq!((&*story.reason, story.fix), ("", ""));
}

/// The answers alone do not tell a deposed leader from a wrong state machine in a cluster of one.
#[test]
fn a_wrong_answer_is_not_blamed_on_a_missing_majority() {
    for name in ["late-command-applied-dense", "read-without-quorum-raft-3"] {
        let story = story_in(&kept_run(name));
        assert_eq!((&*story.reason, story.fix), ("", ""), "{name}");
        let answer = story.notes.last().expect("the violation");
        assert!(!answer.text.contains("majority"), "{}", answer.text);
    }
}

/// The trace still shows the missing sync, but no longer that it did any harm.
#[test]
fn a_missing_sync_is_no_cause_unless_the_power_cut_lost_its_operation() {
    for name in [
        "ack-before-sync-store",
        "hard-state-not-synced-store",
        "segment-name-not-synced-store",
        "snapshot-renamed-before-sync-raft-3",
    ] {
        let mut report = kept_run(name);
        assert_ne!(story_in(&report).fix, "", "{name}");
        forget_fates(&mut report);
        assert_eq!(story_in(&report).fix, "", "{name}");
    }
}

/// No power cut of the plan is needed for these verdicts: a check makes one on a copy of the disk.
#[test]
fn a_verdict_on_a_copy_names_the_unsynced_operation_that_it_rests_on() {
    for (bug, step, verdict, mistake) in [
        (
            "snapshot-renamed-before-sync",
            "save upto=1",
            "a power cut could leave",
            "n1 renames `snapshot.tmp` to `snapshot`, and has not synced that write.",
        ),
        (
            "snapshot-name-not-synced",
            "save upto=1",
            "a power cut could leave",
            "`snapshot` gets its name, and n1 does not sync the directory.",
        ),
        (
            "hard-state-not-synced",
            "hard_state term=2",
            "on a copy of the disk",
            "n1 reports term 2 as durable. That write was not synced.",
        ),
    ] {
        let plan = format!(
            "plan 4\nscenario store\nhost audits\ns1 append 1/1:8\ns2 {step}\ns3 cut keep=none"
        );
        let mut report = run_traced(&plan.parse::<Plan>().unwrap(), bug);
        let story = story_in(&report);
        let marked = story.notes.iter().find(|note| note.tone == Tone::Mistake);
        assert_eq!(marked.map(|note| &*note.text), Some(mistake), "{story:#?}");
        let detail = &report.violation.as_ref().unwrap().detail;
        assert!(detail.contains(verdict), "{detail}");
        forget_fates(&mut report);
        assert_eq!(story_in(&report).fix, "", "{bug}");
    }
}

/// A member does not refuse such a file, but sets it aside in its next open.
#[test]
fn a_file_that_is_set_aside_is_shown_with_its_last_changes() {
    let plan = "plan 1\nscenario raft-3\ncluster nodes=2 snapshot_every=10 duration_ms=1500\n\
                s1 crash n1 op=sync_dir nth=1 during=snapshot-save point=after down=0 keep=none";
    let mut report = run_traced(
        &plan.parse::<Plan>().unwrap(),
        "snapshot-renamed-before-sync",
    );
    let story = story_in(&report);
    assert_eq!(
        story.finding,
        "After a power cut, n1 found `snapshot` corrupt."
    );
    assert!(
        story.reason.contains("before its bytes were synced"),
        "{story:#?}"
    );
    forget_fates(&mut report);
    let story = story_in(&report);
    assert_eq!(story.reason, "");
    for change in [
        "at 0 of `snapshot.tmp`",
        "renames `snapshot.tmp` to `snapshot`",
    ] {
        let is_shown = story.notes.iter().any(|note| note.text.contains(change));
        assert!(is_shown, "{change}: {story:#?}");
    }
}

#[test]
fn a_story_of_a_stalled_member_shows_the_last_message_each_way() {
    let story = story_of("transfer-not-resumed", "missed-purge", 1);
    for start in ["n1 sends `snapshot ", "n3 sends `"] {
        let is_shown = |note: &Note| note.text.starts_with(start) && note.text.contains(". It ");
        assert!(story.notes.iter().any(is_shown), "{start}: {story:#?}");
    }
}

#[test]
fn a_fault_that_hits_nothing_is_not_cited() {
    let faults_with = |step: &str| {
        let plan = format!(
            "plan 1\nscenario raft-3\ncluster nodes=1 duration_ms=500\nworkload clients=0\n\
             s1 @100 {step}\ns2 @450 crash n1 op=* nth=0 point=before down=0 keep=none"
        );
        let report = run_traced(&plan.parse::<Plan>().unwrap(), "hard-state-not-synced");
        let notes = story_in(&report).notes;
        notes.iter().filter(|note| note.tone == Tone::Fault).count()
    };
    assert_eq!(faults_with("partition n1 for=100"), 1, "n1 has no peer");
    assert_eq!(faults_with("slow n1 factor=2 for=300"), 2);
}

/// These bugs are omissions, so no event is the cause. The story says what should have happened.
#[test]
fn a_story_of_unavailability_says_why_more_was_expected() {
    let mut failures = planted_failures();
    failures.retain(|(.., bug)| SERVING.contains(&bug.scenario));
    assert!(failures.len() >= 12);
    for (name, plan, mutant) in failures {
        let story = story_in(&run_traced(&plan, mutant.name));
        assert!(story.notes.len() <= 16, "{name}: {}", story.notes.len());
        let reasons = [", although ", "leaves no running majority"];
        let has_reason = reasons.iter().any(|part| story.finding.contains(part));
        assert_eq!((&*story.reason, story.fix), ("", ""), "{name}");
        assert!(has_reason, "{name}: {}", story.finding);
    }
}

/// The other stories assume that a disk keeps what it has synced, and would blame the wrong event.
#[test]
fn a_story_of_a_repair_shows_the_fault_and_blames_nothing_else() {
    let mut failures = planted_failures();
    failures.retain(|(.., bug)| REPAIRS.contains(&bug.scenario));
    assert!(failures.len() >= 23);
    for (name, plan, mutant) in failures {
        let story = story_in(&run_traced(&plan, mutant.name));
        assert!(story.notes.len() <= 16, "{name}: {}", story.notes.len());
        assert!(
            story.notes.iter().any(|note| note.tone == Tone::Fault),
            "{name}"
        );
        assert_eq!((&*story.reason, story.fix), ("", ""), "{name}");
    }
}

/// With this bug, a recovery may accept several torn entries. The checker names only one of them.
#[test]
fn a_story_is_about_the_entry_that_the_checker_names() {
    let mut stories = 0;
    for seed in 100..=170 {
        let report = run_traced(&with_default_node(STORE, seed), "accept-torn-record");
        let detail = report.violation.as_ref().map(|found| &found.detail);
        let Some(detail) = detail.filter(|detail| detail.contains(" came back: ")) else {
            continue;
        };
        let entry = story_in(&report).entry.expect("it is about one");
        assert!(
            detail.contains(&format!(" {entry} came back")),
            "{seed}: {entry}, but {detail}"
        );
        stories += 1;
    }
    assert!(stories > 3, "{stories} stories");
}

/// The story must not blame another file that is written at the same time, such as a segment that
/// is filled with zeros in advance.
#[test]
fn the_write_of_the_lost_data_is_blamed() {
    for (scenario, seed) in [("membership-5", 1), ("membership-5", 3), (STORE, 4)] {
        let reason = story_of("hard-state-not-synced", scenario, seed).reason;
        let expected = "It was only in the cache: `hardstate` had not been synced.";
        assert_eq!(reason, expected, "{scenario} {seed}");
    }
}

/// The trace tells files apart by number. A new or copied disk may give a new file a used number.
#[test]
fn a_new_file_is_not_taken_for_an_overwritten_one() {
    for (bug, scenario, seed) in [
        ("identity-reused", "repair", 1),
        ("nothing-hidden", STORE, 8),
    ] {
        let reason = story_of(bug, scenario, seed).reason;
        assert!(!reason.contains("written over"), "{bug}: {reason}");
    }
}

/// The simulator also tries a recovery on a copy of the disk, and cuts the power there. Here that
/// fails the run, before the power cut that the plan has armed on the same node strikes.
#[test]
fn the_power_cut_on_a_copy_is_not_taken_for_one_of_the_plan() {
    let notes = story_of("ack-before-sync", "raft-3", 5).notes;
    let cut = notes.iter().rfind(|note| note.tone == Tone::Fault).unwrap();
    assert!(cut.text.contains("on a copy"), "{}", cut.text);
}

#[test]
fn a_sync_that_silently_loses_a_write_is_not_said_to_fail() {
    let plan = "plan 1\nscenario store\ns1 append 1/1:8\ns2 fail op=sync:log-* fault=lost
                s3 append 1/2:8\ns4 install last=5 term=1\ns5 restart\ns6 check";
    let notes = story_in(&run_traced(&plan.parse::<Plan>().unwrap(), "starts-at-one")).notes;
    let fault = notes.iter().find(|note| note.tone == Tone::Fault).unwrap();
    assert!(fault.text.contains("reports success"), "{}", fault.text);
}

#[test]
fn a_story_shows_the_faults_installs_and_last_open_of_the_failing_member() {
    let mut plan =
        "plan 1\nscenario store\ns1 install last=5 term=1\ns2 fail op=write:* fault=short\n"
            .to_owned();
    plan.extend((6..30).map(|index| format!("s{index} append 1/{index}:8\n")));
    plan += "s30 hard_state term=2\ns31 cut keep=none\ns32 restart";
    let notes = story_in(&run_traced(
        &plan.parse::<Plan>().unwrap(),
        "hard-state-not-synced",
    ))
    .notes;
    for part in [
        "snapshot up to 1/5",
        "a part of its bytes",
        "The power is cut",
        "opens, and decides",
    ] {
        assert!(
            notes.iter().any(|note| note.text.contains(part)),
            "{part}: {notes:#?}"
        );
    }
}

/// No power cut of the trace reports a loss any more.
fn forget_fates(report: &mut RunReport) {
    for line in &mut report.walkthrough.as_mut().unwrap().events {
        if let TraceEvent::PowerCut(cut) = &mut line.record.event {
            cut.fates.clear();
        }
    }
}

fn kept_run(name: &str) -> RunReport {
    let mut failures = kept_failures().into_iter();
    let (_, plan, bug) = failures.find(|(file, ..)| file == name).expect(name);
    run_traced(&plan, bug.name)
}

fn text_of(report: RunReport) -> String {
    afterimage_engine_sim::runner(None)
        .explain_report(report, String::new())
        .text()
        .join("\n")
}

fn story_of(bug: &str, scenario: &str, seed: u64) -> Story {
    story_in(&run_traced(&with_default_node(scenario, seed), bug))
}

/// The seed's plan, without its settings of the node and its host.
fn with_default_node(scenario: &str, seed: u64) -> Plan {
    let mut plan = plan_of_seed(scenario, seed, false).expect("a known scenario");
    plan.node = Default::default();
    plan
}

fn run_traced(plan: &Plan, bug: &str) -> RunReport {
    let options = RunOptions {
        mutant: Some(mutants::find(bug).expect("a known bug")),
        trace: Some(Detail::Story),
        ..RunOptions::default()
    };
    afterimage_engine_sim::runner(None).run_with(plan, options)
}

fn story_in(report: &RunReport) -> Story {
    let events = report.walkthrough.as_ref().expect("comes with the trace");
    events.story(report).expect("it fails")
}
