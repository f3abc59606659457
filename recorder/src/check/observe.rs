//! `--observe`: the states of a run without a crash, with which a crash state is compared.
//!
//! The *observer* is the user's command, and an *observation* is what it prints and how it ends.
//! A *mark* is the state at the start, at an acknowledgement, or at the end. After `n`
//! acknowledgements, a crash state must be observed like mark `n` or mark `n + 1`.
//! `oracle` runs the observer.
//!
//! The mark at an acknowledgement has the files of a killed program, so it is not simply right. It
//! is no reference if the observer fails on it, and `early` compares it with the later ones.

mod command;
mod diff;
mod early;
mod kinds;
mod lines;
mod next_run;
mod oracle;
mod output;
mod owed;
mod times;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use afterimage_disk::disk::SimFs;

use super::compare::replay;
use super::{Rejection, Verdict};
use crate::lock;
use crate::recording::Recording;

pub(super) use command::command;
pub(super) use diff::lines_added;
pub(crate) use kinds::first_word;
pub(super) use lines::Lines;
pub(crate) use next_run::{NextRun, NextRunCheck};
pub(super) use oracle::Observing;
pub(super) use output::{Output, Outputs};
use times::without_times;
use unfinished::unfinished;

/// What one run of a command has shown. It does not depend on the acknowledgements, if the command
/// is an observer. A check has no `output`.
#[derive(Debug, Clone)]
pub(crate) struct Observation {
    /// The error has the status and the message. So "no such file" before the program has started
    /// does not excuse "unexpected end of file" after a crash.
    pub verdict: Verdict,
    pub output: Output,
}

impl Observation {
    pub fn timeout(&self) -> Option<&Rejection> {
        self.verdict.as_ref().err().filter(|it| it.is_timeout)
    }
}

impl PartialEq for Observation {
    fn eq(&self, other: &Self) -> bool {
        // A library may print its error on standard output.
        let error_text = |seen: &Observation| {
            let text = seen.output.text.as_ref().filter(|_| seen.verdict.is_err());
            text.map(|text| without_times(&String::from_utf8_lossy(text)))
        };
        end_alike(&self.verdict, &other.verdict)
            && (self.output == other.output
                || error_text(self).is_some_and(|text| Some(text) == error_text(other)))
    }
}

/// Libraries put durations and times of day into their error messages. Those do not count.
fn end_alike(one: &Verdict, other: &Verdict) -> bool {
    let timeless = |verdict: &Verdict| verdict.clone().map_err(|error| error.map(without_times));
    one == other || timeless(one) == timeless(other)
}

impl From<Verdict> for Observation {
    fn from(verdict: Verdict) -> Self {
        let output = Output::default();
        Observation { verdict, output }
    }
}

/// A state of the run without a crash. It is observed when it is first needed.
pub(super) struct Moment {
    /// The number of events before it.
    pub events: usize,
    pub disk: SimFs,
    pub seen: OnceLock<Observation>,
}

impl Moment {
    fn new(events: usize, disk: &SimFs) -> Self {
        Moment {
            events,
            disk: disk.fork(),
            seen: OnceLock::new(),
        }
    }
}

pub(crate) struct Observer<'a> {
    pub(super) command: &'a str,
    /// Of the program's files at the start and at the end.
    pub(super) paths: BTreeSet<PathBuf>,
    accepts_in_between: bool,
    pub(super) outputs: Outputs,
    pub(super) recording: &'a Recording,
    /// In a run with a restart, the end of the first process is one too.
    pub(super) marks: Vec<Moment>,
    restart: Option<usize>,
    /// In a run with an I/O fault: the run without one, and how far this one is at each mark.
    reference: Option<(Arc<Observer<'a>>, Vec<Step>)>,
    /// The observations between two marks, by the first.
    pub(super) between: Mutex<BTreeMap<usize, Arc<[Observation]>>>,
}

