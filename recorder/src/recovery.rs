//! Tests a second power cut, during the recovery from the first. `explore.rs` calls this after its
//! search of first crashes.
//!
//! The user's check usually opens the program's files, which runs the program's recovery. So the
//! check is run in a recorded directory, and the power is cut at each point of that recording.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use afterimage_disk::__private::Fixes;
use afterimage_disk::disk::{Entry, Kind, SimFs};
use afterimage_disk::explain::{
    CheckError, CheckRequest, Crash, CrashState, Explained, Options, Progress, StateChecker,
    Verdict, search_recording,
};
use afterimage_disk::explore::Level;
use afterimage_disk::recording::{FileNames, Outline};
use afterimage_disk::shard::Shard;

use crate::capture::Changes;
use crate::capture::notes::Note;
use crate::check::{CheckRunner, Checker, Executor, Explore, Trouble, trouble_in};
use crate::layout::lay_out;
use crate::omission::Omission;
use crate::recording::{Detail, Existing, FileId, Node, Op, Recording};
use crate::run::{Backend, Capture, Dir, RecordError};
use crate::tmpdir;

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

/// A recovery that does not survive a power cut.
#[derive(Debug)]
pub struct Recovery {
    /// The crash that it recovers from.
    pub first: Crash,
    /// The number of events in `recording` that precede the recovery. After a kill, these are the
    /// program's events up to the kill. After a power cut there are none: `recording` then starts
    /// from the files that the crash left.
    pub program_events: usize,
    pub recording: Recording,
    pub explained: Explained,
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
/// Also returns what was left out, and the fixes for the recovery that failed.
pub(crate) fn crash_recoveries(
    recording: &Recording,
    explore: &Explore,
    checker: &Checker<'_>,
    first: &Explained,
) -> Result<(SecondCrashes, BTreeSet<Omission>, Fixes), Trouble> {
    let mut second = SecondCrashes {
        recoveries: 0,
        failed: None,
        is_complete: true,
    };
    // Skip crashes from the extra pass with the worst-case POSIX profile.
    let is_on_profile = |(crash, _): &&(Crash, usize)| crash.profile == explore.options.profile;
    let mut crashes = first.sound.iter().filter(is_on_profile).peekable();
    let (Some(_), Some(executor)) = (crashes.peek(), checker.oracle.executor()) else {
        return Ok((second, BTreeSet::new(), Fixes::default()));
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
    let capture = capture_for(recording)?;
    let lacks_library = AtomicBool::new(false);
    let preload = |command: &mut Command| {
        lacks_library.fetch_or(!capture.preload(command), Ordering::Relaxed);
    };
    let runner = executor.runner(&preload)?;
    let mut tracing = None;
    if let Capture::Ptrace(scratch, _) = &capture {
        let Some(parent) = runner.parent().map_err(Trouble::Play)? else {
            return Ok(all_left_out(Omission::RecoveriesInProcess));
        };
        tracing = Some(scratch.attach(parent).map_err(Trouble::Play)?);
    }
    let mut recorder = RecoveryRecorder {
        program: recording,
        checker,
        executor,
        capture: &capture,
        runner,
        check_limit: explore.check_limit,
        left_out: BTreeSet::new(),
    };
    if !with_kills {
        recorder.left_out.insert(Omission::RecoveriesFromKills);
    }
    let mut fixes = Fixes::default();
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
        let options = Options {
            // For the second crash, the most likely disk states are enough.
            level: Level::Prefixes,
            then_posix: false,
            sound_max: 0,
            // After a kill, the first search has tried the points before the recovery's events.
            safe_events: if is_kill { crash.at + 1 } else { 0 },
            // The work is already sharded by first crash, so do not shard it again.
            shard: Shard::ALL,
            ..explore.options
        };
        let second_check = SecondCheck {
            checker,
            promised: *promised,
            before: progress,
        };
        let mut outcome = search_recording(&recovery, options, &second_check);
        trouble_in(outcome.error.take())?;
        fixes = Fixes::verify(&recovery, options, &second_check, &mut outcome);
        let explained = outcome.explained;
        if !explained.findings.is_empty() {
            second.failed = Some(Recovery {
                first: crash.clone(),
                program_events: if is_kill { crash.at } else { 0 },
                recording: recovery,
                explained,
            });
            break;
        }
        progress.checks += explained.progress.checks;
        if !explained.complete && !checker.go_on(&progress) {
            recorder.left_out.insert(Omission::RecoveriesStopped);
        } else {
            for what in outcome.coverage.left_out {
                recorder.left_out.insert(Omission::InRecovery(what));
            }
        }
    }
    if lacks_library.load(Ordering::Relaxed) {
        recorder.left_out.insert(Omission::RecoverySyncs);
    }
    second.is_complete = recorder.left_out.is_empty();
    // The tracer ends with the processes of the check.
    drop(recorder.runner);
    let ended = tracing.map_or(Ok(()), crate::trace::Tracing::end);
    ended.map_err(Trouble::Play)?;
    Ok((second, recorder.left_out, fixes))
}

fn all_left_out(why: Omission) -> (SecondCrashes, BTreeSet<Omission>, Fixes) {
    let second = SecondCrashes {
        recoveries: 0,
        failed: None,
        is_complete: false,
    };
    (second, BTreeSet::from([why]), Fixes::default())
}

/// The recoveries of a program that was recorded with ptrace are recorded with that, too.
fn capture_for(recording: &Recording) -> Result<Capture, Trouble> {
    let backend = Some(Backend::of(recording)).filter(|of| *of == Backend::Ptrace);
    Capture::new(backend, |_| None).map_err(trouble)
}

fn trouble(error: RecordError) -> Trouble {
    match error {
        RecordError::Mount(error) => error.into(),
        RecordError::Tree(error) => error.into(),
        other => Trouble::Play(std::io::Error::other(other)),
    }
}

/// Records what the user's check does to the files that a crash of the program left.
struct RecoveryRecorder<'a, 'c> {
    program: &'a Recording,
    checker: &'a Checker<'c>,
    executor: &'a Executor<'c>,
    capture: &'a Capture,
    runner: CheckRunner<'a>,
    check_limit: Duration,
    left_out: BTreeSet<Omission>,
}

impl RecoveryRecorder<'_, '_> {
    /// After a kill, the result continues the program's own recording. `None`: the check changed
    /// nothing, so a second crash would leave the same as the first.
    fn record(
        &mut self,
        crash: &Crash,
        promised: usize,
        is_kill: bool,
    ) -> Result<Option<Recording>, Trouble> {
        let mut state = CrashState::of(self.program, crash).map_err(Trouble::Play)?;
        let locks = &self.executor.files.locks;
        if let Some(rebooted) = locks.after_reboot(&state.disk, &state.disk.entries()) {
            state.disk = rebooted;
        }
        // After a kill, both sets of events share one recording, so their file IDs must agree.
        let names = is_kill.then(|| FileNames::at(self.program, crash.at));
        let (before, data) = files(&state.disk, names.as_ref());
        let dir = self.capture.put(&before, data.clone()).map_err(trouble)?;
        if let Dir::Ptrace(..) = dir {
            let laid_out = lay_out(&state.disk, &self.program.rights(), dir.path());
            laid_out
                .and_then(|()| dir.import())
                .map_err(Trouble::Play)?;
        }
        dir.with_tree(|tree| {
            tree.set_stats(&state.disk, &self.program.owners);
            if is_kill {
                tree.log.number_files_from(self.program.next_file());
            }
        });
        // This state has already passed. The check is run only to record its file operations.
        let (states, limit) = (&self.executor.files, self.check_limit);
        let seen = states.run_in(dir.path(), &mut self.runner, promised, limit)?;
        if !self.checker.oracle.may_end_with(&seen.verdict, promised) {
            // It may have needed an operation that the recorder refuses, or more time.
            self.left_out.insert(Omission::RecoveryFailed);
        }
        if let Dir::Ptrace(traced, ..) = &dir
            && let Err(error) = traced.verify()
        {
            tracing::warn!(%error, "a recovery is left out");
            self.left_out.insert(Omission::RecoveryUnseen);
            return Ok(None);
        }
        let (changes, mut details) = dir.take_with_details();
        let mut notes = changes.notes.keys().filter_map(|note| Note::decode(note));
        if notes.any(|note| matches!(note, Note::Uncollected | Note::UnseenCompletion)) {
            self.left_out.insert(Omission::RecoveryAsynchronous);
        }
        if changes.events.iter().all(|event| event.op.is_print()) {
            return Ok(None);
        }
        let mut recovery = if is_kill {
            self.program.until(crash.at)
        } else {
            let path = self.program.directory();
            details.splice(..0, path.and_then(|path| Detail::directory(&path)));
            details.splice(..0, self.program.disks().details());
            Recording {
                command: vec!["the recovery".to_owned()],
                before,
                data: Arc::unwrap_or_clone(data),
                ..Recording::default()
            }
        };
        append(&mut recovery, changes, details);
        Ok(Some(recovery))
    }
}

/// Appends the check's events to the recording, and shifts their data ranges to match.
fn append(recording: &mut Recording, changes: Changes, new_details: Vec<Detail>) {
    let mut details = recording.take_details();
    let events = recording.events.len();
    details.extend(new_details.into_iter().map(|detail| detail.after(events)));
    let before = recording.data.len();
    recording.data.extend_from_slice(&changes.data);
    for mut event in changes.events {
        if let Op::Write { data, .. } = &mut event.op {
            *data = data.start + before..data.end + before;
        }
        recording.events.push(event);
    }
    recording.set_details(&details);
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

/// Converts a disk to the initial files of a recording, and the buffer that their extents point
/// into. With `names`, files keep their IDs from the program's recording.
fn files(disk: &SimFs, names: Option<&FileNames>) -> (Vec<Existing>, Arc<Vec<u8>>) {
    let mut data = Vec::new();
    let mut seen = BTreeSet::new();
    let entries = tmpdir::visible_entries(disk).into_iter();
    let entries = entries.map(|Entry { path, id, kind }| {
        let (default_mode, node) = match kind {
            Kind::Dir => (0o755, Node::Dir),
            Kind::File { len, .. } => {
                let mut extents = Vec::new();
                // Of several hard links to a file, only the first has the extents.
                if seen.insert(id) {
                    let all = disk.extents(id, usize::MAX, |offset, bytes| {
                        let from = data.len();
                        data.extend_from_slice(bytes);
                        extents.push((offset, from..data.len()));
                        ControlFlow::<()>::Continue(())
                    });
                    assert!(all.is_continue(), "the closure never breaks");
                }
                let known = names.and_then(|names| names.get(&path));
                let file = known.unwrap_or(FileId(id));
                (0o644, Node::File { file, len, extents })
            }
            Kind::Symlink { target } => (0o777, Node::Symlink { target }),
            Kind::Fifo => (0o644, Node::Fifo),
            Kind::Socket => (0o755, Node::Socket),
        };
        let mode = disk.attributes(id).mode.unwrap_or(default_mode);
        Existing { path, mode, node }
    });
    (entries.collect(), Arc::new(data))
}
