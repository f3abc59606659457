//! Explains a failure with `explain`, which names the missing syncs in a recording.
//!
//! The recording starts on the files that the last power cut but one left, or on an empty disk. It
//! has each killed process since then, up to its kill, and the process that the last crash ended.
//! `explain` picks crashes of its own in that process. Each is translated back into a series and
//! replayed, and the first one replaces the series that the search found. So the explanation, the
//! trace and the replay key are of one crash.

use std::collections::BTreeSet;

use super::effort::Limit;
use super::fault_report;
use super::process::{self, ProcessRun};
use super::replay::{Replay, Stage};
use super::series::{Crash, Series};
use super::store::Acked;
use super::under_test::StoreUnderTest;
use crate::diagnostic::{Diagnostic, PLAIN, Topic};
use crate::disk::{Fates, OpOutcome, OpRecord, Unit};
use crate::explain::Fixes;
use crate::explain::{
    self, CheckError, CheckRequest, EventEffect, Finding, Options, Progress, SearchError,
    StateChecker, Verdict,
};
use crate::explore::point::CrashKind;
use crate::lines::wrapped;
use crate::recording::Recording;

/// At most this many causes are put into one message.
const FINDINGS_MAX: usize = 10;
/// A workload whose crashes are only sampled is too long to be searched for an explanation. So only
/// this many events before the crash are, with this many checks.
const SAMPLED_EVENTS: usize = 64;
const SAMPLED_CHECKS: u64 = 5_000;
/// The same holds for a store that is too slow for this many checks at each crash point.
const CHECKS_PER_POINT: u64 = 4;

/// The explanation, and the series that it is about.
pub(super) fn explain(under_test: &StoreUnderTest<'_>, series: Series) -> (Series, String) {
    if series == Series::default() {
        return (series, String::new());
    }
    let replay = Replay::of(under_test, &series);
    let explained = if !replay.fails_only_at_the_end() {
        (None, String::new())
    } else if series.has_faults() {
        (None, fault_report::text(under_test, &series, &replay))
    } else {
        let explain = |under_test: &StoreUnderTest<'_>| {
            Recorded::of(under_test, &series, &replay)?.explain(under_test, &series)
        };
        // The first search names all causes, but other failures may hide the chosen one from it.
        let explained = explain(&under_test.for_any_failure()).or_else(|| explain(under_test));
        explained.unwrap_or_else(|| (None, unexplained(under_test, &series)))
    };
    (explained.0.unwrap_or(series), explained.1)
}

/// A recording lacks what was deleted before it began, so `explain` misses a failure that takes
/// those bytes.
fn unexplained(under_test: &StoreUnderTest<'_>, series: &Series) -> String {
    let mut text = "UNEXPLAINED: it is not known whether an fsync prevents this.".to_owned();
    let mut zeroed = series.clone();
    for crash in &mut zeroed.crashes {
        if let CrashKind::Cut(keep) = &mut crash.kind {
            *keep = keep
                .units()
                .filter(|unit| !unit.part.is_garbage())
                .collect();
        }
    }
    if zeroed != *series && Replay::of(under_test, &zeroed).passes() {
        text += &format!(
            " It takes a filesystem that shows the bytes of deleted or truncated files in new blocks \
             (`garbage` in the trace): without that, the same crashes pass. See {}.",
            Topic::StaleData
        );
    }
    paragraph(&text)
}

struct Recorded<'a> {
    under_test: &'a StoreUnderTest<'a>,
    /// `None` if the runs are cheap enough for a complete search.
    limit: Option<Limit<'a>>,
    recording: Recording,
    /// For each event, the number of its operation in its process. `None`: an acknowledgement.
    numbers: Vec<Option<u32>>,
    /// The first event of each process.
    starts: Vec<usize>,
    /// What had been acknowledged at the start, and after each acknowledgement.
    acked: Vec<Acked>,
    /// The process that the last crash ended.
    last: ProcessRun,
    checks_max: u64,
}

