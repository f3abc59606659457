//! A *story* is the few events of a failed run that explain it to the user. These tests plant known
//! bugs, and look in each story for the event that the catalogue of bugs gives as the cause.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use afterimage_sim::mutants::{self, MutantInfo};
use afterimage_sim::plan::generate::generate_full;
use afterimage_sim::plan::seed_file::FullSeedFile;
use afterimage_sim::plan::{FullPlan, Plan, STORE, generate};
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::runner::Runner;
use afterimage_sim::walkthrough::{Note, Story, Tone};

const SERVING: [&str; 2] = ["serving", "failed-save"];
const REPAIRS: [&str; 2] = ["repair", "missed-repair"];

/// Plans that fail with a planted bug: name, plan and bug. They come from `seeds/`. For a bug
/// without a file there, the plan comes from the first seed that finds it: `seeds`, 0 if unknown.
fn planted_failures() -> Vec<(String, FullPlan, &'static MutantInfo)> {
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
        let file: FullSeedFile = text.parse().expect("a seed file");
        let Some(mutant) = file.expect.iter().find_map(|one| one.mutant.as_deref()) else {
            continue;
        };
        let name = path.file_stem().expect("a name").to_string_lossy();
        let mutant = mutants::find(mutant).expect("a known bug");
        all.push((name.into_owned(), file.plan, mutant));
    }
    let kept: BTreeSet<&str> = all.iter().map(|(.., mutant)| mutant.name).collect();
    for bug in mutants::catalogue().filter(|bug| bug.seeds > 0 && !kept.contains(bug.name)) {
        let plan = generate_full(bug.scenario, bug.seeds, false).expect("a known scenario");
        all.push((format!("{} at seed {}", bug.name, bug.seeds), plan, bug));
    }
    all
}

/// A story must fit a screen. At least 95 % must contain the cause, and at least 63 % must also mark it
/// as the wrong step.
#[test]
fn nearly_every_story_contains_the_cause() {
    let (mut missed, mut unmarked) = (Vec::new(), Vec::new());
    let mut failures = planted_failures();
    failures
        .retain(|(.., bug)| !SERVING.contains(&bug.scenario) && !REPAIRS.contains(&bug.scenario));
    let all = failures.len();
    assert!(all > 90, "only {all} failures");
    for (name, plan, mutant) in failures {
        let report = run_traced(&plan, mutant.name);
        let events = report.walkthrough.as_ref().expect("comes with the trace");
        let story = events.story(&report);
        let story = story.unwrap_or_else(|| panic!("{name} does not fail"));
        assert!(story.notes.len() <= 16, "{name}: {}", story.notes.len());
        // A line of the story is about one event, and may stand for others too.
        let is_cause = |note: &&Note| {
            let mut places = note.related.iter().chain([&note.at]);
            places.any(|at| events.events[*at].text.contains(mutant.cause))
        };
        let causes: Vec<&Note> = story.notes.iter().filter(is_cause).collect();
        if causes.is_empty() {
            missed.push(name);
        } else if !causes.iter().any(|note| note.tone == Tone::Mistake) {
            unmarked.push(name);
        }
    }
    println!("of {all}, without the cause: {missed:#?}; not marked as wrong: {unmarked:#?}");
    assert!(missed.len() * 20 <= all, "of {all}: {missed:#?}");
    let marked = all - missed.len() - unmarked.len();
    assert!(marked * 100 >= all * 63, "of {all}: {unmarked:#?}");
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
        let plan = generate(STORE, seed).expect("a known scenario");
        let report = run_traced(&plan, "accept-torn-record");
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
        ("identity-reused", "membership-5", 1),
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

fn story_of(bug: &str, scenario: &str, seed: u64) -> Story {
    let plan = generate(scenario, seed).expect("a known scenario");
    story_in(&run_traced(&plan, bug))
}

fn run_traced(plan: &(impl Into<FullPlan> + Clone), bug: &str) -> RunReport {
    let plan: FullPlan = plan.clone().into();
    let options = RunOptions {
        mutant: Some(mutants::find(bug).expect("a known bug")),
        trace: Some(Detail::Story),
        ..RunOptions::default()
    };
    Runner::new(None)
        .for_plan(&plan)
        .run_with(&plan.base, options)
}

fn story_in(report: &RunReport) -> Story {
    let events = report.walkthrough.as_ref().expect("comes with the trace");
    events.story(report).expect("it fails")
}
