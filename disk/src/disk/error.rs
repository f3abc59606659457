//! Errors that only a simulated disk gives. They are wrapped in an `io::Error`, and the `is_..`
//! functions let a test harness tell them from a store's own mistakes.

use std::io;

use thiserror::Error;

use super::{FaultKind, OpOutcome, SimFs};

/// Why the simulation, rather than the filesystem, refused an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(super) enum DiskError {
    #[error("the handle was opened before the last crash")]
    Fenced,
    #[error("the power is off")]
    PowerLost,
    #[error("injected {0}")]
    Injected(FaultKind),
    #[error("the filesystem is read-only since an error")]
    ReadOnly,
    #[error("the sector at offset {0} is unreadable")]
    Unreadable(u64),
}

impl From<DiskError> for io::Error {
    fn from(error: DiskError) -> io::Error {
        let kind = match error {
            DiskError::Injected(FaultKind::Enospc) => io::ErrorKind::StorageFull,
            DiskError::ReadOnly => io::ErrorKind::ReadOnlyFilesystem,
            // EIO has no `ErrorKind` of its own.
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}

fn disk_error(error: &io::Error) -> Option<DiskError> {
    error.get_ref()?.downcast_ref::<DiskError>().copied()
}

/// Whether the operation was refused, without effect, because its handle belongs to a process (an
/// *incarnation*) that has since been killed or lost power.
pub fn is_fenced(error: &io::Error) -> bool {
    disk_error(error) == Some(DiskError::Fenced)
}

/// Whether the operation failed because a scheduled power cut came during it or before it.
pub fn is_power_lost(error: &io::Error) -> bool {
    disk_error(error) == Some(DiskError::PowerLost)
}

/// Whether the cause is an injected fault: a `FailTrigger`, a space limit or a damaged sector.
pub fn is_injected(error: &io::Error) -> bool {
    matches!(
        disk_error(error),
        Some(DiskError::Injected(_) | DiskError::ReadOnly | DiskError::Unreadable(_))
    )
}

impl SimFs {
    /// Whether an injected fault has failed one of the operations that [`SimFs::take_ops`] would return.
    /// This still tells after the error has become an errno or a panic.
    pub fn has_failed_operation(&self) -> bool {
        self.disk.state().records.iter().any(|op| match op.outcome {
            OpOutcome::Injected(fault) => fault != FaultKind::Short && !fault.is_latent(),
            outcome => outcome == OpOutcome::Refused(io::ErrorKind::ReadOnlyFilesystem),
        })
    }
}
