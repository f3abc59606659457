//! Tells the `ENOSPC` of a `fail` step from that of a full disk. The disk records both alike, so
//! this counts the operations that match each step, as the disk does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use afterimage_engine::Error;
use afterimage_sim::disk::{FailTrigger, FaultKind, OpOutcome, OpRecord};

#[derive(Default)]
pub(super) struct ArmedEnospc {
    /// The `nth` of each trigger is the number of matches still to come.
    triggers: Vec<FailTrigger>,
    /// The files whose latest `ENOSPC` came from a trigger.
    struck: BTreeSet<PathBuf>,
    /// The number of operations that the triggers have failed.
    pub strikes: u64,
}

impl ArmedEnospc {
    pub fn arm(&mut self, trigger: &FailTrigger) {
        if trigger.fault == FaultKind::Enospc {
            self.triggers.push(trigger.clone());
        }
    }

    pub fn disarm(&mut self) {
        self.triggers.clear();
    }

    pub fn count(&mut self, op: &OpRecord) {
        if op.outcome == OpOutcome::Fenced {
            return;
        }
        let (name, armed) = (op.to.as_ref().unwrap_or(&op.path), self.triggers.len());
        self.triggers.retain_mut(|trigger| {
            trigger.nth -= u64::from(trigger.pattern.matches(op.kind, name));
            trigger.nth > 0
        });
        if op.outcome == OpOutcome::Injected(FaultKind::Enospc) {
            if self.triggers.len() < armed {
                self.strikes += 1;
                self.struck.insert(PathBuf::from(name));
            } else {
                self.struck.remove(Path::new(name));
            }
        }
    }

    /// Whether a `fail` step caused the latest `ENOSPC` of the file that the error names.
    pub fn caused(&self, error: &Error) -> bool {
        matches!(error, Error::Io { path, .. } if self.struck.iter().any(|it| path.ends_with(it)))
    }
}
