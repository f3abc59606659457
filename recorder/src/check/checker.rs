//! Checks the states of a simulated disk: writes each one to real files, and runs the user's check
//! on them.
//!
//! A *state* is what one crash left on the disk. Each line that the program printed is an
//! acknowledgement: `acknowledged` is the number of lines before the crash, and the check gets them
//! in the file `acks`.
//!
//! `explore.rs` makes the checker and calls `begin`. The search then uses it as a [`StateChecker`].
//! A [`Trouble`] means that checking itself does not work, not that a state is bad.

mod observing;
mod trial;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use afterimage_disk::__private::verify_bytes;
use afterimage_disk::disk::{Entry, SimFs};
use afterimage_disk::explain::{
    self, CheckError, CheckRequest, Finding, Progress, SearchError, StateChecker,
};
use tempfile::TempDir;

use super::compare::{Checking, Expected};
use super::isolation::Jobs;
use super::message::Failure;
use super::observe::{Observation, Observer};
use super::runner::Method;
use super::state_dir::StateDir;
use super::verdicts::Verdicts;
use super::{Budget, Check, CheckRunner, Trouble, Verdict};
use crate::explore::Explore;
use crate::lock;
use crate::omission::Omission;
use crate::originals::namesakes;
use crate::recording::{Recording, Rights};
use crate::scratch::ScratchDir;
use observing::Halt;

pub(crate) struct Checker<'a> {
    explore: &'a Explore,
    checking: &'a Checking,
    recording: &'a Recording,
    /// It takes the place of `explore.check`.
    expected: Option<Expected<'a>>,
    /// Whether the observer shows the same at all acknowledgements.
    is_constant: AtomicBool,
    /// What it has turned out not to test.
    doubt: OnceLock<Omission>,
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
    /// Whether a check has run into its time limit.
    has_timed_out: AtomicBool,
    /// The slots come before `jobs` and `root`, so that their processes end first.
    idle: Mutex<Vec<Slot<'a>>>,
    jobs: Jobs,
    root: ScratchDir,
    /// Held while a slot is in use: for writing by a check that has to run alone.
    running: RwLock<()>,
    /// Why all checks run alone, once that is known.
    clash: OnceLock<String>,
    /// Set if the check failed in namespaces, and passed without them.
    failure_in_namespaces: OnceLock<String>,
    /// How many states there have been. Their directories are named by this number.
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
    runner: CheckRunner<'a>,
    files: StateDir,
    acks: PathBuf,
    /// Whether no other check runs meanwhile.
    is_alone: bool,
    /// Whether the latest check found an address in use, which another one may have held.
    may_have_clashed: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Cache {
    Use,
    Bypass,
}

impl<'a> Checker<'a> {
    pub fn new(
        explore: &'a Explore,
        checking: &'a Checking,
        recording: &'a Recording,
        budget: &'a Budget<'a>,
    ) -> Result<Self, Trouble> {
        let expected = Expected::of(checking, recording).map_err(Trouble::Play)?;
        Self::expecting(explore, checking, expected, recording, budget)
    }

