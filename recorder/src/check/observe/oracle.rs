//! Runs the observer of `--observe` on crash states and on the marks, and compares what it shows.
//!
//! What is cached is the observation of a state, never its verdict: that depends on the marks.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{CrashState, Finding};
use afterimage_disk::recording::quoted;

use super::diff::{closest_difference, difference, with_output};
use super::early::{idle_lines, late_data, unshown_kind, unshown_line};
use super::{Moment, Observation, Observer};
use crate::check::executor::{Cache, Executor};
use crate::check::oracle::{Attempt, Caveats, Halt, Oracle, unless_halted};
use crate::check::probe::ignores_contents;
use crate::check::{Trouble, Verdict};
use crate::lock;
use crate::omission::Omission;
use crate::recording::Recording;

pub struct Observing<'a> {
    observer: Arc<Observer<'a>>,
    executor: Executor<'a>,
    /// Whether the observer shows the same at all acknowledgements.
    is_constant: AtomicBool,
    /// What it has turned out not to test.
    doubts: Mutex<BTreeSet<Omission>>,
}

impl<'a> Oracle<'a> for Observing<'a> {
    fn check(&self, disk: &SimFs, interval: usize, cache: Cache) -> Result<Verdict, Halt> {
        let seen = self.executor.observe(disk, 0, cache)?;
        if seen.timeout().is_some() {
            return Ok(seen.verdict);
        }
        // A repeat looks at the marks again too: the output may have the time of day in it.
        let accepted = self.observer.accepted(interval);
        let mut others = Vec::new();
        let mut lacks_reference = false;
        for (name, mark) in accepted.marks {
            let expected = self.look(mark, cache)?;
            if expected.verdict.is_err() && !self.is_before_setup(mark)? {
                lock(&self.doubts).insert(Omission::NoReference);
                lacks_reference = true;
            } else if expected == seen {
                return Ok(Ok(()));
            } else {
                others.push((name, expected));
            }
        }
        for (name, mark) in accepted.doubtful {
            let mark = self.executor.observe_in_time(&mark.disk, Cache::Use)?;
            if mark == seen && seen.verdict.is_ok() {
                return Ok(Ok(()));
            }
            others.push((name, mark));
        }
        for (run, mark) in accepted.between {
            if self.between(run, mark)?.contains(&seen) {
                return Ok(Ok(()));
            }
        }
        // The kill at that acknowledgement is the finding, and this data may be what it hides.
        if lacks_reference && seen.verdict.is_ok() {
            return Ok(Ok(()));
        }
        Ok(Err(closest_difference(&others, &seen)))
    }

    /// A restart begins a new interval, as an acknowledgement does.
    fn interval(&self, acknowledged: usize, events: usize) -> usize {
        acknowledged + usize::from(self.observer.is_in_restart(events))
    }

    fn executor(&self) -> Option<&Executor<'a>> {
        Some(&self.executor)
    }

    fn probe(&self, recording: &Recording) -> Result<Option<Omission>, Trouble> {
        let shows_same =
            |intact: &SimFs, spoiled: &SimFs, _lines| self.executor.shows_same(intact, spoiled);
        Ok(ignores_contents(recording, shows_same)?.then_some(Omission::ShowsNoContents))
    }

    fn begin(&self, files: &SimFs, _verdict: Attempt<'_>) -> Result<(), Trouble> {
        let succeeds = || {
            let seen = self.executor.observe_in_time(files, Cache::Bypass)?;
            let in_one_line = |it| with_output(&it, &seen, &[]).map(|it| it.replace('\n', "; "));
            Ok(seen.verdict.clone().map_err(in_one_line))
        };
        if let Some(message) = self.executor.trial(&succeeds)? {
            let why = format!("it fails in the directory as the program left it: {message}");
            return Err(self.refusal(why));
        }
        let is_constant = unless_halted(self.try_marks())? == Some(true);
        self.is_constant.store(is_constant, Ordering::Relaxed);
        Ok(())
    }

    fn caveats(&self, findings: &[Finding]) -> Result<Caveats, Trouble> {
        let mut caveats = self.executor.caveats();
        caveats.left_out.extend(lock(&self.doubts).iter().cloned());
        caveats.left_out.extend(late_data(&self.observer));
        caveats.left_out.extend(self.lines_without_data()?);
        if !self.observer.accepts_in_between && self.has_kill_in_between(findings)? {
            let hint = "a kill leaves a state that the program passes through between two \
                acknowledgements. If it makes several commits per printed line, or prints its lines \
                late, print a line right after each commit, or accept such states with --in-between";
            caveats.warnings.push(hint.to_owned());
        }
        Ok(caveats)
    }

    fn observer(&self) -> Option<&Observer<'a>> {
        Some(&self.observer)
    }

    fn may_end_with(&self, verdict: &Verdict, interval: usize) -> bool {
        verdict.is_ok() || self.observer.has_ended_like(verdict, interval)
    }
}

impl<'a> Observing<'a> {
    pub fn new(observer: Arc<Observer<'a>>, executor: Executor<'a>) -> Self {
        Observing {
            observer,
            executor,
            is_constant: AtomicBool::new(false),
            doubts: Mutex::default(),
        }
    }

    /// The observer can't take the place of a check.
    fn refusal(&self, why: String) -> Trouble {
        Trouble::Start {
            command: format!("--observe {:?}", self.observer.command),
            source: io::Error::other(why),
        }
    }

