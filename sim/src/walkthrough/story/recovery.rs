//! Explains a failed run in which a node recovered with the wrong contents: data is missing
//! (`loss.rs`), an entry has changed, or a dropped entry is back.

use afterimage_engine::{Event, NodeId};

use super::background::{deletion_notes, occasion, recovery_notes};
use super::explanation::{Cause, Explanation};
use super::history::{EventIndex, History, appended, power_cut};
use super::loss::{explain_loss, unsynced_name};
use super::misuse::last_misuse;
use super::note::{Note, Tone};
use crate::disk::OpKind;
use crate::model::Finding;
use crate::trace::names::{EntryName, short};
use crate::trace::{Contents, TraceEvent};
use crate::verdict::Invariant;
use crate::walkthrough::fate::Fate;

/// `found` is what was read back from the node's disk.
pub(super) fn explain_contents(
    run: &History,
    node: NodeId,
    found: &Contents,
    violation: &Finding,
) -> Option<Explanation> {
    match violation.rule.invariant() {
        Invariant::NoResurrection => {
            let how_changed = "Only a part of them had reached the disk";
            let entry = violation.about.entry?;
            Some(explain_entry(run, node, entry, how_changed))
        }
        // A sector was damaged, and the node did not report that.
        Invariant::CorruptionReported => {
            let how_changed = "They had changed on the disk";
            let mut explanation = match explain_loss(run, node, found) {
                Some(loss) => loss,
                None => explain_entry(run, node, violation.about.entry?, how_changed),
            };
            if explanation.reason.is_empty() && has_cut_a_tail(run, node) {
                explanation.reason = "A sector of the disk had gone bad, and the open took that \
                                      for an unfinished write."
                    .to_owned();
                explanation.fix =
                    "What was synced can't be an unfinished write: where it is missing, say so.";
                let open = recovery_notes(run, node).into_iter();
                explanation.notes.extend(open.map(|note| Note {
                    tone: Tone::Mistake,
                    ..note
                }));
            }
            Some(explanation)
        }
        _ => explain_loss(run, node, found),
    }
}

/// Whether the last recovery reported a torn record.
fn has_cut_a_tail(run: &History, node: NodeId) -> bool {
    let recovered = run.latest(node, run.failed_at, |event| match event {
        TraceEvent::Engine(Event::Recovered(report)) => Some(report),
        _ => None,
    });
    recovered.is_some_and(|(_, report)| report.torn_tail.is_some())
}

/// The checker objects to `entry`. If the log should have that entry, its bytes have changed.
/// Otherwise it is back after it was dropped.
fn explain_entry(run: &History, node: NodeId, entry: EntryName, how_changed: &str) -> Explanation {
    let occasion = occasion(run, node); // For example, "After a power cut".
    let (finding, cause, symptom);
    if run.log(node, run.failed_at).has(entry) {
        finding =
            format!("{occasion}, entry {entry} of n{node} had other bytes than were written.");
        symptom = format!("n{node} has {entry} with other bytes than were written.");
        cause = Cause {
            reason: format!("{how_changed}, and no checksum was looked at."),
            fix: "Check the checksum of every record that is read.",
            notes: recovery_notes(run, node),
        };
    } else {
        finding = format!("{occasion}, n{node} had entry {entry} again, which it had dropped.");
        symptom = format!("n{node} has {entry} again.");
        cause = cause_of_return(run, node, entry);
    }
    let symptom = Note::new(run.failed_at, Tone::Symptom, symptom);
    Explanation {
        entry: Some(entry),
        ..Explanation::on_disk(finding, cause, symptom)
    }
}

/// The engine drops entries by renaming a new segment into place, which hides them. So an entry
/// returns if that rename is lost, or if the new segment is deleted before the old one.
fn cause_of_return(run: &History, node: NodeId, entry: EntryName) -> Cause {
    let dropped = drop_note(run, node, entry);
    let dropped_at = dropped.as_ref().map_or(0, |note| note.at);
    let direct = lost_rename(run, node, dropped_at).or_else(|| lost_deletion(run, node));
    let cause = direct.unwrap_or_else(|| {
        last_misuse(run, node, None)
            .unwrap_or_else(|| Cause::unknown(recovery_notes(run, node)))
            .with_notes(deletion_notes(run, node, dropped_at))
    });
    cause.with_notes(dropped)
}

/// How the entry left the node's log.
fn drop_note(run: &History, node: NodeId, entry: EntryName) -> Option<Note> {
    let replaces = |new: EntryName| new.index == entry.index && new != entry;
    let (at, how) = run.latest(node, run.failed_at, |event| match event {
        TraceEvent::Engine(Event::Truncated { from }) if *from <= entry.index => {
            Some("reports that this is durable")
        }
        TraceEvent::Engine(Event::SnapshotInstalled { kept_suffix, .. }) if !kept_suffix => {
            Some("reports that the leader's snapshot has replaced its log")
        }
        TraceEvent::Engine(Event::TruncateRequested { from }) if *from <= entry.index => {
            Some("has another log from here on")
        }
        _ if appended(event).any(replaces) => Some("has another log from here on"),
        _ => None,
    })?;
    let text = format!("n{node} drops {entry}, and {how}.");
    Some(Note::new(at, Tone::Promise, text))
}

/// The last rename before the drop was not followed by a directory sync.
fn lost_rename(run: &History, node: NodeId, dropped_at: EventIndex) -> Option<Cause> {
    let mut earlier = run.operations(node, 0..dropped_at);
    let (_, rename) = earlier.rfind(|(_, op)| op.kind == OpKind::Rename)?;
    let name = short(rename.to.as_deref()?);
    Some(Cause {
        reason: format!(
            "`{name}` takes the place of what was dropped, and the directory was not synced after \
             it got its name."
        ),
        ..unsynced_name(run, node, rename.file?, dropped_at)?
    })
}

/// The last power cut undid the deletion of a segment.
fn lost_deletion(run: &History, node: NodeId) -> Option<Cause> {
    let (_, cut) = run.latest(node, run.failed_at, power_cut)?;
    let mut fates = cut.fates.iter().filter_map(|line| Fate::parse(line));
    let Fate { file, .. } =
        fates.find(|fate| !fate.kept && fate.what == "unlink" && fate.file.starts_with("log-"))?;
    Some(Cause {
        reason: format!(
            "The power cut had undone the deletion of `{file}`, and what hid it was gone."
        ),
        fix: "Delete a segment that hides older ones only when their deletion is synced, and what \
              follows it, too.",
        notes: deletion_notes(run, node, 0),
    })
}
