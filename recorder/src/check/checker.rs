//! Checks the states of a simulated disk: writes each one to real files, and runs the user's check
//! on them.
//!
//! A *state* is what one crash left on the disk. Each line that the program printed is a promise:
//! `promised` is the number of lines before the crash, and the check gets them in the file `acks`.
//!
//! `explore.rs` makes the checker and calls `begin`. The search then uses it as a [`CrashChecker`].
//! A [`Trouble`] means that checking itself does not work, not that a state is bad.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use afterimage_disk::disk::{Entry, SimFs};
use afterimage_disk::explain::{CrashChecker, Progress, kind_of};
use tempfile::TempDir;

use super::unchanged::UnchangedFiles;
use super::verdicts::Verdicts;
use super::watch::Watch;
use super::{Check, CheckRunner, Trouble, Verdict};
use crate::explore::Explore;
use crate::layout::lay_out_with;
use crate::lock;
use crate::recording::{Recording, Rights};

pub(crate) struct Checker<'a> {
    explore: &'a Explore,
    /// Every line that the program printed.
    printed: Vec<String>,
    rights: Rights<'a>,
    /// The check's message about the files from before the program started, if it rejects them.
    initial_failure: Option<String>,
    /// How many failures were ignored as like `initial_failure`. `set_aside` counts the `--known`.
    as_before: AtomicU64,
    set_aside: AtomicU64,
    root: TempDir,
    idle: Mutex<Vec<Slot<'a>>>,
    /// How many slots and states there have been. Their files are named by these numbers.
    slots: AtomicU64,
    states: AtomicU64,
    verdicts: Mutex<Verdicts>,
    trouble: Mutex<Option<Trouble>>,
    /// Once `go_on` has returned false, it keeps doing so until `resume`.
    is_stopped: AtomicBool,
    progress: &'a OnProgress<'a>,
}

