//! Coverage counters for rare paths in the engine that emit no `Event`. The simulator collects them
//! with `take`, so that a test campaign can report the paths that it never reached. A [`Knob`]
//! makes some of those paths frequent.

#[cfg(feature = "sometimes")]
use std::cell::Cell;

#[cfg(feature = "sometimes")]
pub use crate::defensive::take_branch;
pub use crate::knob::Knob;

/// Counts that this thread has reached this place. With a condition, counts only if it is true.
/// Without the feature `sometimes` it does nothing, and the condition is not evaluated.
macro_rules! sometimes {
    ($spot:ident) => {
        sometimes!($spot, true)
    };
    ($spot:ident, $when:expr) => {
        if cfg!(feature = "sometimes") && $when {
            $crate::sometimes::reach($crate::sometimes::Spot::$spot);
        }
    };
}
pub(crate) use sometimes;

macro_rules! spots {
    ($($(#[$doc:meta])* $spot:ident $name:literal)*) => {
        /// A marked place.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Spot {
            $($(#[$doc])* $spot,)*
        }

        impl Spot {
            pub const ALL: &[Spot] = &[$(Spot::$spot,)*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Spot::$spot => $name,)*
                }
            }
        }
    };
}

spots! {
    // --- recovery
    /// A bad record with nothing newer after it was cut off.
    TornTailCut "torn-tail-cut"
    /// An earlier open had cut off a tail, and nothing was appended since.
    CutTailFoundAgain "cut-tail-found-again"
    /// More segments than the last one were not proven durable.
    UnprovenSegments "unproven-segments"
    /// The torn tail contained whole segments, and a newer segment supersedes them.
    TornSegmentsCut "torn-segments-cut"
    /// The copy of `TailCopied` was so large that an empty segment was begun after it.
    TailCopySealed "tail-copy-sealed"
    /// Records that were not proven durable were written again.
    TailCopied "tail-copied"
    /// A segment was found that a newer one supersedes.
    HiddenSegment "hidden-segment-found"
    /// A segment was found of a log that an installed snapshot has replaced.
    DeadSegment "dead-segment-found"
    /// An open found too many segments that are no longer needed, and removed some.
    GarbageLimited "garbage-limited-by-open"
    /// Segments were missing between others, and the snapshot covers the gap.
    GapCovered "gap-covered-by-snapshot"
    /// The log ended before the snapshot did, and was begun again after it.
    LogBegunAnew "log-begun-anew"
    /// A temporary file of the last process was removed.
    TemporaryRemoved "temporary-file-removed"
    /// The hard state has two slots. A write had stopped in the middle of one, so the other counts.
    HardStateTorn "hard-state-slot-torn"
    /// A slot of the hard state was bad, and the other one was accepted.
    HardStateFellBack "hard-state-fell-back"
    /// The open that created the store had not been completed.
    BirthCutShort "birth-cut-short"
    /// The commit hint was read and used.
    HintUsed "commit-hint-used"
    /// The commit hint was torn.
    HintTorn "commit-hint-torn"
    // --- writer
    /// A *group* (the batches that the writer writes together) had more than one batch.
    GroupOfBatches "group-of-batches"
    /// A batch replaced entries of another one of its group.
    GroupReplacesItself "group-replaces-itself"
    /// A group that had found the disk full is tried again.
    GroupAfterStall "group-after-stall"
    /// Some of the entries that became durable were already replaced by a batch in the queue.
    DurableHeldBack "durable-held-back"
    /// A segment was begun in a preallocated file.
    PreparedUsed "prepared-segment-used"
    /// A group was made durable by one `File::write_through`, without a separate sync.
    WrittenThrough "written-through"
    /// A segment was begun without a sync of the one before.
    RolledUnsynced "rolled-unsynced"
    /// One sync covered several segments.
    SyncOfSegments "sync-of-segments"
    /// The writer synced unasked: too much was unsynced, or the disk was nearly full.
    SyncedForRoom "synced-for-room"
    /// The *reserve* was allocated: space that lets a snapshot be saved when the disk is full.
    ReserveHeld "reserve-held"
    /// A snapshot was given the reserve's space.
    ReserveLent "reserve-lent"
    /// The entry right after the snapshot was appended without a full reserve, to allow a purge.
    BegunAfterSnapshot "begun-behind-snapshot"
    /// A segment could not be finished, and its file was left to the cleaner.
    SegmentGivenUp "segment-given-up"
    // --- cleaner, readers
    /// A reader kept segments that the snapshot covers.
    PurgeHeldByReader "purge-held-by-reader"
    /// `Options::trailing_entries` kept segments that the snapshot covers.
    PurgeHeldByTrail "purge-held-by-trail"
    /// An unlink failed, and the remaining files stay garbage.
    CleanedInPart "cleaned-in-part"
    /// The last entry that a reader had read was replaced.
    ReaderReplaced "reader-replaced"
    /// A snapshot replaced the entries that a reader was about to read.
    ReaderPurged "reader-purged"
    // --- snapshots
    /// A save finished after a newer snapshot had been published.
    SaveOvertaken "save-overtaken"
    /// An install waited for the writer before it checked the log.
    InstallWaited "install-waited-for-writer"
    /// A piece of the leader's snapshot arrived that was not the next one.
    PieceOutOfOrder "piece-out-of-order"
    /// A snapshot that had arrived in part was dropped: its entries were applied from the log.
    PiecesSuperfluous "pieces-superfluous"
    /// A leader no longer sends a snapshot that has arrived in part.
    PiecesAbandoned "pieces-abandoned"
    /// The log was purged past a snapshot that was being sent, so a new transfer was begun.
    TransferBegunAgain "transfer-begun-again"
    /// Entries arrived while an install was being finished.
    AppendDuringInstall "append-during-install"
    // --- raft
    /// A leader was asked for a read before it knew what is committed.
    EarlyRead "read-before-own-commit"
    /// A quorum had an entry of an older term, which alone commits nothing.
    OldTermWaits "old-term-not-counted"
    /// A leader stepped down because it did not hear from a quorum.
    QuorumLost "leader-lost-quorum"
    /// A vote was refused so as not to disturb a live leader.
    VoteInLease "vote-ignored-in-lease"
    /// A member that is not a voter in its own membership gave its vote.
    VoteByStranger "vote-by-non-voter"
    /// A member whose removal is not committed campaigned, or a learner stood in.
    RemovedCampaigns "removed-member-campaigns"
    /// A leader gave up handing over and continued to lead.
    HandoverGivenUp "handover-given-up"
}

impl Spot {
    /// Whether only the simulation of a single store reaches this place. A simulated cluster member
    /// does not: it accepts no bad slot, has no reader of its log, saves only durable entries,
    /// saves nothing while a snapshot arrives, and leaves no append unsynced.
    pub fn is_of_a_store_alone(self) -> bool {
        matches!(
            self,
            Spot::HardStateFellBack
                | Spot::LogBegunAnew
                | Spot::UnprovenSegments
                | Spot::TornSegmentsCut
                | Spot::TailCopySealed
                | Spot::RolledUnsynced
                | Spot::SyncOfSegments
                | Spot::SyncedForRoom
                | Spot::PurgeHeldByReader
                | Spot::ReaderReplaced
                | Spot::ReaderPurged
                | Spot::SaveOvertaken
        )
    }

    /// Whether this place can only be reached with Raft. Such places must come last in the list,
    /// because the derived `Ord` compares by position.
    pub fn is_of_raft(self) -> bool {
        self >= Spot::PieceOutOfOrder
    }
}

#[cfg(feature = "sometimes")]
thread_local! {
    static REACHED: [Cell<u64>; Spot::ALL.len()] =
        const { [const { Cell::new(0) }; Spot::ALL.len()] };
}

#[cfg(feature = "sometimes")]
pub(crate) fn reach(spot: Spot) {
    crate::defensive::reach(spot.name());
    REACHED.with(|counts| {
        let count = &counts[spot as usize];
        count.set(count.get() + 1);
    });
}

#[cfg(not(feature = "sometimes"))]
pub(crate) fn reach(_: Spot) {}

/// How often this thread reached each place since the last call.
#[cfg(feature = "sometimes")]
pub fn take() -> impl Iterator<Item = (Spot, u64)> {
    let count = |spot: Spot| REACHED.with(|counts| counts[spot as usize].take());
    Spot::ALL.iter().map(move |&spot| (spot, count(spot)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_in_kebab_case() {
        let names: BTreeSet<&str> = Spot::ALL.iter().map(|spot| spot.name()).collect();
        assert_eq!(names.len(), Spot::ALL.len());
        let allowed = |c: char| c.is_ascii_lowercase() || c == '-';
        assert!(names.iter().all(|name| name.chars().all(allowed)));
    }

    #[cfg(feature = "sometimes")]
    #[test]
    fn each_thread_has_its_own_counts_since_its_last_call() {
        let counted = || -> Vec<_> { take().filter(|(_, count)| *count > 0).collect() };
        let at = |torn: bool| {
            sometimes!(HintUsed);
            sometimes!(HintTorn, torn);
        };
        at(false);
        at(true);
        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(counted(), []));
        });
        assert_eq!(counted(), [(Spot::HintUsed, 2), (Spot::HintTorn, 1)]);
        assert_eq!(counted(), []);
    }
}
