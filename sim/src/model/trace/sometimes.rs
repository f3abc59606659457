//! Coverage counters ("sometimes assertions"): how often a run reached each risky situation, named
//! by a *label*. A campaign that never reaches one proves little. These are detected from the
//! trace records. A subject may count further ones.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_host::{Event, Index, NodeId, Phase, Role};

use super::changes::Changes;
use super::names::{is_temporary, short};
use super::{Record, TraceEvent};
use crate::disk::{CrashPoint, CrashReport, FaultKind, OpKind, OpOutcome, OpRecord};

/// The labels that are detected from trace records.
pub const LABELS: [&str; 21] = [
    "crash-between-temp-write-and-rename",
    "crash-between-rename-and-dir-sync",
    "torn-record",
    "torn-snapshot",
    "crash-during-recovery",
    "crash-during-roll",
    "crash-during-truncation",
    "crash-of-leader",
    "leader-in-minority",
    "suffix-truncated-by-leader",
    "snapshot-installed",
    "purge-after-snapshot",
    "sync-failed",
    "disk-full",
    "kill-then-power-cut",
    "learner-added",
    "member-added",
    "member-removed",
    "leader-removed-itself",
    "change-undone",
    "leadership-transferred",
];

/// Counts the situations from the records of a run. A crash here is a power cut. Each crash counts
/// once for each label, at each node.
#[derive(Debug, Clone, Default)]
pub struct Sometimes {
    counts: BTreeMap<&'static str, u64>,
    nodes: BTreeMap<NodeId, Node>,
    /// Detects the labels about membership changes and leadership transfers.
    changes: Changes,
}

/// The work that is under way at a node.
#[derive(Debug, Clone, Default)]
struct Node {
    phases: Vec<Phase>,
    /// Temporary files of this incarnation that wait for their rename.
    temporary: BTreeMap<String, Temporary>,
    /// A rename was done, and no directory was synced since.
    renamed: bool,
    leads: bool,
    /// The last index of the log as its readers see it.
    last_index: Index,
    /// The first indexes of suffixes that a leader's entries replaced, but not durably yet.
    conflicts: BTreeSet<Index>,
    has_snapshot: bool,
    since_power_cut: SincePowerCut,
}

/// Tracks the sequence for `kill-then-power-cut`: a kill, a restart, and then a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum SincePowerCut {
    #[default]
    NoKill,
    Killed,
    BootedAfterKill,
}

#[derive(Debug, Clone, Copy, Default)]
struct Temporary {
    /// The end of the bytes written so far.
    end: u64,
    /// A write replaced bytes that had been written before.
    rewritten: bool,
}

impl Sometimes {
    /// Every label with its count, including those with a count of 0.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        LABELS
            .iter()
            .map(|label| (*label, self.counts.get(label).copied().unwrap_or(0)))
            .collect()
    }

    pub fn record(&mut self, record: &Record) {
        if matches!(record.event, TraceEvent::Fault { kind } if kind == "leader-in-minority") {
            self.count("leader-in-minority");
        }
        for label in self.changes.record(record) {
            self.count(label);
        }
        let Some(id) = record.node else { return };
        if let TraceEvent::Sent(_) | TraceEvent::Delivered { .. } = record.event {
            return; // Messages reach no label.
        }
        let node = self.nodes.entry(id).or_default();
        let mut reached = None;
        match &record.event {
            TraceEvent::Engine(event) => reached = node.event(event),
            TraceEvent::Disk(op) => reached = node.op(op),
            TraceEvent::PowerCut(report) => {
                let labels = node.crash(report);
                node.stop(SincePowerCut::NoKill);
                for label in labels {
                    self.count(label);
                }
            }
            TraceEvent::Killed => node.stop(SincePowerCut::Killed),
            TraceEvent::Died { .. } | TraceEvent::OpenFailed { .. } => {
                node.stop(node.since_power_cut);
            }
            TraceEvent::Boot { .. } => {
                node.stop(match node.since_power_cut {
                    SincePowerCut::NoKill => SincePowerCut::NoKill,
                    _ => SincePowerCut::BootedAfterKill,
                });
            }
            TraceEvent::Up(contents) => {
                node.last_index = contents.last_index;
                node.has_snapshot = contents.snapshot.is_some();
            }
            _ => {}
        }
        if let Some(label) = reached {
            self.count(label);
        }
    }

    #[cold]
    fn count(&mut self, label: &'static str) {
        assert!(LABELS.contains(&label), "{label} is not in the list");
        *self.counts.entry(label).or_default() += 1;
    }
}

impl Node {
    /// The process has ended, and with it all work that was under way. Its snapshot stays on disk.
    #[cold]
    fn stop(&mut self, since_power_cut: SincePowerCut) {
        *self = Node {
            has_snapshot: self.has_snapshot,
            since_power_cut,
            ..Node::default()
        };
    }

