//! The table of the seeded bugs, in the order in which the command line lists them. `just renew`
//! measures the seeds, and writes them here.
//!
//! A bug that generated plans hardly ever reach has a scripted scenario.

use afterimage_engine::rule::Rule;
use afterimage_sim::mutants::{FsBug, MutantInfo, Plant};

macro_rules! plant {
    (Fs($bug:expr)) => {
        Plant::Fs($bug)
    };
    (Rule($rule:expr)) => {
        Plant::Switch(|| Box::new($rule.broken()))
    };
    (Both($rule:expr, $bug:expr)) => {
        Plant::Both(|| Box::new($rule.broken()), $bug)
    };
}

// An entry has the name, the scenario, its first seed that fails (0: none is known), how the bug is
// seeded, the rules that it breaks, what is wrong, and any further fields of `MutantInfo`.
macro_rules! seeded_bugs {
    ($($name:literal in $scenario:literal by seed $seeds:literal: $kind:ident $how:tt,
        breaks $($rule:literal)or+, $what:literal $(, $field:ident: $value:expr)*;)*) => {
        pub static SEEDED_BUGS: &[MutantInfo] = &[$({
            let usual = MutantInfo { source: "this engine", ..MutantInfo::of_member($name, $what) };
            MutantInfo {
                plant: plant!($kind $how), scenario: $scenario, seeds: $seeds, breaks: &[$($rule),+],
                $($field: $value,)* ..usual
            }
        }),*];
    };
}

