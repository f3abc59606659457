//! Explains a failure that takes an I/O fault: which operation failed, where the store made it,
//! what the store did next, and the rule for that kind of fault.

use super::explanation::numbers_of;
use super::process::ProcessRun;
use super::replay::{PageCache, Replay, Stage};
use super::series::Series;
use super::under_test::StoreUnderTest;
use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use crate::explain::user_frame;
use crate::lines::{printable, wrapped};
use crate::recording::{Recording, quoted};

const FAILED_SYNC: &str = "After a failed fsync, what was written may never reach the disk. Linux \
    marks those pages as clean, so a second fsync returns Ok without writing them. Return the \
    error, and acknowledge nothing more until the data has been written anew.";
const STALE_CACHE: &str = "The next process started without a reboot, so the page cache still \
    showed it the bytes that the failed fsync had not written. With these pages evicted, the same \
    crashes pass. A recovery has to write again what may be unsynced, for example to a new file, \
    before it builds on it: another fsync does not.";
const FAILED_DIR_SYNC: &str = "After a failed fsync of a directory, its new entries may be lost. \
    Return the error, and acknowledge nothing that depends on them.";
const SHORT_WRITE: &str = "`write` may write fewer bytes than it was given, and return Ok. Use \
    `write_all`.";
const FAILED_WRITE: &str = "A failed write may have written none, some or all of its bytes. Do not \
    acknowledge it, and remove its remains before the next write, or refuse all further writes. A \
    `BufWriter` reports errors in `flush`, and ignores them when it is dropped.";
const FAILED_READ: &str = "An error other than NotFound does not mean that a file is missing or \
    empty, or that it ends there. Return the error.";
const FAILED_OTHER: &str = "An operation that returns an error may or may not have taken effect. \
    Return the error, and rely on neither.";

pub(super) fn text(under_test: &StoreUnderTest<'_>, series: &Series, replay: &Replay) -> String {
    let mut lines = vec!["THE STORE FAILS AFTER AN I/O FAULT".to_owned()];
    let stages = replay.stages.iter().enumerate();
    let faulted = stages.filter_map(|(index, stage)| {
        let at = stage.run.first_fault().filter(|at| *at < stage.ops)?;
        Some((index, stage, at))
    });
    for (number, (index, stage, at)) in (1..).zip(faulted) {
        let op = &stage.run.ops[at];
        let process = match index {
            0 => "the workload".to_owned(),
            _ => format!("the {} after crash {index}", under_test.recovery_name()),
        };
        let mut add = |first: &str, next: &str, text: &str| {
            lines.extend(wrapped(first, next, &printable(text)));
        };
        let later = &stage.run.ops[at + 1..stage.ops];
        let next_write = later.iter().find(|next| next.kind == OpKind::Write);
        let fills_up = op.outcome == OpOutcome::Injected(FaultKind::Short)
            && next_write.is_some_and(|next| next.outcome != OpOutcome::Ok);
        let and_next = if fills_up {
            ", and the next write fails with ENOSPC"
        } else {
            ""
        };
        let fault = format!("{} {}{and_next}, in {process}", name(op), happens(op));
        add(&format!("\n{number}. "), "   ", &fault);
        if let Some(place) = source(under_test, stage, op) {
            add("   in:   ", "         ", &place);
        }
        add("   then: ", "         ", &sequel(stage, at));
        let next = replay.stages.get(index + 1);
        let has_stale_cache = next.is_some_and(|next| next.disk.fork().evict());
        let has_gone_on = stage.acks > stage.run.acks_before(at);
        let rule = match (op.kind, op.outcome) {
            (OpKind::Sync, _)
                if has_stale_cache && !has_gone_on && passes_evicted(under_test, series) =>
            {
                STALE_CACHE
            }
            (OpKind::Sync, _) => FAILED_SYNC,
            (OpKind::SyncDir, _) => FAILED_DIR_SYNC,
            (_, OpOutcome::Injected(FaultKind::Short)) if !fills_up => SHORT_WRITE,
            (OpKind::Write, _) => FAILED_WRITE,
            (kind, _) if !kind.mutates() => FAILED_READ,
            _ => FAILED_OTHER,
        };
        add("\n   ", "   ", rule);
    }
    lines.join("\n") + "\n"
}

fn passes_evicted(under_test: &StoreUnderTest<'_>, series: &Series) -> bool {
    let replay = Replay::with(under_test, series, PageCache::Evicted);
    let mut stages = replay.stages.iter();
    stages.all(|stage| stage.run.violation().is_none())
}

/// An operation with its number in the trace.
fn name(op: &OpRecord) -> String {
    let call = match op.kind {
        OpKind::Sync => "fsync",
        OpKind::SyncDir => "fsync directory",
        kind => kind.as_str(),
    };
    if op.kind.mutates() {
        format!("{call} {} ({})", op.path, op.n)
    } else {
        format!("{call} {}", op.path)
    }
}

fn happens(op: &OpRecord) -> String {
    match op.outcome {
        OpOutcome::Injected(FaultKind::Short) => format!("stops short after {} bytes", op.len),
        OpOutcome::Injected(FaultKind::Enospc) => "fails with ENOSPC".to_owned(),
        OpOutcome::Injected(FaultKind::EioDone) => "takes effect but returns EIO".to_owned(),
        _ => "fails with EIO".to_owned(),
    }
}

/// What the process did between the operation with index `at` and its end.
fn sequel(stage: &Stage, at: usize) -> String {
    let (run, failed) = (&stage.run, &stage.run.ops[at]);
    let mut facts = Vec::new();
    let mut later = run.ops[at + 1..stage.ops].iter();
    let next = later.find(|op| op.kind.mutates() && op.path == failed.path);
    let is_retry = |op: &&OpRecord| {
        failed.kind == OpKind::Sync && op.kind == OpKind::Sync && op.outcome == OpOutcome::Ok
    };
    if let Some(retry) = next.filter(is_retry) {
        facts.push(format!("it is retried ({}) and returns Ok", retry.n));
    }
    if let Some(ack) = run.acks[..stage.acks].get(run.acks_before(at)) {
        facts.push(format!("{} is acknowledged", quoted(&ack.text)));
    }
    match &run.stop {
        Some(stop) if stage.ops == run.ops.len() => {
            facts.push(format!("the process ends with {}", quoted(&stop.message)));
        }
        _ if facts.is_empty() => facts.push("the process carries on".to_owned()),
        _ => (),
    }
    facts.join("; ")
}

/// The source line of an operation. Up to its first fault, a process is the same as one without.
fn source(under_test: &StoreUnderTest<'_>, stage: &Stage, op: &OpRecord) -> Option<String> {
    let number = op.kind.mutates().then_some(op.n as u32)?;
    let mut recording = Recording::starting_on(&stage.disk);
    let run = ProcessRun::recorded(under_test.store, &stage.disk, stage.role, &mut recording);
    let numbers = numbers_of(&Stage::new(stage.disk.clone(), stage.role, run, None));
    let event = numbers.iter().position(|found| *found == Some(number))?;
    let stack = recording.events.get(event)?.stack?;
    let frame = user_frame(recording.stacks.get(stack as usize)?)?;
    (!frame.library).then(|| frame.place.clone())
}
