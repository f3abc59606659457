//! The background tasks of a store together, for a host that runs them on one thread.
//! A *step* is at most one file operation.

use std::sync::Arc;

use super::{Cleaner, CommitHintWriter, Preallocator, Writer};
use crate::error::Result;
use crate::job::Step;
use crate::shared::Shared;

/// The tasks of one store, for a host that runs their steps itself: either one after the other
/// with [`Tasks::step`], or each task separately.
#[derive(Debug)]
pub struct Tasks {
    pub writer: Writer,
    pub preallocator: Preallocator,
    pub cleaner: Cleaner,
    pub hint_writer: CommitHintWriter,
    /// The writer found the disk full.
    is_stalled: bool,
}

impl Tasks {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Tasks {
            writer: Writer::new(shared.clone()),
            preallocator: Preallocator::new(shared.clone()),
            cleaner: Cleaner::new(shared.clone()),
            hint_writer: CommitHintWriter::new(shared.clone()),
            is_stalled: false,
        }
    }

    /// Whether a step would find work.
    pub fn has_work(&self) -> bool {
        self.writer.has_work()
            || self.cleaner.has_work()
            || self.preallocator.has_work()
            || self.hint_writer.has_work()
    }

    /// Runs one step of the first task that has work. On a full disk the cleaner comes first,
    /// because it makes room.
    ///
    /// # Errors
    ///
    /// A fatal error. The store is then *poisoned*: it must be reopened.
    pub fn step(&mut self) -> Result<Step> {
        let can_clean = self.cleaner.has_work();
        if self.writer.has_work() && !(self.is_stalled && can_clean) {
            let step = self.writer.step()?;
            self.is_stalled = step == Step::Stalled;
            return Ok(step);
        }
        self.is_stalled = false;
        if can_clean {
            self.cleaner.step()
        } else if self.preallocator.has_work() {
            self.preallocator.step()
        } else {
            self.hint_writer.step()
        }
    }
}
