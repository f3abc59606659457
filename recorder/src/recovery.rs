//! Tests a second power cut, during the recovery from the first. `explore.rs` calls this after its
//! search of first crashes.
//!
//! The user's check usually opens the program's files, which runs the program's recovery. So the
//! check is run in a recorded directory, and the power is cut at each point of that recording.
//! `later_saves` has the program's own next run searched in the same way.

use std::collections::BTreeSet;
use std::time::Duration;

use afterimage_disk::explain::{
    CheckError, CheckRequest, CrashSpec, CrashState, Explained, Fixes, Options, Progress,
    StateChecker, Verdict, search_recording,
};
use afterimage_disk::explore::Level;
use afterimage_disk::recording::{FileNames, Outline};
use afterimage_disk::shard::Shard;

use crate::capture::notes::Note;
use crate::check::{Checker, Executor, LockAge, SearchOptions, Trouble, UnreadWrites, trouble_in};
use crate::omission::Omission;
use crate::recording::Recording;
use crate::state_recorder::{Recorded, StateRecorder};

/// The result of cutting the power during recoveries.
#[derive(Debug)]
pub struct SecondCrashes {
    /// The number of recoveries in which the power was cut.
    pub recoveries: u64,
    /// The search ends at the first recovery that fails.
    pub failed: Option<Recovery>,
    /// Whether each recovery was searched to its end, up to the one that failed.
    pub is_complete: bool,
}

/// What runs on the files of a first crash.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum SecondRun {
    Check,
    Program,
}

/// A run after a crash that does not survive a second one.
#[derive(Debug)]
pub struct Recovery {
    /// The crash that it recovers from.
    pub first: CrashSpec,
    /// The number of events in `recording` that precede the recovery. After a kill, these are the
    /// program's events up to the kill. After a power cut there are none: `recording` then starts
    /// from the files that the crash left.
    pub program_events: usize,
    pub recording: Recording,
    pub explained: Explained,
    pub(crate) run: SecondRun,
    pub(crate) fixes: Fixes,
}

/// A run after a crash, with the fields of a [`Recovery`].
pub(crate) struct Continued {
    pub run: SecondRun,
    pub first: CrashSpec,
    pub program_events: usize,
    pub recording: Recording,
}

/// The result of [`Continued::search`].
pub(crate) struct Searched {
    pub failed: Option<Recovery>,
    pub is_stopped: bool,
    pub gaps: Vec<Omission>,
    pub checks: u64,
}

impl Continued {
    /// The crash points up to `searched` events are left out. `first`: the options of the search of first crashes.
    pub fn search(
        self,
        searched: usize,
        first: Options,
        check: &dyn StateChecker,
        unread: &UnreadWrites,
    ) -> Result<Searched, Trouble> {
        let options = Options {
            // For the second crash, the most likely disk states are enough.
            level: Level::Prefixes,
            then_posix: false,
            sound_max: 0,
            safe_events: searched + usize::from(searched > 0),
            // The work is already sharded by first crash, so do not shard it again.
            shard: Shard::ALL,
            ..first
        };
        let mut outcome = search_recording(&self.recording, options, &unread.skipped_by(check));
        trouble_in(outcome.error.take())?;
        let fixes = Fixes::verify(&self.recording, options, check, &mut outcome);
        let gaps = outcome.coverage.gaps();
        Ok(Searched {
            is_stopped: outcome.is_stopped,
            gaps: gaps
                .map(|(class, what)| Omission::InRecovery(class, what.clone()))
                .collect(),
            checks: outcome.explained.progress.checks,
            failed: (!outcome.explained.findings.is_empty()).then_some(Recovery {
                first: self.first,
                program_events: self.program_events,
                recording: self.recording,
                explained: outcome.explained,
                run: self.run,
                fixes,
            }),
        })
    }
}

impl Recovery {
    /// For the report: the program's last operation before the kill, in words, and the number of
    /// the recovery's first operation. `None` if the first crash was a power cut.
    pub fn of_kill(&self) -> Option<(String, u32)> {
        let last = self.program_events.checked_sub(1)?;
        let outline = Outline::of(&self.recording);
        let recovery_steps = outline.steps[self.program_events..].iter();
        let next = recovery_steps.filter_map(|step| step.number).next()?;
        Some((outline.refer(&self.recording, last), next))
    }
}

