//! The part of a failure report that explains why a node lost data that it had reported as durable
//! (a *promise*). It looks for the missing write, file sync or directory sync. Events are indexes
//! into the run; `self.end` is the failing one. `say` and `tell_..` add events to the report.

use afterimage_engine::{Event, Index, NodeId};

use super::history::{Events, syncs};
use super::{FindingAndReason, Teller, Tone};
use crate::disk::{OpKind, OpOutcome, OpRecord};
use crate::trace::names::{EntryName, short};
use crate::trace::{Contents, TraceEvent};

/// What a node promised to keep.
pub(super) struct Promise {
    /// The event from which to search for the write: the request to store it, or an earlier one.
    pub asked: usize,
    /// The event in which the node reported it as durable.
    pub said: usize,
    /// The promised data in words, such as `term 5`.
    pub what: String,
}

impl Teller<'_> {
    /// `contents` is what was read back from the node. `None` if no broken promise is found.
    pub(super) fn explain_loss(
        &mut self,
        node: NodeId,
        contents: &Contents,
    ) -> Option<FindingAndReason> {
        let (promise, finding) = (self.find_lost_hard_state(node, contents))
            .or_else(|| self.find_lost_snapshot(node, contents))
            .or_else(|| self.find_lost_entries(node, contents))?;
        self.on_disk = true;
        let reason = self.explain_promise(node, &promise);
        let text = match self.what(self.end) {
            TraceEvent::Reopened { .. } => format!(
                "The simulator cuts the power on a copy of n{node}'s disk, and opens it: {} is not there.",
                promise.what
            ),
            _ => format!("n{node} is read back: {} is not there.", promise.what),
        };
        self.say(self.end, Tone::End, text, []);
        Some((finding, reason))
    }

    /// Like the other `find_lost_..` methods, returns the broken promise and a sentence about it.
    fn find_lost_hard_state(&self, node: NodeId, contents: &Contents) -> Option<(Promise, String)> {
        let found = contents.hard_state;
        let (said, kept) = self.history.latest(node, self.end, |what| match what {
            TraceEvent::Engine(Event::HardStateDurable { hard_state }) => Some(*hard_state),
            _ => None,
        })?;
        let forgot_vote = kept.term == found.term && kept.vote.is_some() && kept.vote != found.vote;
        if kept.term <= found.term && !forgot_vote {
            return None;
        }
        let before = self.history.events_of(node, 0..said).last_that(|what| {
            matches!(
                what,
                TraceEvent::Engine(Event::HardStateDurable { .. } | Event::Recovered(_))
            )
        });
        let what = match kept.vote {
            Some(vote) => format!("the vote for n{vote} in term {}", kept.term),
            None => format!("term {}", kept.term),
        };
        let finding = format!("{}, n{node} had forgotten {what}.", self.after_what(node));
        let asked = before.map_or(0, |before| before + 1);
        Some((Promise { asked, said, what }, finding))
    }

    fn find_lost_snapshot(&self, node: NodeId, contents: &Contents) -> Option<(Promise, String)> {
        let (said, last) = self.history.latest(node, self.end, |what| match what {
            TraceEvent::Engine(
                Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. },
            ) => Some(meta.last_index),
            _ => None,
        })?;
        if contents.snapshot.is_some_and(|(index, ..)| index >= last) {
            return None;
        }
        let created = (self.history.operations(node, 0..said))
            .rfind(|(_, op)| op.kind == OpKind::Create && op.path.contains("snapshot"));
        let what = format!("the snapshot up to {last}");
        let finding = format!(
            "{}, n{node} had lost {what}, which it had reported as saved.",
            self.after_what(node)
        );
        let asked = created.map_or(0, |(at, _)| at);
        Some((Promise { asked, said, what }, finding))
    }

    fn find_lost_entries(
        &mut self,
        node: NodeId,
        contents: &Contents,
    ) -> Option<(Promise, String)> {
        let end = self.end;
        let promised =
            (self.history.events_of(node, 0..end).rev()).find_map(|(_, what)| match what {
                TraceEvent::Engine(Event::Durable { index }) => Some(*index),
                // An open makes the entries durable before it shows them.
                TraceEvent::Up(contents) => contents.entries.last().map(|last| last.index),
                _ => None,
            })?;
        let covered = contents.snapshot_index();
        let had = self.history.log(node, end);
        let found = |index: Index| contents.entries.iter().find(|entry| entry.index == index);
        let (first, term) = (had.entries.range(covered.next()..))
            .take_while(|(index, _)| **index <= promised)
            .find(|(index, term)| found(**index).is_none_or(|found| found.term != **term))
            .map(|(index, term)| (*index, *term))?;
        let entry = EntryName { term, index: first };
        self.entry = Some(entry);
        let asked = self.history.appended(entry, Some(node))?;
        let said = self.history.durable_at(entry, node, end)?;
        let lost = if promised > first {
            format!("entries {first} to {promised}")
        } else {
            format!("entry {first}")
        };
        let finding = format!(
            "{}, n{node} had lost {lost}, which it had reported as durable.",
            self.after_what(node)
        );
        let what = format!("entry {entry}");
        Some((Promise { asked, said, what }, finding))
    }

    /// Explains why the promise was not kept: its bytes or the name of its file were not synced, or
    /// a later step broke a rule. Returns the reason; empty if none was found.
    fn explain_promise(&mut self, node: NodeId, promise: &Promise) -> String {
        let Promise { asked, said, what } = promise;
        let reports = self.reports(node, *said, what);
        // File operations are recorded after the events of the same instant, so compare times.
        let time_us = self.history.time_us(*said);
        let operations: Vec<(usize, &OpRecord)> = (self.history.operations(node, *asked..self.end))
            .take_while(|(at, _)| self.history.time_us(*at) <= time_us)
            .filter(|(_, op)| op.outcome == OpOutcome::Ok)
            .collect();
        let written = operations
            .iter()
            .find(|(_, op)| op.kind == OpKind::Write && op.file.is_some());
        let Some((written, write)) = written.copied() else {
            let text = format!("{reports}, and has written nothing.");
            self.say(*said, Tone::Wrong, text, []);
            return "It had never been written.".to_owned();
        };
        let file = write.file.expect("looked at above");
        let name = self.final_name(node, file, &write.path);
        let is_synced = operations
            .iter()
            .any(|(at, op)| *at > written && syncs(op, file));
        if !is_synced {
            self.tell_unsynced_write(node, promise, written, &name);
            return format!("It was only in the cache: `{name}` had not been synced.");
        }
        self.say(*said, Tone::Promise, format!("{reports}."), [written]);
        if let Some(named) = self.unsynced_name(node, file, time_us) {
            self.tell_unsynced_name(named, &name);
            return format!("The directory had not been synced after `{name}` got its name.");
        }
        let reason = self.tell_breach(node, Some(file));
        self.tell_file_history(node, file);
        if reason.is_none() {
            self.tell_decisions(node);
        }
        reason.unwrap_or_default()
    }

    /// Reports that the promise depended on the unsynced write in the event `written`.
    pub(super) fn tell_unsynced_write(
        &mut self,
        node: NodeId,
        promise: &Promise,
        written: usize,
        file: &str,
    ) {
        let Promise { asked, said, what } = promise;
        let text = format!("n{node} writes {what} to `{file}`: into the cache, not to the disk.");
        self.say(written, Tone::Plain, text, [*asked]);
        let reports = self.reports(node, *said, what);
        let text = format!("{reports}. That write was not synced.");
        self.say(*said, Tone::Wrong, text, [written]);
        self.fix = match self.what(*said) {
            TraceEvent::Up(_) => {
                "When it opens, write again what may be in the cache alone, and sync that, before it is reported as durable."
            }
            _ => "Sync the file before its data is reported as durable.",
        };
    }

    /// How the node made its promise in the event `said`, as the beginning of a sentence.
    fn reports(&self, node: NodeId, said: usize, what: &str) -> String {
        match self.what(said) {
            TraceEvent::Up(_) => format!("n{node} opens again, and counts {what} as durable"),
            _ => format!("n{node} reports {what} as durable"),
        }
    }

    /// The file's last create or rename event, unless a directory sync followed it by `by_us`.
    fn unsynced_name(&self, node: NodeId, file: u64, by_us: u64) -> Option<usize> {
        let gives_name = |op: &OpRecord| {
            matches!(op.kind, OpKind::Create | OpKind::Rename) && op.file == Some(file)
        };
        let (named, _) = (self.history.operations(node, 0..self.end))
            .take_while(|(at, _)| self.history.time_us(*at) <= by_us)
            .filter(|(_, op)| gives_name(op) && op.outcome == OpOutcome::Ok)
            .last()?;
        let synced = (self.history.operations(node, named..self.end))
            .take_while(|(at, _)| self.history.time_us(*at) <= by_us)
            .any(|(_, op)| {
                matches!(op.kind, OpKind::SyncDir | OpKind::SyncAll) && op.outcome == OpOutcome::Ok
            });
        (!synced).then_some(named)
    }

    /// If the last rename before the event `said` was unsynced, reports it and returns the name.
    pub(super) fn tell_last_unsynced_name(&mut self, node: NodeId, said: usize) -> Option<String> {
        let (named, op) =
            (self.history.operations(node, 0..said)).rfind(|(_, op)| op.kind == OpKind::Rename)?;
        let time_us = self.history.time_us(said);
        self.unsynced_name(node, op.file?, time_us)?;
        let name = short(op.to.as_deref()?).into_owned();
        self.tell_unsynced_name(named, &name);
        Some(name)
    }

    fn tell_unsynced_name(&mut self, named: usize, name: &str) {
        let did = match self.what(named) {
            TraceEvent::Disk(op) if op.kind == OpKind::Rename => {
                format!("`{}` is renamed to `{name}`", short(&op.path))
            }
            _ => format!("`{name}` is created"),
        };
        let text = format!("{did}, and the directory is not synced: a power cut may undo it.");
        self.say(named, Tone::Wrong, text, []);
        self.fix = "Sync the directory after a file was created or renamed in it.";
    }

    fn final_name(&self, node: NodeId, file: u64, path: &str) -> String {
        let renamed = (self.history.operations(node, 0..self.end))
            .rfind(|(_, op)| op.file == Some(file) && op.kind == OpKind::Rename);
        let to = renamed.and_then(|(_, op)| op.to.as_deref());
        short(to.unwrap_or(path)).into_owned()
    }

    /// What had happened to the node just before the end, as the beginning of a sentence.
    pub(super) fn after_what(&self, node: NodeId) -> &'static str {
        let stop = (self.history.events_of(node, 0..self.end)).rfind(|(_, what)| {
            matches!(
                what,
                TraceEvent::PowerCut(_) | TraceEvent::Killed | TraceEvent::Died { .. }
            )
        });
        match (self.what(self.end), stop) {
            (TraceEvent::Reopened { .. }, _) | (_, Some((_, TraceEvent::PowerCut(_)))) => {
                "After a power cut"
            }
            (TraceEvent::Read(_), None) => "Read back",
            _ => "After a restart",
        }
    }
}
