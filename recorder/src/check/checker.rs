//! Checks the states of a simulated disk: writes each one to real files, and runs the user's check
//! on them.
//!
//! A *state* is what one crash left on the disk. Each line that the program printed is an
//! acknowledgement: `acknowledged` is the number of lines before the crash, and the check gets them
//! in the file `acks`.
//!
//! `explore.rs` makes the checker and calls `begin`. The search then uses it as a [`StateChecker`].
//! A [`Trouble`] means that checking itself does not work, not that a state is bad.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use afterimage_disk::disk::{Entry, SimFs};
use afterimage_disk::explain::{
    self, CheckError, CheckRequest, Progress, SearchError, StateChecker,
};
use tempfile::TempDir;

use super::message::Failure;
use super::unchanged::UnchangedFiles;
use super::verdicts::Verdicts;
use super::watch::Watch;
use super::{Budget, Check, CheckRunner, Trouble, Verdict};
use crate::explore::Explore;
use crate::layout::lay_out_with;
use crate::lock;
use crate::recording::{Recording, Rights};

pub(crate) struct Checker<'a> {
    explore: &'a Explore,
    /// Every line that the program printed.
    printed: Vec<String>,
    printed_bytes: Vec<Vec<u8>>,
    rights: Rights<'a>,
    /// How many failures were suppressed because they match a `--known` text.
    set_aside: AtomicU64,
    /// How many checks timed out, and passed when they were repeated.
    slow_checks: AtomicU64,
    /// Whether the check was seen to open a file of a state.
    has_opened: AtomicBool,
    /// Whether the check has failed, has used a directory, or may have done so unobserved.
    may_use_files: AtomicBool,
    root: TempDir,
    idle: Mutex<Vec<Slot<'a>>>,
    /// How many slots and states there have been. Their files are named by these numbers.
    slots: AtomicU64,
    states: AtomicU64,
    verdicts: Mutex<Verdicts>,
    budget: &'a Budget<'a>,
}

/// The error that ended a search, if there was one.
pub(crate) fn trouble_in(error: Option<SearchError>) -> Result<(), Trouble> {
    match error {
        None => Ok(()),
        Some(SearchError::Flaky(message)) => Err(Trouble::Flaky(message)),
        Some(SearchError::Play(error)) => Err(Trouble::Play(error)),
        Some(SearchError::Check(error)) => {
            Err(*error.downcast().expect("`check` returns no other"))
        }
        Some(other) => Err(Trouble::Play(std::io::Error::other(other))),
    }
}

/// The resources for checking one state at a time. A thread takes one from `idle` for each check.
struct Slot<'a> {
    /// Sees which files the check opens or changes, so that verdicts and files can be reused.
    watch: Option<Watch>,
    unchanged: UnchangedFiles,
    acks: PathBuf,
    runner: CheckRunner<'a>,
}

#[derive(Clone, Copy, PartialEq)]
enum Cache {
    Use,
    Bypass,
}

impl<'a> Checker<'a> {
    pub fn new(
        explore: &'a Explore,
        recording: &'a Recording,
        budget: &'a Budget<'a>,
    ) -> std::io::Result<Self> {
        let root = scratch()?;
        if !recording.owners.is_empty() {
            // Some files belong to other users or groups, who must be able to reach them.
            std::fs::set_permissions(root.path(), Permissions::from_mode(0o711))?;
        }
        Ok(Checker {
            explore,
            rights: recording.rights(),
            printed: recording.printed().map(str::to_owned).collect(),
            printed_bytes: recording.printed_bytes(),
            set_aside: AtomicU64::new(0),
            slow_checks: AtomicU64::new(0),
            has_opened: AtomicBool::new(false),
            may_use_files: AtomicBool::new(false),
            root,
            idle: Mutex::default(),
            slots: AtomicU64::new(0),
            states: AtomicU64::new(0),
            verdicts: Mutex::default(),
            budget,
        })
    }

    /// Tries the check without a crash. It must accept the program's final files, twice.
    pub fn begin(&self, files: &SimFs) -> Result<(), Trouble> {
        use explain::Verdict::{Fail, Pass, Stopped};
        let check = || self.verdict(files, self.printed.len(), Cache::Bypass);
        let first = check()?;
        let again = if self.budget.has_time() {
            check()?
        } else {
            Stopped
        };
        match (first, again) {
            (Pass, Fail(message)) | (Fail(message), Pass) => Err(Trouble::Flaky(message)),
            (Fail(message), _) | (_, Fail(message)) => Err(match self.explore.check {
                Check::Restart(_) => Trouble::NoRestart(message),
                _ => Trouble::Refused(message),
            }),
            _ => Ok(()),
        }
    }

