//! Describes the steps of a single-store plan in a failure's *story*, the few events that explain
//! it. `at` is an event's index in the run, and `say` adds a sentence for it. The sentences call
//! the store `n1`, until `without_node` rewrites them.

use super::{Teller, Tone, faults::losses};
use crate::plan::{NODE, StoreOp};
use crate::trace::TraceEvent;
use crate::trace::names::{entry_names, short_all};

impl Teller<'_> {
    /// `note` is the step's text in the plan.
    pub(super) fn tell_store_step(&mut self, at: usize, op: &StoreOp, note: &str) {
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
            StoreOp::Restart if self.is_restart_of_running(at) => {
                "n1's process is killed, and it is opened again.".to_owned()
            }
            StoreOp::Restart => "n1 is opened again.".to_owned(),
            StoreOp::Full { bytes: 0 } => "The disk is full.".to_owned(),
            StoreOp::Full { bytes } => format!("The disk has room for {bytes} more bytes."),
            StoreOp::Space => "The disk has space again.".to_owned(),
            StoreOp::Evict => {
                "The cache is dropped: what is read from now on comes from the disk.".to_owned()
            }
            StoreOp::Damage(_) => format!("A sector goes bad: {}.", short_all(note)),
            StoreOp::Fail(_) => return self.tell_failed_operation(NODE, at),
            // `tell_stops` adds these at the event where they take effect.
            StoreOp::Crash { .. }
            | StoreOp::Cut { .. }
            | StoreOp::Kill
            | StoreOp::KillAt { .. } => {
                return;
            }
            // Left out of the story: these neither acknowledge nor lose data.
            StoreOp::Read { .. }
            | StoreOp::Commit { .. }
            | StoreOp::Prepare { .. }
            | StoreOp::Wait
            | StoreOp::Heal
            | StoreOp::Check => return,
        };
        let tone = match op {
            StoreOp::Restart if self.is_restart_of_running(at) => Tone::Fault,
            StoreOp::Full { .. } | StoreOp::Space | StoreOp::Evict | StoreOp::Damage(_) => {
                Tone::Fault
            }
            _ => Tone::Plain,
        };
        self.say(at, tone, text, []);
    }

    /// Whether event `at` is a `restart` step that first has to kill a running store.
    fn is_restart_of_running(&self, at: usize) -> bool {
        let next = self.history.events(at + 1..at + 2).next();
        matches!(self.what(at), TraceEvent::Step { note, .. } if note == "restart")
            && matches!(next, Some((_, TraceEvent::Killed)))
    }

    /// Adds the power cuts and kills, except those of trial recoveries on a copy of the disk.
    pub(super) fn tell_stops(&mut self) {
        let stops: Vec<(usize, String)> = (self.history.events(0..self.end + 1))
            .filter(|(at, _)| !self.history.is_on_copy(*at))
            .filter_map(|(at, what)| match what {
                TraceEvent::PowerCut(report) => {
                    Some((at, format!("The power is cut. {}", losses(report))))
                }
                TraceEvent::Killed if at > 0 && self.is_restart_of_running(at - 1) => None,
                TraceEvent::Killed => Some((
                    at,
                    "The process is killed. What it wrote stays in the system's cache.".to_owned(),
                )),
                _ => None,
            })
            .collect();
        for (at, text) in stops {
            self.say(at, Tone::Fault, text, []);
        }
    }
}

/// Replaces `n1` with "the store", since there is only one node.
pub(super) fn without_node(text: &str) -> String {
    let text = text.strip_prefix("n1: ").unwrap_or(text);
    let mut text = text.replace("n1's", "the store's");
    for (named, plain) in [
        (", n1 ", ", the store "),
        (". n1 ", ". The store "),
        (" on n1", " on the store"),
        (" of n1", " of the store"),
    ] {
        text = text.replace(named, plain);
    }
    match text.strip_prefix("n1 ") {
        Some(rest) => format!("The store {rest}"),
        None => text,
    }
}