impl<'a> Recorded<'a> {
    /// `None` if there was no crash, or the store does not do the same again.
    fn of(under_test: &'a StoreUnderTest<'a>, series: &Series, replay: &Replay) -> Option<Self> {
        let (_, earlier) = series.crashes.split_last()?;
        let last_cut = earlier
            .iter()
            .rposition(|crash| crash.kind != CrashKind::Kill);
        let first = last_cut.map_or(0, |index| index + 1);
        let is_sampled = under_test.explore.seeds.is_some()
            || under_test.effort.runs_per_stage()
                < CHECKS_PER_POINT * replay.stages[earlier.len()].run.points.len() as u64;
        let mut recording = Recording::starting_on(&replay.stages[first].disk);
        let mut acked = vec![replay.stages[first].role.acked()];
        let (mut numbers, mut starts, mut last) = (Vec::new(), Vec::new(), None);
        for index in first..series.crashes.len() {
            let Stage { disk, role, .. } = &replay.stages[index];
            let run = ProcessRun::recorded(under_test, disk, *role, &mut recording);
            let crash = (index < earlier.len() || is_sampled).then(|| &series.crashes[index]);
            let stage = Stage::new(disk.clone(), *role, run, crash);
            starts.push(numbers.len());
            numbers.extend(numbers_of(&stage));
            let until_ack = stage
                .run
                .acks
                .first()
                .map_or(usize::MAX, |ack| ack.ops_before);
            acked.last_mut()?.age_ns = stage.run.launched.age_ns(until_ack);
            acked.extend(stage.run.acks[..stage.acks].iter().map(|ack| ack.acked));
            let events = recording.events.get(..numbers.len())?.iter();
            let are_acks = events.map(|event| event.op.is_print());
            if !are_acks.eq(numbers.iter().map(Option::is_none)) {
                return None;
            }
            recording = recording.until(numbers.len());
            last = Some(stage.run);
        }
        Some(Recorded {
            under_test,
            limit: (is_sampled || under_test.store.is_scheduled())
                .then(|| under_test.effort.limit_stage()),
            recording,
            numbers,
            starts,
            acked,
            last: last?,
            checks_max: if is_sampled { SAMPLED_CHECKS } else { u64::MAX },
        })
    }

    fn last_start(&self) -> usize {
        self.starts[self.starts.len() - 1]
    }

    /// `None` if it explains only other failures than the chosen one.
    fn explain(
        &self,
        under_test: &StoreUnderTest<'_>,
        series: &Series,
    ) -> Option<(Option<Series>, String)> {
        let explore = &under_test.explore;
        let sampled_from = self.numbers.len().saturating_sub(SAMPLED_EVENTS);
        let options = Options {
            profile: explore.profile,
            level: explore.bounds.level,
            // Jobs check ahead, and a search that is stopped takes their verdicts.
            jobs: if self.limit.is_some() {
                1
            } else {
                explore.bounds.jobs
            },
            findings_max: FINDINGS_MAX,
            safe_events: self.last_start().max(if self.checks_max < u64::MAX {
                sampled_from
            } else {
                0
            }),
            ..Options::default()
        };
        let mut outcome = explain::search_recording(&self.recording, options, self);
        if let Some(error @ SearchError::Play(_)) = &outcome.error {
            return Some((None, format!("no explanation: {error}\n")));
        }
        let fixes = Fixes::verify(&self.recording, options, self, &mut outcome);
        let findings = &outcome.explained.findings;
        let diagnostics = fixes.diagnostics_with_numbers(&self.recording, findings, &self.numbers);
        let groups = explain::groups(&self.recording, findings);
        let replayed = findings.iter().zip(diagnostics).zip(groups).filter_map(
            |((finding, mut diagnostic), group)| {
                let mut series = series.clone();
                *series.crashes.last_mut()? = self.crash_of(&finding.crash)?;
                let replay = Replay::of(under_test, &series);
                diagnostic.message = replay.violation?;
                self.note_inherited(finding, &mut diagnostic);
                (!finding.unexplained).then_some((group, (diagnostic, series, replay.key)))
            },
        );
        let mut all = Vec::from_iter(replayed);
        let is_chosen = |diagnostic: &Diagnostic| under_test.filter.is_chosen(&diagnostic.message);
        all.sort_by_key(|(_, (diagnostic, ..))| (!is_chosen(diagnostic), diagnostic.rank));
        // Each finding of a group has the fix for all of them.
        let mut shown = BTreeSet::new();
        all.retain(|(group, _)| group.clone().is_none_or(|group| shown.insert(group)));
        let all = Vec::from_iter(all.into_iter().map(|(_, explained)| explained));
        match all.first() {
            Some((diagnostic, first, _)) => {
                is_chosen(diagnostic).then(|| (Some(first.clone()), text(&all)))
            }
            None => Some((None, unexplained(under_test, series))),
        }
    }