    /// After the search: a warning if the check's verdicts do not seem to depend on the files.
    #[allow(clippy::disallowed_methods)] // A check reads real files.
    pub fn warning(&self) -> Result<Option<String>, Trouble> {
        let advice = match &self.explore.check {
            Check::Restart(_) => return Ok(None),
            _ if self.may_use_files.load(Ordering::Relaxed) => return Ok(None),
            Check::Command(_) => {
                "DIR and ACKS are appended to the command, so in `A && B` only B gets them; \
                 write `A \"$1\" \"$2\" && B`"
            }
            Check::Server(_) | Check::Function(_) => {
                "It has to read the directory that it is given"
            }
        };
        // inotify does not see `stat`, which is all that `test -s FILE` does.
        if self.budget.has_time() {
            let mut slot = self.slot();
            let (printed, acks) = self.acks(self.printed.len());
            let empty = self.root.path().join("empty");
            let made = std::fs::create_dir(&empty).and_then(|()| std::fs::write(&slot.acks, acks));
            made.map_err(|source| self.cannot_write(source))?;
            let limit = self.explore.check_limit;
            let verdict = slot.runner.run(&empty, &slot.acks, printed, limit)?;
            if verdict.is_err_and(|failure| !failure.is_timeout) {
                return Ok(None);
            }
        }
        Ok(Some(format!(
            "the check never opened anything in DIR and never failed, so this pass may mean \
             nothing. {advice}"
        )))
    }

    pub fn set_aside(&self) -> u64 {
        self.set_aside.load(Ordering::Relaxed)
    }

    pub fn slow_checks(&self) -> u64 {
        self.slow_checks.load(Ordering::Relaxed)
    }

    /// The first `acknowledged` printed lines, and the text of an ACKS file with them.
    pub fn acks(&self, acknowledged: usize) -> (&[String], Vec<u8>) {
        let lines = self.printed_bytes[..acknowledged].iter();
        let lines: Vec<&[u8]> = lines.flat_map(|line| [&**line, b"\n"]).collect();
        (&self.printed[..acknowledged], lines.concat())
    }

    fn cannot_write(&self, source: std::io::Error) -> Trouble {
        let dir = self.root.path().to_owned();
        Trouble::LayOut { dir, source }
    }