    /// Observes a state that no crash has made.
    fn look(&self, moment: &Moment, cache: Cache) -> Result<Observation, Halt> {
        let seen = match moment.seen.get() {
            Some(seen) if cache == Cache::Use => return Ok(seen.clone()),
            _ => self.executor.observe_in_time(&moment.disk, cache)?,
        };
        if let Some(timeout) = seen.timeout() {
            let why = format!("{}, even without a crash", timeout.message);
            return Err(self.refusal(why).into());
        }
        let first = moment.seen.get_or_init(|| seen.clone());
        if *first != seen {
            let why = format!(
                "its output varies between two looks at the same files ({}). Leave out times, \
                 process IDs and the like, and sort what has no fixed order",
                difference(first, &seen)
            );
            return Err(self.refusal(why).into());
        }
        Ok(seen)
    }

    /// Whether the observer may fail at this mark, because the program has not made its store yet.
    /// The observer must then have failed alike since the start, and the lines so far must not be the
    /// only ones for what the program has written.
    fn is_before_setup(&self, mark: &Moment) -> Result<bool, Halt> {
        let run = self.observer.without_fault();
        let at_start = self.look(&run.marks[0], Cache::Use)?;
        for earlier in run
            .marks
            .iter()
            .take_while(|earlier| earlier.events <= mark.events)
        {
            if self.look(earlier, Cache::Use)? != at_start {
                return Ok(false);
            }
        }
        let mut events = run.recording.events[..mark.events].iter();
        let at_last_line = &run.marks[run.marks.len() - 2];
        Ok(events.all(|event| event.op.is_print())
            || self.look(at_last_line, Cache::Use)?.verdict.is_ok())
    }

    /// The observations between a mark and the next that `--in-between` accepts.
    fn between(&self, observer: &Observer<'_>, mark: usize) -> Result<Arc<[Observation]>, Halt> {
        if let Some(known) = lock(&observer.between).get(&mark) {
            return Ok(known.clone());
        }
        let first = self
            .executor
            .observe_in_time(&observer.marks[mark].disk, Cache::Use)?;
        let mut all = Vec::new();
        // Until the program has set up its files, the observer may fail in several ways.
        let mut is_set_up = first.verdict.is_ok()
            || observer.has_fault()
            || !self.is_before_setup(&observer.marks[mark])?;
        // Where it still fails at the next acknowledgement, that is more than a setup.
        let next = &observer.marks[mark + 1];
        is_set_up = is_set_up
            || self.look(next, Cache::Use)?.verdict.is_err() && !self.is_before_setup(next)?;
        for state in observer.states_after(mark).map_err(Trouble::Play)? {
            let seen = self.executor.observe_in_time(&state.disk, Cache::Use)?;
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

    /// Refuses an observer whose output varies, or does not depend on the files. Returns whether it
    /// shows the same data at all marks.
    fn try_marks(&self) -> Result<bool, Halt> {
        let observer = &self.observer;
        let (end, others) = observer.marks.split_last().expect("there are two or more");
        self.look(end, Cache::Use)?;
        let at_end = self.look(end, Cache::Bypass)?;
        // `late_data` needs these, even if the search ends early.
        for mark in others.iter().take(2).chain(others.last()) {
            self.look(mark, Cache::Use)?;
        }
        // From the end, because `late_data` also needs the last line that changes the data.
        for mark in others.iter().rev() {
            if self.look(mark, Cache::Use)? != at_end {
                return Ok(false);
            }
        }
        let no_files = SimFs::new(/* seed */ 1);
        if self.executor.observe_in_time(&no_files, Cache::Bypass)? != at_end {
            return Ok(true);
        }
        // The reader of a cache makes again what is missing, and may still fail on what is damaged.
        if !at_end.output.is_empty() && self.executor.files.has_opened.load(Ordering::Relaxed) {
            lock(&self.doubts).insert(Omission::ShowsNoLoss);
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
        Err(self.refusal(why).into())
    }

    /// The printed lines at which the observer shows nothing new.
    fn lines_without_data(&self) -> Result<Option<Omission>, Trouble> {
        let all = self.observer.marks.len() as u64 - 2;
        if all > 0 && self.is_constant.load(Ordering::Relaxed) {
            return Ok(Some(Omission::ShowsNoChange));
        }
        if let Some(line) =
            unshown_line(&self.observer).or(unshown_kind(&self.observer, &self.executor)?)
        {
            return Ok(Some(Omission::UnshownSave(quoted(line))));
        }
        let idle = idle_lines(&self.observer) as u64;
        Ok((idle > 0).then_some(Omission::IdleLines { idle, all }))
    }

    /// Whether `--in-between` would accept a kill among these findings.
    fn has_kill_in_between(&self, findings: &[Finding]) -> Result<bool, Trouble> {
        let observer = &self.observer;
        for finding in findings.iter().filter(|finding| finding.kill) {
            let state = CrashState::of(observer.recording, &finding.crash);
            let CrashState { disk, promised } = state.map_err(Trouble::Play)?;
            let is_commit = observer
                .commits_after(promised)
                .any(|at| at == finding.crash.at);
            let seen = self.executor.observe_in_time(&disk, Cache::Use);
            let is_in_between = seen.and_then(|seen| {
                // The first needs no further look, for which there may be no time.
                Ok(is_commit && seen.verdict.is_ok()
                    || self.between(observer, promised)?.contains(&seen))
            });
            if unless_halted(is_in_between)? == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
