//! What a finding costs, counted in checks and in enumerated states, and that jobs stay busy.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::explain::{
    CheckError, CheckRequest, Explained, FindingKind, Options, Progress, SearchError, StateChecker,
    Verdict, search_recording,
};
use afterimage_disk::explore::Level;
use afterimage_disk::fs::FsExt;
use afterimage_disk::recording::Recording;

use super::program::Program;
use super::{Check, Passes, on};

const ROW: usize = 100;
const PAGE: usize = 8192;

fn read(disk: &SimFs, path: &str) -> Vec<u8> {
    let read = disk.fork().boot().read(Path::new(path));
    read.unwrap_or_default()
}

/// A start-up of 200 operations that nobody reads back, and then 20 commits.
fn server(commit: impl Fn(&mut Program, u8)) -> Recording {
    let mut program = Program::default();
    program.existing("log", 0).existing("table", PAGE);
    for step in 0..100 {
        program.append("pid", step, 10).append("cache", step, 600);
    }
    for row in 1..=20 {
        commit(&mut program, row);
    }
    program.recording
}

fn has_rows(disk: &SimFs, acks: usize) -> bool {
    let log = read(disk, "log");
    let rows = (1..).zip(log.chunks(ROW));
    rows.take_while(|(row, bytes)| *bytes == [*row; ROW])
        .count()
        >= acks
}

/// Stops once a failure is explained, or after so many checks.
struct UntilExplained<'a>(Check<'a>);

impl StateChecker for UntilExplained<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        self.0.check(request)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        progress.findings == 0 && self.0.go_on(progress)
    }

    fn may_reject_initial_files(&self) -> bool {
        true
    }
}

fn within(checks_max: u64, recording: &Recording, passes: Passes<'_>) -> Explained {
    let checker = UntilExplained(Check {
        checks_max,
        ..Check::new(passes)
    });
    search_recording(recording, Options::default(), &checker).explained
}

#[track_caller]
fn assert_missing_sync(recording: &Recording, passes: Passes<'_>, path: &str, places: usize) {
    assert_eq!(within(10, recording, passes).findings.len(), 1);
    let found = within(60, recording, passes).findings.remove(0);
    assert_eq!(found.kind_name(), "missing-sync");
    assert_eq!(
        (&*found.missing[0].path, found.places.len()),
        (path, places)
    );
}

#[test]
fn a_missing_sync_after_a_long_start_is_found_in_10_checks_and_explained_in_60() {
    let recording = server(|program, row| {
        program.append("log", row, ROW).ack();
    });
    assert_missing_sync(&recording, &has_rows, "log", 20);
    let needs_a_log = |disk: &SimFs, acks| !read(disk, "log").is_empty() && has_rows(disk, acks);
    assert_missing_sync(&recording, &needs_a_log, "log", 20);
}

#[test]
fn a_sync_that_only_late_commits_lack_is_added_from_the_first_of_them() {
    let recording = server(|program, row| {
        program.append("log", row, ROW);
        if row <= 13 {
            program.sync("log");
        }
        program.ack();
    });
    assert_missing_sync(&recording, &has_rows, "log", 7);
}

#[test]
fn commits_that_a_kill_loses_are_found_in_10_checks_and_traced_to_the_first() {
    // The rows stay in a buffer, and every seventh commit writes them.
    let recording = server(|program, row| {
        if row % 7 == 0 {
            for row in row - 6..=row {
                program.append("log", row, ROW);
            }
            program.sync("log");
        }
        program.ack();
    });
    assert_eq!(within(10, &recording, &has_rows).findings.len(), 1);
    let found = within(60, &recording, &has_rows).findings.remove(0);
    let first_ack = recording
        .events
        .iter()
        .position(|event| event.op.is_print());
    assert_eq!((found.kill, found.fatal), (true, first_ack));
}

#[test]
fn a_kill_that_a_probe_finds_is_traced_to_the_start_of_its_window() {
    let mut program = Program::default();
    program.existing("state", 10).truncate("state");
    for step in 0..40 {
        program.append("log", step, 10);
    }
    program.ack().append("state", 1, 10);
    let has_state = |disk: &SimFs, _| !read(disk, "state").is_empty();
    let found = within(20, &program.recording, &has_state)
        .findings
        .remove(0);
    assert_eq!((found.kill, found.fatal), (true, Some(0)));
}

