//! Each reason for which a test of a program can be incomplete, beyond those of the search itself.
//! A reason becomes a clause only when it enters the report.

use afterimage_disk::numbers::{bytes_in_words, grouped, plural};

use crate::originals::named;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Omission {
    // The recording, and the limits.
    #[error("crash states that the recording does not show: see its notes")]
    HiddenStates,
    #[error(
        "some losses where more than {} were unsynced (--max-unsynced): the oldest writes to a \
         file were kept or lost together, and count as the last of them",
        bytes_in_words(*.0)
    )]
    Unsynced(u64),
    #[error("the rest of the search: {0}")]
    Memory(String),

    // `--observe` and `--old-or-new`.
    #[error(
        "whether any data survives: --observe prints the same for the program's files and for an \
         empty directory, as the reader of a cache does. So only damaged files are found"
    )]
    ShowsNoLoss,
    #[error(
        "durability: the data changes only after each printed line, so the program may print \
         before it saves. Print a line after each commit, or write a --check"
    )]
    PrintsEarly,
    #[error(
        "durability: some data shows only after the last printed line, so a kill loses it. If a \
         line stands for that data, the program prints before it saves; if not, print one after it"
    )]
    SavesAfterLastLine,
    #[error(
        "durability: a line that reads like an acknowledgement adds no data, and more arrives with a \
         later line, so the program may print before it saves"
    )]
    SavesAfterLine,
    #[error(
        "whether the data is right next to an acknowledgement at which --observe fails: there is \
         nothing to compare it with"
    )]
    NoReference,
    #[error(
        "all crash states: the program changes no file that was there before it. Put its files \
         there with --copy, or test new ones with --observe"
    )]
    NoOldFiles,
    #[error(
        "all crash states: the program changes no file that was there before it. Test new files with --observe"
    )]
    NoOldFileChanged,
    #[error(
        "{files}: {1}. To test that, give --observe a command that prints the data",
        files = named(.0.iter())
    )]
    Files(Vec<String>, Untestable),

    // Second crashes.
    #[error("second power cuts: {0}")]
    RecoveriesTooLarge(String),
    #[error(
        "second power cuts: ptrace can't record a check that is a closure; use FUSE or a command"
    )]
    RecoveriesInProcess,
    #[error("a power cut in the recovery from a kill, until the failures are fixed")]
    RecoveriesFromKills,
    #[error("in a second power cut, {0}")]
    InRecovery(String),
    #[error("second power cuts in some recoveries: the search was stopped")]
    RecoveriesStopped,
    #[error("some recoveries: ptrace did not see all that the check did")]
    RecoveryUnseen,
    #[error("the rest of some recoveries: the check failed while it was recorded")]
    RecoveryFailed,
    #[error("the sync_file_range, syncfs and sync calls of recoveries: not seen")]
    RecoverySyncs,
    #[error("second power cuts while asynchronous writes or syncs of a recovery are in flight")]
    RecoveryAsynchronous,

    // Saves after a crash.
    #[error("saving after some crashes: the search was stopped")]
    LaterSavesStopped,
    #[error(
        "saving after some interrupted appends: the next run is unlike any run without a crash, \
         so --observe can't tell what is right; write a --check that saves too"
    )]
    LaterSavesUnlike,
    #[error(
        "saving after a kill: the next run is unlike that after a clean exit, so --observe can't \
         tell what is right; print the records themselves, or write a --check that saves too"
    )]
    RestartAfterKillUnlike,
    #[error(
        "saving after some crashes: the next run saves the same data again, which would hide a \
         loss. Make the workload save new records in each run"
    )]
    LaterSavesRepeat,
    #[error("saving after some crashes: the program {0}")]
    LaterSavesChangeOutside(String),
    #[error("saving after a crash: the next run can't be recorded: {0}")]
    LaterSavesUnrecorded(String),

    // I/O faults.
    #[error("{0}")]
    NoFaultTarget(NoTarget),
    #[error(
        "{} of {}: {why}",
        grouped(*.untried), plural(*.all, "I/O fault")
    )]
    FaultsStopped {
        untried: u64,
        all: u64,
        why: EarlyEnd,
    },
    #[error(
        "{} of {}: the program did not make that call when it was run again",
        grouped(*.missed), plural(*.all, "I/O fault")
    )]
    FaultsNotReached { missed: u64, all: u64 },
    #[error(
        "I/O faults while the files are first written: the check fails after them, but also on \
         the files from before the start; make it accept those"
    )]
    FaultsInSetup,
    #[error("after an I/O fault, {0}")]
    AfterFault(String),
    #[error("all I/O faults: {0}")]
    AllFaults(EarlyEnd),
    #[error("all I/O faults: when the program is run again without one, {0}")]
    NotRepeatable(String),
    #[error(
        "some crashes after an I/O fault: the check fails after such a crash without a fault too"
    )]
    FailsWithoutFault,
    #[error(
        "some power cuts while the program handles an I/O error: it did not make that call again"
    )]
    HandlingNotReached,
    #[error("some power cuts while the program handles an I/O error: {0}")]
    HandlingStopped(EarlyEnd),
    #[error(
        "some restarts after an I/O fault: the check also fails when the program is restarted \
         without a fault; make the workload continue where it stopped"
    )]
    RestartRejected,
    #[error(
        "some restarts after an I/O fault: the program also fails when it is restarted without a \
         fault; make the workload continue where it stopped"
    )]
    RestartFails,
    #[error(
        "the loss of unsynced data after an I/O fault, until the failures without a fault are \
         fixed"
    )]
    UnsyncedAfterFault,
    #[error(
        "the restarts after I/O faults: even without a fault, a restart does not end in time (--check-limit)"
    )]
    RestartHangs,
    #[error(
        "wrong data after an I/O fault where the program skips a line and goes on: --observe has \
         nothing to compare it with; write a --check"
    )]
    SkippedLine,
    #[error(
        "what some restarts after an I/O fault save: no run without a fault starts on the same data \
         and saves the same, so --observe can't tell what is right; write a --check"
    )]
    RestartUnlike,
    #[error("some I/O faults: {0}")]
    RefusedAfterFault(String),

    // Merged shards.
    #[error("unknown: a shard of an earlier version did not record its coverage")]
    UnknownCoverage,
    #[error("some I/O faults: the program made other calls in each shard")]
    ShardsDiffer,
}

impl From<Omission> for String {
    fn from(omission: Omission) -> String {
        omission.to_string()
    }
}

/// A kind of fault for which the program makes no call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum NoTarget {
    #[error("a full disk, because no call of the program needs space")]
    Full,
    #[error("I/O errors, because the program makes no call that can fail")]
    Eio,
    #[error("failed syncs, because the program makes no sync that can fail")]
    Sync,
}

/// Why `--old-or-new` has no rule for a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Untestable {
    #[error("changed in the way of a database, so the program may have a recovery for it")]
    Recovered,
    #[error("deleted or emptied, and no new file clearly takes the place")]
    Dropped,
    #[error("only appended to, and only its reader knows whether a partial append is valid")]
    Appended,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum EarlyEnd {
    #[error("the search ended after {}", plural(*.0, "finding"))]
    Findings(u64),
    #[error("the search was stopped")]
    Stopped,
}
