//! Replays a node's file operations from a trace, and finds those that break a crash-safety rule of
//! `rules.rs`. The explanation of a data loss blames the last one if it has no more direct cause.
//!
//! The engine writes a new file under a temporary name, then gives it its *final* name.
//! A log segment has a *base* (its first index) and a *generation* (higher is newer). It *hides*
//! the entries of older segments from its base on: that is how the engine truncates its log.

use std::collections::BTreeMap;

use afterimage_engine::{Event, Index, NodeId};

use super::explanation::Cause;
use super::history::{EventIndex, FileNumber, History};
use super::log::Log;
use super::note::{Note, Tone};
use super::rules::Rule;
use crate::disk::{CrashPoint, FaultKind, OpKind, OpOutcome, OpRecord};
use crate::engine::copies::SECTOR;
use crate::trace::TraceEvent;
use crate::trace::names::short;

/// Blames the node's last operation that broke a rule: one on the `preferred` file, else any.
pub(super) fn last_misuse(
    run: &History,
    node: NodeId,
    preferred: Option<FileNumber>,
) -> Option<Cause> {
    // Another protocol may overwrite or delete its files in ways that are safe for it.
    if run.is_foreign {
        return None;
    }
    let mut files = Files::default();
    let (mut on_preferred, mut on_other) = (None, None);
    for (at, event) in run.events_of(node, 0..run.failed_at) {
        let TraceEvent::Disk(op) = event else {
            files.follow_event(event);
            continue;
        };
        if let Some((rule, action)) = files.broken_by(op) {
            let failed_write = files.file_of(op).and_then(|file| file.failed_write);
            let hole_at = failed_write
                .filter(|_| rule == Rule::NoHole)
                .map(|write| write.at);
            let mistake = Note::new(at, Tone::Mistake, format!("n{node} {action}."));
            let mut notes = vec![mistake.related_to(hole_at)];
            let text = format!("A write of n{node} fails.");
            notes.extend(hole_at.map(|at| Note::new(at, Tone::Fault, text)));
            let (reason, fix) = (rule.reason().to_owned(), rule.fix());
            let cause = Some(Cause { reason, fix, notes });
            if preferred.is_some() && op.file == preferred {
                on_preferred = cause;
            } else {
                on_other = cause;
            }
        }
        files.follow_operation(at, op);
    }
    on_preferred.or(on_other)
}

/// The files of a node, updated with each of its events.
#[derive(Default)]
struct Files {
    by_number: BTreeMap<FileNumber, File>,
    by_path: BTreeMap<String, FileNumber>,
    log: Log,
    /// Entries from this index on are being replaced or dropped.
    replacing_from: Option<Index>,
    /// The newest generation of segments in a log that a leader's snapshot replaced.
    discarded_generation: Option<u64>,
    /// The node is in recovery. Its deletions are checked against `unsynced_name`, not `log`.
    is_opening: bool,
    /// The last file that got its final name, as long as the directory is not synced.
    unsynced_name: Option<String>,
}

#[derive(Default)]
struct File {
    /// Whether the file's creation is in the trace.
    is_new: bool,
    /// It had a final name. A file that never had one may hold zeros, which may be overwritten.
    had_final_name: bool,
    /// The end of the written bytes. `synced` is the end of the part that was synced, or that an
    /// earlier process left.
    written: u64,
    synced: u64,
    failed_write: Option<FailedWrite>,
    has_failed_sync: bool,
    is_deleted: bool,
    /// The offset at which an open found a bad record.
    torn: Option<u64>,
}

#[derive(Clone, Copy)]
struct FailedWrite {
    at: EventIndex,
    offset: u64,
}

impl Files {
    fn file_of(&self, op: &OpRecord) -> Option<&File> {
        self.by_number.get(&op.file?)
    }

    fn follow_event(&mut self, event: &TraceEvent) {
        match event {
            TraceEvent::Boot { .. } => {
                self.is_opening = true;
                self.replacing_from = None;
                for file in self.by_number.values_mut() {
                    (file.failed_write, file.torn, file.is_deleted) = (None, None, false);
                    // An open may rely on these bytes, synced or not, so they must not be changed.
                    file.synced = file.written;
                }
            }
            TraceEvent::PowerCut(_) => {
                self.unsynced_name = None;
                for file in self.by_number.values_mut() {
                    file.has_failed_sync = false;
                    file.written = file.synced;
                }
            }
            TraceEvent::Up(contents) => {
                self.is_opening = false;
                // An open finishes an install that was begun.
                if contents.entries.is_empty() {
                    self.discard_segments();
                }
            }
            TraceEvent::Engine(Event::Recovered(report)) => {
                if let Some((path, offset)) = &report.torn_tail
                    && let path = path.to_string_lossy()
                    && let Some(&file) = self.by_path.get(path.trim_start_matches('/'))
                {
                    self.by_number.entry(file).or_default().torn = Some(*offset);
                }
            }
            TraceEvent::Engine(Event::Appended { entries }) => {
                let first = entries.first().map(|entry| entry.index);
                // An append that begins inside the log replaces the entries from there on.
                if first <= self.log.entries.last_key_value().map(|(last, _)| *last) {
                    self.replacing_from = first;
                }
            }
            TraceEvent::Engine(Event::TruncateRequested { from }) => {
                self.replacing_from = Some(*from);
            }
            TraceEvent::Engine(Event::Truncated { .. }) => self.replacing_from = None,
            TraceEvent::Engine(Event::SnapshotInstalled { kept_suffix, .. }) => {
                self.replacing_from = None;
                if !kept_suffix {
                    self.discard_segments();
                }
            }
            _ => {}
        }
        self.log.follow(event);
    }

