//! Describes the faults that a failed run's plan injected into a cluster, and their effects. In a
//! shrunk plan, all of them are needed for the failure. `store.rs` does the same for a single
//! store.

use afterimage_disk::disk::FateRow;
use afterimage_host::NodeId;

use super::history::{EventIndex, Events, History, power_cut};
use super::words::names;
use super::{Note, Tone};
use crate::disk::{FailTrigger, FaultKind, OpOutcome, OpRecord};
use crate::explain::fate::Fate;
use crate::model::plan::{Loss, StoreOp};
use crate::model::step_note::StepNote;
use crate::model::trace::TraceEvent;
use crate::model::trace::names::short;
use crate::model::{Action, Side, Target};

/// The note on a failed operation mentions a death within this many events of the node.
const EVENTS_UNTIL_DEATH: usize = 40;
const LOSSES_MAX: usize = 4;

/// A step of the plan that was not skipped.
pub(super) struct Executed<'a> {
    pub id: u32,
    pub action: &'a Action,
    /// What the trace says about it.
    pub text: &'a str,
}

pub(super) fn executed_steps<'a>(run: &History<'a>) -> impl Events<Executed<'a>> {
    let is_skipped = |at| matches!(run.step_notes.get(&at), Some(StepNote::Skipped(_)));
    let events = run.events(0..run.failed_at + 1);
    let done = events.filter(move |(at, _)| !is_skipped(*at));
    done.pick(|event| match event {
        TraceEvent::Step { id, note } => Some(Executed {
            id: *id,
            action: &run.plan.steps.iter().find(|step| step.id == *id)?.action,
            text: note,
        }),
        _ => None,
    })
}

pub(super) fn step_notes(run: &History) -> Vec<Note> {
    let steps = executed_steps(run).filter(|(_, step)| !has_missed(run, step));
    let notes = steps.filter_map(|(at, step)| step_note(run, at, &step));
    notes.collect()
}

/// Whether the step is a fault that has hit nothing, such as a partition that no message has met.
/// A full disk is none of them: a member also acts on the space that it measures.
pub(super) fn has_missed(run: &History, step: &Executed) -> bool {
    let needs_a_target = matches!(
        step.action,
        Action::Crash { .. }
            | Action::Partition { .. }
            | Action::Filter { .. }
            | Action::Slow { .. }
            | Action::Pause { .. }
            | Action::Evict { .. }
            | Action::Store(StoreOp::Evict)
    );
    needs_a_target
        && run.insight.ignores_idle_faults
        && !run.walkthrough.effects.has_had_effect(step.id)
}

fn step_note(run: &History, at: EventIndex, step: &Executed) -> Option<Note> {
    let text = match step.action {
        _ if let Some(StepNote::Described(_, sentence)) = run.step_notes.get(&at) => {
            sentence.clone()
        }
        Action::LoseData {
            loss: Loss::RollBack { by_ms },
            target: Target::Node(node),
            ..
        } => {
            let age = duration(*by_ms);
            format!("n{node} is stopped, and its disk is rolled back to a copy from {age} ago.")
        }
        Action::Partition {
            side: Side::Nodes(nodes),
            one_way,
            for_ms,
            ..
        } => {
            let ends_it = |other: Executed| *other.action == Action::Mend { step: step.id };
            let mended_at = executed_steps(run).first_that(ends_it);
            let ms = mended_at.map_or(*for_ms, |mended_at| run.ms_between(at, mended_at));
            let (who, time) = (names(nodes), duration(ms));
            if *one_way {
                format!("For {time}, nothing arrives that {who} sends. What others send does.")
            } else {
                format!("The network cuts {who} off from the others for {time}.")
            }
        }
        Action::Crash {
            target: Target::Node(node),
            ..
        } => return power_cut_note(run, *node, at),
        Action::Kill {
            target: Target::Node(node),
            ..
        } => {
            let earlier = run.events_of(*node, 0..at);
            let killed_at = earlier.last_that(|event| matches!(event, TraceEvent::Killed));
            let text =
                format!("n{node}'s process is killed. What it wrote stays in its system's cache.");
            return Some(Note::new(killed_at.unwrap_or(at), Tone::Fault, text).related_to([at]));
        }
        Action::Fail {
            target: Target::Node(node),
            trigger,
        } => return io_error_note(run, *node, at, trigger),
        Action::Full {
            target: Target::Node(node),
            bytes,
            for_ms,
        } => {
            let time = duration(*for_ms);
            format!("n{node}'s disk has room for {bytes} more bytes, for {time}.")
        }
        Action::Evict {
            target: Target::Node(node),
        } => {
            format!("n{node}'s cache is dropped: from now on it reads what its disk has.")
        }
        Action::Slow {
            target: Target::Node(node),
            factor,
            for_ms,
        } => {
            let time = duration(*for_ms);
            format!("n{node}'s disk takes {factor} times as long, for {time}.")
        }
        Action::Pause {
            target: Target::Node(node),
            for_ms,
        } => {
            format!("n{node} stands still for {}.", duration(*for_ms))
        }
        // If these take effect, the step has a second note.
        Action::KillAfter { .. }
        | Action::CrashOnAck { .. }
        | Action::Stall { .. }
        | Action::Preempt { .. }
        | Action::Flood { .. }
        | Action::Act { .. }
        | Action::Upgrade { .. } => return None,
        // These are not faults: they only delay later steps, or end earlier faults.
        Action::Await { .. } | Action::Mend { .. } | Action::Heal => return None,
        _ => format!("{}.", step.text),
    };
    Some(Note::new(at, Tone::Fault, text))
}