#[test]
fn files_that_have_their_entries_but_no_data_are_among_the_first_states() {
    let mut program = Program::default();
    for n in 0..31 {
        let path = format!("f{n}");
        program.append("tmp", b'x', 10).rename("tmp", &path);
    }
    program.ack();
    let passes = |disk: &SimFs, _| super::files(disk).get("f15").is_none_or(|file| file.0 > 0);
    assert_eq!(within(3, &program.recording, &passes).findings.len(), 1);
}

#[test]
fn a_torn_page_is_found_in_100_checks() {
    let recording = server(|program, row| {
        program.append("log", row, ROW).sync("log").ack();
        if row == 15 {
            // Only two sectors change, and both are in the first half of the page.
            program.write("table", 0, b'0', PAGE);
            let page = program.recording.data.len() - PAGE;
            program.recording.data[page + 600] = 1;
            program.recording.data[page + 3000] = 1;
            program.sync("table");
        }
    });
    let is_whole = |disk: &SimFs, acks| {
        let page = read(disk, "table");
        page[600] == page[3000] && has_rows(disk, acks)
    };
    let found = within(100, &recording, &is_whole).findings.remove(0);
    assert_eq!(
        (found.kind, found.unexplained),
        (FindingKind::InPlace, false)
    );
}

#[test]
fn unrelated_writes_hardly_add_to_the_cost_of_a_finding() {
    let is_whole = |disk: &SimFs, _| read(disk, "state").len() == ROW;
    let costs = [20, 200].map(|unrelated| {
        let mut program = Program::default();
        program.existing("state", ROW);
        for save in 1..=3 {
            for _ in 0..unrelated {
                program.append("log", save, 10);
            }
            program.append("new", save, ROW).rename("new", "state");
        }
        let checker = UntilExplained(Check::new(&is_whole));
        let explained = search_recording(&program.recording, on(Profile::XFS), &checker).explained;
        assert_eq!(explained.findings[0].kind_name(), "missing-sync");
        explained.progress.states + explained.progress.checks
    });
    assert!(costs[1] < 2 * costs[0] && costs[1] < 100, "{costs:?}");
}

#[test]
fn a_loss_that_takes_a_thousand_later_writes_with_it_is_explained_in_60_checks() {
    let mut program = Program::default();
    program
        .existing("state", 10)
        .append("new", 1, ROW)
        .sync("new");
    program.rename("new", "state");
    for _ in 0..1000 {
        program.append("bulk", 1, 512);
    }
    let is_saved = |disk: &SimFs, acks| acks == 0 || read(disk, "state").len() == ROW;
    let found = within(60, &program.ack().recording, &is_saved)
        .findings
        .remove(0);
    assert_eq!(found.kind_name(), "missing-sync");
    assert!(found.crash.to_string().len() < 100, "{}", found.crash);
}

#[test]
fn writes_whose_loss_changes_nothing_are_not_enumerated_again() {
    let mut program = Program::default();
    for step in 0..100 {
        program.append("log", step, 10);
    }
    for level in [Level::Prefixes, Level::TwoFlips] {
        let options = Options {
            level,
            ..Options::default()
        };
        let outcome = Check::new(&|_, _| true).search(&program.recording, options);
        let progress = outcome.explained.progress;
        assert!(progress.states < 20 * progress.checks, "{progress:?}");
    }
}

/// Skips the crash points among the writes, and counts how often a replay passes the middle one.
struct SkipsWrites<'a> {
    check: Check<'a>,
    passages: AtomicUsize,
}

const WRITES: usize = 40;

impl StateChecker for SkipsWrites<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        self.check.check(request)
    }

    fn skips(&self, events: usize) -> bool {
        (self.passages).fetch_add(usize::from(events == WRITES / 2), Ordering::Relaxed);
        (2..=WRITES + 1).contains(&events)
    }
}

