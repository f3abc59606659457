//! What a failure means for the user of the system.

use serde::{Deserialize, Serialize};

/// The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Harm {
    /// Data is lost or wrong.
    Data,
    Outage,
    FailedStart,
}

/// What has happened, as far as the run proves it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Headline {
    WriteGone,
    ReadDataGone,
    StaleRead,
    MissedWrite,
    UnwrittenData,
    Contradiction,
    StaleCopy,
    CopiesDiffer,
    EntryGone,
    LogsDiverge,
    EntryTwice,
    EntriesReordered,
    EntrySkipped,
    Anomaly,
    Assertion,
    NoService,
    NoWrites,
    NodeEnds,
    NoRestart,
    Panic,
}

impl Headline {
    /// A sentence without its full stop.
    pub fn text(self) -> &'static str {
        match self {
            Self::WriteGone => "An acknowledged write is gone",
            Self::ReadDataGone => "Data that a client has read is gone",
            Self::StaleRead => "A stale read missed a write that a later read shows",
            Self::MissedWrite => "A read missed a write that had taken effect",
            Self::UnwrittenData => "A read returned data that no write had stored",
            Self::Contradiction => "The clients got results that contradict each other",
            Self::StaleCopy => "A stale read lacks data that another final read has",
            Self::CopiesDiffer => "The nodes' copies of the data do not come to agree",
            Self::EntryGone => "An entry of the log is gone",
            Self::LogsDiverge => "The clients got different entries at one position of the log",
            Self::EntryTwice => "An entry is in the log twice",
            Self::EntriesReordered => "The entries of the log are out of order",
            Self::EntrySkipped => "A reader of the log has missed an entry",
            Self::Anomaly => "Transactions saw data that their isolation level forbids",
            Self::Assertion => "A program's own assertion has failed",
            Self::NoService => "The service does not come back after the faults",
            Self::NoWrites => "A healthy majority takes no writes",
            Self::NodeEnds => "A node crashes or exits",
            Self::NoRestart => "A node does not start again",
            Self::Panic => "A program panics",
        }
    }

    pub fn harm(self) -> Harm {
        match self {
            Self::WriteGone
            | Self::ReadDataGone
            | Self::StaleRead
            | Self::MissedWrite
            | Self::UnwrittenData
            | Self::Contradiction
            | Self::StaleCopy
            | Self::CopiesDiffer
            | Self::EntryGone
            | Self::LogsDiverge
            | Self::EntryTwice
            | Self::EntriesReordered
            | Self::EntrySkipped
            | Self::Anomaly
            | Self::Assertion => Harm::Data,
            Self::NoService | Self::NoWrites | Self::NodeEnds | Self::Panic => Harm::Outage,
            Self::NoRestart => Harm::FailedStart,
        }
    }
}
