//! Describes the steps of a failed run whose plan drives a single store instead of a cluster. The
//! sentences call the store `n1`, like those shared with clusters.

use std::collections::BTreeMap;

use super::faults::{Executed, executed_steps, has_missed, io_error_note, losses};
use super::history::{EventIndex, History};
use super::{Note, Tone};
use crate::model::Action;
use crate::model::plan::{ABANDONED, NODE, StoreOp};
use crate::model::trace::TraceEvent;
use crate::model::trace::names::{entry_names, short_all};

/// Notes on the steps, kills and power cuts up to the failure. The caller selects and sorts them.
pub(super) fn step_notes(run: &History) -> Vec<Note> {
    // Some steps have a second record: a `rot` names the sector that it hit, and a task reports
    // that it gave up. One note is enough, at the last record.
    let last_at: BTreeMap<u32, EventIndex> = executed_steps(run)
        .map(|(at, step)| (step.id, at))
        .collect();
    let steps = executed_steps(run)
        .filter(|(at, step)| last_at[&step.id] == *at && !has_missed(run, step))
        .filter_map(|(at, step)| step_note(run, at, &step));
    let stops = (0..=run.failed_at).filter_map(|at| stop_note(run, at));
    stops.chain(steps).collect()
}

fn step_note(run: &History, at: EventIndex, step: &Executed) -> Option<Note> {
    let Action::Store(op) = step.action else {
        return None;
    };
    let text = match op {
        StoreOp::Append { entries, unsynced } => {
            let names = entry_names(entries.iter().map(|e| (e.term, e.index)));
            let how = if *unsynced { ", without a sync" } else { "" };
            format!("n1 begins to append {names}{how}.")
        }
        StoreOp::Sync => "n1 begins to sync what was appended.".to_owned(),
        StoreOp::Truncate { from } => {
            format!("n1 begins to drop everything from entry {from} on.")
        }
        StoreOp::HardState { term, vote } => {
            let vote = vote.map_or(String::new(), |id| format!(", and the vote for n{id}"));
            format!("n1 begins to write down term {term}{vote}.")
        }
        StoreOp::Save { upto, .. } => {
            format!("n1 begins to save a snapshot up to entry {upto}.")
        }
        StoreOp::Install { last, term, .. } => {
            format!("n1 begins to install a leader's snapshot up to {term}/{last}.")
        }
        StoreOp::Clean { .. } => "The cleaner begins to delete segments.".to_owned(),
        StoreOp::Restart if is_restart_of_running(run, at) => {
            "n1's process is killed, and it is opened again.".to_owned()
        }
        StoreOp::Restart => "n1 is opened again.".to_owned(),
        StoreOp::Full { bytes: 0 } => "The disk is full.".to_owned(),
        StoreOp::Full { bytes } => format!("The disk has room for {bytes} more bytes."),
        StoreOp::Space => "The disk has space again.".to_owned(),
        StoreOp::Evict => {
            "The cache is dropped: what is read from now on comes from the disk.".to_owned()
        }
        StoreOp::Damage(_) => format!("A sector goes bad: {}.", short_all(step.text)),
        StoreOp::Fail(trigger) => return io_error_note(run, NODE, at, trigger),
        // `stop_note` describes these at the event where they take effect.
        StoreOp::Crash { .. } | StoreOp::Cut { .. } | StoreOp::Kill | StoreOp::KillAt { .. } => {
            return None;
        }
        // Left out of the story: these begin no change of the log, the snapshot or the hard state.
        StoreOp::Read { .. }
        | StoreOp::Commit { .. }
        | StoreOp::Prepare { .. }
        | StoreOp::Wait
        | StoreOp::Heal
        | StoreOp::Check => return None,
    };
    // The end of a fault is shown in the same tone as its beginning.
    let tone = match op {
        StoreOp::Restart if is_restart_of_running(run, at) => Tone::Fault,
        StoreOp::Full { .. } | StoreOp::Space | StoreOp::Evict | StoreOp::Damage(_) => Tone::Fault,
        _ => Tone::Plain,
    };
    Some(Note::new(at, tone, text))
}

/// Whether event `at` is a `restart` step that first has to kill a running store.
fn is_restart_of_running(run: &History, at: EventIndex) -> bool {
    let next = run.events(at + 1..at + 2).next();
    let restart = Action::Store(StoreOp::Restart);
    executed_steps(run).any(|(step_at, step)| step_at == at && *step.action == restart)
        && matches!(next, Some((_, TraceEvent::Killed)))
}

/// Describes the event if it is a power cut or a kill of the store itself, not of the copy of its
/// disk on which a recovery is repeated.
fn stop_note(run: &History, at: EventIndex) -> Option<Note> {
    let text = match run.event(at) {
        _ if run.is_on_copy(at) => return None,
        TraceEvent::Fault { kind: ABANDONED } => "The host gives the snapshot up.".to_owned(),
        TraceEvent::PowerCut(_) => {
            format!("The power is cut. {}", losses(run.walkthrough.fates_at(at)))
        }
        // The note of the `restart` step mentions this kill.
        TraceEvent::Killed if at > 0 && is_restart_of_running(run, at - 1) => return None,
        TraceEvent::Killed => {
            "The process is killed. What it wrote stays in the system's cache.".to_owned()
        }
        _ => return None,
    };
    Some(Note::new(at, Tone::Fault, text))
}
