//! The rules that a run can break. Each belongs to an invariant, whose name seed files store.

use std::fmt;

use crate::model::verdict::Invariant;

/// The name of a protocol's invariant, unless its author gives one.
pub const OWN_INVARIANT: &str = "own-invariant";

/// What a violation shows, which decides how it is explained.
#[derive(PartialEq)]
enum Shows {
    /// A cause in what a store writes or states.
    StoreCause,
    /// A healthy majority that does not serve during the faults.
    Availability,
    Other,
}

// An entry is `Variant = "name" under Invariant, Shows: "promise"`.
macro_rules! rules {
    ($($variant:ident = $name:literal under $invariant:ident, $shows:ident: $promise:literal,)*) => {
        /// The identity of a failure.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum RuleId {
            /// The invariant itself.
            Invariant(Invariant),
            /// The invariant of a user's protocol, with its name.
            Own(&'static str),
            $($variant,)*
        }

        impl RuleId {
            const SPECIFIC: &[RuleId] = &[$(RuleId::$variant,)* RuleId::Own(OWN_INVARIANT)];

            pub fn name(self) -> &'static str {
                match self {
                    RuleId::Invariant(invariant) => invariant.name(),
                    RuleId::Own(name) => name,
                    $(RuleId::$variant => $name,)*
                }
            }

            /// The name under which seed files and the JSON field `invariant` have this rule.
            pub fn invariant(self) -> Invariant {
                match self {
                    RuleId::Invariant(invariant) => invariant,
                    RuleId::Own(_) => Invariant::StateMachineSafety,
                    $(RuleId::$variant => Invariant::$invariant,)*
                }
            }

            /// The rule in one sentence.
            pub fn promise(self) -> &'static str {
                match self {
                    RuleId::Invariant(invariant) => invariant.promise(),
                    RuleId::Own(_) => "The protocol's own invariant holds.",
                    $(RuleId::$variant => $promise,)*
                }
            }

            fn shows(self) -> Shows {
                match self {
                    RuleId::Invariant(_) | RuleId::Own(_) => Shows::Other,
                    $(RuleId::$variant => Shows::$shows,)*
                }
            }
        }
    };
}