/// Where a run with an I/O fault is, compared with the run without one.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    /// It has printed the first so many lines of that run. Lines that it lacks, such as error
    /// messages, acknowledge nothing.
    Like(usize),
    /// It has skipped a line, or was restarted. Only its own states show what is right, from the
    /// mark with this number on.
    Since(usize),
}

/// What a state may be observed like.
#[derive(Default)]
pub(super) struct Accepted<'o, 'a> {
    /// Marks of the run without a fault, with their names.
    pub marks: Vec<(&'static str, &'o Moment)>,
    /// Marks of a run with a fault. They count only if the observer succeeds on them.
    pub doubtful: Vec<(&'static str, &'o Moment)>,
    /// The states between one of these marks and the next.
    pub between: Vec<(&'o Observer<'a>, usize)>,
}

const LAST: &str = "at the last acknowledgement";
const NEXT: &str = "at the next acknowledgement";

impl<'a> Observer<'a> {
    pub(super) fn new(
        command: &'a str,
        accepts_in_between: bool,
        recording: &'a Recording,
        restart: Option<usize>,
    ) -> io::Result<Self> {
        let events = &recording.events;
        let mut marks = Vec::new();
        replay(recording, events.len(), |at, disk| {
            let is_acknowledged = at == 0 || events[at - 1].op.is_print();
            let reasons = [is_acknowledged, Some(at) == restart, at == events.len()];
            marks.extend(
                reasons
                    .iter()
                    .filter(|is| **is)
                    .map(|_| Moment::new(at, disk)),
            );
        })?;
        let ends = [&marks[0], &marks[marks.len() - 1]];
        let entries = ends.into_iter().flat_map(|mark| mark.disk.entries());
        Ok(Observer {
            command,
            paths: entries.map(|entry| entry.path.into()).collect(),
            accepts_in_between,
            outputs: Outputs::default(),
            recording,
            marks,
            restart,
            reference: None,
            between: Mutex::default(),
        })
    }

    /// For a run with an I/O fault, which comes after `fault` events.
    pub(super) fn with_reference(
        reference: &Arc<Observer<'a>>,
        varying: &Lines,
        run: &'a Recording,
        restart: Option<usize>,
        fault: Option<usize>,
    ) -> io::Result<Self> {
        let mut observer = Self::new(
            reference.command,
            reference.accepts_in_between,
            run,
            restart,
        )?;
        let [lines, printed] = [reference.recording, run].map(|run| varying.printed_by(run));
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        let mut printed = printed.iter().map(String::as_str);
        let known: BTreeSet<&str> = lines.iter().copied().collect();
        let first = run.events[..restart.unwrap_or(run.events.len())].iter();
        let first_lines = first.filter(|event| event.op.is_print()).count();
        let mut lacking: BTreeMap<&str, isize> = BTreeMap::new();
        let counts = lines.iter().map(|line| (*line, 1));
        for (line, count) in counts.chain(printed.clone().take(first_lines).map(|line| (line, -1)))
        {
            *lacking.entry(line).or_default() += count;
        }
        // Of equal lines, any may be the one that was skipped.
        let is_certain = |mark: usize, line: &str| {
            lacking[line] <= 0 || fault.is_none_or(|fault| observer.marks[mark].events <= fault)
        };
        let mut steps = vec![Step::Like(0)];
        for mark in 1..observer.marks.len() - 1 {
            let line = (mark != first_lines + 1).then(|| printed.next()).flatten();
            steps.push(
                match (steps[mark - 1], line.filter(|line| known.contains(line))) {
                    (step, None) => step,
                    (Step::Like(done), Some(line))
                        if mark <= first_lines
                            && lines.get(done) == Some(&line)
                            && is_certain(mark, line) =>
                    {
                        Step::Like(done + 1)
                    }
                    _ => Step::Since(mark),
                },
            );
        }
        observer.paths.clone_from(&reference.paths);
        observer.reference = Some((reference.clone(), steps));
        Ok(observer)
    }

