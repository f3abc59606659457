//! Explains a failed run in which a node refuses one of its own files as corrupt. It looks for the
//! cause among that file's writes, syncs and renames.

use afterimage_engine::{Event, NodeId};

use super::background::{WRITES_MAX, file_notes, occasion};
use super::explanation::{Cause, Explanation};
use super::history::{EventIndex, Events, FileNumber, History, appended, syncs};
use super::loss::Promise;
use super::misuse::last_misuse;
use super::note::{Note, Tone};
use super::rules::Rule;
use crate::disk::OpKind;
use crate::trace::names::{short, short_all};
use crate::trace::{Blamed, Complaint, TraceEvent};

/// The node failed to open, or stopped, with this error. `None` if the error names no file.
pub(super) fn explain_refusal(
    run: &History,
    node: NodeId,
    error: &Complaint,
) -> Option<Explanation> {
    let Blamed { path, problem } = error.blamed.as_ref()?;
    let (name, problem) = (short(path), short_all(problem));
    let mut cause = find_cause(run, node, path);
    if cause.reason.is_empty() {
        cause.reason = format!("It says \"{problem}\", and no damage to its disk explains that.");
    }
    let who = match run.event(run.failed_at) {
        TraceEvent::Reopened { .. } => {
            format!("The simulator cuts the power on a copy of n{node}'s disk, and opens it. It")
        }
        _ => format!("n{node}"),
    };
    let text = format!("{who} refuses the file `{name}`: \"{problem}\".");
    let symptom = Note::new(run.failed_at, Tone::Symptom, text);
    let is_directory = run
        .operations(node, 0..run.failed_at)
        .any(|(_, op)| matches!(op.kind, OpKind::SyncDir | OpKind::CreateDir) && op.path == *path);
    let occasion = occasion(run, node); // For example, "After a power cut".
    let finding = match run.event(run.failed_at) {
        TraceEvent::Died { .. } => format!("n{node} found its own file `{name}` corrupt."),
        _ if is_directory => format!("{occasion}, n{node} would not open again: {problem}."),
        _ => format!("{occasion}, n{node} would not open again: `{name}` is corrupt."),
    };
    Some(Explanation::on_disk(finding, cause, symptom))
}

/// Tries three specific mistakes with the file, then the node's last operation that broke any rule
/// for files (`last_misuse`). If none is found, the cause may have an empty `reason`.
fn find_cause(run: &History, node: NodeId, path: &str) -> Cause {
    let number = run
        .operations(node, 0..run.failed_at)
        .rev()
        .filter(|(_, op)| op.path == path || op.to.as_deref() == Some(path))
        .find_map(|(_, op)| op.file);
    if let Some(number) = number {
        let file = CorruptFile {
            run,
            node,
            path,
            number,
        };
        return file
            .early_commit_hint()
            .or_else(|| file.early_rename())
            .or_else(|| file.early_promise())
            .unwrap_or_else(|| file.other_cause());
    }
    if let Some(cause) = last_misuse(run, node, None) {
        return cause;
    }
    // The simulator repeats each recovery on a copy of the disk. A segment that was created only
    // on that copy has no operations in the trace.
    let mut cause = Cause::default();
    if matches!(run.event(run.failed_at), TraceEvent::Reopened { .. }) && path.contains("log-") {
        cause.reason = "The open before had made that file, and the power was cut again.".into();
    }
    cause
}

struct CorruptFile<'a> {
    run: &'a History<'a>,
    node: NodeId,
    path: &'a str,
    number: FileNumber,
}