    /// Notes that no segment is needed any more, because the log is empty.
    fn discard_segments(&mut self) {
        self.discarded_generation = self.segments().map(|(_, generation)| generation).max();
    }

    /// The base and the generation of each segment file.
    fn segments(&self) -> impl Iterator<Item = (Index, u64)> {
        let paths = self.by_path.keys();
        paths.filter_map(|path| parse_segment(&short(path)))
    }

    /// The rule that `op` breaks, if any, and a description of the operation for the story.
    fn broken_by(&self, op: &OpRecord) -> Option<(Rule, String)> {
        let is_interrupted = matches!(op.outcome, OpOutcome::Crash(CrashPoint::Mid));
        if !is_done(op) && !is_interrupted {
            return None;
        }
        let name = short(&op.path);
        let unknown = File::default();
        let file = self.file_of(op).unwrap_or(&unknown);
        let is_overwritten = name == "hardstate" || name == "member";
        match op.kind {
            // The sectors of these files are overwritten by design.
            OpKind::Write if is_overwritten => None,
            OpKind::Write if file.torn.is_some_and(|torn| op.offset > torn) => Some((
                Rule::NothingAfterTear,
                format!("appends to `{name}` behind the torn record"),
            )),
            // A preallocated segment gets its header, over zeros.
            OpKind::Write if op.offset == 0 && !file.had_final_name => None,
            OpKind::Write if op.offset < file.synced => Some((
                Rule::AppendOnly,
                format!(
                    "writes {} bytes at {} of `{name}`, where something stood already",
                    op.len, op.offset
                ),
            )),
            OpKind::Write => {
                let failed = file.failed_write?.offset;
                let text = format!(
                    "goes on at {} of `{name}`, although the write at {failed} had failed",
                    op.offset
                );
                (op.offset != failed).then_some((Rule::NoHole, text))
            }
            // The cleaner frees a deleted file, or a replaced snapshot, in pieces.
            OpKind::SetLen if file.is_deleted || (name == "snapshot" && op.len > 0) => None,
            OpKind::SetLen if op.len < file.synced => Some((
                Rule::AppendOnly,
                format!("cuts `{name}` to {} bytes", op.len),
            )),
            // They are rewritten after a failed sync, so a second sync is safe.
            OpKind::Sync if is_overwritten => None,
            OpKind::Sync if file.has_failed_sync => Some((
                Rule::NoSecondSync,
                format!("syncs `{name}` again after an error, and believes it"),
            )),
            OpKind::Create if is_final(&name) => {
                let text = format!("creates `{name}` under its final name");
                Some((Rule::NamedLast, text))
            }
            OpKind::Rename if file.is_new && file.written == 0 => {
                let to = op.to.as_deref().map(short).filter(|to| is_final(to))?;
                Some((
                    Rule::NamedLast,
                    format!("gives an empty file its final name, `{to}`"),
                ))
            }
            OpKind::Unlink if name == "snapshot" => {
                let text = "deletes `snapshot`, and has no other".to_owned();
                Some((Rule::SnapshotStays, text))
            }
            OpKind::Unlink if !self.is_opening => self.broken_by_deletion(&name),
            OpKind::Unlink if parse_segment(&name).is_some() => {
                let newer = self.unsynced_name.as_deref()?;
                let text = format!(
                    "opens again, and deletes `{name}`, because `{newer}` replaces it. But the name \
                     of `{newer}` is only in the cache"
                );
                Some((Rule::DurableFirst, text))
            }
            _ => None,
        }
    }

    /// The rule that the deletion of this segment breaks.
    fn broken_by_deletion(&self, name: &str) -> Option<(Rule, String)> {
        let (base, generation) = parse_segment(name)?;
        let discarded = self.discarded_generation;
        if discarded.is_some_and(|newest| generation <= newest) {
            return None;
        }
        // The segment's entries end where the next segment begins, or where a newer one hides them.
        let bases = self.segments().map(|(base, _)| base);
        let next = bases.filter(|other| *other > base);
        let newer = self.segments().filter(|(_, other)| *other > generation);
        let hidden_from = newer.map(|(base, _)| base).min();
        let end = next.chain(hidden_from).min().unwrap_or(Index(u64::MAX));
        let covered = self.log.snapshot.unwrap_or_default().index;
        let first_needed = base.max(covered.next());
        if first_needed >= end {
            return None;
        }
        if self.replacing_from.is_some_and(|from| from <= base) {
            let text = format!("deletes `{name}` before what replaces it has its name");
            return Some((Rule::ReplacedFirst, text));
        }
        let (last, _) = self.log.entries.range(first_needed..end).next_back()?;
        let snapshot = match covered {
            Index(0) => "there is no snapshot".to_owned(),
            covered => format!("the snapshot ends at {covered}"),
        };
        Some((
            Rule::KeptUntilCovered,
            format!("deletes `{name}`, which has entries up to {last}, but {snapshot}"),
        ))
    }

