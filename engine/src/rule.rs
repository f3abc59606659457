//! The rules that the engine depends on, by name. The test harness breaks each rule in turn, and
//! its checks must detect that.
//!
//! `rule!(OneVoteATerm)` guards the code that enforces that rule. It is a constant `true` unless
//! the feature `mutants` is on; then one rule at a time can be broken, on one thread. The buggy
//! alternative is usually next to it, or in `planted.rs`. `docs/format.md` explains the files.

#[cfg(feature = "mutants")]
use std::cell::Cell;
use std::marker::PhantomData;

use crate::later_rule::LaterRule;

macro_rules! rule {
    ($rule:ident) => {
        $crate::rule::all::$rule.is_kept()
    };
}
pub(crate) use rule;

/// The rules of both enums, for [`rule!`].
pub(crate) mod all {
    pub(crate) use super::Rule::*;
    #[allow(unused_imports)]
    pub(crate) use crate::later_rule::LaterRule::*;
}

/// The rules. In production the engine always keeps all of them. This enum is released and can't
/// grow: a new rule goes into `later_rule.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    // --- the log
    /// A failed sync is not retried: a second one may succeed although the data is lost.
    FailedSyncsAreFinal,
    /// An append is synced even if the next one begins a new segment.
    LastAppendOfASegmentIsSynced,
    /// A segment (a file of the log) that was truncated or recovered is never written to again.
    NothingIsAppendedAfterACut,
    /// A segment is written once, from start to end.
    RecordsAreNeverOverwritten,
    /// Nothing is appended after a bad record, because it would never be read.
    NothingFollowsATornRecord,
    /// A failed write leaves the end of the log where it was.
    FailedWritesDoNotMoveTheEnd,
    /// Records of a removed segment are not valid in any other segment.
    EverySegmentHasItsOwnNonce,
    /// A segment's header is written before the file is renamed to its final name.
    SegmentsAreWrittenBeforeTheyAreNamed,
    /// A segment's header says where the previous one ends: after a truncation, that is the cut.
    SegmentsLinkToTheCut,
    /// Replaced entries no longer count as durable.
    TruncationsLowerTheDurableIndex,
    /// Truncated entries do not come back.
    TruncationsAreDurableWhenAcknowledged,
    /// A truncation first syncs the earlier entries that were appended without a sync.
    TruncationsSyncWhatCameBefore,
    /// A truncation removes entries, but does not change the term.
    TermsNeverGoBack,
    /// A batch that was queued during a sync waits for the next one.
    SyncsCompleteWhatTheyCovered,
    /// A sync covers every segment that has unsynced records.
    SyncsCoverAllSegments,
    /// A sync also covers the directory entries of new segments.
    SyncsCoverNames,
    /// A segment's header has a *floor*, and all records up to that index are really durable.
    FloorsAreDurable,
    /// Written batches can be acknowledged while others wait for space.
    WrittenBatchesDoNotWaitForSpace,
    /// A reader checks the checksum of what it reads.
    ReadersCheckRecords,
    /// The commit hint covers only durable entries.
    HintsAreDurable,

    // --- recovery
    /// Each of the hard state's two slots counts only if its checksum is right.
    SlotsAreChecked,
    /// Data with a wrong checksum is not a record.
    RecordsAreChecked,
    /// Every segment that was not known to be synced is read.
    RecoveryChecksWhatIsUnproven,
    /// A bad record with nothing newer after it was left by a power cut, and is cut off.
    TornTailsAreCut,
    /// A bad record that was durable is corruption.
    DurableRecordsAreNeverCut,
    /// Cutting off a torn record is reported, because the record may have been acknowledged.
    DoubtfulCutsAreReported,
    /// Records that were read may be only in the page cache, so they are written again.
    UnprovenRecordsAreWrittenAgain,
    /// The segment with those rewritten records gets its final name only when it is fully durable.
    TailsAreCopiedWhole,
    /// A segment replaces the entries of older ones from its base (its first index) on.
    NewerSegmentsHideOlderOnes,
    /// Segments may be missing if the snapshot covers their entries.
    SnapshotsBridgeGaps,
    /// Any other gap is corruption.
    OtherGapsAreCorruption,
    /// A log that ends before the snapshot does begins anew after it.
    LogsBeginAfterTheSnapshot,
    /// Garbage is removed once the names of the files that replaced it are durable.
    OpensSyncBeforeTheyRemove,

    // --- snapshots, the cleaner, and a full disk
    /// A newer snapshot is never replaced by an older one.
    SnapshotsNeverGoBack,
    /// Snapshots are compared by index as a number, not as text.
    SnapshotsAreOrderedByIndex,
    /// Nothing is purged before the snapshot's name is durable.
    CleaningWaitsForTheSnapshot,
    /// The entry after the snapshot is not removed.
    OnlyWhatIsCoveredIsCleaned,
    /// A segment is purged only if what follows it is durable.
    PurgesStopAtTheDurableIndex,
    /// Entries that an open reader has yet to read are not purged.
    ReadersHoldTheCleanerBack,
    /// A snapshot whose last entry is not in the log discards the whole log.
    InstallsKillOldSegments,
    /// After an install has discarded the log, the last term is the snapshot's.
    InstallsSetTheLastTerm,
    /// A log that has the snapshot's last entry is kept.
    InstallsKeepALongerLog,
    /// On a full disk, the *reserve* (space that is held back) is released for a snapshot.
    ReservesAreLent,
    /// The reserve is allocated again after the snapshot.
    ReservesAreHeldAgain,
    /// A partly received snapshot is dropped when its leader stops sending it.
    AbandonedSnapshotsAreDropped,

    // --- Raft
    /// A member answers with its vote once the vote is durable.
    VotesAreDurableWhenAnswered,
    /// A vote is written together with its term.
    VotesAreWritten,
    /// A member that has voted in a term does not vote for another candidate in it.
    OneVoteATerm,
    /// A member does not vote for a candidate whose log is behind its own.
    OnlyCompleteLogsAreElected,
    /// A follower acknowledges only what is durable.
    FollowersAcknowledgeWhatIsDurable,
    /// A leader counts its own entries only once they are durable.
    LeadersCountWhatIsDurable,
    /// An entry of an older term is committed only together with one of the leader's own term
    /// (figure 8 of the Raft paper).
    OldTermsAreNotCommittedByCounting,
    /// A follower knows that the logs agree only up to the last entry of the leader's message.
    FollowersCommitWhatWasCompared,
    /// A leader may have been replaced without knowing it, so it asks a quorum before a read.
    ReadsAskAQuorum,
    /// A leader ignores replies to messages that it sent in an earlier term.
    AnswersCountInTheirTerm,
    /// A leader steps down for a newer term even if it comes in an answer.
    LeadersStepDownForNewerTerms,
    /// Entries that a snapshot covers were committed, so they equal the leader's.
    CoveredEntriesNeverConflict,
    /// A snapshot piece that was not expected is answered with the position of the expected one.
    FollowersSayWhereATransferGoesOn,
    /// A transfer restarts with a newer snapshot if the entries after its own were purged.
    OutdatedTransfersBeginAgain,
    /// The membership changes by one server at a time.
    OneChangeAtATime,
    /// A leader changes the membership only after it has committed an entry of its own term.
    LeadersCommitBeforeTheyChange,
    /// A change is in effect from the moment it is in the log.
    ChangesCountAtOnce,
    /// A change is no longer in effect when it is truncated.
    TruncatedChangesAreUndone,
    /// A snapshot has the membership as of its last entry, not a newer one.
    SnapshotsHaveTheMembersOfTheirEnd,
    /// A snapshot reflects membership changes, not the node's initial configuration.
    SnapshotsHaveChangedMembers,
    /// A member that installs a snapshot adopts its membership.
    InstallsBringTheirMembers,
    /// Learners neither vote nor count for a commit.
    LearnersDoNotVote,
    /// A leader that is no longer a member steps down.
    RemovedLeadersStepDown,
    /// A leader proposes nothing while it hands over.
    NothingIsProposedInAHandover,
}