/// Cuts the power in the recovery from each crash in `first.sound`: those that passed the check.
/// Also returns what was left out.
pub(crate) fn crash_recoveries(
    recording: &Recording,
    explore: &SearchOptions,
    checker: &Checker<'_>,
    first: &Explained,
) -> Result<(SecondCrashes, BTreeSet<Omission>), Trouble> {
    let mut second = SecondCrashes {
        recoveries: 0,
        failed: None,
        is_complete: true,
    };
    // Skip crashes from the extra pass with the worst-case POSIX profile.
    let is_on_profile = |(crash, _): &&(CrashSpec, usize)| crash.profile == explore.options.profile;
    let mut crashes = first.sound.iter().filter(is_on_profile).peekable();
    let (Some(_), Some(executor)) = (crashes.peek(), checker.oracle.executor()) else {
        return Ok((second, BTreeSet::new()));
    };
    // The files that a recovery starts from are kept in memory.
    let memory = checker.budget.memory.as_ref();
    if let Some(Err(why)) = memory.map(|it| it.allow_whole(recording.byte_count())) {
        return Ok(all_left_out(Omission::RecoveriesTooLarge(why.to_string())));
    }
    // A crash that loses nothing is treated as a kill: the program's unsynced data is still cached
    // during the recovery, and the second crash may lose it. This is off if the first search had
    // findings, because a missing sync would be reported again after each kill.
    let mut profiles = first.findings.iter().map(|found| found.profile);
    let with_kills = profiles.all(|profile| profile != explore.options.profile);
    let Some(states) = StateRecorder::new(recording, executor, Recorded::Check)? else {
        return Ok(all_left_out(Omission::RecoveriesInProcess));
    };
    let mut recorder = RecoveryRecorder {
        program: recording,
        checker,
        executor,
        states,
        check_limit: explore.check_limit,
        left_out: BTreeSet::new(),
    };
    if !with_kills {
        recorder.left_out.insert(Omission::RecoveriesFromKills);
    }
    let mut progress = Progress {
        explaining: false,
        ..first.progress
    };
    // `crash.at` counts the events before the crash, and `promised` the lines printed by then.
    for (crash, promised) in crashes {
        if !checker.go_on(&progress) {
            recorder.left_out.insert(Omission::RecoveriesStopped);
            break;
        }
        progress.events = crash.at;
        let is_kill = with_kills && crash.is_kill();
        let Some(recovery) = recorder.record(crash, *promised, is_kill)? else {
            continue;
        };
        second.recoveries += 1;
        let continued = Continued {
            run: SecondRun::Check,
            first: crash.clone(),
            program_events: if is_kill { crash.at } else { 0 },
            recording: recovery,
        };
        let second_check = SecondCheck {
            checker,
            promised: *promised,
            before: progress,
        };
        // After a kill, the first search has tried the points before the recovery's events.
        let tried = continued.program_events;
        let searched = continued.search(
            tried,
            explore.options,
            &second_check,
            &UnreadWrites::default(),
        )?;
        if searched.failed.is_some() {
            second.failed = searched.failed;
            break;
        }
        progress.checks += searched.checks;
        if searched.is_stopped {
            recorder.left_out.insert(Omission::RecoveriesStopped);
        } else {
            recorder.left_out.extend(searched.gaps);
        }
    }
    if recorder.states.misses_syncs() {
        recorder.left_out.insert(Omission::RecoverySyncs);
    }
    second.is_complete = recorder.left_out.is_empty();
    recorder.states.end()?;
    Ok((second, recorder.left_out))
}

fn all_left_out(why: Omission) -> (SecondCrashes, BTreeSet<Omission>) {
    let second = SecondCrashes {
        recoveries: 0,
        failed: None,
        is_complete: false,
    };
    (second, BTreeSet::from([why]))
}

/// Records what the user's check does to the files that a crash of the program left.
struct RecoveryRecorder<'a, 'c> {
    program: &'a Recording,
    checker: &'a Checker<'c>,
    executor: &'a Executor<'c>,
    states: StateRecorder<'a, 'c>,
    check_limit: Duration,
    left_out: BTreeSet<Omission>,
}

impl RecoveryRecorder<'_, '_> {
    /// After a kill, the result continues the program's own recording. `None`: the check changed
    /// nothing, so a second crash would leave the same as the first.
    fn record(
        &mut self,
        crash: &CrashSpec,
        promised: usize,
        is_kill: bool,
    ) -> Result<Option<Recording>, Trouble> {
        let state = CrashState::of(self.program, crash).map_err(Trouble::Play)?;
        // After a kill, both sets of events share one recording, so their file IDs must agree.
        let names = is_kill.then(|| FileNames::at(self.program, crash.at));
        // This state has already passed. The check is run only to record its file operations.
        let (files, limit) = (&self.executor.files, self.check_limit);
        let (seen, recovery) = self.states.record(
            &state.disk,
            names.as_ref(),
            LockAge::AfterReboot,
            /* kill */ None,
            |dir, runner| files.run_in(dir.path(), runner, promised.into(), limit),
        )?;
        if !self.checker.oracle.may_end_with(&seen.verdict, promised) {
            // It may have needed an operation that the recorder refuses, or more time.
            self.left_out.insert(Omission::RecoveryFailed);
        }
        let Some(recovery) = recovery else {
            self.left_out.insert(Omission::RecoveryUnseen);
            return Ok(None);
        };
        let changes = &recovery.changes;
        let mut notes = changes.notes.keys().filter_map(|note| Note::decode(note));
        if notes.any(|note| matches!(note, Note::Uncollected | Note::UnseenCompletion)) {
            self.left_out.insert(Omission::RecoveryAsynchronous);
        }
        if changes.events.iter().all(|event| event.op.is_print()) {
            return Ok(None);
        }
        Ok(Some(if is_kill {
            recovery.after(self.program.until(crash.at))
        } else {
            recovery.alone(self.program)
        }))
    }
}

/// Checks the files after the second crash against the lines printed (`promised`) before the first.
struct SecondCheck<'a, 'c> {
    checker: &'a Checker<'c>,
    promised: usize,
    /// The progress of the whole search when this recovery began.
    before: Progress,
}

impl StateChecker for SecondCheck<'_, '_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        self.checker.check(request)
    }

    fn acknowledged(&self, _events: usize, _printed: usize) -> usize {
        self.promised
    }

    fn may_reject_initial_files(&self) -> bool {
        true
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.checker.go_on(&Progress {
            checks: self.before.checks + progress.checks,
            explaining: progress.explaining,
            ..self.before
        })
    }
}
