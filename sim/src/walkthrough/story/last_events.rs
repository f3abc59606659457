//! Tells the last events of a node, for failures that nothing else explains, such as a panic.
//! `mod.rs` explains the terms.

use afterimage_engine::{Event, NodeId};

use super::{Teller, Tone};
use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use crate::trace::TraceEvent;
use crate::trace::names::short;
use crate::trace::shown::Shown;

impl Teller<'_> {
    /// Tells the last message that reached the node, what it last did with its log, and its last file
    /// operations.
    pub(super) fn tell_last_events(&mut self, node: NodeId) {
        let is_message = |what: &TraceEvent| matches!(what, TraceEvent::Delivered { .. });
        let is_engine_event = |what: &TraceEvent| matches!(what, TraceEvent::Engine(_));
        let is_write =
            |what: &TraceEvent| matches!(what, TraceEvent::Disk(op) if op.kind == OpKind::Write);
        let is_other_file_op =
            |what: &TraceEvent| matches!(what, TraceEvent::Disk(op) if op.kind != OpKind::Write);
        let kinds: [&dyn Fn(&TraceEvent) -> bool; 4] =
            [&is_message, &is_engine_event, &is_write, &is_other_file_op];
        for is_of_kind in kinds {
            let last = (self.history.events_of(node, 0..self.end + 1).rev())
                .filter(|(_, what)| is_of_kind(what))
                .find_map(|(at, what)| Some((at, in_words(what)?)));
            if let Some((at, words)) = last {
                self.say(at, Tone::Plain, format!("n{node} {words}."), []);
            }
        }
    }
}

/// What the node did, or `None` if that explains nothing.
fn in_words(what: &TraceEvent) -> Option<String> {
    let text = match what {
        TraceEvent::Delivered { from, kind, .. } => format!("receives `{kind}` from n{from}"),
        TraceEvent::Disk(op) => return operation_in_words(op),
        TraceEvent::Engine(event) => match event {
            Event::Appended { entries } => format!("begins to append {}", Shown(&entries[..])),
            Event::TruncateRequested { from } => format!("drops everything from entry {from} on"),
            Event::SnapshotSaved { meta } => {
                format!(
                    "has saved a snapshot up to {}/{}",
                    meta.last_term, meta.last_index
                )
            }
            Event::SnapshotInstalled { meta, kept_suffix } => {
                let log = match kept_suffix {
                    true => "keeps what follows it in its log",
                    false => "has dropped its log for it",
                };
                format!(
                    "has the leader's snapshot up to {}/{}, and {log}",
                    meta.last_term, meta.last_index
                )
            }
            Event::Committed { index, .. } => {
                format!("counts everything up to entry {index} as committed")
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(text)
}

fn operation_in_words(op: &OpRecord) -> Option<String> {
    let name = short(&op.path);
    let did = match op.kind {
        OpKind::Write => format!("writes {} bytes to `{name}`", op.len),
        OpKind::Sync => format!("syncs `{name}`"),
        OpKind::Unlink => format!("deletes `{name}`"),
        OpKind::Rename => {
            let to = op.to.as_deref().map(short).unwrap_or_default();
            format!("renames `{name}` to `{to}`")
        }
        OpKind::SyncDir => "syncs the directory".to_owned(),
        _ => return None,
    };
    Some(match op.outcome {
        OpOutcome::Injected(FaultKind::Enospc) => format!("{did}, and there is no space"),
        // A short operation reports success, and so does a latent fault, which shows only later.
        OpOutcome::Injected(fault) if fault == FaultKind::Short || fault.is_latent() => did,
        OpOutcome::Injected(_) | OpOutcome::Refused(_) => format!("{did}, which fails"),
        OpOutcome::Ok | OpOutcome::Crash(_) | OpOutcome::Fenced => did,
    })
}