seeded_bugs! {
    "segment-name-not-synced" in "store" by seed 1: Fs(FsBug::NoDirSyncAfter("log-*")),
        breaks "acked-durable" or "corruption-reported",
        "no directory sync after a new segment is renamed into place",
        source: "etcd #6368, KAFKA-3968, ClickHouse Keeper #116316, braft #254",
        rows: &[1, 5],
        cause: "rename segment.tmp -> log-";
    "snapshot-name-not-synced" in "store" by seed 2: Fs(FsBug::NoDirSyncAfter("snapshot")),
        breaks "acked-durable" or "snapshot-stored",
        "no directory sync after a snapshot is renamed into place",
        source: "etcd #22314, BookKeeper #4740",
        rows: &[2, 26],
        cause: "rename snapshot.tmp -> snapshot";
    "snapshot-renamed-before-sync" in "store" by seed 1: Fs(FsBug::NoSync("snapshot-*")),
        breaks "doubt-explained" or "recovery-idempotent",
        "a snapshot gets its name before its data is synced",
        source: "hashicorp/raft #229, NATS #8425",
        rows: &[3, 28],
        cause: "rename snapshot.tmp -> snapshot";
    "marker-outlives-rename" in "store" by seed 1: Fs(FsBug::Marker("snapshot")),
        breaks "acked-durable" or "recovery-available" or "always-recoverable",
        "a marker says that a snapshot is unfinished; its unlink is not durable, and the next open removes a good one",
        source: "ClickHouse Keeper #111339",
        rows: &[4],
        cause: "unlink snapshot";
    "hard-state-not-atomic" in "store" by seed 29: Fs(FsBug::NoTemporary("hardstate")),
        breaks "recovery-available",
        "the hard state is created under its final name, not renamed into place",
        source: "raft-wal 6d2b1cd",
        rows: &[5],
        cause: "create hardstate";
    "append-after-cut" in "store" by seed 2: Rule(Rule::NothingIsAppendedAfterACut),
        breaks "doubt-explained" or "recovery-available" or "always-recoverable",
        "truncated or torn records are overwritten in place",
        source: "etcd #6267, raft-wal's protocol",
        rows: &[6, 15],
        cause: " log-";
    "resume-at-start" in "store" by seed 1: Rule(Rule::RecordsAreNeverOverwritten),
        breaks "acked-durable" or "recovery-available" or "store-reads",
        "after an open, appends go on at the beginning of the last segment",
        source: "etcd #4930",
        rows: &[7],
        cause: "write log-";
    "torn-tail-refused" in "store" by seed 1: Rule(Rule::TornTailsAreCut),
        breaks "recovery-available" or "always-recoverable",
        "a torn tail is taken for corruption",
        source: "etcd #15068, #14122",
        rows: &[8],
        cause: "refused";
    "named-before-written" in "store" by seed 2: Rule(Rule::SegmentsAreWrittenBeforeTheyAreNamed),
        breaks "doubt-explained" or "recovery-available",
        "a segment gets its name before there is a header in it",
        source: "LogCabin #221, ra #165",
        rows: &[9],
        cause: "rename segment.tmp -> log-";
    "segment-renamed-before-sync" in "store" by seed 1: Fs(FsBug::NoSync("segment-*")),
        breaks "doubt-explained" or "recovery-idempotent",
        "a new segment gets its name before its header and records are synced",
        source: "raft-engine #219, raft-wal f7e2f7d",
        rows: &[5, 10],
        cause: "rename segment.tmp -> log-";
    "accept-torn-record" in "store" by seed 8: Rule(Rule::RecordsAreChecked),
        breaks "no-resurrection" or "corruption-reported",
        "a record with a good header and torn data is accepted",
        source: "raft-engine #319",
        rows: &[11],
        cause: "ends cleanly at";
    "read-unchecked" in "store" by seed 17: Rule(Rule::ReadersCheckRecords),
        breaks "corruption-reported" or "bad-file-reported",
        "a record that is read again is believed without its CRC",
        source: "Protocol-Aware Recovery (FAST '18), table 1",
        cause: "read back";
    "trust-corrupt-slot" in "store" by seed 285: Rule(Rule::SlotsAreChecked),
        breaks "corruption-reported" or "bad-file-reported",
        "a slot of the hard state is believed although its CRC is wrong",
        source: "Protocol-Aware Recovery (FAST '18), 2.2",
        cause: "up";
    "cut-durable-record" in "store" by seed 1: Rule(Rule::DurableRecordsAreNeverCut),
        breaks "corruption-reported" or "bad-file-reported",
        "a record that rotted in the middle of the log is cut like a torn tail",
        source: "Protocol-Aware Recovery (FAST '18), 2.3: Crash",
        cause: "torn tail";
    "silent-torn-tail" in "store" by seed 142: Rule(Rule::DoubtfulCutsAreReported),
        breaks "corruption-reported",
        "a tail that may have been durable is cut, and the report does not say so",
        source: "Protocol-Aware Recovery (FAST '18), 3.3.3",
        cause: "torn tail";
    "limit-before-durable" in "store" by seed 216: Rule(Rule::OpensSyncBeforeTheyRemove),
        breaks "recovery-available" or "acked-durable" or "always-recoverable",
        "an open removes hidden segments while the name of what hides them is in the cache alone",
        source: "crash-model finding: kill, restart, power cut",
        cause: "unlink log-";
    "syncs-last-segment" in "store" by seed 17: Rule(Rule::SyncsCoverAllSegments),
        breaks "acked-durable" or "recovery-idempotent",
        "a sync after unsynced appends forgets all segments but the last",
        source: "commitlog, simple_wal: a flush that does not sync; crash model, rule 1",
        cause: "durable";
    "syncs-no-names" in "store" by seed 17: Rule(Rule::SyncsCoverNames),
        breaks "acked-durable" or "corruption-reported",
        "a sync after unsynced appends forgets the segments' names",
        source: "etcd #6368; crash model, rule 1",
        rows: &[1],
        cause: "rename segment.tmp -> log-";
    "floor-too-high" in "store" by seed 17: Rule(Rule::FloorsAreDurable),
        breaks "doubt-explained" or "recovery-idempotent",
        "a segment begun without a sync claims that all before it is durable",
        source: "etcd #15068; crash model, rules 2 and 3",
        cause: "up first";
    "checks-last-segment" in "store" by seed 17: Rule(Rule::RecoveryChecksWhatIsUnproven),
        breaks "acked-durable" or "recovery-idempotent",
        "recovery checks the last segment alone, whatever is durable before it",
        source: "commitlog, nano-wal: an open that checks nothing; crash model, rule 2",
        cause: "up first";
    "stall-holds-written" in "store" by seed 155: Rule(Rule::WrittenBatchesDoNotWaitForSpace),
        breaks "store-obeys",
        "earlier batches stay unsynced while a later one waits for space",
        source: "this engine: a roll on a full disk, for a batch behind unsynced ones",
        cause: "stalled";
    "reserve-kept" in "store" by seed 5: Rule(Rule::ReservesAreLent),
        breaks "store-obeys",
        "on a full disk, a snapshot does not get the reserved space",
        source: "this engine: a log that had filled its disk could not be purged",
        cause: "FAULT enospc";
    "reserve-not-renewed" in "store" by seed 5: Rule(Rule::ReservesAreHeldAgain),
        breaks "store-obeys",
        "appends continue before the reserve that a snapshot used is restored",
        source: "this engine: the same, the second time",
        cause: "write log-";
    "abandoned-snapshot-kept" in "abandoned-snapshot" by seed 1: Rule(Rule::AbandonedSnapshotsAreDropped),
        breaks "converges",
        "a follower keeps a deposed leader's unfinished snapshot, and its log waits for the \
               space",
        source: "this engine: a leader died while it sent a snapshot to a full disk",
        cause: " snapshot";
    "purge-ignores-durable" in "store" by seed 0: Rule(Rule::PurgesStopAtTheDurableIndex),
        breaks "no-resurrection" or "always-recoverable",
        "the log is purged in front of a segment whose name is not durable, and what the purged ones hid comes back",
        source: "this engine: a snapshot behind which nothing was synced",
        cause: "unlink log-";
    "old-answer-counts" in "late-answer" by seed 1: Rule(Rule::AnswersCountInTheirTerm),
        breaks "commit-evidence",
        "a leader counts an answer to an append that it sent in an earlier term",
        source: "Raft, 5.1: a message of an older term is rejected",
        cause: "append-accepted";
    "hint-ahead" in "store" by seed 7: Rule(Rule::HintsAreDurable),
        breaks "doubt-explained" or "hint-founded",
        "the commit hint runs ahead of what is durable in the local log",
        source: "Raft, figure 2: a follower learns of commits before its own copy is durable",
        cause: "write commit";
    "hole-after-failed-write" in "store" by seed 2: Rule(Rule::FailedWritesDoNotMoveTheEnd),
        breaks "recovery-available" or "acked-durable" or "store-reads",
        "a write that found no space moves the end of the log all the same",
        source: "raft-engine #200, #245",
        rows: &[12],
        cause: "write log-";
    "append-behind-tear" in "store" by seed 40: Rule(Rule::NothingFollowsATornRecord),
        breaks "acked-durable" or "recovery-idempotent" or "always-recoverable",
        "appends continue after a torn tail, where recovery never reads",
        source: "ClickHouse Keeper #75197",
        rows: &[13],
        cause: "write log-";
    "recycled-records" in "store" by seed 3: Both(Rule::EverySegmentHasItsOwnNonce, FsBug::Recycle),
        breaks "recovery-available" or "recovery-idempotent",
        "files are used again as they are, and nothing ties a record to its file",
        source: "Pebble #580, RocksDB #12918",
        rows: &[14],
        cause: "write segment.tmp";
    "roll-skips-sync" in "store" by seed 1: Rule(Rule::LastAppendOfASegmentIsSynced),
        breaks "acked-durable" or "recovery-idempotent" or "always-recoverable",
        "the old segment's last records are not synced before the new one is used",
        source: "raft-engine #123, RATIS-587",
        rows: &[16],
        cause: "durable";
    "truncate-oldest-first" in "store" by seed 762: Fs(FsBug::UnlinkHidden),
        breaks "no-resurrection" or "always-recoverable",
        "a truncation removes whole segments, the oldest first, before the cut is durable",
        source: "braft #119, RATIS-1887",
        rows: &[18],
        cause: "unlink log-";
    "nothing-hidden" in "store" by seed 2: Rule(Rule::NewerSegmentsHideOlderOnes),
        breaks "recovery-available" or "recovery-idempotent",
        "superseded segments count until they are gone, and an ack does not wait for that",
        source: "ClickHouse Keeper #112101",
        rows: &[19],
        cause: "refused";
    "unlink-by-base" in "store" by seed 2: Fs(FsBug::UnlinkByBase),
        breaks "recovery-available" or "acked-durable" or "always-recoverable",
        "segments of one base share a path: a late unlink removes the live one",
        source: "ClickHouse Keeper #112535",
        rows: &[20],
        cause: "unlink log-";
    "durable-not-lowered" in "store" by seed 1: Rule(Rule::TruncationsLowerTheDurableIndex),
        breaks "doubt-explained" or "recovery-idempotent" or "store-status",
        "a truncation does not lower the durable index, and the next sync is skipped",
        source: "d-engine #351, Keeper #102629, Redpanda #2937",
        rows: &[21],
        cause: "rename segment.tmp -> log-";
    "truncation-not-durable" in "store" by seed 3: Rule(Rule::TruncationsAreDurableWhenAcknowledged),
        breaks "no-resurrection" or "always-recoverable",
        "a truncation is acknowledged before anything of it is durable",
        source: "Redpanda 75f02908a8",
        rows: &[22],
        cause: "rename segment.tmp -> log-";
    "link-to-old-end" in "store" by seed 6: Rule(Rule::SegmentsLinkToTheCut),
        breaks "recovery-available" or "always-recoverable",
        "a cut segment is closed where it ended before the cut",
        source: "raft-wal #31, #33",
        rows: &[23],
        cause: "rename segment.tmp -> log-";
    "gap-refused" in "store" by seed 927: Rule(Rule::SnapshotsBridgeGaps),
        breaks "recovery-available" or "always-recoverable",
        "a gap that a purge left below the snapshot's end is refused",
        source: "RATIS-1763, RATIS-2177",
        rows: &[25],
        cause: "refused";
    "clean-too-much" in "store" by seed 4: Rule(Rule::OnlyWhatIsCoveredIsCleaned),
        breaks "acked-durable" or "no-panic" or "options-kept",
        "the cleaner also removes segments that the snapshot does not cover",
        source: "RATIS-1763, raft-engine #315",
        rows: &[25, 27],
        cause: "unlink log-";
    "copy-in-pieces" in "store" by seed 3: Rule(Rule::TailsAreCopiedWhole),
        breaks "acked-durable",
        "recovery's copy of the tail hides the tail before it is whole",
        source: "raft-engine #288",
        rows: &[27],
        cause: "rename segment.tmp -> log-";
    "recover-without-copy" in "store" by seed 25: Rule(Rule::UnprovenRecordsAreWrittenAgain),
        breaks "recovery-idempotent" or "acked-durable",
        "recovery acknowledges a tail that only the cache has",
        source: "crash-model finding: kill, restart, power cut",
        cause: "up first";
    "clean-before-snapshot" in "store" by seed 1: Rule(Rule::CleaningWaitsForTheSnapshot),
        breaks "doubt-explained" or "recovery-available" or "store-reads",
        "the log is purged before the snapshot that covers it is durable",
        source: "NATS #7043, BookKeeper #4740",
        rows: &[26, 28],
        cause: "unlink log-";
    "temporary-snapshot-counts" in "store" by seed 5: Fs(FsBug::TemporaryCounts("snapshot")),
        breaks "doubt-explained" or "recovery-available",
        "an unfinished snapshot's temporary file is picked up at the next open",
        source: "NATS #8101",
        rows: &[29],
        cause: "rename snapshot.tmp -> snapshot";
    "install-keeps-old-log" in "store" by seed 23: Rule(Rule::InstallsKillOldSegments),
        breaks "no-resurrection",
        "a discarding install leaves the old log's segments alive",
        source: "dqlite-raft #373",
        rows: &[31],
        cause: "ends cleanly at";
    "install-keeps-last-term" in "store" by seed 1: Rule(Rule::InstallsSetTheLastTerm),
        breaks "corruption-reported" or "snapshot-covers-log" or "store-reads",
        "a discarding install leaves the last term as it was, by which votes are granted",
        source: "Raft, 5.4.1",
        cause: "installed";
    "truncation-skips-unsynced" in "store" by seed 1: Rule(Rule::TruncationsSyncWhatCameBefore),
        breaks "recovery-idempotent" or "always-recoverable",
        "a truncation does not sync what was appended unsynced before it",
        source: "this engine: a change of it that only store found",
        cause: "durable";
    "starts-at-one" in "store" by seed 2: Rule(Rule::LogsBeginAfterTheSnapshot),
        breaks "snapshot-covers-log" or "bad-file-reported",
        "an empty log begins at 1 in spite of the snapshot",
        source: "dqlite-raft ed7dbd2",
        rows: &[31],
        cause: "up first";
    "older-snapshot-replaces" in "store" by seed 5: Rule(Rule::SnapshotsNeverGoBack),
        breaks "acked-durable" or "store-reads",
        "a save that finishes late replaces a newer, installed snapshot",
        source: "hashicorp/raft #85",
        rows: &[32],
        cause: "saved snapshot";
    "newest-by-name" in "store" by seed 1: Rule(Rule::SnapshotsAreOrderedByIndex),
        breaks "store-obeys",
        "the newer of two snapshots is found by comparing indexes as text",
        source: "hashicorp/raft #395, openraft 8f49a4c1",
        rows: &[33],
        cause: "saved snapshot";
    "gap-accepted" in "store" by seed 2: Both(Rule::OtherGapsAreCorruption, FsBug::NoDirSyncAfter("snapshot")),
        breaks "acked-durable" or "snapshot-stored",
        "a log that starts above 1 without a snapshot that covers it is accepted",
        source: "Kafka #12653",
        rows: &[34],
        cause: "up first";
    "transfer-not-resumed" in "raft-3" by seed 123: Rule(Rule::FollowersSayWhereATransferGoesOn),
        breaks "converges",
        "a follower that restarted in a transfer does not say where it must go on",
        source: "LogCabin #174",
        rows: &[35],
        cause: " snapshot";
    "hard-state-rewritten" in "store" by seed 1: Fs(FsBug::Rewrites("hardstate")),
        breaks "doubt-explained" or "recovery-idempotent" or "recovery-available",
        "the hard state's file is emptied and written again in place",
        source: "ClickHouse Keeper #113654",
        rows: &[36],
        cause: "set_len hardstate 0";
    "snapshot-unlinked-first" in "store" by seed 38: Fs(FsBug::UnlinkFirst("snapshot")),
        breaks "acked-durable" or "recovery-available",
        "the old snapshot is removed before the new one takes its name",
        source: "ClickHouse Keeper #113654",
        rows: &[36],
        cause: "unlink snapshot";
    "term-goes-back" in "store" by seed 4: Rule(Rule::TermsNeverGoBack),
        breaks "hard-state-monotonic",
        "a truncation sets the term back to the log's",
        source: "NATS #5975",
        rows: &[37],
        cause: "hard_state term";
    "vote-twice" in "raft-3" by seed 1: Rule(Rule::OneVoteATerm),
        breaks "hard-state-monotonic",
        "a second vote is granted in the same term",
        source: "NATS #7698",
        rows: &[37],
        cause: "vote n";
    "hard-state-not-synced" in "store" by seed 1: Fs(FsBug::NoSync("hardstate")),
        breaks "acked-durable" or "recovery-idempotent",
        "the vote's file is written but not synced",
        source: "KAFKA-16541",
        rows: &[38],
        cause: "hard_state term";
    "believe-second-sync" in "store" by seed 59: Rule(Rule::FailedSyncsAreFinal),
        breaks "acked-durable" or "always-recoverable",
        "a sync that failed is tried again, and its success believed",
        source: "CockroachDB #37102",
        rows: &[39],
        cause: "sync log-";
    "purged-conflicts" in "raft-3" by seed 15: Rule(Rule::CoveredEntriesNeverConflict),
        breaks "no-panic",
        "an entry that was purged here is taken for a conflict",
        source: "openraft #511",
        rows: &[40],
        cause: "receive";
    "completes-queued" in "raft-3" by seed 1: Rule(Rule::SyncsCompleteWhatTheyCovered),
        breaks "persist-before-send",
        "a sync that is done also completes what was queued behind it",
        source: "openraft #1960",
        rows: &[41],
        cause: "append-accepted";
    "ack-before-sync" in "store" by seed 1: Fs(FsBug::NoSync("log-*")),
        breaks "acked-durable" or "recovery-idempotent" or "always-recoverable",
        "appended entries are acknowledged without a sync",
        source: "openraft #2118",
        rows: &[41],
        cause: "durable";
    "follower-acks-early" in "raft-3" by seed 1: Rule(Rule::FollowersAcknowledgeWhatIsDurable),
        breaks "persist-before-send",
        "a follower acknowledges entries that are not durable",
        source: "openraft #2118, etcd's async storage rule",
        rows: &[41],
        cause: "append-accepted";
    "vote-before-durable" in "raft-3" by seed 1: Rule(Rule::VotesAreDurableWhenAnswered),
        breaks "persist-before-send",
        "a vote is answered before it is durable",
        source: "Raft, figure 2; NATS #7698",
        cause: "vote-reply";
    "vote-not-persisted" in "raft-3" by seed 1: Rule(Rule::VotesAreWritten),
        breaks "persist-before-send",
        "a vote is never written to the disk",
        source: "Raft, figure 2",
        cause: " vote ";
    "vote-without-log-check" in "raft-3" by seed 2: Rule(Rule::OnlyCompleteLogsAreElected),
        breaks "vote-evidence",
        "a vote is granted to a candidate whose log is behind",
        source: "Raft, 5.4.1",
        cause: "vote n";
    "commit-old-term" in "raft-3" by seed 1: Rule(Rule::OldTermsAreNotCommittedByCounting),
        breaks "leader-completeness",
        "an entry of an older term is committed by counting replicas",
        source: "Raft, figure 8",
        cause: "commit";
    "commit-past-append" in "raft-3" by seed 1: Rule(Rule::FollowersCommitWhatWasCompared),
        breaks "commit-evidence",
        "a follower commits past the last entry that its leader showed it",
        source: "Raft, figure 2",
        cause: "commit";
    "read-without-quorum" in "stale-read" by seed 1: Rule(Rule::ReadsAskAQuorum),
        breaks "read-evidence",
        "a read is served without asking a quorum who leads",
        source: "Raft thesis, 6.4",
        cause: "reply";
    "leader-counts-early" in "raft-3" by seed 1: Rule(Rule::LeadersCountWhatIsDurable),
        breaks "membership-safety",
        "a leader counts its own entries before they are durable",
        source: "Raft thesis, 10.2.1",
        cause: "commit";
    "misses-newer-term" in "raft-3" by seed 155: Rule(Rule::LeadersStepDownForNewerTerms),
        breaks "heeds-newer-term",
        "a leader does not step down for a newer term in an answer",
        source: "Raft, 5.1",
        cause: "receive";
    "sends-purged-snapshot" in "save-during-transfer" by seed 1: Rule(Rule::OutdatedTransfersBeginAgain),
        breaks "converges",
        "a leader goes on sending a snapshot that its purged log no longer continues",
        source: "this engine: raft-3, seed 0x1a",
        cause: " snapshot";
    "change-before-former" in "membership-5" by seed 1: Rule(Rule::OneChangeAtATime),
        breaks "membership-safety",
        "a change of the membership is taken before the former one is committed",
        source: "Redpanda #17675",
        cause: "members";
    "change-before-own-commit" in "membership-5" by seed 1: Rule(Rule::LeadersCommitBeforeTheyChange),
        breaks "membership-safety",
        "a new leader takes a change before it has committed an entry of its own term",
        source: "Raft's single-server change (Ongaro, 2015)",
        cause: "members";
    "change-on-commit" in "membership-5" by seed 1: Rule(Rule::ChangesCountAtOnce),
        breaks "membership-safety",
        "a change counts once it is committed, not as soon as it is in the log",
        source: "etcd #5004; Raft thesis, 4.1",
        cause: "append";
    "change-not-undone" in "dense" by seed 139: Rule(Rule::TruncatedChangesAreUndone),
        breaks "membership-safety",
        "a truncated change stays in effect",
        source: "Camunda #57393",
        cause: "truncate";
    "learners-count" in "membership-5" by seed 3: Rule(Rule::LearnersDoNotVote),
        breaks "membership-safety",
        "learners vote, and what they have counts towards a quorum of the voters",
        source: "ra #427",
        cause: "role leader";
    "snapshot-of-newest-members" in "membership-5" by seed 1: Rule(Rule::SnapshotsHaveTheMembersOfTheirEnd),
        breaks "membership-safety",
        "a snapshot has the newest membership, not that of its last entry",
        source: "canonical/raft #250",
        cause: "saved";
    "snapshot-of-first-members" in "membership-5" by seed 1: Rule(Rule::SnapshotsHaveChangedMembers),
        breaks "membership-safety",
        "a snapshot has the membership that its member was configured with",
        source: "SwarmKit #238",
        cause: "saved";
    "install-keeps-members" in "membership-5" by seed 1: Rule(Rule::InstallsBringTheirMembers),
        breaks "membership-safety",
        "a follower keeps its old membership after it installs a snapshot",
        source: "openraft #1808",
        cause: "installed";
    "removed-leader-stays" in "membership-5" by seed 1: Rule(Rule::RemovedLeadersStepDown),
        breaks "membership-safety",
        "a removed leader keeps leading",
        source: "Raft thesis, 4.2.2",
        cause: "commit";
    "identity-reused" in "repair" by seed 1: Rule(Rule::EmptyDirectoriesAreDoubted),
        breaks "loss-admitted",
        "a member that lost its disk comes back under its old name, and takes itself for a new one",
        source: "braft #292";
    "cleaner-ignores-readers" in "store" by seed 21: Rule(Rule::ReadersHoldTheCleanerBack),
        breaks "store-obeys" or "store-reads",
        "the cleaner removes what an open reader has yet to read",
        source: "Camunda #4103",
        cause: "purged first";
    "applies-inside-the-node" in "serving" by seed 139: Rule(Rule::MachinesRunOutsideTheNode),
        breaks "majority-serves",
        "heartbeats and votes wait while the state machine works";
    "stalled-leader-stays" in "serving" by seed 1: Rule(Rule::StalledLeadersHandOver),
        breaks "majority-serves",
        "a leader whose disk is full or hangs goes on leading, and answers nobody";
    "stuck-leader-stays" in "serving" by seed 57: Rule(Rule::StuckLeadersStepDown),
        breaks "majority-serves",
        "a leader whose entries reach no majority keeps the others from electing one";
    "impatient-leader" in "serving" by seed 58: Rule(Rule::LeadersWaitForThoseWhoCatchUp),
        breaks "majority-serves",
        "each leader steps down before the member that its majority needs has a snapshot";
    "one-chunk-a-round-trip" in "serving" by seed 7: Rule(Rule::PiecesFollowTheLink),
        breaks "member-catches-up",
        "a snapshot is sent one chunk per round trip, however long the link is";
    "purged-during-transfer" in "serving" by seed 24: Rule(Rule::LogsAreKeptForCatchingUp),
        breaks "member-catches-up",
        "the log after a snapshot is purged while a follower receives that snapshot";
    "thin-link-flooded" in "serving" by seed 174: Rule(Rule::AppendsFollowTheLink),
        breaks "member-catches-up",
        "more entries are sent than a thin link can queue, and then sent again";
    "promotion-needs-no-lag" in "serving" by seed 4: Rule(Rule::LearnersThatKeepUpArePromoted),
        breaks "learner-promoted",
        "a learner is promoted only at a moment when it has every committed entry";
    "live-voter-removed" in "serving" by seed 13: Rule(Rule::ChangesKeepAWorkingMajority),
        breaks "change-keeps-majority",
        "a live voter is removed although the majority then needs a dead one";
    "removed-never-told" in "serving" by seed 31: Rule(Rule::RemovedMembersAreTold),
        breaks "member-catches-up",
        "a removed member never learns of its removal, and campaigns forever";
    "snapshots-ignore-space" in "serving" by seed 6: Rule(Rule::SnapshotsFollowFreeSpace),
        breaks "majority-serves",
        "the log fills the disk, and no snapshot is saved to purge it";
    "trail-ignores-space" in "serving" by seed 2: Rule(Rule::TrailsFollowFreeSpace),
        breaks "member-catches-up",
        "the entries that a snapshot covers are kept although the disk is full";
    "full-log-never-commits" in "serving" by seed 86: Rule(Rule::FullLogsCanCommit),
        breaks "majority-serves",
        "after a restart on full disks, the new leader's first entry gets no space";
    "term-waits-for-space" in "serving" by seed 16: Rule(Rule::FullLogsCanVote),
        breaks "converges" or "majority-serves" or "member-catches-up" or "request-answered",
        "on a full disk, a new term or a vote waits behind entries that never get space";
    "failed-reserve-given-up" in "store" by seed 2: Rule(Rule::FailedReservesAreRestored),
        breaks "store-obeys",
        "after one I/O error of the reserve, the log takes entries without it until the next open",
        cause: "append";
    "damaged-tail-taken-for-torn" in "repair" by seed 66: Rule(Rule::DamagedTailsAreNotTorn),
        breaks "converges",
        "a flipped bit in the last batch is taken for a torn write, and the member votes without it";
    "torn-tail-doubted" in "repair" by seed 12: Rule(Rule::TornTailsCauseNoDoubt),
        breaks "doubt-explained",
        "an ordinary torn write puts its member in doubt";
    "zeros-not-masked" in "repair" by seed 125: Rule(Rule::SparseRecordsAreMasked),
        breaks "loss-admitted",
        "a damaged command of zeros looks as if it had never been written";
    "append-grows-the-file" in "repair" by seed 191: Rule(Rule::MembersAppendIntoAllocatedSpace),
        breaks "doubt-explained",
        "after a power cut the end of the log has stale data, which looks like damage";
    "damaged-entry-forgotten" in "repair" by seed 44: Rule(Rule::DamagedEntriesKeepTheirIdentity),
        breaks "converges",
        "a damaged entry loses its index and term, so intact copies can't make up for it";
    "damaged-file-deleted" in "repair" by seed 39: Rule(Rule::DamagedFilesAreKept),
        breaks "converges",
        "a damaged segment is deleted, with the only copies of its other entries";
    "damaged-vote-ignored" in "member-store" by seed 1: Rule(Rule::LostVotesAreDoubted),
        breaks "bad-file-reported" or "loss-admitted",
        "a member with a damaged hard state goes on with an older one";
    "end-of-log-forgotten" in "repair" by seed 19: Rule(Rule::MembersRememberTheirEnd),
        breaks "loss-admitted",
        "a member does not notice that it has lost the last entry of an earlier term";
    "missing-segment-unnoticed" in "repair" by seed 1: Rule(Rule::MembersRememberTheirLog),
        breaks "loss-admitted",
        "a member does not notice that its last segment is gone";
    "votes-by-shortened-log" in "repair" by seed 39: Rule(Rule::LostEntriesStillCountInVotes),
        breaks "doubt-limits-votes",
        "a member votes for a candidate that lacks the entries which it has lost";
    "wiped-member-votes" in "repair" by seed 8: Rule(Rule::ForgetfulMembersDoNotVote),
        breaks "doubt-limits-votes",
        "a member votes although it may have forgotten a vote";
    "wiped-member-counted" in "repair" by seed 25: Rule(Rule::ForgetfulMembersDoNotCount),
        breaks "doubt-limits-commits",
        "a leader commits with the word of a member that may have forgotten a vote";
    "catching-up-restores-vote" in "repair" by seed 11: Rule(Rule::VotesReturnAfterANewCommit),
        breaks "doubt-lasts",
        "a wiped member counts again as soon as it has the leader's log";
    "wipe-unnoticed" in "repair" by seed 30: Rule(Rule::PeersRememberIncarnations),
        breaks "witness-heeded",
        "a member with an empty directory is taken for one that starts late";
    "rollback-unnoticed" in "repair" by seed 9: Rule(Rule::PeersRememberPromises),
        breaks "witness-heeded",
        "a member that went back in time since its last start is not noticed";
    "repaired-again" in "missed-repair" by seed 1: Rule(Rule::RepairedMembersStayRepaired),
        breaks "doubt-explained",
        "a peer that has missed a repair takes the member's vote away again";
    "leader-trusts-old-progress" in "repair" by seed 14: Rule(Rule::LeadersProbeRestartedMembers),
        breaks "lost-entries-resent",
        "a leader never sends the entries that a member has acknowledged and lost";
    "only-leaders-repair" in "repair" by seed 9: Rule(Rule::EntriesAreGatheredWithoutALeader),
        breaks "converges",
        "the cluster waits forever, although its members together have all entries";
    "state-dropped-at-damage" in "repair" by seed 58: Rule(Rule::AppliedStatesAreSavedFirst),
        breaks "converges",
        "members whose snapshots are damaged restart, and lose the state in their memory";
    "no-scrub" in "repair" by seed 61: Rule(Rule::MembersScrub),
        breaks "converges",
        "damage stays on the disk until it is needed";
    "backup-after-wipe-unnoticed" in "repair" by seed 134: Rule(Rule::PeersRememberRepairs),
        breaks "witness-heeded",
        "an old copy that replaces a wiped disk takes the wipe for one that it has made good";
    "only-leaders-witness" in "repair" by seed 1: Rule(Rule::FollowersTellEachOther),
        breaks "peers-told",
        "no follower can notice that another has been restored from a copy";
    "damaged-header-forgotten" in "repair" by seed 4: Rule(Rule::HeadersAreCorrected),
        breaks "converges",
        "a flipped bit in a file's header hides where the log ended, and the cluster waits forever";
    "vote-not-scrubbed" in "repair" by seed 143: Rule(Rule::VotesAreScrubbed),
        breaks "converges",
        "a damaged hard state is found only at the next start, when memory no longer has the vote";
    "rollback-behind-dead-tail" in "repair" by seed 167: Rule(Rule::PromisesNameTheirTerm),
        breaks "witness-heeded",
        "a long tail of an older term is taken for the entries that a member has acknowledged";
    "rollback-behind-restart" in "repair" by seed 23: Rule(Rule::OpensAreRemembered),
        breaks "witness-heeded",
        "a restart in a later term hides a rollback from a peer that was away";
    "acts-before-witness" in "repair" by seed 1: Rule(Rule::StartsWaitForPeers),
        breaks "start-awaits-peers",
        "a member that went back in time votes before a peer in reach has told it so";
    "diverged-founder-rejoins" in "repair" by seed 41: Rule(Rule::OutnumberedMembersStop),
        breaks "lone-founder-stops",
        "a sole founder that went back in time and led alone goes on beside its peers";
    "reused-term-joins-histories" in "repair" by seed 187: Rule(Rule::TermsAreToldApart),
        breaks "forks-stay-apart",
        "after a rollback that was noticed late, the entries of two leaders of one term count as the same";
    "only-leaders-send-snapshots" in "repair" by seed 9: Rule(Rule::SnapshotsAreGatheredWithoutALeader),
        breaks "converges",
        "the cluster waits forever, although one member has an intact snapshot";
    "dead-tail-blocks-fetch" in "repair" by seed 121: Rule(Rule::DeadTailsAreGivenUp),
        breaks "converges",
        "without a leader, a member keeps a dead tail and can't fetch the entries that it needs";
    "first-starter-wins-after-loss" in "repair" by seed 29: Rule(Rule::TheBestLogWinsAfterALoss),
        breaks "leader-completeness" or "converges",
        "after an accepted loss the first majority to start decides, and the best log is overwritten";
    "late-message-outlives-restart" in "repair" by seed 9: Rule(Rule::EarlierIncarnationsAreIgnored),
        breaks "old-messages-ignored",
        "a late message counts although its sender has restarted since, perhaps with fewer entries";
    "doubt-ends-before-sync" in "repair" by seed 4: Rule(Rule::DoubtsEndWhenDurable),
        breaks "doubt-lasts",
        "a doubt ends when the lost entries are appended again, and not when they are durable";
    "fetched-snapshot-keeps-term" in "repair" by seed 45: Rule(Rule::GatheredSnapshotsRaiseTheTerm),
        breaks "append-evidence",
        "without a leader, a member installs a snapshot of a later term than its own";
    "moved-before-doubted" in "salvage" by seed 2: Rule(Rule::DoubtsAreRecordedFirst),
        breaks "salvage-reports-loss",
        "a salvage moves the damaged files before its doubt is durable";
    "read-joins-a-round" in "dense" by seed 2: Rule(Rule::ReadsWaitForANewRound),
        breaks "read-evidence",
        "a read counts the answers to heartbeats that were sent before it arrived",
        cause: "reply";
    "early-read-unanswered" in "dense" by seed 26: Rule(Rule::EarlyReadsAreRefused),
        breaks "request-answered",
        "a leader that is deposed before its first commit never answers the reads that it holds",
        cause: "converge";
    "replaced-command-refused" in "dense" by seed 9: Rule(Rule::ReplacedCommandsAreUnknown),
        breaks "refusal-evidence",
        "a command whose entry is replaced is said to have had no effect",
        cause: "reply";
    "late-command-applied" in "dense" by seed 60: Rule(Rule::LateCommandsAreIgnored),
        breaks "fresh-reads",
        "a copy of a command that arrives after its client's next one takes effect again",
        cause: "reply";
    "dropped-piece-awaited" in "dropped-piece" by seed 1: Rule(Rule::DroppedPiecesAreReported),
        breaks "converges",
        "a follower drops a partial snapshot, and waits forever for the piece that it was storing",
        cause: "snapshot";
    "failed-install-drops-term" in "failed-install" by seed 1: Rule(Rule::HeldBatchesOutliveAFailedInstall),
        breaks "converges",
        "a term that begins during an install is never stored if the install fails",
        cause: "snapshot";
    "failed-save-never-ends" in "failed-save" by seed 1: Rule(Rule::FailedSavesAreRepeated),
        breaks "majority-serves",
        "after one snapshot has failed, no other is saved",
        cause: "snapshot";
    "group-forgets-sync" in "unsynced-group" by seed 1: Rule(Rule::GroupsKeepTheirSyncs),
        breaks "store-obeys",
        "a batch is not synced if one that needs no sync is written with it",
        cause: "append";
    "torn-segment-unread" in "store" by seed 1: Rule(Rule::TornSegmentsAreRead),
        breaks "corruption-reported" or "bad-file-reported" or "always-recoverable",
        "damage before a later segment is taken for a torn tail, although that segment disproves it",
        cause: "torn tail";
    "replaced-snapshot-stays-open" in "dense" by seed 2: Rule(Rule::ReplacedSnapshotsAreClosed),
        breaks "options-kept",
        "a replaced snapshot keeps its descriptor and its space until another file is unlinked",
        cause: "snapshot";
    "unsynced-segment-closed" in "store" by seed 2: Rule(Rule::UnsyncedSegmentsStayOpen),
        breaks "acked-durable" or "always-recoverable" or "recovery-available",
        "a segment is closed before its sync, which then misses a write-back error",
        cause: "sync";
    "one-opponent-stops" in "repair" by seed 41: Rule(Rule::OnlyOutnumberedMembersStop),
        breaks "stop-explained",
        "a member stops for good as soon as one peer has another history",
        cause: "stops";
    "dead-tail-called-fork" in "dense" by seed 9: Rule(Rule::DeadTailsAreNoForks),
        breaks "ignoring-explained",
        "a member ignores a peer whose uncommitted entries differ from its own",
        cause: "another history";
    "intact-file-called-damaged" in "member-store" by seed 3: Rule(Rule::IntactFilesAreNotCalledDamaged),
        breaks "set-aside-explained",
        "a salvage reports and keeps the intact segments after the damage as damaged",
        cause: "damaged-";
    "lost-entry-costs-vote" in "repair" by seed 4: Rule(Rule::LostEntriesCostNoVote),
        breaks "doubt-explained" or "bad-file-reported",
        "a member with a damaged log also doubts its votes",
        cause: "votes";
    "last-sector-left-short" in "member-store" by seed 79: Rule(Rule::LastSectorsAreCompleted),
        breaks "always-recoverable" or "set-aside-explained" or "doubt-explained",
        "a short write that stops in its last sector is not synced, so a power cut can look like damage",
        cause: "short";
    "bad-slot-needs-space" in "store" by seed 22: Rule(Rule::BadSlotsNeedNoSpace),
        breaks "bad-file-reported",
        "a store with a bad slot of its hard state does not open on a full disk",
        cause: "hardstate";
    "stalled-install-blocks-log" in "member-store" by seed 551: Rule(Rule::OnlyBorrowersHoldUpTheLog),
        breaks "store-obeys",
        "after a full disk, the log waits for an install whose pieces never come",
        cause: "append";
    "second-snapshot-sent" in "dense" by seed 594: Rule(Rule::LogsContinueOlderSnapshots),
        breaks "snapshot-evidence",
        "a member whose snapshot ends right before the leader's log gets another snapshot",
        cause: "snapshot";
    "salvage-trusts-the-cache" in "member-store" by seed 207: Rule(Rule::SalvagesClaimOnlyWhatIsProven),
        breaks "bad-file-reported" or "corruption-reported",
        "a salvage counts the unsynced records that it keeps as durable",
        cause: "damaged-";
    "reader-compares-terms" in "store" by seed 21: Rule(Rule::ReadersCompareWholeEntries),
        breaks "store-reads",
        "a reader does not notice that an entry was replaced by another of the same term",
        cause: "append";
    "answer-in-doubt-counted-later" in "repair" by seed 412: Rule(Rule::AnswersInDoubtNeverCount),
        breaks "state-machine-safety",
        "a deposed leader counts what a member has acknowledged in doubt, once a later leader has repaired that member";
    "joiner-awaits-nobody" in "repair" by seed 36: Rule(Rule::JoinersWaitForUnknownPeers),
        breaks "start-awaits-peers",
        "a wiped joiner takes messages before a witness that no peer names has had time to greet it";
    "later-member-not-awaited" in "repair" by seed 37: Rule(Rule::NamedMembersAreAwaited),
        breaks "start-awaits-peers",
        "a voter that was rolled back votes before it has heard a witness that joined later, although its peers know that member";
    "snapshots-spliced" in "second-sender" by seed 1: Rule(Rule::PiecesComeFromOneSnapshot),
        breaks "recovery-available" or "snapshot-state",
        "a transfer goes on with another leader's snapshot of the same entry, which has other bytes",
        cause: "snapshot";
    "read-error-ends-file" in "member-store" by seed 218: Rule(Rule::LateReadErrorsAreReported),
        breaks "store-reads" or "recovery-available" or "salvage-reports-loss",
        "a read that fails after some bytes is taken for the end of the file",
        cause: "read";
    "stalled-write-returns" in "store" by seed 14: Rule(Rule::StalledWritesAreHidden),
        breaks "no-resurrection" or "bad-file-reported",
        "the records of a write that has stalled halfway come back after their truncation",
        cause: "truncate";
    "late-read-sent" in "late-read" by seed 1: Rule(Rule::LateReadsAreCompared),
        breaks "state-machine-safety" or "log-matching",
        "a leader sends entries that it has read before they were truncated";
    "last-copies-make-room" in "repair" by seed 203: Rule(Rule::LastCopiesOutlastAFullDisk),
        breaks "converges",
        "a member on a full disk deletes the files that it has set aside, although there is no leader";
    "nonce-outlives-rollback" in "repair" by seed 170: Rule(Rule::NoncesChangeWithEachOpen),
        breaks "forks-stay-apart",
        "a member that leads a term again after a rollback uses the same nonce, so the two histories are joined";
}