impl CorruptFile<'_> {
    /// The file is the commit hint, and names entries that were not durable when it was written.
    fn early_commit_hint(&self) -> Option<Cause> {
        let CorruptFile { run, node, .. } = *self;
        if short(self.path) != "commit" {
            return None;
        }
        let written_at = run
            .operations(node, 0..run.failed_at)
            .last_that(|op| op.kind == OpKind::Write && op.path == self.path)?;
        let (_, committed) = run.latest(node, written_at, |event| match event {
            TraceEvent::Engine(Event::Committed { index, .. }) => Some(*index),
            _ => None,
        })?;
        let (_, durable) = run.latest(node, written_at, |event| match event {
            TraceEvent::Engine(Event::Durable { index }) => Some(*index),
            TraceEvent::Up(contents) => Some(contents.last_index),
            _ => None,
        })?;
        let text = format!(
            "n{node} notes that its log is committed up to entry {committed}. Its disk has it up \
             to {durable}."
        );
        (committed > durable).then(|| Cause {
            reason: "It had noted entries as committed that were not on its disk yet.".to_owned(),
            fix: "Note only what is committed and durable in the node's own log.",
            notes: vec![Note::new(written_at, Tone::Mistake, text)],
        })
    }

    /// The file was renamed into place before it was synced.
    fn early_rename(&self) -> Option<Cause> {
        let CorruptFile { run, node, .. } = *self;
        let renamed_at = run
            .operations(node, 0..run.failed_at)
            .last_that(|op| op.file == Some(self.number) && op.to.as_deref() == Some(self.path))?;
        let mut unsynced = self.unsynced_writes(renamed_at);
        unsynced.truncate(WRITES_MAX);
        let written_at = *unsynced.first()?;
        let name = short(self.path);
        let text =
            format!("n{node} writes `{name}` under another name. The bytes are in the cache only.");
        let mut notes = vec![Note::new(written_at, Tone::Plain, text).related_to(unsynced)];
        let text = format!(
            "n{node} gives the file its final name, `{name}`, and has not synced it. The name can \
             now reach the disk before the bytes do."
        );
        notes.push(Note::new(renamed_at, Tone::Mistake, text).related_to([written_at]));
        let directory_sync = run
            .operations(node, renamed_at..run.failed_at)
            .take_while(|(_, op)| !syncs(op, self.number))
            .find(|(_, op)| op.kind == OpKind::SyncDir);
        if let Some((at, _)) = directory_sync {
            let text = "The directory is synced: the name is durable, the bytes are not.";
            notes.push(Note::new(at, Tone::Plain, text).related_to([renamed_at]));
        }
        let later = run.events_of(node, renamed_at..run.failed_at);
        let mut saves = later.pick(|event| match event {
            TraceEvent::Engine(Event::SnapshotSaved { meta }) => Some(meta.last_index),
            _ => None,
        });
        if let Some((at, last)) = saves.next() {
            let text = format!("n{node} counts the snapshot up to {last} as saved.");
            notes.push(Note::new(at, Tone::Promise, text));
        }
        Some(Cause {
            reason: Rule::NamedLast.reason().to_owned(),
            fix: "Sync the file, then rename it, then sync the directory.",
            notes,
        })
    }

    /// Entries in the file were reported as durable, although no sync followed their write.
    fn early_promise(&self) -> Option<Cause> {
        let CorruptFile { run, node, .. } = *self;
        let unsynced = self.unsynced_writes(run.failed_at);
        let written_at = *unsynced.first()?;
        let (requested_at, entry) = run.latest(node, written_at, |event| appended(event).next())?;
        let reported_at = run.durable_at(entry, node, run.failed_at);
        let promise = Promise {
            node,
            data: entry.to_string(),
            requested_at,
            reported_at: reported_at.filter(|at| *at > written_at)?,
        };
        let name = short(self.path);
        let mut cause = promise.unsynced_write(run, written_at, &name);
        cause.reason =
            "Entries had been reported as durable while they were only in the cache.".into();
        if let [_, .., last_at] = unsynced[..] {
            let count = unsynced.len();
            let text =
                format!("The last of {count} such writes to `{name}`. No sync has followed them.");
            let writes = unsynced.into_iter().rev().take(WRITES_MAX);
            let note = Note::new(last_at, Tone::Plain, text).related_to(writes);
            cause.notes.push(note);
        }
        Some(cause)
    }

    /// The node broke another rule for a log's files, or it mistakes a torn tail for damage.
    fn other_cause(&self) -> Cause {
        let CorruptFile { run, node, .. } = *self;
        let cause = match last_misuse(run, node, Some(self.number)) {
            Some(cause) => cause,
            None if self.unsynced_writes(run.failed_at).is_empty() => Cause::default(),
            None => Cause {
                fix: "An incomplete record at the end, which no sync has covered, is no damage: \
                      cut it off, and open.",
                ..Cause::default()
            },
        };
        cause.with_notes(file_notes(run, node, self.number))
    }

    /// The writes to the file that were not yet synced at the event `before`.
    fn unsynced_writes(&self, before: EventIndex) -> Vec<EventIndex> {
        let since = |start| self.run.operations(self.node, start..before);
        let synced_at = since(0).last_that(|op| syncs(op, self.number));
        since(synced_at.unwrap_or(0))
            .filter(|(_, op)| op.kind == OpKind::Write && op.file == Some(self.number))
            .map(|(at, _)| at)
            .collect()
    }
}
