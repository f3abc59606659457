//! The verdict of a run, and the rules (invariants) that can fail it.

use std::fmt;
use std::str::FromStr;

use afterimage_host::NodeId;

pub use crate::model::rule::{OWN_INVARIANT, RuleId};
use crate::model::trace::names::EntryName;

// An entry is `Variant = "name" "promise"`. Its doc comment is printed too, by `about`.
macro_rules! invariants {
    ($(#[doc = $about:literal] $variant:ident = $name:literal $promise:literal),* $(,)?) => {
        /// A rule that must hold in every run. A failure is identified by the
        /// rule's name, never by the text of a message.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Invariant { $(#[doc = $about] $variant),* }

        impl Invariant {
            pub const ALL: &[Invariant] = &[$(Invariant::$variant),*];
            pub fn name(self) -> &'static str {
                match self { $(Invariant::$variant => $name),* }
            }
            /// The rule in one sentence: its documentation.
            pub fn about(self) -> &'static str {
                match self { $(Invariant::$variant => $about.trim_ascii()),* }
            }
            /// The rule in the words of a user of the system.
            pub fn promise(self) -> &'static str {
                match self { $(Invariant::$variant => $promise),* }
            }
        }
    };
}

invariants! {
    /// What was acknowledged as durable is there after any crash, byte for byte.
    AckedDurable = "acked-durable"
        "What a node has reported as saved is still there after a power cut.",
    /// Nothing comes back that was never appended, or whose truncation was acknowledged.
    NoResurrection = "no-resurrection"
        "What was deleted stays deleted.",
    /// Indexes have no gap, terms never decrease.
    LogContiguous = "log-contiguous"
        "A log has no gap.",
    /// The log starts at or below the snapshot's end + 1, and the snapshot is whole.
    SnapshotCoversLog = "snapshot-covers-log"
        "Snapshot and log together hold everything.",
    /// Opening again, or crashing in the open and opening again, gives the same answer.
    RecoveryIdempotent = "recovery-idempotent"
        "After a power cut a node opens again and finds the same, however often the power fails.",
    /// Without latent corruption a node always comes up again.
    RecoveryAvailable = "recovery-available"
        "After a power cut, a node opens again.",
    /// With latent corruption: a named error or a repaired copy, never silent loss, never a wrong byte.
    CorruptionReported = "corruption-reported"
        "If a disk damages data, the node says so, and never answers with wrong bytes.",
    /// The term never decreases, the vote never changes within a term.
    HardStateMonotonic = "hard-state-monotonic"
        "A node never forgets its term or its vote.",
    /// No message promises what is not durable.
    PersistBeforeSend = "persist-before-send"
        "A node tells others nothing that a power cut can take back.",
    /// At most one leader a term.
    ElectionSafety = "election-safety"
        "A term has one leader.",
    /// Two logs that agree on an entry's index and term agree on all before it.
    LogMatching = "log-matching"
        "Two logs that agree on an entry agree on all before it.",
    /// A leader has every entry committed in earlier terms.
    LeaderCompleteness = "leader-completeness"
        "A new leader has everything that was committed.",
    /// A quorum stands behind every leader and every commit; members change one at a time.
    MembershipSafety = "membership-safety"
        "Members come and go one at a time, and only a majority of them decides.",
    /// No two nodes apply different entries at one index.
    StateMachineSafety = "state-machine-safety"
        "All nodes apply the same entries in the same order.",
    /// A read is at least as new as the latest write completed before it began.
    FreshReads = "fresh-reads"
        "A read returns the newest write that was acknowledged before it began.",
    /// The clients' history has a linearization.
    Linearizable = "linearizable"
        "Clients see one copy of the data, on which each operation takes effect at one moment.",
    /// A healthy majority serves during the faults; once they end, all members agree, in time.
    Converges = "converges"
        "The cluster works while a majority is healthy, and once the faults have ended.",
    /// The run ends: no panic, no endless loop.
    NoPanic = "no-panic"
        "The program neither crashes nor hangs.",
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
impl FromStr for Invariant {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        Invariant::ALL
            .iter()
            .copied()
            .find(|i| i.name() == s)
            .ok_or_else(|| match RuleId::all().find(|rule| rule.name() == s) {
                Some(rule) => format!(
                    "`{s}` is a rule; write `{}`, its invariant",
                    rule.invariant()
                ),
                None => format!("unknown invariant `{s}`"),
            })
    }
}

/// The result of a run. Its text form is used in seed files and reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    Fail(Invariant),
    /// The run tested nothing: no planned fault had an effect, or the run is
    /// [outside the fault model](crate::model::fault_model::UnnoticedLoss).
    Vacuous,
    /// A second run of the same plan gave another result.
    Nondeterministic,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Pass => f.write_str("pass"),
            Verdict::Fail(invariant) => write!(f, "fail({invariant})"),
            Verdict::Vacuous => f.write_str("vacuous"),
            Verdict::Nondeterministic => f.write_str("nondeterministic"),
        }
    }
}
impl FromStr for Verdict {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        match s {
            "pass" => Ok(Verdict::Pass),
            "vacuous" => Ok(Verdict::Vacuous),
            "nondeterministic" => Ok(Verdict::Nondeterministic),
            _ => s
                .strip_prefix("fail(")
                .and_then(|s| s.strip_suffix(')'))
                .ok_or_else(|| format!("unknown verdict `{s}`"))?
                .parse()
                .map(Verdict::Fail),
        }
    }
}

/// The node, entry, file, request or message that a violation is about, as far as there is one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Particulars {
    pub node: Option<NodeId>,
    pub entry: Option<EntryName>,
    /// The file that an operation was on.
    pub file: Option<String>,
    /// The client, and the number of its request.
    pub request: Option<(u64, u64)>,
    /// The kind of the message, and its receiver.
    pub message: Option<(&'static str, NodeId)>,
}
