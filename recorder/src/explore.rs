//! The step after `run.rs` has recorded a program: searches the recording for crashes after which
//! the user's check fails, and explains them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::explain::{
    CrashState, Finding, Fixes, Options, Progress, resume_search, suppressed_images,
};
use afterimage_disk::recording::finished;
use afterimage_disk::shard::Shard;

use crate::capture::acks::AckTexts;
use crate::capture::notes::Note;
use crate::check::{
    Budget, Check, Checker, Checking, Comparison, Executor, Expected, LaterSaves, SearchOptions,
    Trouble, UnreadWrites, trouble_in,
};
use crate::later_saves::{LaterSaveTest, restart_beside_leftovers};
use crate::limits::{self, MemoryWatch};
use crate::omission::Omission;
use crate::recording::{Recording, prepare};
use crate::recovery::crash_recoveries;
use crate::report::{Found, TestReport, TestResult};
use crate::resume::Resume;
use crate::temp_files::unknown_files;

/// At most this many *sound* states (which passed the check) are kept for a second crash.
const SOUND_MAX: usize = 10_000;

/// Cuts the power everywhere in a recording, from where an `earlier` search with this check was
/// stopped. `watch` is called with the progress, and returns whether to go on.
pub fn search<'a>(
    recording: &'a Recording,
    explore: &SearchOptions,
    checking: &Checking,
    earlier: &Resume,
    watch: &(dyn Fn(&Progress) -> bool + Sync),
) -> Result<TestResult<'a>, Trouble> {
    let (mut result, has_misjudged) = search_once(recording, explore, checking, earlier, watch)?;
    if has_misjudged && let Some(resume) = &mut result.resume {
        resume.skips_nothing = true;
        resume.next_runs.clear();
    } else if has_misjudged {
        let again = Resume {
            skips_nothing: true,
            ..earlier.clone()
        };
        (result, _) = search_once(recording, explore, checking, &again, watch)?;
    }
    Ok(result)
}

