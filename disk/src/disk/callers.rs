//! The call stacks of a disk's changes, for a simulator that later names the line of one of them.

use std::sync::{Arc, Mutex, PoisonError};

use super::{OpRecord, SimFs};
use crate::recording::Origin;
use crate::recording::Stacks;

#[derive(Debug, Clone, Default)]
pub struct Callers(Arc<Mutex<Captured>>);

#[derive(Debug, Default)]
struct Captured {
    stacks: Stacks,
    changes: Vec<(OpRecord, u32)>,
}

impl Callers {
    /// Those of the changes that the disk records from now on.
    pub fn of(disk: &SimFs) -> Self {
        disk.disk.state().callers.get_or_insert_default().clone()
    }

    /// Forgets the changes so far.
    pub fn clear(&self) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .changes
            .clear();
    }

    pub(super) fn capture(&self, op: &OpRecord) {
        let mut captured = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let stack = captured.stacks.capture();
        captured.changes.push((op.clone(), stack));
    }

    /// The line of a change, which came after this many `earlier` ones with an equal record.
    pub fn place(&self, op: &OpRecord, earlier: usize) -> Option<String> {
        let captured = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut equal = captured.changes.iter().filter(|(other, _)| other == op);
        let (_, stack) = equal.nth(earlier)?;
        let frames = captured.stacks.clone().frames();
        Origin(&frames[*stack as usize]).place().map(str::to_owned)
    }
}
