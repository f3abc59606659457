//! The seeded bugs that break a [`LaterRule`]. `Plant` is released and can't carry such a rule, so
//! each has `Plant::Member`, and its rule is found by its name. See `catalogue.rs` for the fields.

use afterimage_engine::__private::LaterRule;

use super::MutantInfo;
use crate::plan::STORE;
use crate::plan::generate::{DENSE, REPAIR, SERVING};

pub(super) const PLANTED: &[(LaterRule, MutantInfo)] = &[
    (
        LaterRule::MachinesRunOutsideTheNode,
        in_serving(
            "applies-inside-the-node",
            "heartbeats and votes wait while the state machine works",
            29,
        ),
    ),
    (
        LaterRule::StalledLeadersHandOver,
        in_serving(
            "stalled-leader-stays",
            "a leader whose disk is full or hangs goes on leading, and answers nobody",
            1,
        ),
    ),
    (
        LaterRule::StuckLeadersStepDown,
        in_serving(
            "stuck-leader-stays",
            "a leader whose entries reach no majority keeps the others from electing one",
            57,
        ),
    ),
    (
        LaterRule::LeadersWaitForThoseWhoCatchUp,
        in_serving(
            "impatient-leader",
            "each leader steps down before the member that its majority needs has a snapshot",
            58,
        ),
    ),
    (
        LaterRule::PiecesFollowTheLink,
        in_serving(
            "one-chunk-a-round-trip",
            "a snapshot is sent one chunk per round trip, however long the link is",
            7,
        ),
    ),
    (
        LaterRule::LogsAreKeptForCatchingUp,
        in_serving(
            "purged-during-transfer",
            "the log after a snapshot is purged while a follower receives that snapshot",
            150,
        ),
    ),
    (
        LaterRule::AppendsFollowTheLink,
        in_serving(
            "thin-link-flooded",
            "more entries are sent than a thin link can queue, and then sent again",
            23,
        ),
    ),
    (
        LaterRule::LearnersThatKeepUpArePromoted,
        in_serving(
            "promotion-needs-no-lag",
            "a learner is promoted only at a moment when it has every committed entry",
            4,
        ),
    ),
    (
        LaterRule::ChangesKeepAWorkingMajority,
        in_serving(
            "live-voter-removed",
            "a live voter is removed although the majority then needs a dead one",
            13,
        ),
    ),
    (
        LaterRule::RemovedMembersAreTold,
        in_serving(
            "removed-never-told",
            "a removed member never learns of its removal, and campaigns forever",
            31,
        ),
    ),
    (
        LaterRule::SnapshotsFollowFreeSpace,
        in_serving(
            "snapshots-ignore-space",
            "the log fills the disk, and no snapshot is saved to purge it",
            2,
        ),
    ),
    (
        LaterRule::TrailsFollowFreeSpace,
        in_serving(
            "trail-ignores-space",
            "the entries that a snapshot covers are kept although the disk is full",
            2,
        ),
    ),
    (
        LaterRule::FullLogsCanCommit,
        in_serving(
            "full-log-never-commits",
            "after a restart on full disks, the new leader's first entry gets no space",
            66,
        ),
    ),
    (
        LaterRule::DamagedTailsAreNotTorn,
        in_repair(
            "damaged-tail-taken-for-torn",
            "a flipped bit in the last batch is taken for a torn write, and the member votes without it",
            15,
        ),
    ),
    (
        LaterRule::TornTailsCauseNoDoubt,
        in_repair(
            "torn-tail-doubted",
            "an ordinary torn write puts its member in doubt",
            72,
        ),
    ),
    (
        LaterRule::SparseRecordsAreMasked,
        in_repair(
            "zeros-not-masked",
            "a damaged command of zeros looks as if it had never been written",
            125,
        ),
    ),
    (
        LaterRule::MembersAppendIntoAllocatedSpace,
        in_repair(
            "append-grows-the-file",
            "after a power cut the end of the log has stale data, which looks like damage",
            24,
        ),
    ),
    (
        LaterRule::DamagedEntriesKeepTheirIdentity,
        in_repair(
            "damaged-entry-forgotten",
            "a damaged entry loses its index and term, so intact copies can't make up for it",
            15,
        ),
    ),
    (
        LaterRule::DamagedFilesAreKept,
        in_repair(
            "damaged-file-deleted",
            "a damaged segment is deleted, with the only copies of its other entries",
            26,
        ),
    ),
    (
        LaterRule::LostVotesAreDoubted,
        in_repair(
            "damaged-vote-ignored",
            "a member with a damaged hard state goes on with an older one",
            12,
        ),
    ),
    (
        LaterRule::MembersRememberTheirLog,
        in_repair(
            "missing-segment-unnoticed",
            "a member does not notice that its last segment is gone",
            24,
        ),
    ),
    (
        LaterRule::LostEntriesStillCountInVotes,
        in_repair(
            "votes-by-shortened-log",
            "a member votes for a candidate that lacks the entries which it has lost",
            15,
        ),
    ),
    (
        LaterRule::ForgetfulMembersDoNotVote,
        in_repair(
            "wiped-member-votes",
            "a member votes although it may have forgotten a vote",
            5,
        ),
    ),
    (
        LaterRule::ForgetfulMembersDoNotCount,
        in_repair(
            "wiped-member-counted",
            "a leader commits with the word of a member that may have forgotten a vote",
            15,
        ),
    ),
    (
        LaterRule::VotesReturnAfterANewCommit,
        in_repair(
            "catching-up-restores-vote",
            "a wiped member counts again as soon as it has the leader's log",
            8,
        ),
    ),
    (
        LaterRule::PeersRememberIncarnations,
        in_repair(
            "wipe-unnoticed",
            "a member with an empty directory is taken for one that starts late",
            8,
        ),
    ),
    (
        LaterRule::PeersRememberPromises,
        in_repair(
            "rollback-unnoticed",
            "a member that went back in time since its last start is not noticed",
            5,
        ),
    ),
    (
        LaterRule::RepairedMembersStayRepaired,
        MutantInfo {
            scenario: "missed-repair",
            ..in_repair(
                "repaired-again",
                "a peer that has missed a repair takes the member's vote away again",
                1,
            )
        },
    ),
    (
        LaterRule::LeadersProbeRestartedMembers,
        in_repair(
            "leader-trusts-old-progress",
            "a leader never sends the entries that a member has acknowledged and lost",
            14,
        ),
    ),
    (
        LaterRule::EntriesAreGatheredWithoutALeader,
        in_repair(
            "only-leaders-repair",
            "the cluster waits forever, although its members together have all entries",
            5,
        ),
    ),
    (
        LaterRule::AppliedStatesAreSavedFirst,
        in_repair(
            "state-dropped-at-damage",
            "members whose snapshots are damaged restart, and lose the state in their memory",
            58,
        ),
    ),
    (
        LaterRule::MembersScrub,
        in_repair(
            "no-scrub",
            "damage stays on the disk until it is needed",
            22,
        ),
    ),
    (
        LaterRule::PeersRememberRepairs,
        in_repair(
            "backup-after-wipe-unnoticed",
            "an old copy that replaces a wiped disk takes the wipe for one that it has made good",
            69,
        ),
    ),
    (
        LaterRule::FollowersTellEachOther,
        in_repair(
            "only-leaders-witness",
            "no follower can notice that another has been restored from a copy",
            1,
        ),
    ),
    (
        LaterRule::HeadersAreCorrected,
        in_repair(
            "damaged-header-forgotten",
            "a flipped bit in a file's header hides where the log ended, and the cluster waits forever",
            4,
        ),
    ),
    (
        LaterRule::VotesAreScrubbed,
        in_repair(
            "vote-not-scrubbed",
            "a damaged hard state is found only at the next start, when memory no longer has the vote",
            371,
        ),
    ),
    (
        LaterRule::PromisesNameTheirTerm,
        in_repair(
            "rollback-behind-dead-tail",
            "a long tail of an older term is taken for the entries that a member has acknowledged",
            167,
        ),
    ),
    (
        LaterRule::OpensAreRemembered,
        in_repair(
            "rollback-behind-restart",
            "a restart in a later term hides a rollback from a peer that was away",
            23,
        ),
    ),
    (
        LaterRule::StartsWaitForPeers,
        in_repair(
            "acts-before-witness",
            "a member that went back in time votes before a peer in reach has told it so",
            1,
        ),
    ),
    (
        LaterRule::SoleVotersStopWhenRolledBack,
        in_repair(
            "diverged-founder-rejoins",
            "a sole founder that went back in time and led alone rejoins with its own state",
            41,
        ),
    ),
    (
        LaterRule::SnapshotsAreGatheredWithoutALeader,
        in_repair(
            "only-leaders-send-snapshots",
            "the cluster waits forever, although one member has an intact snapshot",
            31,
        ),
    ),
    (
        LaterRule::DeadTailsAreGivenUp,
        in_repair(
            "dead-tail-blocks-fetch",
            "without a leader, a member keeps a dead tail and can't fetch the entries that it needs",
            126,
        ),
    ),
    (
        LaterRule::TheBestLogWinsAfterALoss,
        in_repair(
            "first-starter-wins-after-loss",
            "after an accepted loss the first majority to start decides, and the best log is overwritten",
            5,
        ),
    ),
    (
        LaterRule::EarlierIncarnationsAreIgnored,
        in_repair(
            "late-message-outlives-restart",
            "a late message counts although its sender has restarted since, perhaps with fewer entries",
            9,
        ),
    ),
    (
        LaterRule::DoubtsEndWhenDurable,
        in_repair(
            "doubt-ends-before-sync",
            "a doubt ends when the lost entries are appended again, and not when they are durable",
            1,
        ),
    ),
    (
        LaterRule::GatheredSnapshotsRaiseTheTerm,
        in_repair(
            "fetched-snapshot-keeps-term",
            "without a leader, a member installs a snapshot of a later term than its own",
            5,
        ),
    ),
    (
        LaterRule::DoubtsAreRecordedFirst,
        MutantInfo {
            scenario: "salvage",
            ..in_repair(
                "moved-before-doubted",
                "a salvage moves the damaged files before its doubt is durable",
                2,
            )
        },
    ),
    (
        LaterRule::ReadsWaitForANewRound,
        MutantInfo {
            cause: "reply",
            ..in_dense(
                "read-joins-a-round",
                "a read counts the answers to heartbeats that were sent before it arrived",
                2,
            )
        },
    ),
    (
        LaterRule::EarlyReadsAreRefused,
        MutantInfo {
            cause: "converge",
            ..in_dense(
                "early-read-unanswered",
                "a leader that is deposed before its first commit never answers the reads that it holds",
                4,
            )
        },
    ),
    (
        LaterRule::ReplacedCommandsAreUnknown,
        MutantInfo {
            cause: "reply",
            ..in_dense(
                "replaced-command-refused",
                "a command whose entry is replaced is said to have had no effect",
                4,
            )
        },
    ),
    (
        LaterRule::LateCommandsAreIgnored,
        MutantInfo {
            cause: "reply",
            ..in_dense(
                "late-command-applied",
                "a copy of a command that arrives after its client's next one takes effect again",
                3,
            )
        },
    ),
    (
        LaterRule::DroppedPiecesAreReported,
        MutantInfo {
            scenario: "dropped-piece",
            cause: "snapshot",
            ..in_serving(
                "dropped-piece-awaited",
                "a follower drops a partial snapshot, and waits forever for the piece that it was storing",
                1,
            )
        },
    ),
    (
        LaterRule::HeldBatchesOutliveAFailedInstall,
        MutantInfo {
            scenario: "failed-install",
            cause: "snapshot",
            ..in_serving(
                "failed-install-drops-term",
                "a term that begins during an install is never stored if the install fails",
                1,
            )
        },
    ),
    (
        LaterRule::FailedSavesAreRepeated,
        MutantInfo {
            scenario: "failed-save",
            cause: "snapshot",
            ..in_serving(
                "failed-save-never-ends",
                "after one snapshot has failed, no other is saved",
                1,
            )
        },
    ),
    (
        LaterRule::GroupsKeepTheirSyncs,
        MutantInfo {
            scenario: "unsynced-group",
            cause: "append",
            ..in_serving(
                "group-forgets-sync",
                "a batch is not synced if one that needs no sync is written with it",
                1,
            )
        },
    ),
    (
        LaterRule::TornSegmentsAreRead,
        MutantInfo {
            scenario: STORE,
            cause: "torn tail",
            ..in_serving(
                "torn-segment-unread",
                "damage before a later segment is taken for a torn tail, although that segment disproves it",
                995,
            )
        },
    ),
];

const fn in_serving(name: &'static str, what: &'static str, seeds: u64) -> MutantInfo {
    MutantInfo {
        source: "this engine",
        scenario: SERVING,
        seeds,
        ..MutantInfo::of_member(name, what)
    }
}

const fn in_repair(name: &'static str, what: &'static str, seeds: u64) -> MutantInfo {
    MutantInfo {
        scenario: REPAIR,
        ..in_serving(name, what, seeds)
    }
}

const fn in_dense(name: &'static str, what: &'static str, seeds: u64) -> MutantInfo {
    MutantInfo {
        scenario: DENSE,
        ..in_serving(name, what, seeds)
    }
}
