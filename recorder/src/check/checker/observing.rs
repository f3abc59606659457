//! Runs the observer of `--observe` on crash states and on the marks, and compares what it shows.
//!
//! What is cached is the observation of a state, never its verdict: that depends on the marks.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{CrashState, Finding};

use super::{Cache, Checker, Slot};
use crate::check::message::Failure;
use crate::check::observe::{Moment, Observation, Observer, closest_difference, difference};
use crate::check::{Trouble, Verdict};
use crate::lock;
use crate::omission::Omission;

/// Why a comparison has no result.
pub(super) enum Halt {
    Trouble(Trouble),
    /// The time is up.
    Stopped,
    /// The observer found an address in use, and has to run again alone.
    Clashed(Failure),
}

impl From<Trouble> for Halt {
    fn from(trouble: Trouble) -> Self {
        Halt::Trouble(trouble)
    }
}

/// The observer can't take the place of a check.
pub(super) fn refusal(observer: &Observer<'_>, why: String) -> Trouble {
    Trouble::Start {
        command: format!("--observe {:?}", observer.command),
        source: io::Error::other(why),
    }
}

/// `None` if the comparison has no result.
fn unless_halted<T>(result: Result<T, Halt>) -> Result<Option<T>, Trouble> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Halt::Trouble(trouble)) => Err(trouble),
        Err(Halt::Stopped | Halt::Clashed(_)) => Ok(None),
    }
}

