//! Classifies the error with which a simulated member (node) died or failed to open. The trace
//! records the class, so that the checkers can tell an expected failure from a bug.

use std::error::Error;
use std::io;

use afterimage_host::Error as EngineError;

use crate::disk::{is_injected, is_power_lost};
use crate::model::trace::{Complaint, TraceEvent, cause_of};

/// What is to blame for the error with which a member gave up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blame {
    /// An I/O error or a power cut that the plan injected.
    Fault,
    /// Damaged files. The member named the file and the offset.
    Corruption,
    /// The member itself: this is a bug.
    Member,
}

/// An error or a panic of a call in which an injected fault failed a file operation.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AfterFault(pub String);

impl Blame {
    /// Classifies by the outermost engine error or injected I/O error in the chain of sources.
    pub fn of(error: &(dyn Error + 'static)) -> Blame {
        let is_fault = |io: &io::Error| {
            is_injected(io)
                || is_power_lost(io)
                || io.get_ref().is_some_and(|it| it.is::<AfterFault>())
        };
        match error.downcast_ref::<EngineError>() {
            Some(EngineError::Io { source, .. }) if is_fault(source) => Blame::Fault,
            // The failed operation that poisoned the store was reported where it happened.
            Some(EngineError::Poisoned) => Blame::Fault,
            Some(EngineError::Corrupt { .. }) => Blame::Corruption,
            Some(_) => Blame::Member,
            None if error.is::<AfterFault>() => Blame::Fault,
            None if error.downcast_ref().is_some_and(is_fault) => Blame::Fault,
            None => cause_of(error).map_or(Blame::Member, Blame::of),
        }
    }
}

/// The event of a process that ended with this error.
pub fn died(error: &(dyn Error + 'static)) -> TraceEvent {
    let blame = Blame::of(error);
    TraceEvent::Died {
        error: Complaint::of(error),
        excused: blame == Blame::Fault,
        corrupt: blame == Blame::Corruption,
    }
}

/// The event of an open that failed with this error.
pub fn open_failed(error: &(dyn Error + 'static), blame: Blame) -> TraceEvent {
    TraceEvent::OpenFailed {
        error: Complaint::of(error),
        excused: blame == Blame::Fault,
        corrupt: blame == Blame::Corruption,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_engine_is_found_inside_an_io_error() {
        let wrapped = io::Error::other(EngineError::Poisoned);
        assert_eq!(Blame::of(&wrapped), Blame::Fault);
        assert_eq!(Blame::of(&io::Error::other("a bug")), Blame::Member);
    }
}