    /// `expected`: the comparison that `checking` asks for, prepared for this recording.
    pub fn expecting(
        explore: &'a Explore,
        checking: &'a Checking,
        expected: Option<Expected<'a>>,
        recording: &'a Recording,
        budget: &'a Budget<'a>,
    ) -> Result<Self, Trouble> {
        let no_scratch = |source| Trouble::LayOut {
            dir: std::env::temp_dir(),
            source,
        };
        let root = ScratchDir(scratch(recording).map_err(no_scratch)?);
        if !recording.owners.is_empty() {
            // Some files belong to other users or groups, who must be able to reach them.
            std::fs::set_permissions(root.path(), Permissions::from_mode(0o711))
                .map_err(no_scratch)?;
        }
        let is_in_process = expected.is_none() && matches!(explore.check, Check::Function(_));
        let originals = original_paths(&explore.check, checking, recording);
        Ok(Checker {
            explore,
            checking,
            recording,
            expected,
            is_constant: AtomicBool::new(false),
            doubt: OnceLock::new(),
            rights: recording.rights(),
            printed: recording.printed().map(str::to_owned).collect(),
            printed_bytes: recording.printed_bytes(),
            set_aside: AtomicU64::new(0),
            slow_checks: AtomicU64::new(0),
            has_opened: AtomicBool::new(false),
            may_use_files: AtomicBool::new(false),
            has_timed_out: AtomicBool::new(false),
            idle: Mutex::default(),
            jobs: Jobs::new(
                is_in_process,
                checking.isolation,
                originals,
                recording,
                root.path(),
            ),
            root,
            running: RwLock::default(),
            clash: OnceLock::new(),
            failure_in_namespaces: OnceLock::new(),
            states: AtomicU64::new(0),
            verdicts: Mutex::default(),
            budget,
        })
    }

    /// Fails if no verdict so far can be trusted: the recording's bytes could not be read, or a check
    /// without namespaces has changed the user's own files.
    pub fn verify(&self) -> Result<(), Trouble> {
        verify_bytes(self.recording).map_err(Trouble::Play)?;
        let verified = self.jobs.verify_originals();
        verified.map_err(|source| Trouble::Start {
            command: "the check".to_owned(),
            source,
        })
    }

    /// After the search: reasons to doubt the check.
    pub fn warnings(&self, findings: &[Finding]) -> Result<Vec<String>, Trouble> {
        let not_isolated = self.failure_in_namespaces.get().map(|message| {
            format!(
                "the check rejects the program's final files when it runs in namespaces \
                 ({message}), and accepts them otherwise. So it ran without namespaces"
            )
        });
        let warning = match &self.expected {
            None => self.warning()?,
            Some(Expected::Observed(observer)) => self.observer_warning(observer, findings)?,
            Some(Expected::OldOrNew(_)) => None,
        };
        Ok(not_isolated.into_iter().chain(warning).collect())
    }

    /// What the check can't test, as clauses for the report.
    pub fn left_out(&self) -> Vec<Omission> {
        match &self.expected {
            Some(Expected::OldOrNew(rules)) => rules.left_out(),
            _ => Vec::from_iter(self.doubt.get().cloned()),
        }
    }

    pub fn has_skipped_line(&self) -> bool {
        self.observer().is_some_and(Observer::has_skipped_line)
    }

    /// Whether every state passes, because there is nothing to compare.
    pub fn is_vacuous(&self) -> bool {
        matches!(&self.expected, Some(Expected::OldOrNew(rules)) if rules.changed == 0)
    }

    /// Whether a run of the check may end like this on a state that passes.
    pub fn may_end_with(&self, verdict: &Verdict, acknowledged: usize) -> bool {
        let is_like_mark = |observer: &Observer<'_>| observer.has_ended_like(verdict, acknowledged);
        verdict.is_ok() || self.observer().is_some_and(is_like_mark)
    }

    /// What a verdict depends on besides the files. For an observer, a restart begins a new
    /// interval, as an acknowledgement does.
    pub fn interval(&self, acknowledged: usize, events: usize) -> usize {
        acknowledged + usize::from(self.observer().is_some_and(|it| it.is_in_restart(events)))
    }