/// Called with the progress. Returns whether to go on.
pub(crate) type OnProgress<'a> = dyn Fn(&Progress) -> bool + Sync + 'a;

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
        progress: &'a OnProgress<'a>,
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
            initial_failure: None,
            as_before: AtomicU64::new(0),
            set_aside: AtomicU64::new(0),
            root,
            idle: Mutex::default(),
            slots: AtomicU64::new(0),
            states: AtomicU64::new(0),
            verdicts: Mutex::default(),
            trouble: Mutex::default(),
            is_stopped: AtomicBool::new(false),
            progress,
        })
    }

    /// Tries the check without a crash. It must accept `after`, the program's final files, twice.
    /// If it rejects `before`, the initial files, that failure is ignored until the first promise.
    pub fn begin(&mut self, before: &SimFs, after: &SimFs) -> Result<(), Trouble> {
        let promised = self.printed.len();
        let first = self.check_again(after, promised);
        let again = self.check_again(after, promised);
        self.take_trouble()?;
        match (first, again) {
            (Ok(()), Ok(())) => (),
            (Ok(()), Err(message)) | (Err(message), Ok(())) => {
                return Err(Trouble::Flaky(message));
            }
            (Err(message), Err(_)) => {
                return Err(match self.explore.check {
                    Check::Restart(_) => Trouble::NoRestart(message),
                    _ => Trouble::Refused(message),
                });
            }
        }
        self.initial_failure = self.check(before, 0).err();
        self.take_trouble()
    }

    /// Lets the search for second crashes begin, even if the first search ran out of time.
    pub fn resume(&self) {
        self.is_stopped.store(false, Ordering::Relaxed);
    }

    pub fn take_trouble(&self) -> Result<(), Trouble> {
        lock(&self.trouble).take().map_or(Ok(()), Err)
    }

    /// How many failures were ignored because the initial files fail in the same way.
    pub fn as_before(&self) -> u64 {
        self.as_before.load(Ordering::Relaxed)
    }

    /// How many failures were ignored because they match a `--known` text.
    pub fn set_aside(&self) -> u64 {
        self.set_aside.load(Ordering::Relaxed)
    }

    /// The first `promised` printed lines, and the text of an ACKS file with them.
    pub fn acks(&self, promised: usize) -> (&[String], String) {
        let printed = &self.printed[..promised];
        let lines = printed.iter().flat_map(|line| [&**line, "\n"]);
        (printed, lines.collect())
    }

    fn slot(&self) -> Slot<'a> {
        let idle = lock(&self.idle).pop();
        idle.unwrap_or_else(|| {
            let number = self.slots.fetch_add(1, Ordering::Relaxed);
            Slot {
                watch: Watch::new(),
                unchanged: UnchangedFiles::new(self.root.path().join(format!("{number}.kept"))),
                acks: self.root.path().join(format!("{number}.acks")),
                runner: CheckRunner::new(
                    &self.explore.check,
                    self.explore.check_limit,
                    /* prepare */ &|_command| (),
                ),
            }
        })
    }

    /// Runs the check on a state, or returns a cached verdict.
    #[allow(clippy::disallowed_methods)] // A check reads real files.
    fn ask(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        promised: usize,
        cache: Cache,
    ) -> Result<Verdict, Trouble> {
        let entries = disk.entries();
        if cache == Cache::Use
            && let Some(verdict) = lock(&self.verdicts).get(&entries, promised)
        {
            return Ok(verdict);
        }
        let (printed, acks) = self.acks(promised);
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
            .and_then(|()| lay_out_with(disk, entries.clone(), &self.rights, &dir, &mut reuse))
            .and_then(|()| std::fs::write(&slot.acks, acks))
            .map_err(|source| Trouble::LayOut {
                dir: self.root.path().to_owned(),
                source,
            })?;
        let is_watched = slot
            .watch
            .as_mut()
            .is_some_and(|watch| watch.begin(&dir, &entries));
        let verdict = slot.runner.run(&dir, &slot.acks, printed)?;
        // A server may keep files open, so each file that it opened counts as changed.
        let has_ended = !matches!(self.explore.check, Check::Server(_));
        if is_watched
            && let Some(watch) = &mut slot.watch
            && let Some(touched) = watch.touched(has_ended)
        {
            slot.unchanged.keep(&dir, &entries, &touched.changed);
            // The verdict also holds for states that differ only in the bytes of unopened files.
            lock(&self.verdicts).add(&entries, promised, touched.opened, verdict.clone());
        }
        // If something still writes there, a part may remain. It is removed with `root`.
        let _ = std::fs::remove_dir_all(&dir);
        Ok(verdict)
    }

    /// Like `ask`, but ignored failures pass. So does a `Trouble`, which is kept to end the search.
    fn verdict(&self, disk: &SimFs, promised: usize, cache: Cache) -> Verdict {
        let mut slot = self.slot();
        let mut ask = |promised| {
            self.ask(&mut slot, disk, promised, cache)
                .unwrap_or_else(|trouble| {
                    lock(&self.trouble).get_or_insert(trouble);
                    Ok(())
                })
        };
        let failure = ask(promised).err().filter(|message| {
            // `--integrity` accepts a state that is right for fewer promises.
            let is_earlier_state =
                self.explore.integrity && (0..promised).any(|earlier| ask(earlier).is_ok());
            !is_earlier_state && !self.is_excused(message, promised)
        });
        lock(&self.idle).push(slot);
        failure.map_or(Ok(()), Err)
    }

    /// Whether a failure does not count: it is `--known`, or the initial files fail alike.
    fn is_excused(&self, message: &str, promised: usize) -> bool {
        let mut known = self.explore.known.iter();
        if known.any(|text| message.contains(text)) {
            self.set_aside.fetch_add(1, Ordering::Relaxed);
            return true;
        }
        // A failure's kind is the beginning of its message, without digits.
        let initial_kind = self.initial_failure.as_deref().map(kind_of);
        if promised == 0 && initial_kind.is_some_and(|kind| kind == kind_of(message)) {
            self.as_before.fetch_add(1, Ordering::Relaxed);
            return true;
        }
        false
    }
}

impl CrashChecker for Checker<'_> {
    fn check(&self, disk: &SimFs, promised: usize) -> Result<(), String> {
        self.verdict(disk, promised, Cache::Use)
    }

    fn check_again(&self, disk: &SimFs, promised: usize) -> Result<(), String> {
        self.verdict(disk, promised, Cache::Bypass)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        if lock(&self.trouble).is_some() || !(self.progress)(progress) {
            self.is_stopped.store(true, Ordering::Relaxed);
        }
        !self.is_stopped.load(Ordering::Relaxed)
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
