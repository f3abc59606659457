//! Aims the step `crash_on_ack`, which waits for a write that is acknowledged too early.
//!
//! A node can have a write on its disk only if it has written a file since the invocation, and has then synced
//! that file. This needs no knowledge of the program's formats, and only aims a fault: the verdict still comes
//! from what the clients read afterwards.

use std::collections::BTreeMap;
use std::mem;

use afterimage_disk::disk::{OpKind, OpOutcome, OpRecord};
use afterimage_host::NodeId;
use afterimage_sim::walkthrough::StepNote::{self, Described, Done, Skipped};

use super::guests::Guests;
use super::surroundings::ProgramWorld;

/// The downtime of the nodes that lack the write.
pub(super) const RETURN_MS: u64 = 100;

/// How far a node's syncs have come. Its times are lengths of the history.
#[derive(Default)]
pub(super) struct Syncs {
    /// The latest write of each file since its last sync. `None` stands for renames.
    unsynced: BTreeMap<Option<u64>, usize>,
    /// The latest write that a sync has covered.
    synced: usize,
    /// Until a process has received data, it writes only its own bookkeeping. A sync of that would hide
    /// that the log is unsynced.
    pub has_received: bool,
}

impl Syncs {
    pub fn follow(&mut self, op: &OpRecord, now: usize) {
        let mut covered = None;
        match (op.outcome, op.kind) {
            (OpOutcome::Ok, OpKind::Write) => {
                let at = self.unsynced.entry(op.file).or_default();
                if self.has_received {
                    *at = now;
                }
            }
            (OpOutcome::Ok, OpKind::Rename) => _ = self.unsynced.insert(None, 0),
            (OpOutcome::Ok, OpKind::Unlink) => _ = self.unsynced.remove(&op.file),
            (OpOutcome::Ok, OpKind::Sync) => covered = self.unsynced.remove(&op.file),
            (OpOutcome::Ok, OpKind::SyncDir) => _ = self.unsynced.remove(&None),
            (OpOutcome::Ok, OpKind::SyncAll) => {
                covered = mem::take(&mut self.unsynced).into_values().max();
            }
            // After a failed sync the pages count as clean, so a second sync does not save them.
            (OpOutcome::Injected(_), OpKind::Sync) => {
                self.unsynced.entry(op.file).and_modify(|at| *at = 0);
            }
            _ => {}
        }
        self.synced = self.synced.max(covered.unwrap_or(0));
    }

    pub fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty()
    }

    pub fn cut_power(&mut self) {
        self.unsynced.clear();
    }
}

#[derive(Default, Clone, Copy)]
pub(super) enum AckWatch {
    #[default]
    Off,
    /// With the step's place in the plan.
    Armed(usize),
    /// A system that need not sync on a majority would otherwise lose its power in each episode.
    Spent,
}

impl AckWatch {
    pub fn arm(&mut self, step_index: usize) -> StepNote {
        if matches!(self, AckWatch::Spent) {
            return Skipped("a run has only one such power cut".to_owned());
        }
        *self = AckWatch::Armed(step_index);
        Done("power cut armed".to_owned())
    }

    /// The write that was `invoked` in this line of the history has succeeded. Returns the place in the
    /// plan of the step that must now cut the power.
    pub fn review(
        &mut self,
        world: &ProgramWorld,
        guests: &Guests,
        invoked: usize,
    ) -> Option<usize> {
        let AckWatch::Armed(step_index) = *self else {
            return None;
        };
        let is_early = 2 * possible_holders(world, guests, invoked).len() <= world.active().count();
        is_early.then(|| {
            *self = AckWatch::Spent;
            step_index
        })
    }
}

/// The nodes that may have the write which was `invoked` in this line on their disks.
pub(super) fn possible_holders(
    world: &ProgramWorld,
    guests: &Guests,
    invoked: usize,
) -> Vec<NodeId> {
    let has_synced = |id: &NodeId| guests[*id].syncs.synced >= invoked;
    world.active().filter(has_synced).collect()
}

pub(super) fn note_of_cut(synced: usize, all: usize) -> StepNote {
    Described(
        format!("a write was acknowledged after a sync on {synced} of {all} nodes"),
        format!(
            "A write is acknowledged when only {synced} of {all} nodes seem to have synced it. So all nodes \
             lose power and their unsynced data, and the other faults end. The nodes without that sync start first."
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use afterimage_disk::disk::FaultKind;

    /// The operations come at the times 1, 2 and so on. A digit after a word is the file.
    fn synced_after(script: &str) -> usize {
        let mut syncs = Syncs::default();
        for (now, word) in (1..).zip(script.split(' ')) {
            let (kind, outcome) = match word.trim_end_matches(char::is_numeric) {
                "write" | "starts" => (OpKind::Write, OpOutcome::Ok),
                "sync" => (OpKind::Sync, OpOutcome::Ok),
                "failed" => (OpKind::Sync, OpOutcome::Injected(FaultKind::Eio)),
                "all" => (OpKind::SyncAll, OpOutcome::Ok),
                "unlink" => (OpKind::Unlink, OpOutcome::Ok),
                _ => {
                    syncs.cut_power();
                    continue;
                }
            };
            let op = OpRecord {
                n: 1,
                kind,
                path: "f".to_owned(),
                to: None,
                offset: 0,
                len: 744,
                outcome,
                file: word[word.len() - 1..].parse().ok(),
            };
            syncs.has_received = !word.starts_with("starts");
            syncs.follow(&op, now);
        }
        syncs.synced
    }

    #[test]
    fn a_write_counts_once_its_own_file_is_synced() {
        for (script, expected) in [
            ("write1 sync1 write1", 1),
            ("write1 write1 sync1 sync1", 2),
            ("write1 sync2", 0),
            ("write1 write2 sync2 sync1", 2),
            ("write1 write2 all", 2),
            ("write1 unlink1 all", 0),
            ("write1 failed1 sync1", 0),
            ("write1 failed1 write1 sync1", 3),
            ("write1 cut sync1", 0),
            ("write1 starts2 sync2", 0),
            ("write1 starts1 sync1", 1),
        ] {
            assert_eq!(synced_after(script), expected, "{script}");
        }
    }
}