/// The power cut on a copy of the disk. That is no step of the plan.
pub(super) fn power_cut_on_copy(run: &History) -> Option<Note> {
    let mut cuts = run.events(0..run.failed_at).pick(power_cut);
    let (at, _) = cuts.find(|(at, _)| run.is_on_copy(*at))?;
    let (node, losses) = (run.node(at)?, losses(run.walkthrough.fates_at(at)));
    let text = if run.is_on_copy(at - 1) {
        format!(
            "The simulator tries the same open on a copy of n{node}'s disk, and cuts the power \
             there. {losses}"
        )
    } else {
        format!("The simulator cuts the power on a copy of n{node}'s disk. {losses}")
    };
    Some(Note::new(at, Tone::Fault, text))
}

/// An immediate cut is recorded just before its step. A cut that waits for a file operation comes
/// later.
fn power_cut_note(run: &History, node: NodeId, step_at: EventIndex) -> Option<Note> {
    let previous = run.latest(node, step_at, power_cut);
    let immediate = previous.filter(|(at, _)| run.time_us(*at) == run.time_us(step_at));
    let later = run.events_of(node, step_at..run.failed_at + 1);
    let mut later = later.pick(power_cut).filter(|(at, _)| !run.is_on_copy(*at));
    let (at, _) = immediate.or_else(|| later.next())?;
    let text = format!(
        "The power of n{node} is cut. {}",
        losses(run.walkthrough.fates_at(at))
    );
    Some(Note::new(at, Tone::Fault, text).related_to([step_at]))
}

/// Describes the operation that the step has hit.
pub(super) fn io_error_note(
    run: &History,
    node: NodeId,
    step_at: EventIndex,
    trigger: &FailTrigger,
) -> Option<Note> {
    let is_hit = |op: &OpRecord| {
        op.outcome == OpOutcome::Injected(trigger.fault)
            && trigger
                .pattern
                .matches(op.kind, op.to.as_ref().unwrap_or(&op.path))
    };
    let mut later = run.operations(node, step_at..run.failed_at + 1);
    let (at, op) = later.find(|(_, op)| is_hit(op))?;
    let is_silent = matches!(op.outcome, OpOutcome::Injected(fault) if fault.is_latent());
    let result = if is_silent {
        "reports success, but loses a sector"
    } else if trigger.fault == FaultKind::Short {
        "transfers only a part of its bytes"
    } else if trigger.fault == FaultKind::EioDone {
        "is carried out, but reports an error"
    } else {
        "fails"
    };
    let call = op.kind.to_string();
    let article = if call.starts_with(['a', 'e', 'i', 'o', 'u']) {
        "An"
    } else {
        "A"
    };
    let mut text = format!("{article} {call} of `{}` {result}", short(&op.path));
    if !run.plan.is_for_a_store() {
        text += &format!(" on n{node}");
    }
    let dies = !is_silent
        && trigger.fault != FaultKind::Short
        && run
            .events_of(node, at..run.failed_at + 1)
            .take(EVENTS_UNTIL_DEATH)
            .any(|(_, event)| matches!(event, TraceEvent::Died { excused, .. } if *excused || run.plan.cluster_file.is_none()));
    text += if dies {
        ". The process then stops."
    } else {
        "."
    };
    Some(Note::new(at, Tone::Fault, text).related_to([step_at]))
}

/// What a power cut lost, in a few words.
pub fn losses(rows: &[FateRow]) -> String {
    if rows.is_empty() {
        return "Nothing was waiting to be written, so that alone lost nothing.".to_owned();
    }
    let mut lost = Vec::from_iter(Fate::lost(rows));
    if lost.is_empty() {
        return "All unsynced writes reached the disk, so that alone lost nothing.".to_owned();
    }
    // The most important loss comes first.
    lost.sort_by_key(Fate::rank);
    let mut things: Vec<String> = Vec::new();
    for thing in lost.iter().map(Fate::in_words) {
        if !things.contains(&thing) {
            things.push(thing);
        }
    }
    let more = things.len().saturating_sub(LOSSES_MAX);
    things.truncate(LOSSES_MAX);
    match more {
        0 => format!("Lost: {}.", things.join(", ")),
        more => format!("Lost: {}, and {more} more.", things.join(", ")),
    }
}

fn duration(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms} ms"),
        _ => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
    }
}