    /// Updates the node's state, and returns the label reached, if any. `op` does the same.
    fn event(&mut self, event: &Event) -> Option<&'static str> {
        match event {
            Event::Begin(phase) if !self.phases.contains(phase) => self.phases.push(*phase),
            Event::End(phase) => self.phases.retain(|other| other != phase),
            Event::RoleChanged { role, .. } => self.leads = *role == Role::Leader,
            Event::Appended { entries } => {
                if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
                    if first.index <= self.last_index {
                        self.conflicts.insert(first.index);
                    }
                    self.last_index = last.index;
                }
            }
            Event::TruncateRequested { from } => {
                self.last_index = self.last_index.min(from.prev());
            }
            Event::Truncated { from } if self.conflicts.remove(from) => {
                return Some("suffix-truncated-by-leader");
            }
            Event::SnapshotSaved { .. } => self.has_snapshot = true,
            Event::SnapshotInstalled { meta, kept_suffix } => {
                self.has_snapshot = true;
                if !kept_suffix {
                    self.last_index = meta.last_index;
                }
                return Some("snapshot-installed");
            }
            Event::Purged { segments, .. } if *segments > 0 && self.has_snapshot => {
                return Some("purge-after-snapshot");
            }
            _ => {}
        }
        None
    }

    fn op(&mut self, op: &OpRecord) -> Option<&'static str> {
        // `failed` means that the operation was not carried out. `EioDone` reports an error after
        // carrying it out. `Lost` and `Misdirected` are faulty syncs that report success.
        let failed = match op.outcome {
            OpOutcome::Injected(FaultKind::Enospc)
            | OpOutcome::Refused(std::io::ErrorKind::StorageFull) => return Some("disk-full"),
            OpOutcome::Injected(FaultKind::Eio | FaultKind::Erofs)
                if matches!(op.kind, OpKind::Sync | OpKind::SyncDir) =>
            {
                return Some("sync-failed");
            }
            OpOutcome::Ok
            | OpOutcome::Injected(
                FaultKind::Short | FaultKind::EioDone | FaultKind::Lost | FaultKind::Misdirected,
            )
            | OpOutcome::Crash(CrashPoint::After) => false,
            // An interrupted write may have written some bytes.
            OpOutcome::Crash(CrashPoint::Mid) => op.kind != OpKind::Write,
            OpOutcome::Crash(CrashPoint::Before)
            | OpOutcome::Injected(_)
            | OpOutcome::Refused(_)
            | OpOutcome::Fenced => true,
        };
        if failed {
            return None;
        }
        match op.kind {
            OpKind::Write if is_temporary(&op.path) => {
                let file = self.temporary.entry(op.path.clone()).or_default();
                file.rewritten |= op.offset < file.end;
                file.end = file.end.max(op.offset + op.len);
            }
            OpKind::Rename => {
                self.temporary.remove(&op.path);
                self.renamed = true;
            }
            OpKind::Unlink => {
                self.temporary.remove(&op.path);
            }
            OpKind::SyncDir => self.renamed = false,
            _ => {}
        }
        None
    }

    /// The labels that a power cut reaches in the node's current state. `short` strips a path to a
    /// name such as `segment.tmp`, which is a segment before its rename to `log-..`.
    #[cold]
    fn crash(&self, report: &CrashReport) -> Vec<&'static str> {
        let torn = |kinds: &[&str]| {
            let is_of_kind = |name: &String| kinds.iter().any(|kind| short(name).starts_with(kind));
            report.torn.iter().any(is_of_kind)
        };
        let after_kill = self.since_power_cut == SincePowerCut::BootedAfterKill;
        let during = |phase| self.phases.contains(&phase);
        let before_rename = self.temporary.iter().any(|(name, file)| {
            // A preallocated segment holds only zeros. It counts only once its header is written
            // over them, or during a phase that creates a segment for immediate use.
            let only_zeros = short(name).starts_with("segment") && !file.rewritten;
            !only_zeros || during(Phase::Roll) || during(Phase::Truncate) || during(Phase::Recovery)
        });
        [
            ("crash-between-temp-write-and-rename", before_rename),
            ("crash-between-rename-and-dir-sync", self.renamed),
            ("torn-record", torn(&["log-", "segment"])),
            ("torn-snapshot", torn(&["snapshot"])),
            ("crash-during-recovery", during(Phase::Recovery)),
            ("crash-during-roll", during(Phase::Roll)),
            ("crash-during-truncation", during(Phase::Truncate)),
            ("crash-of-leader", self.leads),
            ("kill-then-power-cut", after_kill),
        ]
        .into_iter()
        .filter_map(|(label, reached)| reached.then_some(label))
        .collect()
    }
}