/// A rule of either enum.
#[cfg(feature = "mutants")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AnyRule {
    Rule(Rule),
    LaterRule(LaterRule),
}

#[cfg(feature = "mutants")]
thread_local! {
    static BROKEN: Cell<Option<AnyRule>> = const { Cell::new(None) };
}

macro_rules! breakable {
    ($rules:ident) => {
        impl $rules {
            /// Whether the engine keeps the rule, on this thread.
            #[inline]
            #[cfg(feature = "mutants")]
            pub fn is_kept(self) -> bool {
                BROKEN.get() != Some(AnyRule::$rules(self))
            }

            /// Whether the engine keeps the rule: always.
            #[inline]
            #[cfg(not(feature = "mutants"))]
            pub const fn is_kept(self) -> bool {
                true
            }

            /// Breaks the rule on this thread, until the returned value is dropped.
            #[cfg(feature = "mutants")]
            pub fn broken(self) -> Broken {
                Broken {
                    before: BROKEN.replace(Some(AnyRule::$rules(self))),
                    of_thread: PhantomData,
                }
            }
        }
    };
}
breakable!(Rule);
breakable!(LaterRule);

/// As long as this exists, the engine breaks a rule on this thread.
///
/// Without the feature `mutants` there is never one. The type exists nevertheless, so that the
/// simulator is the same code with and without the feature.
#[derive(Debug)]
#[must_use = "the rule is kept again when this is dropped"]
pub struct Broken {
    #[cfg(feature = "mutants")]
    before: Option<AnyRule>,
    /// Not [`Send`]: it must be dropped on the thread on which the rule is broken.
    of_thread: PhantomData<*const ()>,
}

#[cfg(feature = "mutants")]
impl Drop for Broken {
    fn drop(&mut self) {
        BROKEN.set(self.before);
    }
}