    fn follow_operation(&mut self, at: EventIndex, op: &OpRecord) {
        if matches!(op.kind, OpKind::SyncDir | OpKind::SyncAll) && op.outcome == OpOutcome::Ok {
            self.unsynced_name = None;
        }
        let Some(number) = op.file else {
            if op.kind == OpKind::SyncAll && op.outcome == OpOutcome::Ok {
                for file in self.by_number.values_mut() {
                    file.synced = file.written;
                }
            }
            return;
        };
        let file = self.by_number.entry(number).or_default();
        match (op.kind, op.outcome) {
            (OpKind::Create, OpOutcome::Ok) => {
                // A new disk, or a copy of an old one, uses the numbers of earlier files again.
                *file = File::default();
                file.is_new = true;
            }
            (OpKind::Write, OpOutcome::Ok | OpOutcome::Injected(FaultKind::Short)) => {
                if op.offset == 0 {
                    // A write at offset 0 starts the content anew, as in a zero-filled file.
                    (file.written, file.synced) = (0, 0);
                }
                file.written = file.written.max(op.offset + op.len);
                file.failed_write = None;
            }
            // A write that fills the disk may be a short one, which ends with the last free sector.
            (OpKind::Write, OpOutcome::Injected(FaultKind::Enospc))
                if (op.offset + op.len).is_multiple_of(SECTOR as u64) => {}
            (OpKind::Write, OpOutcome::Injected(_)) => {
                let offset = op.offset;
                file.failed_write.get_or_insert(FailedWrite { at, offset });
            }
            (OpKind::Unlink, _) => file.is_deleted = true,
            (OpKind::Sync, OpOutcome::Ok) => file.synced = file.written,
            (OpKind::Sync, OpOutcome::Injected(fault)) => {
                file.has_failed_sync = !fault.is_latent(); // with a latent fault, it returned `Ok`
            }
            _ => {}
        }
        if !is_done(op) {
            return;
        }
        if let Some(to) = op.to.as_deref().map(short)
            && is_final(&to)
        {
            file.had_final_name = true;
            self.unsynced_name = Some(to.into_owned());
        }
        match (op.kind, &op.to) {
            (OpKind::Unlink, _) => self.by_path.remove(&op.path),
            (OpKind::Rename, Some(to)) => {
                self.by_path.remove(&op.path);
                self.by_path.insert(to.clone(), number)
            }
            _ if file.is_deleted => None,
            _ => self.by_path.insert(op.path.clone(), number),
        };
    }
}

/// Whether the operation was carried out, even if the power was cut right after it.
fn is_done(op: &OpRecord) -> bool {
    [OpOutcome::Ok, OpOutcome::Crash(CrashPoint::After)].contains(&op.outcome)
}

/// Parses a segment's short name: `log-2.3` has first index 2 and generation 3.
fn parse_segment(name: &str) -> Option<(Index, u64)> {
    let (base, generation) = name.strip_prefix("log-")?.split_once('.')?;
    Some((Index(base.parse().ok()?), generation.parse().ok()?))
}

/// Whether this is the final name of a file that holds acknowledged data.
fn is_final(name: &str) -> bool {
    parse_segment(name).is_some() || ["snapshot", "hardstate"].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Runner;
    use crate::plan::STORE;
    use crate::plan::generate::plan_of_seed;
    use crate::run::{Detail, RunOptions};
    use crate::verdict::Verdict;

    /// No false alarms: the engine without planted bugs keeps all the rules.
    #[test]
    fn no_run_that_passes_breaks_a_rule() {
        let mut operations = 0;
        let mut false_alarms = Vec::new();
        for (scenario, seeds) in [(STORE, 1..=30), ("raft-3", 1..=4)] {
            for seed in seeds {
                let plan = plan_of_seed(scenario, seed, false).expect("a known scenario");
                let options = RunOptions::default().traced(Detail::Story);
                let report = Runner::new(None).run_with(&plan, options);
                assert_eq!(report.verdict, Verdict::Pass, "{scenario} {seed}");
                let walkthrough = report.walkthrough.expect("comes with the trace");
                let history = History::new(&walkthrough, walkthrough.events.len(), &plan);
                for node in history.nodes() {
                    operations += history.operations(node, 0..usize::MAX).count();
                    let misuse = last_misuse(&history, node, None);
                    false_alarms.extend(misuse.map(|cause| (scenario, seed, cause.notes)));
                }
            }
        }
        assert!(false_alarms.is_empty(), "{false_alarms:#?}");
        assert!(operations > 10_000, "{operations} file operations");
    }
}
