//! What the caller of a simulated run chooses besides the plan: a bug to plant, and what to keep.

pub use crate::model::memory::{RunMemory, TooLarge, TraceSink};
use crate::model::mutants::MutantInfo;

#[derive(Debug, Clone, Copy, Default)]
pub struct RunOptions {
    /// The bug to plant.
    pub mutant: Option<&'static MutantInfo>,
    /// How much of the trace to keep as text.
    pub trace: Option<Detail>,
    /// Whether to keep the history of the clients.
    pub history: bool,
    /// A hazard to switch off, for diagnosis.
    pub safeguard: Option<Safeguard>,
}

/// Switches off one hazard in a rerun of a failed plan. If the run's records show the mistake
/// that goes with the hazard, and the failure goes away, the explanation names that as the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A process that starts after a failed sync sees the contents of the disk, not of the cache.
    HonestCache,
    /// No message reaches a member that was restarted after the sender last heard of it.
    NoOldAnswers,
    /// A power cut loses nothing that was written.
    NothingLost,
}

impl Safeguard {
    pub const ALL: [Safeguard; 3] = [
        Safeguard::HonestCache,
        Safeguard::NoOldAnswers,
        Safeguard::NothingLost,
    ];

    /// The mistake that goes with the hazard.
    pub fn hint(self) -> &'static str {
        match self {
            Safeguard::HonestCache => {
                "After a failed sync, a member treats what it reads as durable. That comes from \
                 the cache: it must be written again, and synced, before it is relied on."
            }
            Safeguard::NoOldAnswers => {
                "After a restart, a member accepts the answer to a request from before it. Each \
                 answer must say which request it belongs to."
            }
            Safeguard::NothingLost => {
                "A member answers, or sends, before it has synced what that rests on: nothing \
                 breaks if the power cuts lose nothing."
            }
        }
    }
}

/// How much of the trace to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// The normal trace, without successful reads and the engine's phases.
    Story,
    /// Also reads and phases, to find the place where two runs begin to differ.
    Everything,
}

impl RunOptions {
    /// The default options, with this bug planted.
    pub fn with_mutant(mutant: Option<&'static MutantInfo>) -> Self {
        RunOptions {
            mutant,
            ..RunOptions::default()
        }
    }

    /// These options, and a power cut loses nothing.
    pub fn keeping_all_writes(mut self) -> Self {
        self.safeguard = Some(Safeguard::NothingLost);
        self
    }

    /// These options, and the trace is kept as text.
    pub fn traced(mut self, detail: Detail) -> Self {
        self.trace = Some(detail);
        self
    }
}