    fn observer(&self) -> Option<&Observer<'a>> {
        match &self.expected {
            Some(Expected::Observed(observer)) => Some(observer),
            _ => None,
        }
    }

    /// After the search: where the isolation of the checks fell short, and what they ignored.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let clash = self.clash.get().filter(|_| self.explore.options.jobs > 1);
        let clash = clash.map(|why| format!("checks ran one at a time: {why}"));
        let ignored = match &self.expected {
            Some(Expected::OldOrNew(rules)) => rules.note(),
            _ => None,
        };
        [self.jobs.note(), clash, ignored].into_iter().flatten()
    }

    /// A warning if the check's verdicts do not seem to depend on the files.
    #[allow(clippy::disallowed_methods)] // A check reads real files.
    fn warning(&self) -> Result<Option<String>, Trouble> {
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
            let mut slot = self.slot()?;
            let (printed, acks) = self.acks(self.printed.len());
            let empty = self.root.path().join("empty");
            let made = std::fs::create_dir(&empty).and_then(|()| replace(&slot.acks, &acks));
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

    pub fn memory(&self) -> Option<&crate::limits::MemoryWatch> {
        self.budget.memory.as_ref()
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

    /// A runner with a job of its own. `prepare` changes each command before it is started.
    pub fn runner<'p>(
        &self,
        prepare: &'p (dyn Fn(&mut Command) + Sync),
    ) -> Result<CheckRunner<'p>, Trouble>
    where
        'a: 'p,
    {
        let job = self.jobs.start().map_err(|source| Trouble::Start {
            command: "the check's supervisor".to_owned(),
            source,
        })?;
        let method = match &self.expected {
            Some(Expected::Observed(observer)) => Method::Observe(observer.clone()),
            _ => Method::Check(&self.explore.check, self.recording),
        };
        let environment = &self.checking.environment;
        Ok(CheckRunner::new(method, environment, job, prepare))
    }

    fn slot(&self) -> Result<Slot<'a>, Trouble> {
        let idle = lock(&self.idle).pop();
        idle.map_or_else(|| self.new_slot(), Ok)
    }

    fn new_slot(&self) -> Result<Slot<'a>, Trouble> {
        let runner = self.runner(&|_command| ())?;
        let lives_on = self.expected.is_none()
            && matches!(self.explore.check, Check::Server(_) | Check::Function(_));
        Ok(Slot {
            acks: self.root.path().join(format!("{}.acks", runner.job.number)),
            runner,
            files: StateDir::new(lives_on),
            is_alone: true,
            may_have_clashed: false,
        })
    }

    /// The verdict of the check, or of the comparison. `None`: the time is up.
    fn ask(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<Option<Verdict>, Trouble> {
        let Some(observer) = self.observer() else {
            return Ok(Some(self.observe(slot, disk, acknowledged, cache)?.verdict));
        };
        match self.compare(observer, slot, disk, acknowledged, cache) {
            Ok(verdict) => Ok(Some(verdict)),
            Err(Halt::Clashed(failure)) => Ok(Some(Err(failure))),
            Err(Halt::Stopped) => Ok(None),
            Err(Halt::Trouble(trouble)) => Err(trouble),
        }
    }

    /// Runs the check on a state, or returns a cached result. A timeout counts only if it recurs:
    /// the machine may have been busy.
    fn observe(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<Observation, Trouble> {
        let entries = disk.entries();
        let context = (acknowledged, disk.attributes_hash());
        // A cached timeout has been repeated already, and once more would take long.
        if let Some(seen) = lock(&self.verdicts).get(&entries, context)
            && (cache == Cache::Use
                || seen
                    .verdict
                    .as_ref()
                    .is_err_and(|failure| failure.is_timeout))
        {
            return Ok(seen);
        }
        let limit = self.explore.check_limit;
        let (mut seen, mut opened) = self.run(slot, disk, &entries, acknowledged, limit)?;
        if let Err(
            timeout @ Failure {
                is_timeout: true, ..
            },
        ) = &seen.verdict
        {
            self.has_timed_out.store(true, Ordering::Relaxed);
            let unconfirmed = format!("{} (no time was left to confirm it)", timeout.message);
            let left = self.budget.limit_of_repeat(limit);
            if let Some(left) = left {
                (seen, opened) = self.run(slot, disk, &entries, acknowledged, left)?;
            }
            match &mut seen.verdict {
                Ok(()) => drop(self.slow_checks.fetch_add(1, Ordering::Relaxed)),
                Err(again) if again.is_timeout && left != Some(limit) => {
                    again.message = unconfirmed;
                }
                Err(_) => (),
            }
        }
        if seen.verdict.is_err() {
            self.may_use_files.store(true, Ordering::Relaxed);
        }
        slot.may_have_clashed =
            !slot.is_alone && seen.verdict.as_ref().is_err_and(Failure::is_address_in_use);
        if let Some(opened) = opened.filter(|_| !slot.may_have_clashed) {
            // The verdict also holds for states that differ only in the bytes of unopened files.
            lock(&self.verdicts).add(&entries, context, opened, seen.clone());
        }
        Ok(seen)
    }

    /// Writes a state out and runs the check on it. Also returns the files that the check opened,
    /// if they are known.
    fn run(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        entries: &[Entry],
        acknowledged: usize,
        limit: Duration,
    ) -> Result<(Observation, Option<Vec<u64>>), Trouble> {
        let (printed, acks) = self.acks(acknowledged);
        // Never reuse a directory name: a long-running check (`--server`) may close its files only
        // when it gets the next state, and then delete some of them by name.
        let state = self.states.fetch_add(1, Ordering::Relaxed);
        let dir = self.root.path().join(format!("state-{state}"));
        let written = slot.files.write(disk, entries, &self.rights, &dir);
        written
            .and_then(|()| replace(&slot.acks, &acks))
            .map_err(|source| self.cannot_write(source))?;
        // Directories are watched only until it is clear that the check uses them.
        let are_dirs_watched =
            !self.may_use_files.load(Ordering::Relaxed) && slot.files.watch_directories(entries);
        let seen = slot.runner.observe(&dir, &slot.acks, printed, limit)?;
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

    /// Runs a check beside the others, or alone if they may disturb it. A repeat always runs alone,
    /// so that no finding comes from a clash between checks.
    fn verdict(
        &self,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<explain::Verdict, Trouble> {
        if let Some(Expected::OldOrNew(rules)) = &self.expected {
            let failure = rules.check(disk).err();
            return Ok(failure.map_or(explain::Verdict::Pass, |it| self.unless_known(it)));
        }
        let check = |is_alone| -> Result<_, Trouble> {
            let mut slot = self.slot()?;
            (slot.is_alone, slot.may_have_clashed) = (is_alone, false);
            let verdict = self.verdict_in(&mut slot, disk, acknowledged, cache);
            let may_have_clashed = slot.may_have_clashed;
            lock(&self.idle).push(slot);
            Ok((verdict?, may_have_clashed))
        };
        if self.explore.options.jobs <= 1 {
            return Ok(check(/* is_alone */ true)?.0);
        }
        let mut in_use = None;
        if cache == Cache::Use {
            let _beside = self.running.read().unwrap_or_else(PoisonError::into_inner);
            if self.clash.get().is_none() {
                match check(/* is_alone */ false)? {
                    (explain::Verdict::Fail(message), true) => in_use = Some(message),
                    (verdict, _) => return Ok(verdict),
                }
            }
        }
        let _alone = self.running.write().unwrap_or_else(PoisonError::into_inner);
        // The wait may have been long.
        if cache == Cache::Use && !self.budget.has_time() {
            return Ok(explain::Verdict::Stopped);
        }
        if in_use.is_some() {
            self.end_servers();
        }
        let (verdict, _) = check(/* is_alone */ true)?;
        if let Some(message) = in_use.filter(|_| verdict == explain::Verdict::Pass) {
            let why = format!("one failed only beside another ({message})");
            self.run_alone(&why, /* is_of_network */ true);
        }
        Ok(verdict)
    }

    /// From now on, checks run one at a time.
    fn run_alone(&self, why: &str, is_of_network: bool) {
        let advice = if !is_of_network || self.jobs.wants_network() || !self.jobs.has_namespaces() {
            "To run them in parallel, make the address depend on $AFTERIMAGE_JOB"
        } else {
            "With --private-network they can run in parallel"
        };
        self.clash.get_or_init(|| format!("{why}. {advice}"));
    }

    /// An idle `--server` check may hold an address. No slot may be in use.
    fn end_servers(&self) {
        for slot in lock(&self.idle).iter_mut() {
            slot.runner.end_server();
        }
    }

    /// Like `ask`, but with `--integrity` and `--known` applied.
    fn verdict_in(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<explain::Verdict, Trouble> {
        let failure = match self.ask(slot, disk, acknowledged, cache)? {
            None => return Ok(explain::Verdict::Stopped),
            Some(Ok(())) => return Ok(explain::Verdict::Pass),
            Some(Err(failure)) => failure,
        };
        // Slurm ends a job by signalling all its processes, so the signal may have killed the check.
        if !failure.is_timeout && self.budget.is_cancelled() {
            return Ok(explain::Verdict::Stopped);
        }
        if slot.may_have_clashed {
            return Ok(explain::Verdict::Fail(failure.message));
        }
        // `--integrity` accepts a state that is right for fewer acknowledgements.
        for earlier in (0..acknowledged).take_while(|_| self.explore.integrity) {
            if !self.budget.has_time() {
                return Ok(explain::Verdict::Stopped);
            }
            match self.ask(slot, disk, earlier, cache)? {
                None => return Ok(explain::Verdict::Stopped),
                Some(Ok(())) => return Ok(explain::Verdict::Pass),
                Some(Err(_)) => (),
            }
        }
        Ok(self.unless_known(failure))
    }

    fn unless_known(&self, failure: Failure) -> explain::Verdict {
        if self.explore.known.iter().any(|text| failure.mentions(text)) {
            self.set_aside.fetch_add(1, Ordering::Relaxed);
            return explain::Verdict::Suppressed;
        }
        explain::Verdict::Fail(failure.message)
    }
}

impl StateChecker for Checker<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<explain::Verdict, CheckError> {
        let cache = if request.is_repeat {
            Cache::Bypass
        } else {
            Cache::Use
        };
        let acknowledged = self.interval(request.acknowledged, request.events);
        Ok(self.verdict(request.disk, acknowledged, cache)?)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.budget.go_on(progress)
    }

    fn may_reject_initial_files(&self) -> bool {
        self.expected.is_none()
    }
}

/// The user's own files, which the check must not change.
fn original_paths(check: &Check, checking: &Checking, recording: &Recording) -> Vec<PathBuf> {
    if !checking.originals.is_empty() {
        checking.originals.clone()
    } else if recording.has_copies() {
        // A recording does not say where its files came from, but most keep their paths.
        let top = recording.before.iter().filter(|it| !it.path.contains('/'));
        top.map(|it| it.path.clone().into()).collect()
    } else if checking.comparison.is_some() || matches!(check, Check::Restart(_)) {
        // Unlike a written check, these are not told where the files are.
        namesakes(&recording.before, Path::new("")).collect()
    } else {
        Vec::new()
    }
}

/// Writes a new file: the previous check may have changed more than the bytes of the old one.
#[allow(clippy::disallowed_methods)] // A check reads real files.
fn replace(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    // It may not exist. If it can't be removed, the next call fails.
    let _ = std::fs::remove_file(path);
    std::io::Write::write_all(&mut std::fs::File::create_new(path)?, bytes)
}

/// A temporary directory. It is in memory, if possible: thousands of states are written there.
fn scratch(recording: &Recording) -> std::io::Result<TempDir> {
    let mut new = tempfile::Builder::new();
    new.prefix("afterimage-");
    if let Some(dir) = crate::limits::dir_for_large_states(recording.byte_count()) {
        return new.tempdir_in(dir);
    }
    match std::env::var_os("TMPDIR") {
        None => new.tempdir_in("/dev/shm").or_else(|_| new.tempdir()),
        Some(_) => new.tempdir(),
    }
}
