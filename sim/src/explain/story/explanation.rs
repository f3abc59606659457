//! What the searches of this module return. `mod.rs` makes the story of a failed run from it.

use super::Note;
use crate::model::trace::names::EntryName;
use crate::model::walkthrough::Mistake;

/// One failure, explained. The fields that [`Story`](super::Story) also has go there unchanged.
#[derive(Default)]
pub(super) struct Explanation {
    /// What broke.
    pub finding: String,
    pub cause: Option<Cause>,
    /// Facts about events, in any order, without the injected faults. An event may have several.
    pub notes: Vec<Note>,
    /// The log entry that the failure is about.
    pub entry: Option<EntryName>,
}

/// A mistake before the violation. The records must prove both the mistake and that it concerns the
/// data that the checker names: an event that only looks suspicious is no cause.
pub(super) struct Cause {
    pub reason: String,
    /// `None` if it is of no kind that a subject could have a fix for.
    pub mistake: Option<Mistake>,
    /// The mistake and its evidence.
    pub notes: Vec<Note>,
}
