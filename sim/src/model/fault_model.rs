//! The two ends of a run at which the faults were more than any protocol can bear.
//! `docs/internals/fault-model.md` defines them.
//!
//! A report also counts both among its `faults`, under the names here.

use std::fmt;

/// Counted beside the name of the [`UnnoticedLoss`].
pub(crate) const UNNOTICED_LOSS: &str = "unnoticed-loss";
/// Counted beside the name of the [`WaitCause`].
pub(crate) const WAITS_FOR_REPAIR: &str = "waits-for-repair";

/// Why a member could not know that its disk had lost a vote or an entry. If it acts on that loss
/// and a violation follows, the run is *outside the fault model*.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum UnnoticedLoss {
    NobodyTold,
    WitnessesForgot,
    WitnessesAway,
    FounderAlone,
}

impl UnnoticedLoss {
    pub const ALL: &[Self] = &[
        Self::NobodyTold,
        Self::WitnessesForgot,
        Self::WitnessesAway,
        Self::FounderAlone,
    ];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::NobodyTold => "nobody-told",
            Self::WitnessesForgot => "witnesses-forgot",
            Self::WitnessesAway => "witnesses-away",
            Self::FounderAlone => "founder-alone",
        }
    }
}

impl fmt::Display for UnnoticedLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NobodyTold => "no other member had been told of what was lost",
            Self::WitnessesForgot => {
                "each member that had been told of what was lost has lost that too"
            }
            Self::WitnessesAway => "no member that had been told of what was lost was in reach",
            Self::FounderAlone => {
                "the disk went back to when its member was the only voter, and no member that knew \
                 better was in reach"
            }
        })
    }
}

/// Why a cluster may still wait for an operator when the faults have long ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WaitCause {
    /// A member or its log is gone for good, and the others can elect no leader.
    MemberGone,
    /// The faults have destroyed each copy of an entry.
    NoIntactCopy,
    /// No majority knows its votes.
    VotesForgotten,
    /// No majority knows both its votes and where its log ended.
    LogEndsUnknown,
    /// A majority has no space for the entries that a new leader must commit before any snapshot.
    DisksFull,
}

impl WaitCause {
    pub const ALL: &[Self] = &[
        Self::MemberGone,
        Self::NoIntactCopy,
        Self::VotesForgotten,
        Self::LogEndsUnknown,
        Self::DisksFull,
    ];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::MemberGone => "member-gone",
            Self::NoIntactCopy => "no-intact-copy",
            Self::VotesForgotten => "votes-forgotten",
            Self::LogEndsUnknown => "log-ends-unknown",
            Self::DisksFull => "disks-full",
        }
    }
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MemberGone => "a member or its log is gone, and the others can elect no leader",
            Self::NoIntactCopy => "an entry has no intact copy",
            Self::VotesForgotten => "no majority knows its votes",
            Self::LogEndsUnknown => "no majority knows where its log ended",
            Self::DisksFull => "no majority has space for the leader's log",
        })
    }
}
