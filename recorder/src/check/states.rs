//! Writes the states of a recording to real files for a check, and sees what the check uses of them.

#![allow(clippy::disallowed_methods)] // A check reads real files.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use afterimage_disk::disk::{Entry, SimFs};
use tempfile::TempDir;

use super::observe::Observation;
use super::stale_locks::{LockAge, Locks};
use super::state_dir::StateDir;
use super::{CheckRunner, Trouble};
use crate::recording::{Recording, Rights};
use crate::scratch::access::{Right, admit};
use crate::scratch::{ScratchDir, mode_for_copies};

/// About the length of a line of output.
const LINE_BYTES: u64 = 80;

pub(crate) struct StateFiles<'a> {
    pub(super) root: ScratchDir,
    /// Every line that the program printed.
    pub(super) printed: Vec<String>,
    printed_bytes: Vec<Vec<u8>>,
    rights: Rights<'a>,
    pub locks: Locks<'a>,
    /// How many states there have been. Their directories are named by this number.
    states: AtomicU64,
    /// Whether the check was seen to open a file of a state.
    pub(super) has_opened: AtomicBool,
    /// Whether the check has failed, has used a directory, or may have done so unobserved.
    pub(super) may_use_files: AtomicBool,
    /// Whether a failed check has printed clearly more than its message.
    pub(super) has_long_failure: AtomicBool,
}

/// The lines that a check is told of: so many of the recorded run, and then those of a next run.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Acks<'l> {
    pub first: usize,
    pub later: &'l [Vec<u8>],
}

impl From<usize> for Acks<'_> {
    fn from(first: usize) -> Self {
        Acks { first, later: &[] }
    }
}

/// The resources for checking one state at a time.
pub(super) struct Slot<'a> {
    pub runner: CheckRunner<'a>,
    pub files: StateDir,
}

impl<'a> StateFiles<'a> {
    pub(super) fn new(recording: &'a Recording) -> Result<Self, Trouble> {
        let no_scratch = |source| Trouble::LayOut {
            dir: std::env::temp_dir(),
            source,
        };
        let root = ScratchDir(scratch(recording).map_err(no_scratch)?);
        // A check may pass the files to a daemon of their owner.
        for user in BTreeSet::from_iter(recording.owners.values().map(|owner| owner.uid)) {
            admit(root.path(), user, Right::Enter).map_err(no_scratch)?;
        }
        Ok(StateFiles {
            root,
            printed: recording.printed().map(str::to_owned).collect(),
            printed_bytes: recording.printed_bytes(),
            rights: recording.rights(),
            locks: Locks::of(recording),
            states: AtomicU64::new(0),
            has_opened: AtomicBool::new(false),
            may_use_files: AtomicBool::new(false),
            has_long_failure: AtomicBool::new(false),
        })
    }

    fn cannot_write(&self, source: io::Error) -> Trouble {
        let dir = self.root.path().to_owned();
        Trouble::LayOut { dir, source }
    }