#[test]
fn the_passes_of_a_search_share_the_replay_of_skipped_writes() {
    let search = |is_synced: bool, options: Options| {
        let mut program = Program::default();
        program.existing("state", ROW);
        program.write("new", 0, 1, ROW);
        for _ in 1..WRITES {
            program.write("new", 0, 1, ROW);
        }
        program.sync("new").rename("new", "state");
        if is_synced {
            program.sync_dir("");
        }
        let is_saved = |disk: &SimFs, acks| acks == 0 || read(disk, "state") == [1; ROW];
        let checker = SkipsWrites {
            check: Check::new(&is_saved),
            passages: AtomicUsize::new(0),
        };
        let outcome = search_recording(&program.ack().recording, options, &checker);
        (outcome.explained, checker.passages.into_inner())
    };
    let options = Options {
        then_posix: true,
        ..on(Profile::EXT4_ORDERED)
    };
    let (correct, passages) = search(true, options);
    assert!(correct.complete && correct.findings.is_empty());
    // Some questions are asked without a replay.
    assert!(passages <= 6, "{passages}");
    // The proof has an added sync, so it must not get the disks of the earlier replay.
    let (broken, _) = search(false, options);
    assert_eq!(broken.findings.len(), 1);
    assert!(broken.proof.is_some());
}

fn safe_server() -> Recording {
    let mut program = Program::default();
    for row in 1..=40 {
        program.append("log", row, ROW).sync("log").ack();
    }
    program.recording
}

struct Checker<F>(F);

impl<F: Fn(&CheckRequest<'_>) -> Result<Verdict, CheckError> + Sync> StateChecker for Checker<F> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        self.0(request)
    }
}

fn with_jobs(jobs: usize) -> Options {
    Options {
        jobs,
        ..Options::default()
    }
}

/// Waits until the count reaches `wanted`. The timeout only keeps a failing test from hanging.
#[derive(Default)]
struct Count(Mutex<usize>, Condvar);

impl Count {
    fn add(&self) -> usize {
        let mut count = self.0.lock().unwrap();
        *count += 1;
        self.1.notify_all();
        *count
    }

    fn reaches(&self, wanted: usize) -> bool {
        let (count, limit) = (self.0.lock().unwrap(), Duration::from_secs(20));
        let waited = self
            .1
            .wait_timeout_while(count, limit, |count| *count < wanted);
        !waited.unwrap().1.timed_out()
    }
}

#[test]
fn more_than_16_jobs_run_at_once_and_a_slow_check_holds_up_no_other() {
    const JOBS: usize = 20;
    let (begun, running) = (Count::default(), AtomicUsize::new(0));
    let checker = Checker(|_: &CheckRequest<'_>| {
        assert!(running.fetch_add(1, Ordering::SeqCst) < JOBS);
        let number = begun.add();
        assert!(begun.reaches(if number == 1 { JOBS + 8 } else { JOBS }));
        running.fetch_sub(1, Ordering::SeqCst);
        Ok(if number > JOBS + 8 {
            Verdict::Stopped
        } else {
            Verdict::Pass
        })
    });
    let outcome = search_recording(&safe_server(), with_jobs(JOBS), &checker);
    assert!(outcome.explained.progress.checks >= JOBS as u64 + 8);
}

#[test]
fn counts_do_not_depend_on_the_jobs() {
    let recording = server(|program, row| {
        program.append("log", row, ROW).ack();
    });
    let [one, many] = [1, 20].map(|jobs| {
        let checker = UntilExplained(Check::new(&has_rows));
        format!(
            "{:?}",
            search_recording(&recording, with_jobs(jobs), &checker)
        )
    });
    assert_eq!(one, many);
}

/// The first probe is at the last acknowledgement. It ends only after another check has answered.
fn overtaken(
    first: Verdict,
    other: fn() -> Result<Verdict, CheckError>,
) -> afterimage_disk::explain::SearchOutcome {
    let (answered, recording) = (Count::default(), safe_server());
    let checker = Checker(|request: &CheckRequest<'_>| {
        if request.events == recording.events.len() {
            assert!(answered.reaches(1));
            return Ok(first.clone());
        }
        answered.add();
        other()
    });
    search_recording(&recording, with_jobs(2), &checker)
}

#[test]
fn a_failure_that_was_checked_ahead_is_reported_if_the_search_stops() {
    let outcome = overtaken(Verdict::Stopped, || Ok(Verdict::Fail("lost".to_owned())));
    assert_eq!(outcome.explained.findings[0].says, "lost");
}

#[test]
fn an_error_of_a_check_that_ran_ahead_ends_the_search() {
    let outcome = overtaken(Verdict::Fail("lost".to_owned()), || Err("no shell".into()));
    assert!(matches!(outcome.error, Some(SearchError::Check(_))));
    assert!(!outcome.explained.complete);
}
