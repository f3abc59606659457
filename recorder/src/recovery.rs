//! Tests a second power cut, during the recovery from the first. `explore.rs` calls this after its
//! search of first crashes.
//!
//! The user's check usually opens the program's files, which runs the program's recovery. So the
//! check is run in a recording mount, and the power is cut at each point of that recording.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::ops::ControlFlow;
use std::process::Command;
use std::sync::Arc;

use afterimage_disk::disk::{Entry, Kind, SimFs};
use afterimage_disk::explain::{
    Crash, CrashChecker, CrashState, Explained, Options, Progress, explain,
};
use afterimage_disk::explore::Level;
use afterimage_disk::recording::{FileNames, Outline};
use afterimage_disk::shard::Shard;

use crate::check::{CheckRunner, Checker, Trouble};
use crate::explore::Explore;
use crate::mount::{Changes, Mount};
use crate::recording::{Existing, FileId, Node, Op, Recording, Rights};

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
pub(crate) fn crash_recoveries(
    recording: &Recording,
    explore: &Explore,
    checker: &Checker<'_>,
    first: &Explained,
) -> Result<SecondCrashes, Trouble> {
    let mut second = SecondCrashes {
        recoveries: 0,
        failed: None,
        is_complete: true,
    };
    // Skip crashes from the extra pass with the worst-case POSIX profile.
    let is_on_profile = |(crash, _): &&(Crash, usize)| crash.profile == explore.options.profile;
    let mut crashes = first.sound.iter().filter(is_on_profile).peekable();
    if crashes.peek().is_none() {
        return Ok(second);
    }
    // A crash that loses nothing is treated as a kill: the program's unsynced data is still cached
    // during the recovery, and the second crash may lose it. This is off if the first search had
    // findings, because a missing sync would be reported again after each kill.
    let with_kills = first.findings.is_empty();
    let mount = Mount::new()?;
    let preload = |command: &mut Command| {
        // A failure is tolerable: without the preloaded library, fewer calls are recorded.
        let _ = mount.preload(command);
    };
    let mut recorder = RecoveryRecorder {
        program: recording,
        rights: recording.rights(),
        checker,
        mount: &mount,
        runner: CheckRunner::new(&explore.check, explore.check_limit, &preload),
    };
    let mut progress = Progress {
        explaining: false,
        ..first.progress
    };
    // `crash.at` counts the events before the crash, and `promised` the lines printed by then.
    for (crash, promised) in crashes {
        if !checker.go_on(&progress) {
            second.is_complete = false;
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
        let explained = explain(&recovery, options, &second_check).map_err(Trouble::Play)?;
        // `explain` sees only verdicts. If a check could not be run, the checker has the error.
        checker.take_trouble()?;
        if let Some(message) = explained.flaky {
            return Err(Trouble::Flaky(message));
        }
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
        second.is_complete &= explained.complete;
    }
    Ok(second)
}

/// Records what the user's check does to the files that a crash of the program left.
struct RecoveryRecorder<'a, 'c> {
    program: &'a Recording,
    rights: Rights<'a>,
    checker: &'a Checker<'c>,
    mount: &'a Mount,
    runner: CheckRunner<'a>,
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
        let state = CrashState::of(self.program, crash).map_err(Trouble::Play)?;
        // After a kill, both sets of events share one recording, so their file IDs must agree.
        let names = is_kill.then(|| FileNames::at(self.program, crash.at));
        let (before, data) = files(&state.disk, &self.rights.modes, names.as_ref());
        let dir = self.mount.put(&before, data.clone())?;
        dir.set_owners(self.rights.owners);
        if is_kill {
            dir.number_files_from(self.program.next_file());
        }
        let (printed, text) = self.checker.acks(promised);
        let mut acks = tempfile::NamedTempFile::new().map_err(Trouble::Play)?;
        acks.write_all(text.as_bytes()).map_err(Trouble::Play)?;
        // This state has already passed. The check is run only to record its file operations.
        let _verdict = self.runner.run(dir.path(), acks.path(), printed)?;
        let changes = dir.take();
        if changes.events.iter().all(|event| event.op.is_print()) {
            return Ok(None);
        }
        let mut recovery = if is_kill {
            self.program.until(crash.at)
        } else {
            Recording {
                command: vec!["the recovery".to_owned()],
                before,
                data: Arc::unwrap_or_clone(data),
                ..Recording::default()
            }
        };
        append(&mut recovery, changes);
        Ok(Some(recovery))
    }
}

/// Appends the check's events to the recording, and shifts their data ranges to match.
fn append(recording: &mut Recording, changes: Changes) {
    let before = recording.data.len();
    recording.data.extend_from_slice(&changes.data);
    for mut event in changes.events {
        if let Op::Write { data, .. } = &mut event.op {
            *data = data.start + before..data.end + before;
        }
        recording.events.push(event);
    }
}

/// Checks the files after the second crash against the lines printed (`promised`) before the first.
struct SecondCheck<'a, 'c> {
    checker: &'a Checker<'c>,
    promised: usize,
    /// The progress of the whole search when this recovery began.
    before: Progress,
}

impl CrashChecker for SecondCheck<'_, '_> {
    fn check(&self, disk: &SimFs, _: usize) -> Result<(), String> {
        self.checker.check(disk, self.promised)
    }

    fn check_again(&self, disk: &SimFs, _: usize) -> Result<(), String> {
        self.checker.check_again(disk, self.promised)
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
fn files(
    disk: &SimFs,
    modes: &BTreeMap<Arc<str>, u32>,
    names: Option<&FileNames>,
) -> (Vec<Existing>, Arc<Vec<u8>>) {
    let mut data = Vec::new();
    let mut seen = BTreeSet::new();
    let entries = disk.entries().into_iter().map(|Entry { path, id, kind }| {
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
        let mode = modes.get(&*path).copied().unwrap_or(default_mode);
        Existing { path, mode, node }
    });
    (entries.collect(), Arc::new(data))
}
