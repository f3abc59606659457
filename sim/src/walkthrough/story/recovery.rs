//! Explains a failed run in which a node's recovery (an *open* of its store) lost data, brought a
//! dropped entry back, or refused a file. `say` and `tell_..` add events to the failure's story.
//! `self.end` is the event that broke the rule, and `self.fix` the advice. See also `mod.rs`.

use afterimage_engine::{Event, NodeId};

use super::{FindingAndReason, Teller, Tone};
use crate::disk::OpKind;
use crate::trace::names::{short, short_all};
use crate::trace::{Blamed, Complaint, Contents, TraceEvent};
use crate::verdict::{Invariant, Violation};
use crate::walkthrough::fate::Fate;

/// The story shows at most this many decisions of an open, and at most this many deletions.
const DECISIONS_MAX: usize = 3;

impl Teller<'_> {
    /// Explains why the node's store opened with the wrong contents.
    pub(super) fn explain_contents(
        &mut self,
        node: NodeId,
        contents: &Contents,
        violation: &Violation,
    ) -> Option<FindingAndReason> {
        let found = match violation.invariant {
            Invariant::NoResurrection => None,
            _ => self.explain_loss(node, contents),
        };
        let is_about_bytes = [Invariant::NoResurrection, Invariant::CorruptionReported]
            .contains(&violation.invariant);
        let (finding, reason) = match found {
            Some(found) => found,
            None if is_about_bytes => self.explain_entry_that_came_back(node, violation)?,
            None => return None,
        };
        let is_rot = violation.invariant == Invariant::CorruptionReported;
        if is_rot && reason.is_empty() && self.has_cut_a_tail(node) {
            self.fix = "What was synced can't be an unfinished write: where it is missing, say so.";
            let reason = "A sector of the disk had gone bad, and the open took that for an unfinished write.";
            return Some((finding, reason.to_owned()));
        }
        Some((finding, reason))
    }

    /// Whether the last open reported a torn record.
    fn has_cut_a_tail(&self, node: NodeId) -> bool {
        let recovered = self.history.latest(node, self.end, |what| match what {
            TraceEvent::Engine(Event::Recovered(report)) => Some(report),
            _ => None,
        });
        recovered.is_some_and(|(_, report)| report.torn_tail.is_some())
    }

    /// Explains a recovered entry that the node had dropped, or had written with other bytes.
    fn explain_entry_that_came_back(
        &mut self,
        node: NodeId,
        violation: &Violation,
    ) -> Option<FindingAndReason> {
        // Several entries may have come back. Explain the one that the checker reported.
        let entry = violation.about.entry?;
        let had = self.history.log(node, self.end);
        self.on_disk = true;
        self.entry = Some(entry);
        let after = self.after_what(node);
        if had.entries.get(&entry.index) == Some(&entry.term) {
            self.tell_decisions(node);
            self.fix = "Check the checksum of every record that is read.";
            let text = format!("n{node} has {entry} with other bytes than were written.");
            self.say(self.end, Tone::End, text, []);
            let reason = match violation.invariant {
                Invariant::CorruptionReported => "They had changed on the disk",
                _ => "Only a part of them had reached the disk",
            };
            return Some((
                format!("{after}, entry {entry} of n{node} had other bytes than were written."),
                format!("{reason}, and no checksum was looked at."),
            ));
        }
        let dropped = (self.history.events_of(node, 0..self.end)).rfind(|(_, what)| match what {
            TraceEvent::Engine(Event::TruncateRequested { from } | Event::Truncated { from }) => {
                *from <= entry.index
            }
            TraceEvent::Engine(Event::Appended { entries }) => entries
                .iter()
                .any(|new| new.index == entry.index && new.term != entry.term),
            TraceEvent::Engine(Event::SnapshotInstalled { kept_suffix, .. }) => !kept_suffix,
            _ => false,
        });
        let mut reason = String::new();
        if let Some((dropped, what)) = dropped {
            let how = match what {
                TraceEvent::Engine(Event::Truncated { .. }) => "reports that this is durable",
                TraceEvent::Engine(Event::SnapshotInstalled { .. }) => {
                    "reports that the leader's snapshot has replaced its log"
                }
                _ => "has another log from here on",
            };
            let text = format!("n{node} drops {entry}, and {how}.");
            self.say(dropped, Tone::Promise, text, []);
            if let Some(name) = self.tell_last_unsynced_name(node, dropped) {
                reason = format!(
                    "`{name}` takes the place of what was dropped, and the directory was not \
                     synced after it got its name."
                );
            }
        }
        if reason.is_empty()
            && let Some(file) = self.undone_deletion(node)
        {
            self.tell_deletions(node, 0);
            self.fix = "Delete a segment that hides older ones only when their deletion is synced, \
                        and what follows it, too.";
            reason = format!(
                "The power cut had undone the deletion of `{file}`, and what hid it was gone."
            );
        }
        if reason.is_empty() {
            self.tell_deletions(node, dropped.map_or(0, |(at, _)| at));
            reason = self.tell_breach(node, None).unwrap_or_default();
        }
        if reason.is_empty() {
            self.tell_decisions(node);
        }
        let text = format!("n{node} has {entry} again.");
        self.say(self.end, Tone::End, text, []);
        Some((
            format!("{after}, n{node} had entry {entry} again, which it had dropped."),
            reason,
        ))
    }

    fn is_directory(&self, node: NodeId, path: &str) -> bool {
        let kinds = [OpKind::SyncDir, OpKind::CreateDir];
        (self.history.operations(node, 0..self.end))
            .any(|(_, op)| kinds.contains(&op.kind) && op.path == path)
    }

    /// A segment whose deletion was undone by the last power cut.
    fn undone_deletion(&self, node: NodeId) -> Option<String> {
        let (_, cut) = self.history.latest(node, self.end, |what| match what {
            TraceEvent::PowerCut(report) => Some(report),
            _ => None,
        })?;
        let mut fates = cut.fates.iter().filter_map(|line| Fate::parse(line));
        let lost =
            |fate: &Fate| !fate.kept && fate.what == "unlink" && fate.file.starts_with("log-");
        Some(fates.find(lost)?.file)
    }

    /// Adds the latest deletions of segments. Deleting one may expose an older one that it
    /// replaced.
    fn tell_deletions(&mut self, node: NodeId, since: usize) {
        let deleted: Vec<(usize, String)> = (self.history.operations(node, since..self.end))
            .filter(|(_, op)| op.kind == OpKind::Unlink && op.path.contains("log-"))
            .map(|(at, op)| (at, format!("n{node} deletes `{}`.", short(&op.path))))
            .collect();
        for (at, text) in deleted.into_iter().rev().take(DECISIONS_MAX) {
            self.say(at, Tone::Plain, text, []);
        }
    }

    /// Explains why a node fails to open, or stops, with an error about a file.
    pub(super) fn explain_refused_file(
        &mut self,
        node: NodeId,
        complaint: &Complaint,
    ) -> Option<FindingAndReason> {
        let Blamed { path, problem } = complaint.blamed.as_ref()?;
        let name = short(path);
        let problem = short_all(problem);
        let reason = (self.explain_early_commit_hint(node, path))
            .unwrap_or_else(|| self.explain_corrupt_file(node, path));
        let refuses = match self.what(self.end) {
            TraceEvent::Reopened { .. } => format!(
                "The simulator cuts the power on a copy of n{node}'s disk, and opens it. It refuses the file"
            ),
            _ => format!("n{node} refuses the file"),
        };
        let text = format!("{refuses} `{name}`: \"{problem}\".");
        self.say(self.end, Tone::End, text, []);
        let finding = if let TraceEvent::Died { .. } = self.what(self.end) {
            format!("n{node} found its own file `{name}` corrupt.")
        } else {
            let after = self.after_what(node);
            let why = if self.is_directory(node, path) {
                problem.clone()
            } else {
                format!("`{name}` is corrupt")
            };
            format!("{after}, n{node} would not open again: {why}.")
        };
        let reason = if reason.is_empty() {
            format!("It says \"{problem}\", and no damage to its disk explains that.")
        } else {
            reason
        };
        Some((finding, reason))
    }

    /// Explains a refused commit hint (the file `commit`) that names entries not yet durable.
    fn explain_early_commit_hint(&mut self, node: NodeId, path: &str) -> Option<String> {
        if short(path) != "commit" {
            return None;
        }
        let (noted, _) = (self.history.operations(node, 0..self.end))
            .rfind(|(_, op)| op.kind == OpKind::Write && op.path == path)?;
        let (_, committed) = self.history.latest(node, noted, |what| match what {
            TraceEvent::Engine(Event::Committed { index, .. }) => Some(*index),
            _ => None,
        })?;
        let (_, durable) = self.history.latest(node, noted, |what| match what {
            TraceEvent::Engine(Event::Durable { index }) => Some(*index),
            TraceEvent::Up(contents) => Some(contents.last_index),
            _ => None,
        })?;
        if committed <= durable {
            return None;
        }
        let text = format!(
            "n{node} notes that its log is committed up to entry {committed}. Its disk has it up to \
             {durable}."
        );
        self.say(noted, Tone::Wrong, text, []);
        self.fix = "Note only what is committed and durable in the node's own log.";
        Some("It had noted entries as committed that were not on its disk yet.".to_owned())
    }

    /// Adds the first decisions of the node's latest recovery to the story.
    pub(super) fn tell_decisions(&mut self, node: NodeId) {
        let boot = (self.history.events_of(node, 0..self.end))
            .rfind(|(_, what)| matches!(what, TraceEvent::Boot { .. }));
        let decided: Vec<(usize, String)> = self
            .history
            .events_of(node, boot.map_or(0, |(at, _)| at)..self.end)
            .filter_map(|(at, what)| match what {
                TraceEvent::Engine(Event::Decided { what }) => Some((at, short_all(what))),
                _ => None,
            })
            // These follow from the other decisions.
            .filter(|(_, what)| !what.ends_with("written again") && !what.ends_with("a new store"))
            .collect();
        for (at, what) in decided.into_iter().take(DECISIONS_MAX) {
            let text = format!("n{node} opens, and decides: {what}.");
            self.say(at, Tone::Plain, text, []);
        }
    }
}