/// Also returns whether the check has read some of the [`UnreadWrites`].
fn search_once<'a>(
    recording: &'a Recording,
    explore: &SearchOptions,
    checking: &Checking,
    earlier: &Resume,
    watch: &(dyn Fn(&Progress) -> bool + Sync),
) -> Result<(TestResult<'a>, bool), Trouble> {
    let profile = explore.options.profile;
    let old_or_new = checking.comparison == Some(Comparison::OldOrNew);
    // Old-or-new runs no recovery that a second crash could interrupt.
    let depth = explore.depth.clamp(1, if old_or_new { 1 } else { 2 });
    let (sound_max, kept_for_second) = share_of_second_crashes(depth, explore.time);
    let mut budget = Budget::new(explore.time - kept_for_second, watch);
    budget.earlier = Some(earlier);
    budget.share_with_fix();
    budget.memory = Some(MemoryWatch::new(checking.limits));
    let expected = Expected::of(checking, recording).map_err(Trouble::Play)?;
    let end = final_files(recording, expected.as_ref(), profile)?;
    let restarts = restart_beside_leftovers(recording, &end, explore, checking, &budget)?;
    let checker = Checker::new(explore, checking, expected, recording, &budget)?;
    let begun = checker.begin(&end);
    let blind_check = begun.and_then(|()| checker.oracle.probe(recording));
    checker.verify()?;
    let blind_check = blind_check?;
    let options = options_for(&checker, recording, sound_max);
    let later_saves = LaterSaveTest::new(&checker, recording, explore, checking)?;
    let unread = UnreadWrites::of(&checker, recording, /* first */ 0)?;
    let skipping = unread.skipped_by(&later_saves);
    let mut outcome = resume_search(recording, options, &skipping, &earlier.checkpoint);
    drop(skipping);
    let wall = budget.elapsed();
    checker.verify()?;
    trouble_in(outcome.error.take())?;
    budget.raise_limit(explore.time - kept_for_second);
    let fixes = Fixes::verify(recording, options, &checker, &mut outcome);
    checker.keep_matches_of(suppressed_images(&outcome));
    let (explained, mut coverage) = (outcome.explained, outcome.coverage);
    // The checker has also counted states that were checked ahead, and then not needed.
    let set_aside_at_first = checker.set_aside();
    let later_saves = later_saves.finish(&explained)?;
    // Second crashes get their share of the time even if the first search used up its own.
    budget.raise_limit(explore.time);
    let (mut second, left_out) = crash_recoveries(recording, explore, &checker, &explained)?;
    second.is_complete &= explained.sound.len() < SOUND_MAX;
    let caveats = checker.oracle.caveats(&explained.findings)?;
    let has_early_lines = !explore.integrity && caveats.left_out.iter().any(prints_early);
    let of_next_run = later_saves.failed.filter(|_| !has_early_lines);
    second.failed = second.failed.or(of_next_run);
    // A finding shows that the check can fail.
    let empty = nothing_to_lose(recording, &end, explore, checking)?;
    let blind_check = (blind_check.or(empty.filter(|_| explained.findings.is_empty())))
        .filter(|_| !caveats.left_out.iter().any(sees_nothing));
    let is_stopped =
        outcome.is_stopped || later_saves.left_out.contains(&Omission::LaterSavesStopped);
    let resume = is_stopped.then(|| earlier.with(outcome.checkpoint, wall, later_saves.passed));
    let has_batches = end.has_written_back() && !unread.hides_batches;
    let of_limits = limits::left_out(recording, has_batches, budget.memory.as_ref());
    let has_lines = recording.printed().next().is_some();
    let unmatched_ack = AckTexts::unmatched(recording)
        .find(|text| !has_lines || !later_saves.later_acks.contains(text));
    let omissions = (caveats.left_out.into_iter().chain(blind_check))
        .chain(hidden_states(recording, !old_or_new))
        .chain(unrecorded(recording, checking))
        .chain(unmatched_ack.map(Omission::NoAcknowledgement))
        .chain(left_out)
        .chain(later_saves.left_out)
        .chain(restarts.omissions)
        .chain(of_limits);
    if checker.oracle.is_vacuous() {
        (coverage.power_cut_states, coverage.acknowledgements_tested) = (0, 0);
    }
    let found = Found {
        explained,
        second,
        wall: budget.spent(),
        as_before: outcome.suppressed,
        set_aside: outcome.suppressed_by_checker
            + later_saves.known
            + restarts.known
            + checker.set_aside()
            - set_aside_at_first,
    };
    let matched = [checker.matched(), later_saves.matched, restarts.matched];
    let mut report = TestReport::of(recording, &found, profile.name, &fixes);
    add_settings(&mut report, explore, checking);
    report.unmatched_known = unmatched(&explore.known, &matched);
    (report.complete, report.coverage) = (coverage.is_complete(), Some(coverage));
    (report.depth, report.slow_checks) = (Some(depth), checker.slow_checks());
    (report.warnings, report.later_saves) = (caveats.warnings, later_saves.report);
    checker.verify()?;
    report.add_omissions(omissions);
    let of_sandbox = checker.oracle.executor().and(checking.sandbox.note());
    report.notes.extend(recording.notes_on_disks());
    report.notes.extend(caveats.notes);
    let more = [unread.note(), of_sandbox, earlier.note(later_saves.reused)];
    report.notes.extend(more.into_iter().flatten());
    let result = TestResult {
        whole_output: whole_output(recording, &checker, &found.explained.findings)?,
        resume,
        recording,
        found,
        report,
    };
    let executor = checker.oracle.executor();
    Ok((result, executor.is_some_and(Executor::has_read_unfinished)))
}

fn final_files(
    recording: &Recording,
    expected: Option<&Expected<'_>>,
    profile: Profile,
) -> Result<SimFs, Trouble> {
    let known = expected.and_then(|expected| expected.final_files(profile));
    known.map_or_else(|| finished(recording, profile).map_err(Trouble::Play), Ok)
}

fn options_for(checker: &Checker<'_>, recording: &Recording, sound_max: usize) -> Options {
    let mut options = Options {
        sound_max,
        ..checker.explore.options
    };
    if checker.oracle.is_vacuous() {
        (options.safe_events, options.then_posix) = (recording.events.len(), false);
    }
    options
}

