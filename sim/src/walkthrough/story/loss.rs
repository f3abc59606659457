//! Explains a failed run in which a node lost data that it had reported as durable. First it finds
//! what is missing. Then it looks for the write, the file sync or the directory sync that was left
//! out.

use afterimage_engine::{Event, NodeId};

use super::background::{file_notes, occasion, recovery_notes};
use super::explanation::{Cause, Explanation};
use super::history::{EventIndex, Events, FileNumber, History, has_entry, syncs};
use super::misuse::last_misuse;
use super::note::{Note, Tone};
use crate::disk::{OpKind, OpOutcome, OpRecord};
use crate::trace::names::short;
use crate::trace::{Contents, TraceEvent};

/// A node's report that some data is durable.
pub(super) struct Promise {
    pub node: NodeId,
    /// The data in words, such as `term 5`.
    pub data: String,
    /// The data can't have been written before this event.
    pub requested_at: EventIndex,
    pub reported_at: EventIndex,
}

struct Write {
    at: EventIndex,
    file: FileNumber,
    name: String,
}

/// `found` is what was read back from the node's disk.
pub(super) fn explain_loss(run: &History, node: NodeId, found: &Contents) -> Option<Explanation> {
    explain_lost_hard_state(run, node, found)
        .or_else(|| explain_lost_snapshot(run, node, found))
        .or_else(|| explain_lost_entries(run, node, found))
}

fn explain_lost_hard_state(run: &History, node: NodeId, found: &Contents) -> Option<Explanation> {
    let found = found.hard_state;
    let (reported_at, durable) = run.latest(node, run.failed_at, |event| match event {
        TraceEvent::Engine(Event::HardStateDurable { hard_state }) => Some(*hard_state),
        _ => None,
    })?;
    let is_vote_kept = durable.vote.is_none() || durable.vote == found.vote;
    if found.term > durable.term || (found.term == durable.term && is_vote_kept) {
        return None;
    }
    // `run` lacks `HardStateSubmitted`. So look for the write after the previous report or open.
    let previous_at = run.events_of(node, 0..reported_at).last_that(|event| {
        matches!(
            event,
            TraceEvent::Engine(Event::HardStateDurable { .. } | Event::Recovered(_))
        )
    });
    let promise = Promise {
        node,
        data: match durable.vote {
            Some(vote) => format!("the vote for n{vote} in term {}", durable.term),
            None => format!("term {}", durable.term),
        },
        requested_at: previous_at.map_or(0, |at| at + 1),
        reported_at,
    };
    Some(promise.explain_broken(run, "hardstate", &format!("had forgotten {}", promise.data)))
}

fn explain_lost_snapshot(run: &History, node: NodeId, found: &Contents) -> Option<Explanation> {
    let (reported_at, last) = run.latest(node, run.failed_at, |event| match event {
        TraceEvent::Engine(
            Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. },
        ) => Some(meta.last_index),
        _ => None,
    })?;
    if found.snapshot.is_some_and(|(index, ..)| index >= last) {
        return None;
    }
    let created_at = run
        .operations(node, 0..reported_at)
        .last_that(|op| op.kind == OpKind::Create && op.path.contains("snapshot"));
    let promise = Promise {
        node,
        data: format!("the snapshot up to {last}"),
        requested_at: created_at.unwrap_or(0),
        reported_at,
    };
    let loss = format!("had lost {}, which it had reported as saved", promise.data);
    Some(promise.explain_broken(run, "snapshot", &loss))
}

fn explain_lost_entries(run: &History, node: NodeId, found: &Contents) -> Option<Explanation> {
    let (_, durable) = run.latest(node, run.failed_at, |event| match event {
        TraceEvent::Engine(Event::Durable { index }) => Some(*index),
        // Recovery makes the entries durable before it shows them.
        TraceEvent::Up(contents) => contents.entries.last().map(|last| last.index),
        _ => None,
    })?;
    let first_lost = run
        .log(node, run.failed_at)
        .entries_after(found.snapshot_index())
        .take_while(|entry| entry.index <= durable)
        .find(|entry| !has_entry(found, *entry))?;
    let promise = Promise {
        node,
        data: format!("entry {first_lost}"),
        requested_at: run.appended_at(first_lost, node)?,
        reported_at: run.durable_at(first_lost, node, run.failed_at)?,
    };
    let lost = match first_lost.index {
        first if first < durable => format!("entries {first} to {durable}"),
        only => format!("entry {only}"),
    };
    let loss = format!("had lost {lost}, which it had reported as durable");
    Some(Explanation {
        entry: Some(first_lost),
        ..promise.explain_broken(run, "log-", &loss)
    })
}

impl Promise {
    /// `loss` completes the sentence "After a power cut, n1 ...".
    /// `file_prefix`: how the engine's files for such data are named.
    fn explain_broken(&self, run: &History, file_prefix: &str, loss: &str) -> Explanation {
        let Promise { node, data, .. } = self;
        let how_read = match run.event(run.failed_at) {
            TraceEvent::Reopened { .. } => {
                format!("The simulator cuts the power on a copy of n{node}'s disk, and opens it")
            }
            _ => format!("n{node} is read back"),
        };
        let text = format!("{how_read}: {data} is not there.");
        let symptom = Note::new(run.failed_at, Tone::Symptom, text);
        let finding = format!("{}, n{node} {loss}.", occasion(run, *node));
        Explanation::on_disk(finding, self.cause_of_loss(run, file_prefix), symptom)
    }

