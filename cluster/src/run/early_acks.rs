//! Carries out the step `crash_on_ack`, which waits for a write that is acknowledged too early.
//!
//! A node can have a write on its disk only if it has written a file since the invocation, and has then synced
//! that file. This needs no knowledge of the program's formats, and only aims a fault: the verdict still comes
//! from what the clients read afterwards.

use std::collections::BTreeMap;
use std::mem;

use afterimage_disk::disk::{Fates, OpKind, OpOutcome, OpRecord};
use afterimage_engine::NodeId;
use afterimage_sim::__private::Action;
use afterimage_sim::__private::external::StepNote::{self, Described, Done, Skipped};
use afterimage_sim::__private::external::world::{self, SimEvent};

use super::{ProgramEvent, ProgramRun};

/// The downtime of the nodes that lack the write.
const RETURN_MS: u64 = 100;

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

impl ProgramRun {
    pub(super) fn watch_acks(&mut self, step_index: usize) -> StepNote {
        if self.cluster.cuts_only_minority {
            return Skipped("the file limits power cuts to a minority".to_owned());
        }
        let watch = &mut self.ack_watch;
        if matches!(watch, AckWatch::Spent) {
            return Skipped("a run has only one such power cut".to_owned());
        }
        *watch = AckWatch::Armed(step_index);
        Done("power cut armed".to_owned())
    }

    /// The write that was invoked in this line of the history has succeeded.
    pub(super) fn review_ack(&mut self, invoked: usize) {
        if let AckWatch::Armed(step_index) = self.ack_watch
            && 2 * self.possible_holders(invoked).len() <= self.world.active().count()
        {
            self.ack_watch = AckWatch::Spent;
            // The client's machine is still in the middle of its turn.
            self.world.queue_in(
                0,
                ProgramEvent::CrashOnAck {
                    step_index,
                    invoked,
                },
            );
        }
    }

    fn possible_holders(&self, invoked: usize) -> Vec<NodeId> {
        let guests = &self.guests;
        let has_synced = |id: &NodeId| guests[id.0 as usize - 1].syncs.synced >= invoked;
        self.world.active().filter(has_synced).collect()
    }

    /// The nodes without the write must be able to go on alone, so all other faults end, and the plan waits.
    pub(super) fn crash_on_ack(&mut self, step_index: usize, invoked: usize) {
        let step = self.world.plan.steps[step_index].clone();
        let Action::CrashOnAck { down_ms } = step.action else {
            unreachable!("only this step watches the acknowledgements");
        };
        if self.world.is_healed() {
            return;
        }
        let (holders, nodes) = (
            self.possible_holders(invoked),
            Vec::from_iter(self.world.active()),
        );
        let (synced, all) = (holders.len(), nodes.len());
        let note = Described(
            format!("a write was acknowledged after a sync on {synced} of {all} nodes"),
            format!(
                "A write is acknowledged when only {synced} of {all} nodes seem to have synced it. So all nodes \
                 lose power and their unsynced data, and the other faults end. The nodes without that sync start first."
            ),
        );
        world::record_step(self, step.id, note);
        self.world.credit_step(step_index);
        self.restart_outage();
        for begun in 0..self.world.schedule.begun {
            world::mend(self, self.world.plan.steps[begun].id);
        }
        let back_us = self.world.now_us + down_ms * 1000;
        self.world.queue.reschedule(|due_us, event| match event {
            SimEvent::Boot(node) if holders.contains(node) => due_us.max(back_us),
            _ => due_us,
        });
        self.world.delay_plan(down_ms);
        for node in nodes {
            self.world.machine(node).end_faults();
            world::lose_power(self, node, Fates::Lose);
            let is_holder = holders.contains(&node);
            self.world
                .boot_in(node, 1000 * if is_holder { down_ms } else { RETURN_MS });
        }
    }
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