fn add_settings(report: &mut TestReport, explore: &SearchOptions, checking: &Checking) {
    let (comparison, options) = (checking.comparison.as_ref(), explore.options);
    report.search = explore.describe(checking);
    report.level = Some(options.level.number());
    report.restarts = comparison.is_none() && matches!(explore.check, Check::Restart(_));
    report.comparison = comparison.map(|comparison| comparison.name().to_owned());
    report.integrity = explore.integrity;
    report.shard = Some(options.shard).filter(|shard| *shard != Shard::ALL);
}

/// See [`TestResult::whole_output`].
fn whole_output(
    recording: &Recording,
    checker: &Checker<'_>,
    findings: &[Finding],
) -> Result<Vec<u8>, Trouble> {
    let (mut all, profile) = (Vec::new(), checker.explore.options.profile);
    let Some(executor) = checker.oracle.executor() else {
        return Ok(all);
    };
    for finding in findings.iter().filter(|found| found.profile == profile) {
        let state = CrashState::of(recording, &finding.crash).map_err(Trouble::Play)?;
        if let Some(output) = executor.whole_output(&state.disk, state.promised)? {
            all.extend(format!("==> --crash {} <==\n", finding.crash).bytes());
            all.extend(output);
        }
    }
    Ok(all)
}

/// How many sound states are kept for second crashes, and how much of the `time`.
fn share_of_second_crashes(depth: u32, time: Duration) -> (usize, Duration) {
    match depth {
        ..=1 => (0, Duration::ZERO),
        _ => (SOUND_MAX, time / 3),
    }
}

/// The gap, if no line promises the new data and no old file is at stake.
fn nothing_to_lose(
    recording: &Recording,
    end: &SimFs,
    explore: &SearchOptions,
    checking: &Checking,
) -> Result<Option<Omission>, Trouble> {
    let has_own_gap = match checking.comparison {
        Some(ref comparison) => *comparison == Comparison::OldOrNew,
        None => matches!(explore.check, Check::Restart(_)),
    };
    if has_own_gap || recording.printed().next().is_some() {
        return Ok(None);
    }
    let start = prepare(recording, explore.options.profile).map_err(Trouble::Play)?;
    let at_end = BTreeMap::from_iter(
        end.entries()
            .into_iter()
            .map(|entry| (entry.path, entry.kind)),
    );
    let keeps_all = (start.entries().iter()).all(|old| at_end.get(&old.path) == Some(&old.kind));
    Ok(keeps_all.then_some(Omission::NothingToLose))
}

/// The `known` texts that no search has matched.
fn unmatched(known: &[String], matched: &[BTreeSet<String>]) -> Vec<String> {
    let is_unmatched = |text: &&String| !matched.iter().any(|texts| texts.contains(*text));
    known.iter().filter(is_unmatched).cloned().collect()
}

/// Such a gap is the cause of what a next run seems to promise and lose. With `--integrity`, it is no gap.
fn prints_early(omission: &Omission) -> bool {
    matches!(omission, Omission::PrintsEarly | Omission::SavesAfterLine)
}

/// Such a gap is the cause of any that a probe of the check finds.
fn sees_nothing(omission: &Omission) -> bool {
    matches!(
        omission,
        Omission::OpensNothing { .. } | Omission::ShowsNoChange | Omission::ShowsNoLoss
    )
}

/// What a limit or an option has kept out of the recording.
fn unrecorded(recording: &Recording, checking: &Checking) -> impl Iterator<Item = Omission> {
    let has_survivors = Note::all_of(recording).any(|note| note == Note::Survivors);
    let runs_again = matches!(checking.later_saves, LaterSaves::Of(_));
    let temp_files = unknown_files(recording).filter(move |_| runs_again);
    has_survivors
        .then_some(Omission::Survivors)
        .into_iter()
        .chain(temp_files)
}

/// What the recorder could not see. `lines_count`: the check takes printed lines for acknowledgements.
fn hidden_states(recording: &Recording, lines_count: bool) -> impl Iterator<Item = Omission> {
    let notes = Note::all_of(recording).filter(|note| note.hides_states());
    notes.filter_map(move |note| match note {
        Note::LateOutput => lines_count.then_some(Omission::LateOutput),
        Note::Elsewhere => Some(Omission::SavesElsewhere {
            is_in_home: Note::all_of(recording).any(|note| note == Note::RealHome),
        }),
        _ => Some(Omission::HiddenStates {
            remedy: note.remedy(),
        }),
    })
}