    fn cause_of_loss(&self, run: &History, file_prefix: &str) -> Cause {
        let node = self.node;
        let Some(write) = self.find_write(run, file_prefix) else {
            let text = format!("{}, and has written nothing.", self.in_words(run));
            return Cause {
                reason: "It had never been written.".to_owned(),
                fix: "",
                notes: vec![Note::new(self.reported_at, Tone::Mistake, text)],
            };
        };
        let (written_at, file) = (write.at, write.file);
        let mut operations = successful_until(run, node, self.reported_at);
        if !operations.any(|(at, op)| at > written_at && syncs(op, file)) {
            return self.unsynced_write(run, written_at, &write.name);
        }
        let text = format!("{}.", self.in_words(run));
        let report = Note::new(self.reported_at, Tone::Promise, text).related_to([written_at]);
        // The bytes were synced. Blame an unsynced name, or else the last file operation that broke
        // a crash-safety rule. Without either, only describe the recovery.
        let cause = unsynced_name(run, node, file, self.reported_at).unwrap_or_else(|| {
            last_misuse(run, node, Some(file))
                .unwrap_or_else(|| Cause::unknown(recovery_notes(run, node)))
                .with_notes(file_notes(run, node, file))
        });
        cause.with_notes([report])
    }

    /// The write that carried the data. The trace has no bytes, so it is known by its file's name.
    fn find_write(&self, run: &History, file_prefix: &str) -> Option<Write> {
        let operations = || {
            successful_until(run, self.node, self.reported_at)
                .filter(|(at, _)| *at >= self.requested_at)
        };
        let name_at_report = |write: &OpRecord| {
            let on_file = operations().filter(|(_, op)| op.file == write.file);
            let renamed_to = on_file.filter_map(|(_, op)| op.to.as_ref()).last();
            short(renamed_to.unwrap_or(&write.path)).into_owned()
        };
        let writes = || operations().filter(|(_, op)| op.kind == OpKind::Write);
        let (at, write) = writes()
            .find(|(_, op)| name_at_report(op).starts_with(file_prefix))
            // Other protocols name their files differently.
            .or_else(|| writes().next())?;
        Some(Write {
            at,
            file: write.file?,
            name: name_at_report(write),
        })
    }

    /// Blames the write to the file `name`, which was not synced before the report.
    pub fn unsynced_write(&self, run: &History, written_at: EventIndex, name: &str) -> Cause {
        let Promise { node, data, .. } = self;
        let writes = format!("n{node} writes {data} to `{name}`: into the cache, not to the disk.");
        let reports = format!("{}. That write was not synced.", self.in_words(run));
        Cause {
            reason: format!("It was only in the cache: `{name}` had not been synced."),
            fix: match run.event(self.reported_at) {
                TraceEvent::Up(_) => {
                    "When it opens, write again what may be in the cache alone, and sync that, \
                     before it is reported as durable."
                }
                _ => "Sync the file before its data is reported as durable.",
            },
            notes: vec![
                Note::new(written_at, Tone::Plain, writes).related_to([self.requested_at]),
                Note::new(self.reported_at, Tone::Mistake, reports).related_to([written_at]),
            ],
        }
    }

    fn in_words(&self, run: &History) -> String {
        let Promise { node, data, .. } = self;
        match run.event(self.reported_at) {
            TraceEvent::Up(_) => format!("n{node} opens again, and counts {data} as durable"),
            _ => format!("n{node} reports {data} as durable"),
        }
    }
}

/// Blames the file's creation or its rename, if no directory sync had followed by `reported_at`.
pub(super) fn unsynced_name(
    run: &History,
    node: NodeId,
    file: FileNumber,
    reported_at: EventIndex,
) -> Option<Cause> {
    let mut unsynced = None;
    for (at, op) in successful_until(run, node, reported_at) {
        match op.kind {
            OpKind::Create | OpKind::Rename if op.file == Some(file) => unsynced = Some((at, op)),
            OpKind::SyncDir | OpKind::SyncAll => unsynced = None,
            _ => {}
        }
    }
    let (named_at, op) = unsynced?;
    let name = short(op.to.as_ref().unwrap_or(&op.path));
    let naming = match op.kind {
        OpKind::Rename => format!("`{}` is renamed to `{name}`", short(&op.path)),
        _ => format!("`{name}` is created"),
    };
    let text = format!("{naming}, and the directory is not synced: a power cut may undo it.");
    Some(Cause {
        reason: format!("The directory had not been synced after `{name}` got its name."),
        fix: "Sync the directory after a file was created or renamed in it.",
        notes: vec![Note::new(named_at, Tone::Mistake, text)],
    })
}

/// The node's file operations that had succeeded when the event `until` happened.
fn successful_until<'a>(
    run: &History<'a>,
    node: NodeId,
    until: EventIndex,
) -> impl Iterator<Item = (EventIndex, &'a OpRecord)> {
    // File operations are recorded after the other events of the same instant, so compare times.
    run.operations(node, 0..run.failed_at)
        .take_while(move |(at, _)| run.time_us(*at) <= run.time_us(until))
        .filter(|(_, op)| op.outcome == OpOutcome::Ok)
}
