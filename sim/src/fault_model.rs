//! The two ends of a run at which the faults were more than any protocol can bear.
//! `docs/fault-model.md` defines them.
//!
//! [`RunReport`] can't grow, so both are among its `faults`, under the names here.

use std::fmt;

use crate::report::RunReport;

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

/// Why a cluster may still wait for a repair when the faults have long ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WaitCause {
    /// A member is gone for good, and the others have no majority that is free of doubt.
    MemberGone,
    /// The faults have destroyed each copy of an entry.
    NoIntactCopy,
    /// No majority knows its votes.
    VotesForgotten,
    /// No majority knows both its votes and where its log ended.
    LogEndsUnknown,
}

impl WaitCause {
    pub const ALL: &[Self] = &[
        Self::MemberGone,
        Self::NoIntactCopy,
        Self::VotesForgotten,
        Self::LogEndsUnknown,
    ];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::MemberGone => "member-gone",
            Self::NoIntactCopy => "no-intact-copy",
            Self::VotesForgotten => "votes-forgotten",
            Self::LogEndsUnknown => "log-ends-unknown",
        }
    }
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MemberGone => "a member is gone, and too many of the others are in doubt",
            Self::NoIntactCopy => "an entry has no intact copy",
            Self::VotesForgotten => "no majority knows its votes",
            Self::LogEndsUnknown => "no majority knows where its log ended",
        })
    }
}

impl RunReport {
    /// `Some` if the run has a `violation` that no protocol could have prevented. It has then proven
    /// nothing, so its `verdict` is [`Vacuous`](crate::verdict::Verdict::Vacuous).
    pub fn outside_fault_model(&self) -> Option<UnnoticedLoss> {
        let mut all = UnnoticedLoss::ALL.iter().copied();
        all.find(|cause| self.faults.contains_key(cause.name()))
    }

    /// `Some` if the cluster could not recover without an operator, and was right to wait.
    pub fn waited(&self) -> Option<WaitCause> {
        let mut all = WaitCause::ALL.iter().copied();
        all.find(|cause| self.faults.contains_key(cause.name()))
    }

    /// The verdict as reports show it: `outside-fault-model`, or the text of `verdict`.
    pub fn verdict_name(&self) -> String {
        match self.outside_fault_model() {
            Some(_) => "outside-fault-model".to_owned(),
            None => self.verdict.to_string(),
        }
    }
}
