//! Runs one series of faults and crashes from the start, and writes its trace.

use std::io::ErrorKind;

use super::downtime;
use super::launcher::Deed;
use super::process::ProcessRun;
use super::series::{Crash, Series};
use super::store::{Role, Turn};
use super::under_test::StoreUnderTest;
use crate::disk::{CrashPoint, CrashReport, Fates, OpKind, OpOutcome, OpRecord, SimFs};
use crate::explore::point::CrashKind;
use crate::rng::hash;

/// A trace shows at most this many thread switches in a row.
const SWITCHES_MAX: usize = 4;

/// One process of a series.
pub(super) struct Stage {
    /// What it started on.
    pub disk: SimFs,
    pub role: Role,
    /// What it does if no crash ends it.
    pub run: ProcessRun,
    /// How many of its operations and acknowledgements came before the crash.
    pub ops: usize,
    pub acks: usize,
}

pub(super) struct Replay {
    pub stages: Vec<Stage>,
    pub trace: String,
    pub key: String,
    /// What the last process found wrong.
    pub violation: Option<String>,
}

/// What the next process reads after a kill.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum PageCache {
    Kept,
    /// Without the pages whose sync failed.
    Evicted,
}

impl Replay {
    pub fn of(under_test: &StoreUnderTest<'_>, series: &Series) -> Self {
        Replay::with(under_test, series, PageCache::Kept)
    }

    pub fn with(under_test: &StoreUnderTest<'_>, series: &Series, cache: PageCache) -> Self {
        let mut replay = Replay {
            stages: Vec::new(),
            trace: String::new(),
            key: String::new(),
            violation: None,
        };
        let (mut disk, mut role) = (under_test.new_disk(), Role::Workload);
        for (index, faults) in series.faults().enumerate() {
            let crash = series.crashes.get(index);
            let run = ProcessRun::new(under_test, &disk, role, faults);
            let stage = Stage::new(disk.clone(), role, run, crash);
            if index > 0 {
                let downtime = stage.run.launched.downtime_ns.map(downtime::in_words);
                let after = downtime.map(|time| format!("after a downtime of {time}"));
                replay.add_line(under_test.recovery_name(), &after.unwrap_or_default());
            }
            replay.add_process(&stage, crash.is_none());
            if let Some(crash) = crash {
                disk = stage.run.point(crash.nth).disk.fork();
                role = Role::Recovery(stage.run.acked(stage.acks, stage.ops));
                replay.add_crash(&stage, crash, &disk);
                if cache == PageCache::Evicted {
                    disk.evict();
                }
            } else {
                replay.add_end(&stage.run);
                replay.violation = stage.run.violation().map(str::to_owned);
            }
            replay.stages.push(stage);
        }
        let key = under_test.store.key(series, replay.course());
        replay.key = under_test.position.add_to(key);
        replay
    }

    /// See `schedule.rs`.
    fn course(&self) -> u16 {
        let crashed = &self.stages[..self.stages.len() - 1];
        let ops = crashed
            .iter()
            .flat_map(|it| &it.run.ops[..it.ops])
            .flat_map(|op| [op.kind as u64, op.len]);
        hash(&Vec::from_iter(
            ops.chain(self.stages.iter().map(|it| it.run.launched.course)),
        )) as u16
    }

    /// What a key asks for, and this replay of it has not done.
    pub fn misfit(&self, series: &Series, course: Option<u16>) -> Option<String> {
        for (index, (Stage { run, .. }, faults)) in
            self.stages.iter().zip(series.faults()).enumerate()
        {
            let nth = series.crashes.get(index).map_or(0, |crash| crash.nth);
            if let Some(switch) = run.launched.missed_switch {
                return Some(format!("the thread switch {switch} can't be made"));
            } else if let (Some(fault), None) = (faults.first(), run.first_fault()) {
                return Some(format!("no operation meets the fault {fault}"));
            } else if run.point(nth).place.nth != nth {
                return Some(format!(
                    "process {} has no operation {nth} to crash at",
                    index + 1
                ));
            }
        }
        course
            .is_some_and(|it| it != self.course())
            .then(|| "the threads take other steps before their switches and crashes".to_owned())
    }

    /// Whether the last process fails, and is the first to do so.
    pub fn fails_only_at_the_end(&self) -> bool {
        let mut stages = self.stages.iter();
        let first = stages.position(|stage| stage.run.failure().is_some());
        first == Some(self.stages.len() - 1) && self.violation.is_some()
    }

    /// Whether no process fails, not even in a way that is suppressed.
    pub fn passes(&self) -> bool {
        (self.stages.iter()).all(|stage| stage.run.failure().is_none())
    }

    fn add_line(&mut self, verb: &str, what: &str) {
        self.trace += format!("  {verb:<16}{what}").trim_end();
        self.trace.push('\n');
    }

    fn add_op(&mut self, op: &OpRecord) {
        let number = if op.kind.mutates() {
            format!(".{}", op.n)
        } else {
            String::new()
        };
        self.trace += &format!("  {number:<4} ");
        let formatted = op.write(&mut self.trace, |path| path.into());
        formatted.expect("a String can't fail");
        self.trace.push('\n');
    }