    /// The files without a crash after so many acknowledgements, or at the end if there are fewer.
    pub(crate) fn reference_state(&self, acknowledged: usize) -> &SimFs {
        &self.marks[acknowledged.min(self.marks.len() - 1)].disk
    }

    /// The run without a fault.
    pub(super) fn without_fault(&self) -> &Observer<'a> {
        self.reference
            .as_ref()
            .map_or(self, |(reference, _)| reference)
    }

    pub(super) fn has_fault(&self) -> bool {
        self.reference.is_some()
    }

    /// Whether the program has gone on without a line that it prints when there is no fault.
    pub(super) fn has_skipped_line(&self) -> bool {
        let steps = self.reference.iter().flat_map(|(_, steps)| steps);
        let mut steps = steps.zip(&self.marks);
        steps.any(|(step, mark)| matches!(step, Step::Since(_)) && !self.is_in_restart(mark.events))
    }

    pub(super) fn is_in_restart(&self, events: usize) -> bool {
        self.restart.is_some_and(|restart| events > restart)
    }

    /// What is accepted between this mark and the next.
    pub(super) fn accepted(&self, mark: usize) -> Accepted<'_, 'a> {
        let Some((reference, steps)) = &self.reference else {
            let last = if mark == 0 { "at the start" } else { LAST };
            let is_final = mark + 2 == self.marks.len();
            let next = if is_final { "at the end" } else { NEXT };
            return Accepted {
                marks: vec![(last, &self.marks[mark]), (next, &self.marks[mark + 1])],
                doubtful: Vec::new(),
                between: Vec::from_iter(self.accepts_in_between.then_some((self, mark))),
            };
        };
        let end = (mark + 1..steps.len()).find(|later| steps[*later] != steps[mark]);
        let (mut accepted, start) = match steps[mark] {
            Step::Like(done) => {
                let is_restarted = self.is_in_restart(self.marks[mark + 1].events);
                // Up to a skipped line, the program may have committed without saying so.
                let skips = end.is_some_and(|end| {
                    matches!(steps[end], Step::Since(_))
                        && !self.is_in_restart(self.marks[end].events)
                });
                if !is_restarted && !skips {
                    return reference.accepted(done);
                }
                (reference.accepted(done), mark)
            }
            Step::Since(start) => {
                let mut accepted = Accepted::default();
                accepted.doubtful.push((LAST, &self.marks[start]));
                (accepted, start)
            }
        };
        for from in start..end.unwrap_or(steps.len()) {
            accepted.doubtful.push((NEXT, &self.marks[from + 1]));
            accepted.between.push((self, from));
        }
        accepted
    }

    /// The moments between this mark and the next that may be commits, in order.
    pub(super) fn commits_after(&self, mark: usize) -> impl Iterator<Item = usize> {
        let (start, end) = (self.marks[mark].events, self.marks[mark + 1].events);
        let unfinished = unfinished(self.recording, start..end);
        (start + 1..end).filter(move |at| !unfinished.contains(at))
    }

    /// The states at those moments.
    pub(super) fn states_after(&self, mark: usize) -> io::Result<Vec<Moment>> {
        let mut commits = self.commits_after(mark).peekable();
        let mut states = Vec::new();
        replay(self.recording, self.marks[mark + 1].events, |at, disk| {
            states.extend(commits.next_if_eq(&at).map(|at| Moment::new(at, disk)));
        })?;
        Ok(states)
    }

    /// Whether the observer has ended like this on a state that is accepted after `mark`.
    pub(super) fn has_ended_like(&self, verdict: &Verdict, mark: usize) -> bool {
        let between = lock(&self.between).get(&mark).cloned().unwrap_or_default();
        let marks = self.marks[mark..=mark + 1].iter();
        let mut seen = marks.filter_map(|mark| mark.seen.get()).chain(&*between);
        seen.any(|seen| end_alike(&seen.verdict, verdict))
    }
}
