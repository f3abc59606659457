//! Runs a command or a closure on crash states: side by side where that works, once for states that
//! it can't tell apart, and again after a timeout.

mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use afterimage_disk::disk::{Entry, Kind, SimFs};
use afterimage_disk::explain::CheckRequest;

use super::changed::{Stamps, hash_of};
use super::jobs::{JobRecorder, Jobs};
use super::observe::Observation;
use super::oracle::{Caveats, Halt, unless_halted};
use super::runner::Method;
use super::state_dir::StateDir;
use super::states::{Acks, Slot, StateFiles};
use super::verdicts::Verdicts;
use super::{
    Budget, Check, CheckRunner, Checking, LockAge, ProgramRun, SearchOptions, Trouble, View,
};
use crate::recording::Recording;
use crate::sandbox::Refusal;
use crate::temp_files::Kill;
use crate::{lock, tmpdir};

pub(crate) struct Executor<'a> {
    method: Method<'a>,
    explore: &'a SearchOptions,
    checking: &'a Checking,
    budget: &'a Budget<'a>,
    /// A check takes the last one. They come before `jobs` and `files`, so that their processes end
    /// first.
    idle: Mutex<Vec<Slot<'a>>>,
    jobs: Jobs,
    pub files: StateFiles<'a>,
    verdicts: Mutex<Verdicts>,
    /// Held while a slot is in use: for writing by a check that has to run alone.
    running: RwLock<()>,
    /// Why all checks run alone, once that is known.
    clash: OnceLock<String>,
    /// Set if the check failed in namespaces, and passed without them.
    failure_in_namespaces: OnceLock<String>,
    /// How many checks timed out, and passed when they were repeated.
    slow_checks: AtomicU64,
    has_timed_out: AtomicBool,
    /// The first check that the sandbox has refused, and what it was called.
    refused: OnceLock<(&'static str, Refusal)>,
    /// By path, the only contents with which the check is expected to open a file: see `unread`.
    unread: Mutex<BTreeMap<String, Vec<Kind>>>,
    has_read_unfinished: AtomicBool,
}

/// What a check has done with one state. The paths are relative.
pub(crate) struct Uses {
    pub seen: Observation,
    /// All paths, if the opened files are not known.
    pub read: BTreeSet<String>,
    pub changed: BTreeSet<String>,
}

