//! The seeded bugs that break a [`LaterRule`]. `Plant` is released and can't carry such a rule, so
//! each has `Plant::Member`, and its rule is found by its name. See `catalogue.rs` for the fields.

use afterimage_engine::__private::LaterRule;

use super::MutantInfo;
use crate::plan::generate::SERVING;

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
            35,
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
            6,
        ),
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