rules! {
    StoreObeys = "store-obeys" under NoPanic, Other:
        "A single store does what each step of its plan asks for.",
    StoreStatus = "store-status" under AckedDurable, StoreCause:
        "A running store states its last index and hard state, and calls nothing durable too early.",
    OptionsKept = "options-kept" under NoPanic, StoreCause:
        "A store keeps to its options for segments, unsynced data, the cache, the trail, hints, open files and disk space.",
    StoreReads = "store-reads" under NoPanic, Other:
        "Each way to read a running store returns what it was given, and each misuse is refused.",
    AlwaysRecoverable = "always-recoverable" under AckedDurable, StoreCause:
        "At any moment, a copy of a store's disk opens after a power cut, with all that was acknowledged.",
    BadFileReported = "bad-file-reported" under CorruptionReported, StoreCause:
        "A file that is damaged, missing, cut short, renamed, foreign or too new is reported, or does no harm.",
    SalvageReportsLoss = "salvage-reports-loss" under CorruptionReported, Other:
        "A damaged store that opens reports what it has lost, and keeps the rest.",
    SnapshotStored = "snapshot-stored" under AckedDurable, StoreCause:
        "A snapshot is complete and durable when its store says so.",
    HintFounded = "hint-founded" under RecoveryAvailable, StoreCause:
        "A commit hint names only entries that are committed, and durable in its own log.",
    SnapshotState = "snapshot-state" under StateMachineSafety, StoreCause:
        "A snapshot has the values and the sessions that the committed commands up to its end give.",
    FollowerCommit = "follower-commit" under StateMachineSafety, Other:
        "A follower commits no further than an append of its leader has reached.",
    HeedsNewerTerm = "heeds-newer-term" under HardStateMonotonic, Other:
        "A member that has had an answer in a newer term no longer leads in an older term.",
    RequestAnswered = "request-answered" under Converges, Other:
        "A member answers each request that its process has taken.",
    RefusalHasNoEffect = "refusal-has-no-effect" under Linearizable, Other:
        "A put takes no effect through a leader that has refused each of its attempts.",
    ElectionEvidence = "election-evidence" under ElectionSafety, Other:
        "A member campaigns, votes and leads only after the messages that permit it.",
    VoteEvidence = "vote-evidence" under LeaderCompleteness, Other:
        "A candidate claims no more log than it has, and gets no vote from a better log.",
    AppendEvidence = "append-evidence" under LogMatching, Other:
        "A member sends, appends, acknowledges and drops entries only as its log and its leader permit.",
    CommitEvidence = "commit-evidence" under StateMachineSafety, Other:
        "A member treats an entry as committed only after a majority or a leader has told it so.",
    SnapshotEvidence = "snapshot-evidence" under Converges, Other:
        "A leader sends a member no second snapshot while its log continues the first.",
    ReadEvidence = "read-evidence" under FreshReads, Other:
        "A leader answers a read only after a majority has confirmed its term and its state is current.",
    RefusalEvidence = "refusal-evidence" under Linearizable, Other:
        "A leader never refuses a put that it has appended.",
    MajorityServes = "majority-serves" under Converges, Availability:
        "While a majority is healthy and linked, each call completes in time.",
    MemberCatchesUp = "member-catches-up" under Converges, Availability:
        "A healthy member catches up with its leader under load, without wasting the link.",
    ChangeKeepsMajority = "change-keeps-majority" under Converges, Availability:
        "A change of the members leaves a majority that is running.",
    LearnerPromoted = "learner-promoted" under Converges, Availability:
        "A leader promotes a learner that keeps up, when it is asked to.",
    LossAdmitted = "loss-admitted" under CorruptionReported, Other:
        "A member whose disk shows a loss starts with a doubt that covers the loss.",
    RepairInventsNothing = "repair-invents-nothing" under CorruptionReported, Other:
        "A damaged member recovers only entries that were appended.",
    DoubtExplained = "doubt-explained" under CorruptionReported, Other:
        "A member is in doubt only after a fault, and doubts its votes only after a fault that can have hit them.",
    SetAsideExplained = "set-aside-explained" under CorruptionReported, StoreCause:
        "A member sets a file aside as damaged only if a fault has hit that file.",
    IgnoringExplained = "ignoring-explained" under CorruptionReported, Other:
        "A member ignores a peer only while the two have different histories.",
    StopExplained = "stop-explained" under CorruptionReported, Other:
        "A member stops for good only if running peers of another history outnumber it.",
    DoubtLasts = "doubt-lasts" under CorruptionReported, Other:
        "A doubt lasts until the lost entries are durable again and the lost votes are obsolete.",
    DoubtLimitsVotes = "doubt-limits-votes" under CorruptionReported, Other:
        "A member casts no vote that a vote or an entry which it has lost could forbid.",
    DoubtLimitsCommits = "doubt-limits-commits" under CorruptionReported, Other:
        "No commit depends on a member that may have forgotten a vote.",
    LostEntriesResent = "lost-entries-resent" under CorruptionReported, Other:
        "A leader sends a member the entries that the member has lost.",
    StartAwaitsPeers = "start-awaits-peers" under CorruptionReported, Other:
        "A member that starts with its votes hears from each peer first, or waits for an election timeout.",
    OldMessagesIgnored = "old-messages-ignored" under CorruptionReported, Other:
        "A member that knows of a peer's restart takes no message from before the restart.",
    PeersTold = "peers-told" under CorruptionReported, Other:
        "A member regularly tells each voter what it has acknowledged, so that a rollback is noticed.",
    WitnessHeeded = "witness-heeded" under CorruptionReported, Other:
        "A rolled-back member does not count while a peer in reach remembers what it has lost.",
    LoneFounderStops = "lone-founder-stops" under StateMachineSafety, Other:
        "A founder that has led alone on a rolled-back disk stops when its peers are back.",
    ForksStayApart = "forks-stay-apart" under StateMachineSafety, Other:
        "Members whose histories have forked notice it, and neither takes entries or a snapshot of the other.",
    LossAccepted = "loss-accepted" under Converges, Other:
        "Accepting a loss succeeds on each member of a cluster that waits for an operator.",
    ElementsKept = "elements-kept" under AckedDurable, Other:
        "No acknowledged element of a set, a queue or a log is lost.",
    ElementsAdded = "elements-added" under NoResurrection, Other:
        "A set, a queue or a log returns only elements that a client may have added.",
    CopiesAgree = "copies-agree" under Converges, Other:
        "Within the cluster file's `lag_limit` after the last write, each node's copy of a set or a log has each element that must be kept.",
    OneLog = "one-log" under StateMachineSafety, Other:
        "All readers of a log get the same entry at each position, each entry once and in the order of the appends, and skip none.",
    Isolated = "isolated" under Linearizable, Other:
        "Transactions show no anomaly that their isolation level forbids.",
    NodeStaysUp = "node-stays-up" under NoPanic, Other:
        "A node's program exits only after an injected I/O error or a full disk.",
    NodeRestarts = "node-restarts" under RecoveryAvailable, Other:
        "A node's program starts again on the files that a kill or a power cut has left.",
    MajorityWrites = "majority-writes" under Converges, Other:
        "While a majority of the programs is healthy and linked, a write succeeds within the cluster file's `available_within`.",
    ServesAgain = "serves-again" under Converges, Other:
        "Once the faults have ended, reads and writes succeed again for each client program, and through each node that served beside others, and the operator's actions succeed.",
}

impl RuleId {
    /// Each invariant, followed by the rules that belong to it.
    pub fn all() -> impl Iterator<Item = RuleId> {
        Invariant::ALL.iter().flat_map(|&invariant| {
            let specific = Self::SPECIFIC.iter().copied();
            std::iter::once(invariant.into())
                .chain(specific.filter(move |it| it.invariant() == invariant))
        })
    }

    pub(crate) fn is_store_cause(self) -> bool {
        self.shows() == Shows::StoreCause
    }

    pub(crate) fn is_availability(self) -> bool {
        self.shows() == Shows::Availability
    }
}

impl From<Invariant> for RuleId {
    fn from(invariant: Invariant) -> Self {
        RuleId::Invariant(invariant)
    }
}

impl fmt::Display for RuleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