impl Checker<'_> {
    pub(super) fn compare(
        &self,
        observer: &Observer<'_>,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        acknowledged: usize,
        cache: Cache,
    ) -> Result<Verdict, Halt> {
        let seen = self.observe(slot, disk, 0, cache)?;
        if let Err(failure) = &seen.verdict
            && (failure.is_timeout || slot.may_have_clashed)
        {
            return Ok(seen.verdict);
        }
        // A repeat looks at the marks again too: the output may have the time of day in it.
        let accepted = observer.accepted(acknowledged);
        let mut others = Vec::new();
        for (name, mark) in accepted.marks {
            others.push((name, self.look(observer, slot, mark, cache)?));
            if others.last().is_some_and(|(_, mark)| *mark == seen) {
                return Ok(Ok(()));
            }
        }
        for (name, mark) in accepted.doubtful {
            let mark = self.observe_in_time(slot, &mark.disk, Cache::Use)?;
            if mark == seen && seen.verdict.is_ok() {
                return Ok(Ok(()));
            }
            others.push((name, mark));
        }
        for (run, mark) in accepted.between {
            if self.between(run, slot, mark)?.contains(&seen) {
                return Ok(Ok(()));
            }
        }
        Ok(Err(closest_difference(&others, &seen)))
    }

    /// Observes a state that no crash has made.
    fn look(
        &self,
        observer: &Observer<'_>,
        slot: &mut Slot<'_>,
        moment: &Moment,
        cache: Cache,
    ) -> Result<Observation, Halt> {
        let seen = match moment.seen.get() {
            Some(seen) if cache == Cache::Use => return Ok(seen.clone()),
            _ => self.observe_in_time(slot, &moment.disk, cache)?,
        };
        if let Err(timeout) = &seen.verdict
            && timeout.is_timeout
        {
            let why = format!("{}, even without a crash", timeout.message);
            return Err(refusal(observer, why + "; see --check-limit").into());
        }
        let first = moment.seen.get_or_init(|| seen.clone());
        if *first != seen {
            return Err(varies(observer, first, &seen).into());
        }
        Ok(seen)
    }

    fn observe_in_time(
        &self,
        slot: &mut Slot<'_>,
        disk: &SimFs,
        cache: Cache,
    ) -> Result<Observation, Halt> {
        if !self.budget.has_time() {
            let context = (0_usize, disk.attributes_hash());
            let known = lock(&self.verdicts).get(&disk.entries(), context);
            return known.filter(|_| cache == Cache::Use).ok_or(Halt::Stopped);
        }
        let seen = self.observe(slot, disk, 0, cache)?;
        match seen.verdict {
            Err(failure) if slot.may_have_clashed => Err(Halt::Clashed(failure)),
            // The signal that cancels the search may have killed the observer.
            Err(_) if self.budget.is_cancelled() => Err(Halt::Stopped),
            _ => Ok(seen),
        }
    }

    /// The observations between a mark and the next that `--in-between` accepts.
    fn between(
        &self,
        observer: &Observer<'_>,
        slot: &mut Slot<'_>,
        mark: usize,
    ) -> Result<Arc<[Observation]>, Halt> {
        if let Some(known) = lock(&observer.between).get(&mark) {
            return Ok(known.clone());
        }
        let first = self.observe_in_time(slot, &observer.marks[mark].disk, Cache::Use)?;
        let mut all = Vec::new();
        // Until the program has set up its files, the observer may fail in several ways.
        let mut is_set_up = first.verdict.is_ok() || observer.has_fault();
        for state in observer.states_after(mark).map_err(Trouble::Play)? {
            let seen = self.observe_in_time(slot, &state.disk, Cache::Use)?;
            is_set_up |= seen.verdict.is_ok();
            let is_commit = match &seen.verdict {
                Ok(()) => true,
                Err(failure) => !is_set_up && !failure.is_timeout,
            };
            if is_commit && !all.contains(&seen) {
                all.push(seen);
            }
        }
        let mut known = lock(&observer.between);
        Ok(known.entry(mark).or_insert(all.into()).clone())
    }

    /// Before the search: refuses an observer whose output varies, or does not depend on the files.
    pub(super) fn try_observer(&self, observer: &Observer<'_>) -> Result<(), Trouble> {
        let is_constant = self.with_slot(|slot| {
            let (end, others) = observer.marks.split_last().expect("there are two or more");
            self.look(observer, slot, end, Cache::Use)?;
            let at_end = self.look(observer, slot, end, Cache::Bypass)?;
            if let [start, first, ..] = others {
                let mut look = |mark| self.look(observer, slot, mark, Cache::Use);
                let is_early =
                    look(start)? == look(first)? && look(&others[others.len() - 1])? != at_end;
                if is_early {
                    self.doubt.get_or_init(|| Omission::PrintsEarly);
                }
            }
            for mark in others {
                if self.look(observer, slot, mark, Cache::Use)? != at_end {
                    return Ok(false);
                }
            }
            let no_files = SimFs::with_profile(/* seed */ 1, self.explore.options.profile);
            if self.observe_in_time(slot, &no_files, Cache::Bypass)? != at_end {
                return Ok(true);
            }
            // The reader of a cache makes again what is missing, and may still fail on what is damaged.
            if !at_end.output.is_empty() && self.has_opened.load(Ordering::Relaxed) {
                self.doubt.get_or_init(|| Omission::ShowsNoLoss);
                return Ok(false);
            }
            let what = if at_end.output.is_empty() {
                "nothing"
            } else {
                "the same"
            };
            let why = format!(
                "it prints {what} for the program's files and for an empty directory, so it would \
                 not show a loss. It runs in the directory, and has to print the data in it"
            );
            Err(refusal(observer, why).into())
        });
        let is_constant = unless_halted(is_constant)? == Some(true);
        self.is_constant.store(is_constant, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn observer_warning(
        &self,
        observer: &Observer<'_>,
        findings: &[Finding],
    ) -> Result<Option<String>, Trouble> {
        let warning = if self.has_kill_in_between(observer, findings)? {
            "a kill leaves a state that the program passes through between two acknowledgements. \
             If it makes several commits per printed line, or prints its lines late, print a line \
             right after each commit, or accept such states with --in-between"
        } else if self.is_constant.load(Ordering::Relaxed) && findings.is_empty() {
            "--observe prints the same from the start to the end. This shows that the old data \
             survives, and nothing about what the program adds"
        } else {
            return Ok(idle_lines(observer).filter(|_| findings.is_empty()));
        };
        Ok(Some(warning.to_owned()))
    }

    /// Whether `--in-between` would accept a kill among these findings.
    fn has_kill_in_between(
        &self,
        observer: &Observer<'_>,
        findings: &[Finding],
    ) -> Result<bool, Trouble> {
        for finding in findings.iter().filter(|finding| finding.kill) {
            let state = CrashState::of(observer.recording, &finding.crash);
            let CrashState { disk, promised } = state.map_err(Trouble::Play)?;
            let is_commit = observer
                .commits_after(promised)
                .any(|at| at == finding.crash.at);
            let is_in_between = self.with_slot(|slot| {
                let seen = self.observe_in_time(slot, &disk, Cache::Use)?;
                // The first needs no further look, for which there may be no time.
                Ok(is_commit && seen.verdict.is_ok()
                    || self.between(observer, slot, promised)?.contains(&seen))
            });
            if unless_halted(is_in_between)? == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// No check may be running.
    fn with_slot<T>(&self, work: impl FnOnce(&mut Slot<'_>) -> Result<T, Halt>) -> Result<T, Halt> {
        let mut slot = self.slot()?;
        slot.is_alone = true;
        let result = work(&mut slot);
        lock(&self.idle).push(slot);
        result
    }
}

/// A warning if acknowledgements were seen to add nothing to the data: they may come too early.
fn idle_lines(observer: &Observer<'_>) -> Option<String> {
    let pairs = observer.marks[..observer.marks.len() - 1].windows(2);
    let (lines, seen) = (pairs.len(), |mark: &Moment| mark.seen.get().cloned());
    let idle = pairs.filter(|pair| seen(&pair[0]).is_some() && seen(&pair[0]) == seen(&pair[1]));
    let idle = Some(idle.count()).filter(|idle| *idle > 0)?;
    Some(format!(
        "--observe shows nothing new at {idle} of {lines} acknowledgements. If they stand for data \
         that is saved later, its loss is not found"
    ))
}

fn varies(observer: &Observer<'_>, first: &Observation, second: &Observation) -> Trouble {
    let why = format!(
        "its output varies between two looks at the same files ({}). Leave out times, process IDs \
         and the like, and sort what has no fixed order",
        difference(first, second)
    );
    refusal(observer, why)
}