    /// The same lines, as those of the recorded run if they are. They then share its verdicts.
    pub(super) fn simplified<'l>(&self, acks: Acks<'l>) -> Acks<'l> {
        if self.printed_bytes[acks.first..].starts_with(acks.later) {
            return Acks::from(acks.first + acks.later.len());
        }
        acks
    }

    /// Runs the check on the files in `dir`.
    pub fn run_in(
        &self,
        dir: &Path,
        runner: &mut CheckRunner<'_>,
        acknowledged: Acks<'_>,
        limit: Duration,
    ) -> Result<Observation, Trouble> {
        let lines = self.printed_bytes[..acknowledged.first]
            .iter()
            .chain(acknowledged.later);
        let lines: Vec<&[u8]> = lines.flat_map(|line| [&**line, b"\n"]).collect();
        let acks = self.root.path().join(format!("{}.acks", runner.job.number));
        // The previous check may have changed more than its bytes. If it stays, the next call fails.
        let _ = fs::remove_file(&acks);
        let written = File::create_new(&acks).and_then(|mut file| file.write_all(&lines.concat()));
        written.map_err(|source| self.cannot_write(source))?;
        let later = acknowledged
            .later
            .iter()
            .map(|line| String::from_utf8_lossy(line).into_owned());
        let mut printed = Cow::from(&self.printed[..acknowledged.first]);
        for line in later {
            printed.to_mut().push(line);
        }
        let seen = runner.run(dir, &acks, &printed, limit)?;
        if let Err(failure) = &seen.verdict
            && !failure.is_timeout
            && runner.error_bytes().map_err(Trouble::Play)?
                > failure.message.len() as u64 + LINE_BYTES
        {
            self.has_long_failure.store(true, Ordering::Relaxed);
        }
        Ok(seen)
    }

    /// Writes a state out, and returns its directory.
    pub(super) fn write(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        entries: &[Entry],
    ) -> Result<PathBuf, Trouble> {
        // Never reuse a directory name: a long-running check (`--server`) may close its files only
        // when it gets the next state, and then delete some of them by name.
        let state = self.states.fetch_add(1, Ordering::Relaxed);
        let dir = self.root.path().join(format!("state-{state}"));
        let rebooted = self.locks.aged(disk, entries, LockAge::AfterReboot);
        let disk = rebooted.as_ref().unwrap_or(disk);
        let written = slot.files.write(disk, entries, &self.rights, &dir);
        written.map_err(|source| self.cannot_write(source))?;
        Ok(dir)
    }

    /// Writes a state out and runs the check on it. Also returns the files that the check opened,
    /// if they are known.
    pub(super) fn run(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        entries: &[Entry],
        acknowledged: Acks<'_>,
        limit: Duration,
    ) -> Result<(Observation, Option<Vec<u64>>), Trouble> {
        let dir = self.write(slot, disk, entries)?;
        self.run_written(slot, &dir, entries, acknowledged, limit)
    }

    /// The same for the state that was just written to `dir`.
    pub(super) fn run_written(
        &self,
        slot: &mut Slot<'_>,
        dir: &Path,
        entries: &[Entry],
        acknowledged: Acks<'_>,
        limit: Duration,
    ) -> Result<(Observation, Option<Vec<u64>>), Trouble> {
        // Directories are watched only until it is clear that the check uses them.
        let are_dirs_watched =
            !self.may_use_files.load(Ordering::Relaxed) && slot.files.watch_directories(entries);
        let seen = self.run_in(dir, &mut slot.runner, acknowledged, limit)?;
        let touched = slot.files.touched();
        // What the check has mounted on a file or directory would move along with it.
        let supervisor = slot.runner.job.supervisor.as_ref();
        if supervisor.is_some_and(|supervisor| supervisor.have_mounts_changed()) {
            slot.files.forget_files();
        }
        if !are_dirs_watched || touched.as_ref().is_none_or(|touched| touched.anything) {
            self.may_use_files.store(true, Ordering::Relaxed);
        }
        let opened = touched.and_then(|touched| touched.opened);
        if opened.as_ref().is_some_and(|files| !files.is_empty()) {
            self.has_opened.store(true, Ordering::Relaxed);
        }
        // inotify is trusted only once it has seen this check open a file: one that reads through
        // another filesystem, such as an overlay, may cause no events at all.
        let opened = opened.filter(|_| self.has_opened.load(Ordering::Relaxed));
        Ok((seen, opened))
    }
}

/// A temporary directory. It is in memory, if possible: thousands of states are written there.
fn scratch(recording: &Recording) -> io::Result<TempDir> {
    let mut new = tempfile::Builder::new();
    new.prefix("afterimage-").permissions(mode_for_copies());
    if let Some(dir) = crate::limits::dir_for_large_states(recording.byte_count()) {
        return new.tempdir_in(dir);
    }
    match std::env::var_os("TMPDIR") {
        None => new.tempdir_in("/dev/shm").or_else(|_| new.tempdir()),
        Some(_) => new.tempdir(),
    }
}
