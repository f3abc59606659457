//! Puts a failure after a fault into words: the call, what the program did next, and what is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use afterimage_disk::disk::{Kind, SimFs};
use afterimage_disk::explain::CrashSpec;
use afterimage_disk::numbers::{grouped, plural};
use afterimage_disk::recording::{Origin, Outline, named, quoted};

use super::fix::Fix;
use super::launch::{FaultRun, Struck};
use super::states::Loss;
use super::target::Effect;
use crate::capture::{CallKind, Decision};
use crate::recording::{End, Op, Recording};
use crate::report::FaultFinding;
use crate::run::Run;

/// Of more steps of a process, only the first and the last ones are shown.
const STEPS_MAX: usize = 8;
const FILES_MAX: usize = 6;

/// What has gone wrong after a fault.
pub(super) struct Damage {
    pub harm: Harm,
    /// The number of events before it.
    pub at: usize,
    pub is_in_restart: bool,
    /// The check's message, or how the program ended.
    pub says: String,
    /// The state that the check rejects.
    pub crash: Option<CrashSpec>,
    /// Each damaged file with its state.
    pub lost: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Harm {
    /// The check rejects what the program has acknowledged, or has left with its usual status.
    WrongResult,
    /// The check rejects what the program has left when it stopped with an error.
    Damaged,
    /// It rejects what a power cut leaves of that.
    PowerCut(Loss),
    /// It rejects what a crash leaves while the program handles the error.
    ErrorHandling,
    NoRestart,
    Hang,
}

pub(super) fn finding(run: &FaultRun, failure: &Damage, fix: Option<Fix>) -> FaultFinding {
    let (struck, recording) = (run.struck(), &run.recording);
    let call = &struck.call;
    let (kind, title) = match failure.harm {
        Harm::WrongResult => (
            "wrong-result",
            "Success is reported, but the files are wrong",
        ),
        Harm::Damaged => ("damaged", "The program stops, and leaves its files damaged"),
        Harm::PowerCut(_) => ("power-cut", "A later power cut loses data"),
        Harm::ErrorHandling => ("error-handling", "The error handling is not crash-safe"),
        Harm::NoRestart => ("no-restart", "The program does not start again"),
        Harm::Hang => ("hang", "The program does not end in time"),
    };
    let mut finding = FaultFinding {
        kind: kind.to_owned(),
        title: title.to_owned(),
        fault: struck.target.to_string(),
        call: call.kind.name().to_owned(),
        path: named(&call.path).to_owned(),
        what: what(struck),
        source: Origin::of(recording, call.stack).place().map(str::to_owned),
        then: sequel(run, failure),
        lost: failure.lost.clone(),
        says: failure.says.clone(),
        advice: String::new(),
        fix: fix.as_ref().map(|fix| fix.change.text.clone()),
        changes: Vec::from_iter(fix.as_ref().map(|fix| fix.change.clone())),
        rewritten: Vec::from_iter(fix.and_then(|fix| fix.rewritten)),
        crash: failure.crash.as_ref().map(ToString::to_string),
        recording_file: None,
        faults: 1,
    };
    finding.advice = finding
        .fix
        .clone()
        .unwrap_or_else(|| format!("See {}.", finding.topic()));
    finding
}

fn what(struck: &Struck) -> String {
    let call = &struck.call;
    let name = match call.kind {
        CallKind::Rename | CallKind::Link => call.what.clone(),
        kind => format!("{} {}", kind.name(), named(&call.path)),
    };
    let written = match struck.decision {
        Decision::Short(bytes) => Some(bytes),
        _ => call.continues.then_some(0),
    };
    let how = match (written, struck.target.effect) {
        (Some(bytes), _) => {
            let end = grouped(call.offset + bytes);
            let supposed = if call.appends_within_block {
                ", as if a block ended there"
            } else {
                ""
            };
            format!("is short: the disk is full at byte {end} of the file{supposed}")
        }
        (None, Effect::Full) => "fails with ENOSPC".to_owned(),
        (None, Effect::Eio) => "fails with EIO".to_owned(),
    };
    match struck.failed_calls - 1 {
        0 => format!("{name} {how}"),
        more => format!("{name} {how} ({} refused)", plural(more, "later call")),
    }
}

/// What happened between the fault and the failure.
fn sequel(run: &FaultRun, failure: &Damage) -> Vec<String> {
    let recording = &run.recording;
    let outline = Outline::of(recording);
    let mut lines = Vec::new();
    let restart = run.restart.iter().filter(|_| failure.is_in_restart);
    let start = run.struck().next_event(recording);
    for (index, process) in std::iter::once(&run.first).chain(restart).enumerate() {
        if index > 0 {
            lines.push("it is restarted, without a reboot".to_owned());
        }
        let events = process.events.start.max(start)..process.events.end.min(failure.at);
        lines.extend(steps(recording, &outline, events));
        if process.events.end <= failure.at && failure.harm != Harm::ErrorHandling {
            lines.push(ending(process, run.time_limit));
        }
    }
    let is_kill = failure.crash.as_ref().is_some_and(|crash| crash.is_kill());
    lines.extend(match failure.harm {
        Harm::PowerCut(Loss::FailedPages) => {
            Some("the power is cut: pages of the failed fsync were never written".to_owned())
        }
        Harm::ErrorHandling if is_kill => Some("it is killed".to_owned()),
        Harm::PowerCut(_) | Harm::ErrorHandling => Some("the power is cut".to_owned()),
        _ => None,
    });
    lines
}

fn steps(recording: &Recording, outline: &Outline, events: Range<usize>) -> Vec<String> {
    let step = |event: usize| {
        let (op, path) = (&recording.events[event].op, &outline.steps[event].path);
        Some(match op {
            Op::Print { line } => format!("print {}", quoted(line)),
            Op::Rename { from, to } => format!("rename {from} -> {to}"),
            Op::SyncFailed { .. } => format!("fsync {path}, which fails"),
            op if op.is_numbered() => format!("{} {}", op.kind(), named(path)),
            _ => return None,
        })
    };
    let mut steps: Vec<String> = events.filter_map(step).collect();
    steps.dedup();
    if steps.len() > STEPS_MAX {
        let hidden = STEPS_MAX / 2 - 1..steps.len() - STEPS_MAX / 2;
        steps.splice(hidden, ["...".to_owned()]);
    }
    steps
}

/// How a process ended, with the last line of its standard error.
pub(super) fn ending(process: &Run, time_limit: Duration) -> String {
    let how = match process.end {
        End::Exit(status) => format!("it exits with status {status}"),
        End::Signal(signal) => format!("it dies of signal {signal}"),
        End::Stopped => format!(
            "it is still running after {} s",
            time_limit.as_secs().max(1)
        ),
    };
    match crate::check::Rejection::from_output(&process.stderr) {
        Some(error) => format!("{how}: {}", quoted(&error.message)),
        None => how,
    }
}

/// How the files differ from those of the run without a fault. A file that is still as it was
/// `before` the failed step is not damaged, and neither are those that are `intact`.
pub(super) fn changes(
    before: &SimFs,
    without_fault: &SimFs,
    found: &SimFs,
    intact: &BTreeSet<String>,
) -> Vec<String> {
    let [before, mut expected, found] = [before, without_fault, found].map(by_path);
    expected.retain(|path, _| before.get(path) != found.get(path) && !intact.contains(path));
    differences(&expected, &found, "has other contents")
}

/// How the files after a power cut differ from those that the program saw.
pub(super) fn losses(cached: &SimFs, left: &SimFs) -> Vec<String> {
    differences(
        &by_path(cached),
        &by_path(left),
        "lacks bytes that were written",
    )
}

pub(super) type Files = BTreeMap<String, Kind>;

pub(super) fn by_path(disk: &SimFs) -> Files {
    disk.entries()
        .into_iter()
        .map(|entry| (entry.path, entry.kind))
        .collect()
}

fn differences(old: &Files, new: &Files, of_same_length: &str) -> Vec<String> {
    let differences = old.iter().filter_map(|(path, kind)| {
        let state = match (kind, new.get(path)) {
            (_, None) => "is missing".to_owned(),
            (old, Some(new)) if old == new => return None,
            (Kind::File { len: old, .. }, Some(Kind::File { len, .. })) if old != len => {
                format!("has {} instead of {}", plural(*len, "byte"), grouped(*old))
            }
            _ => of_same_length.to_owned(),
        };
        Some(format!("{path} {state}"))
    });
    let mut differences: Vec<String> = differences.collect();
    if let more @ 1.. = differences.len().saturating_sub(FILES_MAX) {
        differences.truncate(FILES_MAX);
        differences.push(format!("and {}", plural(more as u64, "more file")));
    }
    differences
}