/// The result of [`Executor::restart`].
pub(crate) struct Restarted {
    pub run: ProgramRun,
    pub changed: BTreeSet<String>,
    /// Of each of the `kept` files. `None` if it is empty or missing.
    pub hashes: Vec<Option<u64>>,
    pub refusal: Option<Refusal>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Cache {
    Use,
    Bypass,
}

impl Cache {
    pub fn of(request: &CheckRequest<'_>) -> Self {
        if request.is_repeat {
            Cache::Bypass
        } else {
            Cache::Use
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Company {
    Alone,
    Beside,
}

impl<'a> Executor<'a> {
    pub fn of_check(
        check: &'a Check,
        explore: &'a SearchOptions,
        checking: &'a Checking,
        recording: &'a Recording,
        budget: &'a Budget<'a>,
    ) -> Result<Self, Trouble> {
        let method = Method::Check(check, recording);
        Executor::new(method, explore, checking, recording, budget)
    }

    pub(super) fn new(
        method: Method<'a>,
        explore: &'a SearchOptions,
        checking: &'a Checking,
        recording: &'a Recording,
        budget: &'a Budget<'a>,
    ) -> Result<Self, Trouble> {
        let files = StateFiles::new(recording)?;
        let is_closure = matches!(method, Method::Check(Check::Function(_), _));
        checking.sandbox.verify()?;
        let (sandbox, root) = (checking.sandbox.clone(), files.root.path());
        let jobs = Jobs::new(is_closure, checking.isolation, sandbox, recording, root);
        Ok(Executor {
            method,
            explore,
            checking,
            budget,
            idle: Mutex::default(),
            jobs,
            files,
            verdicts: Mutex::default(),
            running: RwLock::default(),
            clash: OnceLock::new(),
            failure_in_namespaces: OnceLock::new(),
            slow_checks: AtomicU64::new(0),
            has_timed_out: AtomicBool::new(false),
            refused: OnceLock::new(),
            unread: Mutex::default(),
            has_read_unfinished: AtomicBool::new(false),
        })
    }

    /// Fails if the sandbox has refused any check, even one whose result the search did not need.
    pub fn verify_sandbox(&self) -> Result<(), Trouble> {
        match self.refused.get().cloned() {
            Some((who, refusal)) => Err(Trouble::WritesOutside { who, refusal }),
            None => Ok(()),
        }
    }

    pub fn slow_checks(&self) -> u64 {
        self.slow_checks.load(Ordering::Relaxed)
    }

    /// Where the isolation of the checks fell short.
    pub fn caveats(&self) -> Caveats {
        let not_isolated = self.failure_in_namespaces.get().map(|message| {
            format!(
                "the check rejects the program's final files when it runs in namespaces \
                 ({message}), and accepts them otherwise. So it ran without namespaces"
            )
        });
        let clash = self.clash.get().filter(|_| self.explore.options.jobs > 1);
        let clash = clash.map(|why| format!("checks ran one at a time: {why}"));
        let notes = [self.jobs.note(), clash];
        Caveats {
            left_out: Vec::new(),
            warnings: Vec::from_iter(not_isolated),
            notes: notes.into_iter().flatten().collect(),
        }
    }

    /// Whether the check is shown to accept files that it should reject. A check may wait for data
    /// that never comes, so it gets only a part of the search's time.
    pub fn accepts(&self, disk: &SimFs, acknowledged: usize) -> Result<bool, Trouble> {
        Ok(self
            .probe(disk, acknowledged)?
            .is_some_and(|seen| seen.verdict.is_ok()))
    }

    /// The same for an observer: whether it is shown to print for `spoiled` what it prints for `intact`.
    pub fn shows_same(&self, intact: &SimFs, spoiled: &SimFs) -> Result<bool, Trouble> {
        let seen = self.probe(spoiled, /* acknowledged */ 0)?;
        let Some(seen) = seen.filter(|seen| seen.verdict.is_ok()) else {
            return Ok(false);
        };
        Ok(unless_halted(self.observe_in_time(intact, Cache::Use))? == Some(seen))
    }

    /// `None` if no probe is wanted, or the time is up.
    fn probe(&self, disk: &SimFs, acknowledged: usize) -> Result<Option<Observation>, Trouble> {
        if self.explore.integrity || !self.budget.has_time() {
            return Ok(None);
        }
        let limit = self.explore.check_limit.min(self.explore.time / 4);
        let entries = tmpdir::visible_entries(disk);
        let acks = Acks::from(acknowledged);
        let (seen, _) = self.with_slot(|slot| self.files.run(slot, disk, &entries, acks, limit))?;
        Ok(Some(seen))
    }

    /// Runs the check once, to see what it does with the files.
    pub fn uses(&self, disk: &SimFs, acknowledged: usize) -> Result<Uses, Trouble> {
        let limit = self.explore.check_limit.min(self.explore.time / 4);
        let entries = tmpdir::visible_entries(disk);
        self.with_slot(|slot| {
            let dir = self.files.write(slot, disk, &entries)?;
            let before = Stamps::of(&dir);
            let (seen, opened) =
                (self.files).run_written(slot, &dir, &entries, acknowledged.into(), limit)?;
            let is_opened = |id| opened.as_ref().is_none_or(|ids| ids.contains(&id));
            let read = entries.iter().filter(|entry| is_opened(entry.id));
            Ok(Uses {
                seen,
                read: read.map(|entry| entry.path.clone()).collect(),
                changed: before.changed_in(&dir),
            })
        })
    }

    pub fn has_time(&self) -> bool {
        self.budget.has_time()
    }

    /// From now on, notes if a check opens the file at `path` with other contents than it has in `whole`.
    pub(super) fn expect_unread(&self, whole: &SimFs, path: &str) {
        let kinds = whole.entries_at(path).into_iter().map(|entry| entry.kind);
        lock(&self.unread)
            .entry(path.to_owned())
            .or_default()
            .extend(kinds);
    }

    /// Whether a check has done that.
    pub fn has_read_unfinished(&self) -> bool {
        self.has_read_unfinished.load(Ordering::Relaxed)
    }

    /// `opened`: `None` if it may be any file.
    fn note_reads(&self, entries: &[Entry], opened: Option<&[u64]>) {
        let unread = lock(&self.unread);
        let is_unexpected = |entry: &Entry| {
            (unread.get(&entry.path)).is_some_and(|whole| !whole.contains(&entry.kind))
                && opened.is_none_or(|ids| ids.contains(&entry.id))
        };
        (self.has_read_unfinished).fetch_or(entries.iter().any(is_unexpected), Ordering::Relaxed);
    }

    /// Runs the check once more for all that it prints, if it fails and a report may have only a part of that.
    pub fn whole_output(
        &self,
        disk: &SimFs,
        acknowledged: usize,
    ) -> Result<Option<Vec<u8>>, Trouble> {
        let is_wanted = self.files.has_long_failure.load(Ordering::Relaxed);
        let limit = self.budget.limit_of_repeat(self.explore.check_limit);
        let Some(limit) = limit.filter(|_| is_wanted) else {
            return Ok(None);
        };
        let entries = tmpdir::visible_entries(disk);
        self.with_slot(|slot| {
            let (seen, _) = self
                .files
                .run(slot, disk, &entries, acknowledged.into(), limit)?;
            let output = seen.verdict.is_err().then(|| slot.runner.whole_output());
            output.transpose().map_err(Trouble::Play)
        })
    }

    /// Runs the tested program on the files of a kill, and beside its temporary files if it is given.
    pub fn restart(
        &self,
        program: &[OsString],
        recording: &Recording,
        disk: &SimFs,
        kill: Option<&Kill>,
        kept: &[String],
        limit: Duration,
    ) -> Result<Restarted, Trouble> {
        // A job of its own, because a sandbox keeps its refusals.
        let mut slot = self.new_slot()?;
        let dir = self.files.write(&mut slot, disk, &disk.entries())?;
        let before = Stamps::of(&dir);
        slot.runner.follow_kill(kill, LockAge::AfterReboot);
        let output = slot.runner.output_file().map_err(Trouble::Play)?;
        Ok(Restarted {
            run: (slot.runner).program(program, recording, &dir, &output, limit)?,
            changed: before.changed_in(&dir),
            hashes: kept.iter().map(|path| hash_of(&dir.join(path))).collect(),
            refusal: slot.runner.sandbox().and_then(|sandbox| sandbox.refusal()),
        })
    }

    /// After the search: whether the verdicts do not seem to depend on the files.
    pub fn ignores_files(&self) -> Result<bool, Trouble> {
        let is_unused = !self.files.may_use_files.load(Ordering::Relaxed);
        if !is_unused || self.budget.is_cancelled() {
            return Ok(is_unused);
        }
        // inotify does not see `stat`, which is all that `test -s FILE` does. This run
        // decides the verdict, so it takes place even if the time is up.
        let (all, limit) = (
            Acks::from(self.files.printed.len()),
            self.explore.check_limit,
        );
        let no_files = &SimFs::new(/* seed */ 1);
        let (seen, _) = self.with_slot(|slot| self.files.run(slot, no_files, &[], all, limit))?;
        Ok(seen.verdict.is_ok() || seen.timeout().is_some())
    }

    /// A runner with a job of its own. Its commands preload `library`.
    pub fn runner(
        &self,
        library: Option<PathBuf>,
        recorder: JobRecorder<'_>,
    ) -> Result<CheckRunner<'a>, Trouble> {
        let job = self.jobs.start(recorder).map_err(|source| Trouble::Start {
            command: "the check's supervisor".to_owned(),
            source,
        })?;
        Ok(CheckRunner::new(
            self.method.clone(),
            &self.checking.environment,
            job,
            library,
        ))
    }

    fn new_slot(&self) -> Result<Slot<'a>, Trouble> {
        let lives_on = matches!(
            self.method,
            Method::Check(Check::Server(_) | Check::Function(_), _)
        );
        Ok(Slot {
            runner: self.runner(/* library */ None, JobRecorder::default())?,
            files: StateDir::new(lives_on),
        })
    }

    fn with_slot<T>(
        &self,
        work: impl FnOnce(&mut Slot<'_>) -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        let idle = lock(&self.idle).pop();
        let mut slot = idle.map_or_else(|| self.new_slot(), Ok)?;
        let result = work(&mut slot);
        lock(&self.idle).push(slot);
        if let Err(Trouble::WritesOutside { who, refusal }) = &result {
            self.refused.get_or_init(|| (who, refusal.clone()));
        }
        result
    }

    /// Runs a check beside the others, or alone if they may disturb it. A repeat always runs alone,
    /// so that no finding comes from a clash between checks.
    pub fn observe<'l>(
        &self,
        disk: &SimFs,
        acknowledged: impl Into<Acks<'l>>,
        cache: Cache,
    ) -> Result<Observation, Halt> {
        let acknowledged = self.files.simplified(acknowledged.into());
        let run = |company| self.run(disk, acknowledged, cache, company);
        if self.explore.options.jobs <= 1 {
            return Ok(run(Company::Alone)?);
        }
        let mut in_use = None;
        if cache == Cache::Use {
            let _beside = self.running.read().unwrap_or_else(PoisonError::into_inner);
            if self.clash.get().is_none() {
                let seen = run(Company::Beside)?;
                match seen.verdict {
                    Err(failure) if failure.is_address_in_use() => in_use = Some(failure.message),
                    _ => return Ok(seen),
                }
            }
        }
        let _alone = self.running.write().unwrap_or_else(PoisonError::into_inner);
        // The wait may have been long.
        if cache == Cache::Use && !self.budget.has_time() {
            return Err(Halt::Stopped);
        }
        if in_use.is_some() {
            self.end_servers();
        }
        let seen = run(Company::Alone)?;
        if let Some(message) = in_use.filter(|_| seen.verdict.is_ok()) {
            let why = format!("one failed only beside another ({message})");
            self.run_alone(&why, /* is_of_network */ true);
        }
        Ok(seen)
    }

    /// Observes a state that the search has not asked for, and has therefore not allowed time for.
    pub fn observe_in_time(&self, disk: &SimFs, cache: Cache) -> Result<Observation, Halt> {
        if !self.budget.has_time() {
            let context = (Acks::from(0), disk.attributes_hash());
            let known = lock(&self.verdicts).get(&tmpdir::visible_entries(disk), context);
            return known.filter(|_| cache == Cache::Use).ok_or(Halt::Stopped);
        }
        let seen = self.observe(disk, 0, cache)?;
        // The signal that cancels the search may have killed the observer.
        if seen.verdict.is_err() && self.budget.is_cancelled() {
            return Err(Halt::Stopped);
        }
        Ok(seen)
    }

    /// What the observer shows of a state. `None` if the time is up.
    pub fn view(&self, disk: &SimFs) -> Result<Option<View>, Trouble> {
        let seen = unless_halted(self.observe_in_time(disk, Cache::Use))?;
        Ok(seen.map(View::Observed))
    }

    /// No check runs during `work`, which may need a fixed port.
    pub fn alone<T>(&self, work: impl FnOnce() -> T) -> T {
        let _alone = self.running.write().unwrap_or_else(PoisonError::into_inner);
        work()
    }

    /// Runs the check on a state, or returns a cached result. A timeout counts only if it recurs:
    /// the machine may have been busy.
    fn run(
        &self,
        disk: &SimFs,
        acknowledged: Acks<'_>,
        cache: Cache,
        company: Company,
    ) -> Result<Observation, Trouble> {
        let entries = tmpdir::visible_entries(disk);
        let context = (acknowledged, disk.attributes_hash());
        // A cached timeout has been repeated already, and once more would take long.
        if let Some(seen) = lock(&self.verdicts).get(&entries, context)
            && (cache == Cache::Use || seen.timeout().is_some())
        {
            return Ok(seen);
        }
        let limit = self.explore.check_limit;
        let run = |limit| {
            self.with_slot(|slot| self.files.run(slot, disk, &entries, acknowledged, limit))
        };
        let (mut seen, mut opened) = run(limit)?;
        if let Some(timeout) = seen.timeout() {
            self.has_timed_out.store(true, Ordering::Relaxed);
            let unconfirmed = format!("{} (no time was left to confirm it)", timeout.message);
            let left = self.budget.limit_of_repeat(limit);
            if let Some(left) = left {
                (seen, opened) = run(left)?;
            }
            match &mut seen.verdict {
                Ok(()) => drop(self.slow_checks.fetch_add(1, Ordering::Relaxed)),
                Err(again) if again.is_timeout && left != Some(limit) => {
                    again.message = unconfirmed;
                }
                Err(_) => (),
            }
        }
        self.note_reads(&entries, opened.as_deref());
        if seen.verdict.is_err() {
            self.files.may_use_files.store(true, Ordering::Relaxed);
        }
        let is_in_use = matches!(&seen.verdict, Err(failure) if failure.is_address_in_use());
        if let Some(opened) = opened.filter(|_| company == Company::Alone || !is_in_use) {
            // The verdict also holds for states that differ only in the bytes of unopened files.
            lock(&self.verdicts).add(&entries, context, opened, seen.clone());
        }
        Ok(seen)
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
}