    fn slot(&self) -> Slot<'a> {
        let idle = lock(&self.idle).pop();
        idle.unwrap_or_else(|| {
            let number = self.slots.fetch_add(1, Ordering::Relaxed);
            Slot {
                watch: Watch::new(),
                unchanged: UnchangedFiles::new(self.root.path().join(format!("{number}.kept"))),
                acks: self.root.path().join(format!("{number}.acks")),
                runner: CheckRunner::new(&self.explore.check, /* prepare */ &|_command| ()),
            }
        })
    }

    /// Runs the check on a state, or returns a cached verdict. A timeout counts only if it recurs:
    /// the machine may have been busy.
    fn ask(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<Verdict, Trouble> {
        let entries = disk.entries();
        let context = (acknowledged, disk.attributes_hash());
        // A cached timeout has been repeated already, and once more would take long.
        if let Some(verdict) = lock(&self.verdicts).get(&entries, context)
            && (cache == Cache::Use || verdict.as_ref().is_err_and(|failure| failure.is_timeout))
        {
            return Ok(verdict);
        }
        let limit = self.explore.check_limit;
        let (mut verdict, mut opened) = self.run(slot, disk, &entries, acknowledged, limit)?;
        if let Err(
            timeout @ Failure {
                is_timeout: true, ..
            },
        ) = &verdict
        {
            let unconfirmed = format!("{} (no time was left to confirm it)", timeout.message);
            let left = self.budget.limit_of_repeat(limit);
            if let Some(left) = left {
                (verdict, opened) = self.run(slot, disk, &entries, acknowledged, left)?;
            }
            match &mut verdict {
                Ok(()) => drop(self.slow_checks.fetch_add(1, Ordering::Relaxed)),
                Err(again) if again.is_timeout && left != Some(limit) => {
                    again.message = unconfirmed;
                }
                Err(_) => (),
            }
        }
        if verdict.is_err() {
            self.may_use_files.store(true, Ordering::Relaxed);
        }
        if let Some(opened) = opened {
            // The verdict also holds for states that differ only in the bytes of unopened files.
            lock(&self.verdicts).add(&entries, context, opened, verdict.clone());
        }
        Ok(verdict)
    }

    /// Writes a state out and runs the check on it. Also returns the files that the check opened,
    /// if they are known.
    #[allow(clippy::disallowed_methods)] // A check reads real files.
    fn run(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        entries: &[Entry],
        acknowledged: usize,
        limit: Duration,
    ) -> Result<(Verdict, Option<Vec<u64>>), Trouble> {
        let (printed, acks) = self.acks(acknowledged);
        // Never reuse a directory name: a long-running check (`--server`) may close its files only
        // when it gets the next state, and then delete some of them by name.
        let state = self.states.fetch_add(1, Ordering::Relaxed);
        let dir = self.root.path().join(format!("state-{state}"));
        // Moves in a file that the previous check left unchanged, instead of writing it again. Such
        // files are matched by content alone, so none is reused if some have other owners.
        let mut reuse = |entry: &Entry, to: &Path| {
            self.rights.owners.is_empty() && slot.unchanged.move_to(entry, to)
        };
        std::fs::create_dir(&dir)
            .and_then(|()| lay_out_with(disk, entries.to_vec(), &self.rights, &dir, &mut reuse))
            .and_then(|()| std::fs::write(&slot.acks, acks))
            .map_err(|source| self.cannot_write(source))?;
        let mut watch = slot.watch.as_mut();
        let are_files_watched = watch.as_mut().is_some_and(|w| w.begin(&dir, entries));
        // Directories are watched only until it is clear that the check uses them.
        let are_dirs_watched = !self.may_use_files.load(Ordering::Relaxed)
            && watch
                .as_mut()
                .is_some_and(|w| w.add_directories(&dir, entries));
        let verdict = slot.runner.run(&dir, &slot.acks, printed, limit)?;
        // A server may keep files open, so each file that it opened counts as changed.
        let has_ended = !matches!(self.explore.check, Check::Server(_));
        let touched = watch.and_then(|watch| watch.touched(has_ended));
        if !are_dirs_watched || touched.as_ref().is_none_or(|touched| touched.anything) {
            self.may_use_files.store(true, Ordering::Relaxed);
        }
        let touched = touched.filter(|_| are_files_watched);
        if touched
            .as_ref()
            .is_some_and(|files| !files.opened.is_empty())
        {
            self.has_opened.store(true, Ordering::Relaxed);
        }
        // inotify is trusted only once it has seen this check open a file: one that reads through
        // another filesystem, such as an overlay, may cause no events at all.
        let touched = touched.filter(|_| self.has_opened.load(Ordering::Relaxed));
        if let Some(touched) = &touched {
            slot.unchanged.keep(&dir, entries, &touched.changed);
        }
        // If something still writes there, a part may remain. It is removed with `root`.
        let _ = std::fs::remove_dir_all(&dir);
        Ok((verdict, touched.map(|touched| touched.opened)))
    }

    /// Like `ask`, but with `--integrity` and `--known` applied.
    fn verdict(
        &self,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<explain::Verdict, Trouble> {
        let mut slot = self.slot();
        let verdict = self.verdict_in(&mut slot, disk, acknowledged, cache);
        lock(&self.idle).push(slot);
        verdict
    }

    fn verdict_in(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<explain::Verdict, Trouble> {
        let Err(failure) = self.ask(slot, disk, acknowledged, cache)? else {
            return Ok(explain::Verdict::Pass);
        };
        // Slurm ends a job by signalling all its processes, so the signal may have killed the check.
        if !failure.is_timeout && self.budget.is_cancelled() {
            return Ok(explain::Verdict::Stopped);
        }
        // `--integrity` accepts a state that is right for fewer acknowledgements.
        for earlier in (0..acknowledged).take_while(|_| self.explore.integrity) {
            if !self.budget.has_time() {
                return Ok(explain::Verdict::Stopped);
            }
            if self.ask(slot, disk, earlier, cache)?.is_ok() {
                return Ok(explain::Verdict::Pass);
            }
        }
        if self.explore.known.iter().any(|text| failure.mentions(text)) {
            self.set_aside.fetch_add(1, Ordering::Relaxed);
            return Ok(explain::Verdict::Suppressed);
        }
        Ok(explain::Verdict::Fail(failure.message))
    }
}

impl StateChecker for Checker<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<explain::Verdict, CheckError> {
        let cache = if request.is_repeat {
            Cache::Bypass
        } else {
            Cache::Use
        };
        Ok(self.verdict(request.disk, request.acknowledged, cache)?)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.budget.go_on(progress)
    }

    fn may_reject_initial_files(&self) -> bool {
        true
    }
}

/// A temporary directory. It is in memory, if possible: thousands of states are written there.
fn scratch() -> std::io::Result<TempDir> {
    let mut new = tempfile::Builder::new();
    new.prefix("afterimage-");
    match std::env::var_os("TMPDIR") {
        None => new.tempdir_in("/dev/shm").or_else(|_| new.tempdir()),
        Some(_) => new.tempdir(),
    }
}
