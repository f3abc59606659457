//! Lets the state machine keep its state across a restart, like the server's `DiskMachine`. Its
//! storage is not the member's disk, and no fault reaches it. So it also outlives a wipe or a rollback
//! of the log, and the node must decide whether it can go on from there.

use std::cell::RefCell;
use std::collections::BTreeMap;

use afterimage_engine::node::{Checkpoint, Loan, Node};
use afterimage_engine::{NodeId, Result};

use super::machine::TimedKv;
use crate::kv::Kv;
use crate::plan::NodeSetup;

thread_local! {
    /// Those of the run on this thread.
    static STORED: RefCell<BTreeMap<NodeId, (Checkpoint, Kv)>> = RefCell::default();
}

/// A new run begins on this thread.
pub(super) fn clear() {
    STORED.take();
}

/// The access of one process to its member's checkpoint.
pub(super) struct Checkpoints {
    id: NodeId,
    /// In commands; 0: never.
    every: u64,
    /// [`TimedKv::commands`] at the last checkpoint.
    stored_at: u64,
}

impl Checkpoints {
    pub fn new(id: NodeId, setup: NodeSetup) -> Self {
        Checkpoints {
            id,
            every: setup.checkpoint_every,
            stored_at: 0,
        }
    }

    pub fn store_if_due(&mut self, loan: &Loan<TimedKv>, machine: &TimedKv) {
        if self.every > 0
            && machine.commands() - self.stored_at >= self.every
            && let Some(at) = loan.checkpoint()
        {
            self.stored_at = machine.commands();
            STORED.with_borrow_mut(|stored| stored.insert(self.id, (at, machine.kv().clone())));
        }
    }

    /// Right after the open. A checkpoint that the node turns down is deleted.
    pub fn resume(&self, node: &mut Node<TimedKv>, machine: &TimedKv) -> Result<()> {
        STORED.with_borrow_mut(|stored| {
            match stored.get(&self.id) {
                Some((at, kv)) if node.resume(at)? => *machine.kv() = kv.clone(),
                _ => _ = stored.remove(&self.id),
            }
            Ok(())
        })
    }
}
