//! Explains a failure that takes an I/O fault: which operation failed, where the store made it,
//! and what the store did next.

use super::explanation::numbers_of;
use super::process::ProcessRun;
use super::replay::{PageCache, Replay, Stage};
use super::series::Series;
use super::under_test::StoreUnderTest;
use crate::diagnostic::{Diagnostic, EvidenceLine, PLAIN, Topic};
use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use crate::recording::Origin;
use crate::recording::{Recording, quoted};

const STALE_CACHE: &str = "the next process started without a reboot, and read bytes from the page \
    cache that the failed fsync had not written. With these pages evicted, the same crashes pass";

pub(super) fn text(under_test: &StoreUnderTest<'_>, series: &Series, replay: &Replay) -> String {
    let mut it = Diagnostic {
        label: "error handling".to_owned(),
        title: "the store fails after an I/O fault".to_owned(),
        message: replay.violation.clone().unwrap_or_default(),
        ..Diagnostic::default()
    };
    let stages = replay.stages.iter().enumerate();
    let faulted = stages.filter_map(|(index, stage)| {
        let at = stage.run.first_fault().filter(|at| *at < stage.ops)?;
        Some((index, stage, at))
    });
    for (index, stage, at) in faulted {
        let op = &stage.run.ops[at];
        let process = match index {
            0 => "the workload".to_owned(),
            _ => format!("the {} after crash {index}", under_test.recovery_name()),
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
        it.sources.extend(source(under_test, stage, op));
        it.evidence.push(EvidenceLine::new(fault, "injected"));
        it.evidence.extend(
            sequel(stage, at)
                .iter()
                .map(|step| EvidenceLine::new(step, "")),
        );
        let next = replay.stages.get(index + 1);
        let has_stale_cache = next.is_some_and(|next| next.disk.fork().evict());
        let has_gone_on = stage.acks > stage.run.acks_before(at);
        if op.kind == OpKind::Sync
            && has_stale_cache
            && !has_gone_on
            && passes_evicted(under_test, series)
        {
            it.note("cause", STALE_CACHE);
        }
        let topic = match op.kind {
            OpKind::Sync | OpKind::SyncDir => Topic::FailedSyncs,
            kind if kind.mutates() => Topic::FailedWrites,
            _ => Topic::FailedReads,
        };
        it.note("see", topic);
    }
    it.notes.dedup();
    it.render(PLAIN)
}

fn passes_evicted(under_test: &StoreUnderTest<'_>, series: &Series) -> bool {
    Replay::with(under_test, series, PageCache::Evicted).passes()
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
fn sequel(stage: &Stage, at: usize) -> Vec<String> {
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
    facts
}

/// The source line of an operation. Up to its first fault, a process is the same as one without.
fn source(under_test: &StoreUnderTest<'_>, stage: &Stage, op: &OpRecord) -> Option<String> {
    let number = op.kind.mutates().then_some(op.n as u32)?;
    let mut recording = Recording::starting_on(&stage.disk);
    let run = ProcessRun::recorded(under_test, &stage.disk, stage.role, &mut recording);
    let numbers = numbers_of(&Stage::new(stage.disk.clone(), stage.role, run, None));
    let event = numbers.iter().position(|found| *found == Some(number))?;
    Origin::of(&recording, recording.events.get(event)?.stack).describe()
}
