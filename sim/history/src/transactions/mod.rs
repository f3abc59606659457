//! Checks transactions that append to lists and read them against an isolation level.
//!
//! The method is Elle's (Kingsbury and Alvaro, 2020). Each element is appended once, so a read shows
//! which transactions wrote a list, and in which order. `versions.rs` finds that order, and the
//! anomalies that need no more than that. `dependencies.rs` infers Adya's graph from it, in which
//! `cycles.rs` looks for the cycles that the level forbids. Under snapshot isolation, the appends that
//! no read shows need an order too, which `unread.rs` searches for.

mod anomaly;
mod cycles;
mod dependencies;
mod history;
mod unread;
mod versions;

use std::fmt;
use std::str::FromStr;

pub use anomaly::{Anomaly, AnomalyKind};
use cycles::CycleClass;
use dependencies::Dependencies;
pub use history::{ReadBack, TransactionHistory};
use versions::Versions;

/// Each level forbids all that the levels before it forbid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    ReadCommitted,
    SnapshotIsolation,
    Serializable,
    StrictSerializable,
}

impl Isolation {
    pub const ALL: [Isolation; 4] = [
        Self::ReadCommitted,
        Self::SnapshotIsolation,
        Self::Serializable,
        Self::StrictSerializable,
    ];
    /// For a message.
    pub const NAMES: &str =
        "read-committed, snapshot-isolation, serializable or strict-serializable";

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadCommitted => "read-committed",
            Self::SnapshotIsolation => "snapshot-isolation",
            Self::Serializable => "serializable",
            Self::StrictSerializable => "strict-serializable",
        }
    }
}

impl FromStr for Isolation {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let mut levels = Self::ALL.into_iter();
        (levels.find(|level| level.name().eq_ignore_ascii_case(name)))
            .ok_or_else(|| format!("the isolation level is {}, not {name:?}", Self::NAMES))
    }
}

impl fmt::Display for Isolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum IsolationVerdict {
    Holds,
    /// One example of each kind that was found. The example with the fewest transactions is first.
    Violated(Vec<Anomaly>),
    /// No read shows an append of another transaction, so any system would pass.
    NothingObserved,
    /// The search for an order of the appends that no read shows was given up.
    Undecided,
}

impl IsolationVerdict {
    /// The shortest anomaly of the weakest level that is violated. Where only one anomaly is reported,
    /// a known write skew must not hide a longer cycle that even read committed forbids.
    pub fn most_serious(&self) -> Option<&Anomaly> {
        let Self::Violated(anomalies) = self else {
            return None;
        };
        (anomalies.iter()).min_by_key(|anomaly| anomaly.kind.forbidden_from())
    }

    /// Why the history proves nothing, if that is so.
    pub fn why_inconclusive(&self) -> Option<&'static str> {
        match self {
            Self::Holds | Self::Violated(_) => None,
            Self::NothingObserved => {
                Some("no committed transaction has read an append of another transaction")
            }
            Self::Undecided => Some(
                "the appends that no read shows have too many possible orders; read each key at the end",
            ),
        }
    }
}

impl TransactionHistory {
    pub fn check(&self, level: Isolation) -> IsolationVerdict {
        let (versions, mut anomalies) = Versions::infer(self);
        anomalies.retain(|anomaly| anomaly.kind.forbidden_from() <= level);
        let dependencies = Dependencies::infer(self, &versions);
        // A class contains the classes before it, so a valid history needs only one search.
        for class in CycleClass::forbidden_by(level).rev() {
            let Some(cycle) = cycles::shortest(&dependencies, class) else {
                break;
            };
            anomalies.push(Anomaly::of_cycle(self, &versions, cycle));
        }
        if anomalies.is_empty() && level == Isolation::SnapshotIsolation {
            match unread::find_conflict(self, &versions, &dependencies) {
                Ok(None) => {}
                Ok(Some(found)) => anomalies.push(Anomaly::of_conflict(self, &versions, &found)),
                Err(unread::TooManyOrders) => return IsolationVerdict::Undecided,
            }
        }
        anomalies.sort_by_key(|anomaly| (anomaly.kind, anomaly.transactions.len()));
        anomalies.dedup_by_key(|anomaly| anomaly.kind);
        anomalies.sort_by_key(|anomaly| (anomaly.transactions.len(), anomaly.kind));
        if !anomalies.is_empty() {
            IsolationVerdict::Violated(anomalies)
        } else if versions.has_foreign_read {
            IsolationVerdict::Holds
        } else {
            IsolationVerdict::NothingObserved
        }
    }
}
