//! Puts a failure after a fault into words: the call, what the program did next, and what is lost.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use afterimage_disk::disk::{Kind, SimFs};
use afterimage_disk::explain::{Crash, user_frame};
use afterimage_disk::numbers::{grouped, plural};
use afterimage_disk::recording::{Outline, named, quoted};

use super::launch::{FaultRun, Struck};
use super::report::FaultFinding;
use super::states::Loss;
use super::target::Effect;
use crate::capture::{CallKind, Decision};
use crate::recording::{End, Op, Recording};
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
    pub crash: Option<Crash>,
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

pub(super) fn finding(run: &FaultRun, failure: &Damage) -> FaultFinding {
    let (struck, recording) = (run.struck(), &run.recording);
    let call = &struck.call;
    let frames = call
        .stack
        .and_then(|stack| recording.stacks.get(stack as usize));
    let frame = frames.and_then(|frames| user_frame(frames));
    let (kind, title) = match failure.harm {
        Harm::WrongResult => (
            "wrong-result",
            "Success is reported, but the files are wrong",
        ),
        Harm::Damaged => ("damaged", "The program stops, and leaves its files damaged"),
        Harm::PowerCut(_) => ("power-cut", "A later power cut loses data"),
        Harm::ErrorHandling => ("error-handling", "The error handling is not crash-safe"),
        Harm::NoRestart => ("no-restart", "The program does not start again"),
        Harm::Hang => ("hang", "The program hangs"),
    };
    FaultFinding {
        kind: kind.to_owned(),
        title: title.to_owned(),
        fault: struck.target.to_string(),
        call: call.kind.name().to_owned(),
        path: named(&call.path).to_owned(),
        what: what(struck),
        source: frame
            .filter(|frame| !frame.library)
            .map(|frame| frame.place.clone()),
        then: sequel(run, failure),
        lost: failure.lost.clone(),
        says: failure.says.clone(),
        advice: advice(struck, failure).to_owned(),
        crash: failure.crash.as_ref().map(ToString::to_string),
        recording_file: None,
        faults: 1,
    }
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
            format!("is short: the disk is full at byte {end} of the file")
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

fn advice(struck: &Struck, failure: &Damage) -> &'static str {
    let is_short = matches!(struck.decision, Decision::Short(_)) || struck.call.continues;
    match (failure.harm, struck.call.kind) {
        (Harm::Hang, _) => {
            "Release locks and wake waiting threads on the error path, and do not retry in a busy \
             loop. If the program only needs longer, raise --check-limit."
        }
        (Harm::NoRestart, _) => {
            "It does start again after a kill at the same call, so the error path leaves something \
             that the start can't handle."
        }
        (Harm::ErrorHandling, _) => {
            "The steps that follow the error need the same order and \
             syncs as those without it."
        }
        (Harm::PowerCut(Loss::FailedPages), _) if failure.is_in_restart => {
            "After a failed fsync, the page cache still shows the next process what never reached \
             the disk. A recovery has to write that again before it builds on it: another fsync \
             does not."
        }
        (Harm::PowerCut(_), CallKind::Sync) => {
            "After a failed fsync, Linux marks the pages as clean, so a second one succeeds \
             without writing them. Acknowledge nothing until the data has been written anew."
        }
        (Harm::PowerCut(_), CallKind::SyncDir) => {
            "After a failed fsync of a directory, its new entries may be lost. Acknowledge nothing \
             that depends on them."
        }
        (Harm::PowerCut(_), _) => "What the program does after the error is not synced.",
        (_, CallKind::Read) => {
            "A failed read does not mean that the file is empty, or that it ends there. Return the \
             error."
        }
        (Harm::Damaged, _) => {
            "Keep the old data until the new is complete: write another file and rename it, or \
             undo the step that failed."
        }
        (Harm::WrongResult, _) if is_short && struck.failed_calls == 1 => {
            "A write may write fewer bytes than it was given, without an error. Look at its result, \
             and write the rest."
        }
        (Harm::WrongResult, _) => {
            "Return the error, and remove the remains of the failed step before the next one."
        }
    }
}

/// How the files differ from those before the failed step. New files are left out.
pub(super) fn changes(old: &SimFs, new: &SimFs) -> Vec<String> {
    differences(old, new, "has other contents")
}

/// How the files after a power cut differ from those that the program saw.
pub(super) fn losses(cached: &SimFs, left: &SimFs) -> Vec<String> {
    differences(cached, left, "lacks bytes that were written")
}

fn differences(old: &SimFs, new: &SimFs, of_same_length: &str) -> Vec<String> {
    let new = new.entries().into_iter();
    let new: BTreeMap<String, Kind> = new.map(|entry| (entry.path, entry.kind)).collect();
    let differences = old.entries().into_iter().filter_map(|entry| {
        let state = match (&entry.kind, new.get(&entry.path)) {
            (_, None) => "is missing".to_owned(),
            (old, Some(new)) if old == new => return None,
            (Kind::File { len: old, .. }, Some(Kind::File { len, .. })) if old != len => {
                format!("has {} instead of {}", plural(*len, "byte"), grouped(*old))
            }
            _ => of_same_length.to_owned(),
        };
        Some(format!("{} {state}", entry.path))
    });
    let mut differences: Vec<String> = differences.collect();
    if let more @ 1.. = differences.len().saturating_sub(FILES_MAX) {
        differences.truncate(FILES_MAX);
        differences.push(format!("and {}", plural(more as u64, "more file")));
    }
    differences
}