    /// The crash of the last process that leaves the same files as this one of the recording.
    fn crash_of(&self, crash: &explain::CrashSpec) -> Option<Crash> {
        let before = self.numbers.get(self.last_start()..crash.at)?;
        let acks = before.iter().filter(|number| number.is_none()).count();
        let done = before.iter().rev().find_map(|number| *number);
        let mut changes = self.last.ops.iter().filter(|op| is_recorded(op));
        let next = changes.find(|op| op.n > u64::from(done.unwrap_or(0)));
        let nth = next.map_or(0, |op| op.n);
        let kind = if crash.is_kill() {
            CrashKind::Kill
        } else {
            let disk = self.last.point(nth).disk.fork();
            let mut kept = Vec::new();
            for unit in disk.pending() {
                let (event, part) = (self.event_of(unit)?, unit.part);
                kept.extend(crash.keeps(EventEffect { event, part }).then_some(unit));
            }
            // The report lists only the latest version of what survives, which makes a shorter key.
            let report = disk.power_cut(&Fates::Explicit(kept.into_iter().collect()));
            CrashKind::Cut(report.keep)
        };
        let is_early = acks < self.last.acks_before(self.last.index_of(nth));
        Some(Crash {
            faults: Vec::new(),
            nth,
            acks_max: is_early.then_some(acks),
            kind,
        })
    }

    fn event_of(&self, unit: Unit) -> Option<usize> {
        let start = match unit.op.boot {
            0 => self.last_start(),
            killed => *self.starts.get(killed as usize - 1)?,
        };
        (start..self.numbers.len()).find(|event| self.numbers[*event] == Some(unit.op.n))
    }

    fn note_inherited(&self, finding: &Finding, diagnostic: &mut Diagnostic) {
        if finding
            .missing
            .iter()
            .any(|it| it.after < self.last_start())
        {
            diagnostic.note(
                "note",
                "a process that was killed made the unsynced change, and the recovery found it in \
                 the page cache. Each process numbers its operations from 1",
            );
        }
    }
}

fn text(all: &[(Diagnostic, Series, String)]) -> String {
    let mut paragraphs = Vec::new();
    if let earlier @ 1.. = all[0].1.crashes.len() - 1 {
        paragraphs.push(paragraph(&format!(
            "This takes {} crashes. The recovery from crash {earlier} passed and carried on. What \
             follows is about that recovery, and the crash that ended it.",
            earlier + 1
        )));
    }
    paragraphs.extend(all.iter().map(|(diagnostic, ..)| diagnostic.render(PLAIN)));
    if all.len() > 1 {
        let keys = Vec::from_iter(all[1..].iter().map(|(.., key)| format!("'{key}'")));
        paragraphs.push(format!(
            "The trace below is of the first of these. The replay keys of the others:\n  {}\n",
            keys.join("\n  ")
        ));
    }
    paragraphs.join("\n")
}

/// A recording has no event for a read, or for an operation that was refused.
fn is_recorded(op: &OpRecord) -> bool {
    op.kind.mutates() && op.outcome == OpOutcome::Ok
}

/// See [`Recorded::numbers`].
pub(super) fn numbers_of(stage: &Stage) -> Vec<Option<u32>> {
    let mut numbers = Vec::new();
    let mut acks = stage.run.acks[..stage.acks].iter().peekable();
    for (index, op) in stage.run.ops[..stage.ops].iter().enumerate() {
        while acks.next_if(|ack| ack.ops_before <= index).is_some() {
            numbers.push(None);
        }
        if is_recorded(op) {
            numbers.push(Some(op.n as u32));
        }
    }
    numbers.extend(acks.map(|_| None));
    numbers
}

pub(super) fn paragraph(text: &str) -> String {
    wrapped("", "", text).join("\n") + "\n"
}

impl StateChecker for Recorded<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        let acked = self.acked[request.acknowledged];
        let result = match process::check(self.under_test, request.disk, acked) {
            Err(stop) if !stop.is_suppressed => Err(stop.message),
            _ => Ok(()),
        };
        Ok(result.into())
    }

    fn go_on(&self, progress: &Progress) -> bool {
        progress.checks < self.checks_max && !self.limit.as_ref().is_some_and(Limit::is_reached)
    }
}
