//! Lets the state machine keep its state across a restart, like the server's `DiskMachine`. Its
//! storage is not the member's disk, and no fault reaches it. So it also outlives a wipe or a rollback
//! of the log, and the node must decide whether it can go on from there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use afterimage_engine::node::{Checkpoint, Loan, Node};
use afterimage_engine::{NodeId, Result};
use afterimage_sim::kv::Kv;
use afterimage_sim::plan::NodeSetup;

use super::machine::TimedKv;

/// The latest checkpoint of each member of a run.
pub(super) type StoredCheckpoints = Rc<RefCell<BTreeMap<NodeId, (Checkpoint, Kv)>>>;

/// The access of one process to its member's checkpoint.
pub(super) struct Checkpoints {
    id: NodeId,
    /// In commands; 0: never.
    every: u64,
    /// [`TimedKv::commands`] at the last checkpoint.
    stored_at: u64,
    stored: StoredCheckpoints,
}

impl Checkpoints {
    pub fn new(id: NodeId, setup: NodeSetup, stored: StoredCheckpoints) -> Self {
        Checkpoints {
            id,
            every: setup.checkpoint_every,
            stored_at: 0,
            stored,
        }
    }

    pub fn store_if_due(&mut self, loan: &Loan<TimedKv>, machine: &TimedKv) {
        if self.every > 0
            && machine.commands() - self.stored_at >= self.every
            && let Some(at) = loan.checkpoint()
        {
            self.stored_at = machine.commands();
            let checkpoint = (at, machine.kv().clone());
            self.stored.borrow_mut().insert(self.id, checkpoint);
        }
    }

    /// Right after the open. A checkpoint that the node turns down stays until the next one is stored,
    /// as in a database whose reset a kill undoes.
    pub fn resume(&self, node: &mut Node<TimedKv>, machine: &TimedKv) -> Result<()> {
        if let Some((at, kv)) = self.stored.borrow().get(&self.id)
            && node.resume(at)?
        {
            *machine.kv() = kv.clone();
        }
        Ok(())
    }
}