    /// Adds the acknowledgements and the file operations, except successful reads.
    fn add_process(&mut self, stage: &Stage, is_last: bool) {
        // An error such as "No such file" names neither its path nor its thread.
        let is_missing = |ops: &[OpRecord]| match ops {
            [open, next, ..] if next.kind == OpKind::Create && next.path == open.path => false,
            [open, ..] => open.outcome == OpOutcome::Refused(ErrorKind::NotFound),
            [] => false,
        };
        let lookups = stage.run.turns.iter().filter(|it| it.deed == Deed::Opens);
        let missing = lookups
            .filter(|_| is_last && stage.run.violation().is_some())
            .rfind(|it| is_missing(&stage.run.ops[it.ops_before..]));
        let mut acks = stage.run.acks[..stage.acks].iter().enumerate().peekable();
        let mut turns = &stage.run.turns[..];
        for index in 0..=stage.ops {
            while let Some((nth, ack)) = acks.next_if(|(_, ack)| ack.ops_before <= index) {
                self.add_turn(&mut turns, index, nth);
                self.add_line("ack", &ack.text);
            }
            let op = stage.run.ops[..stage.ops].get(index);
            if let Some(op) = op.filter(|op| op.counts()) {
                self.add_turn(&mut turns, index, stage.run.acks_before(index));
                self.add_op(op);
            } else if let Some((op, turn)) = op.zip(missing.filter(|it| it.ops_before == index)) {
                self.add_turn(&mut turns, index, stage.run.acks_before(index));
                self.trace += &format!(
                    "       open       {}  not found by {}\n",
                    op.path, turn.caller
                );
            }
        }
        // The operation before which the crash comes is shown too.
        if stage.acks == stage.run.acks_before(stage.ops) {
            self.add_turn(&mut turns, stage.ops, stage.acks);
        }
    }

    /// Names the thread that runs after these operations and acknowledgements, if it is another one,
    /// and what the scheduler has done until then.
    fn add_turn(&mut self, turns: &mut &[Turn], ops: usize, acks: usize) {
        let begun = turns.partition_point(|it| it.ops_before <= ops && it.acks_before <= acks);
        let begun = turns.split_off(..begun).unwrap_or_default();
        let mut switches = 0;
        for Turn { caller, deed, .. } in begun {
            let is_switch = matches!(deed, Deed::GivesWay { .. });
            switches += usize::from(is_switch);
            if let Some(what) = deed
                .intervention()
                .filter(|_| !is_switch || switches <= SWITCHES_MAX)
            {
                self.trace += &format!("  >> {caller}: {what}\n");
            }
        }
        if switches > SWITCHES_MAX {
            self.trace += &format!("  >> and {} more\n", switches - SWITCHES_MAX);
        }
        if let Some(turn) = begun.iter().rfind(|it| it.deed == Deed::Changes) {
            self.trace += &format!("  -- {}\n", turn.caller);
        }
    }

    fn add_end(&mut self, run: &ProcessRun) {
        match (run.violation(), &run.stop) {
            (Some(what), _) => self.add_line("FAIL", what),
            (None, Some(stop)) => self.add_line("stopped", &stop.message),
            (None, None) => (),
        }
    }

    /// Ends the process by a power cut or a kill of `disk`, and adds what was lost.
    fn add_crash(&mut self, stage: &Stage, crash: &Crash, disk: &SimFs) {
        if stage.acks == stage.run.acks_before(stage.ops) {
            match stage.run.ops.get(stage.ops) {
                Some(next) => self.add_op(&OpRecord {
                    outcome: OpOutcome::Crash(CrashPoint::Before),
                    ..next.clone()
                }),
                None => self.add_end(&stage.run),
            }
        }
        match &crash.kind {
            CrashKind::Cut(keep) => {
                let report = disk.power_cut(&Fates::Explicit(keep.clone()));
                let CrashReport { lost, kept, .. } = report;
                self.add_line("CRASH", &format!("lost={lost} kept={kept}"));
                for fate in report.fates {
                    self.trace += &format!("       {}\n", fate.line);
                }
            }
            CrashKind::Kill => {
                disk.kill();
                self.add_line("killed", "");
            }
        }
    }
}

impl Stage {
    pub fn new(disk: SimFs, role: Role, run: ProcessRun, crash: Option<&Crash>) -> Self {
        let mut ops = run.index_of(crash.map_or(0, |crash| crash.nth));
        let mut acks = run.acks_before(ops);
        let acks_max = crash.and_then(|crash| crash.acks_max);
        if let Some(max) = acks_max.filter(|max| *max < acks) {
            acks = max;
            // The trace ends before the first acknowledgement that is left out, but it has every
            // change that the disk has.
            let is_change =
                |op: &OpRecord| op.kind.mutates() && !matches!(op.outcome, OpOutcome::Refused(_));
            let last_change = run.ops[..ops].iter().rposition(is_change);
            ops = last_change
                .map_or(0, |index| index + 1)
                .max(run.acks[max].ops_before);
        }
        Stage {
            disk,
            role,
            run,
            ops,
            acks,
        }
    }
}
