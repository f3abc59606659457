//! Explains a failed run in which a node finds a file corrupt, from that file's writes, syncs and
//! renames. `file` is its number, which a rename does not change. `say` adds an event (an index) to
//! the story, and `self.end` is the event that broke the rule. See also `mod.rs`.

use afterimage_engine::{Event, NodeId};

use super::history::syncs;
use super::loss::Promise;
use super::{Teller, Tone};
use crate::disk::{OpKind, OpRecord};
use crate::trace::TraceEvent;
use crate::trace::names::{EntryName, short};

/// At most this many steps in the history of a file are told.
const FILE_STEPS_MAX: usize = 6;
/// A line of the story points to at most this many related writes.
const WRITES_MAX: usize = 8;

impl Teller<'_> {
    /// Returns the cause of the corruption, or an empty string if the operations don't show one.
    /// Tries in turn: the file was renamed before its sync; its entries were acknowledged before
    /// their sync; the node committed a *breach* of another rule for log files (`tell_breach`).
    pub(super) fn explain_corrupt_file(&mut self, node: NodeId, path: &str) -> String {
        self.on_disk = true;
        let renames_to_path = |op: &OpRecord| op.to.as_deref() == Some(path);
        let operations = || self.history.operations(node, 0..self.end);
        let found = operations()
            .rfind(|(_, op)| op.file.is_some() && (renames_to_path(op) || op.path == path));
        let Some(file) = found.and_then(|(_, op)| op.file) else {
            // The simulator repeats each recovery on a copy of the disk. A segment that was created
            // only on that copy has no operations here.
            let is_second_open = matches!(self.what(self.end), TraceEvent::Reopened { .. });
            return match self.tell_breach(node, None) {
                Some(reason) => reason,
                None if is_second_open && path.contains("log-") => {
                    "The open before had made that file, and the power was cut again.".to_owned()
                }
                None => String::new(),
            };
        };
        let renamed = operations().rfind(|(_, op)| op.file == Some(file) && renames_to_path(op));
        if let Some((renamed, _)) = renamed {
            let unsynced = self.unsynced_writes(node, file, renamed);
            if let Some(first) = unsynced.first().copied() {
                return self.explain_early_rename(node, (file, path), (first, renamed), unsynced);
            }
        }
        let unsynced = self.unsynced_writes(node, file, self.end);
        if let Some(reason) = self.explain_early_promise(node, path, &unsynced) {
            return reason;
        }
        let reason = self.tell_breach(node, Some(file));
        if reason.is_none() && !unsynced.is_empty() {
            self.fix = "An incomplete record at the end, which no sync has covered, is no damage: \
                        cut it off, and open.";
        }
        self.tell_file_history(node, file);
        reason.unwrap_or_default()
    }

    /// The events that wrote to the file and were not yet synced at the event `before`.
    fn unsynced_writes(&self, node: NodeId, file: u64, before: usize) -> Vec<usize> {
        let mut unsynced = Vec::new();
        for (at, op) in self.history.operations(node, 0..before) {
            if syncs(op, file) {
                unsynced.clear();
            } else if op.kind == OpKind::Write && op.file == Some(file) {
                unsynced.push(at);
            }
        }
        unsynced
    }

    /// The file was renamed into place before it was synced. `first`: its first unsynced write.
    fn explain_early_rename(
        &mut self,
        node: NodeId,
        (file, path): (u64, &str),
        (first, renamed): (usize, usize),
        unsynced: Vec<usize>,
    ) -> String {
        let name = short(path);
        let text =
            format!("n{node} writes `{name}` under another name. The bytes are in the cache only.");
        self.say(
            first,
            Tone::Plain,
            text,
            unsynced.iter().copied().take(WRITES_MAX),
        );
        let text = format!(
            "n{node} gives the file its final name, `{name}`, and has not synced it. The name can now \
             reach the disk before the bytes do."
        );
        self.say(renamed, Tone::Wrong, text, [first]);
        let synced = (self.history.operations(node, renamed..self.end))
            .take_while(|(_, op)| !syncs(op, file))
            .find(|(_, op)| op.kind == OpKind::SyncDir);
        if let Some((synced, _)) = synced {
            let text =
                "The directory is synced: the name is durable, the bytes are not.".to_owned();
            self.say(synced, Tone::Plain, text, [renamed]);
        }
        let saved =
            (self.history.events_of(node, renamed..self.end)).find_map(|(at, what)| match what {
                TraceEvent::Engine(Event::SnapshotSaved { meta }) => Some((at, meta.last_index)),
                _ => None,
            });
        if let Some((saved, last)) = saved {
            let text = format!("n{node} counts the snapshot up to {last} as saved.");
            self.say(saved, Tone::Promise, text, []);
        }
        self.fix = "Sync the file, then rename it, then sync the directory.";
        "The file had been given its name before its bytes were synced.".to_owned()
    }

    /// Entries were reported as durable, although no sync followed their write.
    fn explain_early_promise(
        &mut self,
        node: NodeId,
        path: &str,
        unsynced: &[usize],
    ) -> Option<String> {
        let first = *unsynced.first()?;
        let (asked, entry) = self.history.latest(node, first, |what| match what {
            TraceEvent::Engine(Event::Appended { entries }) => Some(entries.first()?),
            _ => None,
        })?;
        let entry = EntryName::from(entry);
        let said = self
            .history
            .durable_at(entry, node, self.end)
            .filter(|said| *said > first)?;
        let name = short(path);
        let what = entry.to_string();
        self.tell_unsynced_write(node, &Promise { asked, said, what }, first, &name);
        if let [_, .., last] = unsynced {
            let text = format!(
                "The last of {} such writes to `{name}`. No sync has followed them.",
                unsynced.len()
            );
            self.say(
                *last,
                Tone::Plain,
                text,
                unsynced.iter().rev().copied().take(WRITES_MAX),
            );
        }
        Some("Entries had been reported as durable while they were only in the cache.".to_owned())
    }

    /// Tells the last steps in the history of a file: its writes, syncs and names.
    pub(super) fn tell_file_history(&mut self, node: NodeId, file: u64) {
        let mut steps: Vec<(usize, String, Vec<usize>)> = Vec::new();
        let mut writes: Vec<usize> = Vec::new();
        let mut bytes = 0;
        for (at, op) in self.history.operations(node, 0..self.end) {
            let name = short(&op.path);
            if op.kind == OpKind::Write && op.file == Some(file) {
                writes.push(at);
                bytes += op.len;
            } else if syncs(op, file) && !writes.is_empty() {
                let text =
                    format!("n{node} has written {bytes} bytes to `{name}`, and syncs them.");
                steps.push((at, text, std::mem::take(&mut writes)));
                bytes = 0;
            } else if op.file == Some(file) && op.kind == OpKind::Rename {
                let to = op.to.as_deref().map(short).unwrap_or_default();
                steps.push((at, format!("n{node} names `{name}` `{to}`."), Vec::new()));
            } else if op.file == Some(file) && op.kind == OpKind::Unlink {
                steps.push((at, format!("n{node} deletes `{name}`."), Vec::new()));
            }
        }
        if let Some(last) = writes.last().copied() {
            let text =
                format!("n{node} writes {bytes} bytes to the file. They are in the cache only.");
            steps.push((last, text, writes));
        }
        let skipped = steps.len().saturating_sub(FILE_STEPS_MAX);
        for (at, text, also) in steps.into_iter().skip(skipped) {
            self.say(
                at,
                Tone::Plain,
                text,
                also.into_iter().rev().take(WRITES_MAX),
            );
        }
    }
}
