//! Each thing that a test of a program can leave untested, beyond the gaps of the search itself, and
//! what that means for the verdict. An omission becomes a clause only when it enters the report. The
//! clause of a blind one ends with the remedy.

use afterimage_disk::explain::GapClass;
use afterimage_disk::numbers::{bytes_in_words, grouped, plural};

use crate::originals::named;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Omission {
    // The recording, and the limits.
    #[error("crash states that the recording does not show (see its notes): {remedy}")]
    HiddenStates { remedy: &'static str },
    #[error(
        "what the program saves outside of the tested directory (see the notes). {}. If those files \
         hold no data, record the program with --allow-write PATH",
        if *.is_in_home { "Give it a home on the tested disk with --home" } else { "Have it save in that directory" }
    )]
    SavesElsewhere { is_in_home: bool },
    #[error(
        "durability: several lines were printed at once, so the program seems to buffer its \
         output, and each line counts too late. Flush each line, and print only one for each save"
    )]
    LateOutput,
    #[error(
        "some losses where more than {} were unsynced (--max-unsynced): the oldest writes to a \
         file were kept or lost together, and count as the last of them",
        bytes_in_words(*.0)
    )]
    Unsynced(u64),
    #[error(
        "the rest of the program's background work: some of its processes had not ended 3 s after its exit, \
         and were killed. Have the command stop them, or wait for them"
    )]
    Survivors,
    #[error("the rest of the search: {0}")]
    Memory(String),

    #[error(
        "durability: the program prints no line that has the text {0:?} of --ack. Correct that text"
    )]
    NoAcknowledgement(String),

    // A written check, or none.
    #[error(
        "whether the data survives: without a check, the program is only started again. Give \
         --observe or --check. To test only the restart, pass --integrity"
    )]
    NoCheck,
    #[error(
        "whether any data survives: the program changes no old file and prints no line, so it may lose \
         all that it saves. Print a line to standard output after each save. To test only consistency, \
         pass --integrity"
    )]
    NothingToLose,
    #[error("all crash states: the check never opened anything in DIR and never failed. {advice}")]
    OpensNothing { advice: &'static str },
    #[error(
        "durability: the check passes even if all that the program has saved is lost, whatever \
         it has printed. Make the check verify each line of ACKS. To test only consistency, pass \
         --integrity"
    )]
    IgnoresAcknowledgements,
    #[error(
        "durability: the check passes even if all that follows the first save is lost. Make the \
         check verify each line of ACKS. If the later lines stand for no data, name the others \
         with --ack TEXT. To test only consistency, pass --integrity"
    )]
    IgnoresLaterAcknowledgements,
    #[error(
        "the data of the line {0}, and of each like it: the check passes without their files. Make it verify \
         that data. If the lines stand for none, name the others with --ack TEXT"
    )]
    IgnoresKind(String),
    #[error(
        "whether any data survives: the check passes even if the files that the program has saved have \
         only zeros. Make the check verify their contents, or pass --integrity"
    )]
    IgnoresContents,
    #[error(
        "whether any data survives: the program prints no line, and the check passes even if the files that it \
         has saved are missing. Make the check require the old data or the new, print a line to standard \
         output after each save, or pass --integrity"
    )]
    IgnoresAbsence,

    #[error(
        "saving after a crash tears the end of {}: the check never writes there, so it can't show that the \
         next record survives. Have it save a record in DIR, reopen the files and read that record, or \
         use --observe. If nothing is ever saved after a crash, pass --no-later-saves",
        named(.0.iter())
    )]
    CheckNeverSaves(Vec<String>),
    #[error(
        "saving after a kill that leaves {names}: the program works only without that ({message}). Hold a \
         lock with flock, or remove a stale file at the start. If it refuses by design, pass its message to --known"
    )]
    FailsBesideLeftovers { names: String, message: String },
    #[error(
        "saving after a kill that leaves {names}: the program can't be run again ({why}). Make the \
         workload continue where it stopped, or pass --no-later-saves"
    )]
    LeftoverUntried { names: String, why: String },
    #[error(
        "a kill can leave {names}, beside which the program stops with an error ({message}). Remove it at the start"
    )]
    RefusesDraft { names: String, message: String },
    #[error("after a kill, the program may stop with an error and keep the old files ({0})")]
    RefusesRestart(String),

    // `--observe` and `--old-or-new`.
    #[error(
        "durability: --observe prints the same from the start to the end, so it shows nothing of \
         what the printed lines stand for. Make it print that data. If only the old data matters, \
         pass --integrity"
    )]
    ShowsNoChange,
    #[error(
        "--observe shows nothing new at {idle} of {}, so those acknowledge no data",
        plural(*.all, "printed line")
    )]
    IdleLines { idle: u64, all: u64 },
    #[error(
        "durability: the line {0} reads like an acknowledgement and follows a change of files, but --observe \
         shows nothing new there. Make it print that data. If the line stands for none, name the others with --ack TEXT"
    )]
    UnshownSave(String),
    #[error(
        "whether any data survives: --observe prints the same if the files that the program has saved have \
         only zeros. Make it print their contents, or pass --integrity"
    )]
    ShowsNoContents,
    #[error(
        "whether any data survives: --observe prints the same for the program's files and for an \
         empty directory, as the reader of a cache does. So only damaged files are found. Make it \
         print the stored data, or pass --integrity"
    )]
    ShowsNoLoss,
    #[error(
        "durability: the data changes only after each printed line, so the program may print \
         before it saves. Print a line after each commit, or write a --check"
    )]
    PrintsEarly,
    #[error(
        "durability: some data shows only after the last printed line, so a kill loses it. If a \
         line stands for that data, the program prints before it saves. If not, print one after it, \
         and name each kind of acknowledgement with --ack TEXT"
    )]
    SavesAfterLastLine,
    #[error(
        "durability: a line that reads like an acknowledgement adds no data, and more arrives with a \
         later line, so the program may print before it saves. Save first, then print"
    )]
    SavesAfterLine,
    #[error(
        "durability: the data that arrives with the line {0} may belong to earlier lines, and then a kill \
         loses it. Say which lines are acknowledgements: pass --ack TEXT for each kind"
    )]
    UnclearLine(String),
    #[error(
        "durability: data is gone at the line {0} and comes back with the next change, so a kill there may \
         lose it. Say which lines are acknowledgements: pass --ack TEXT for each kind"
    )]
    VanishingData(String),
    #[error(
        "whether the data is right next to an acknowledgement at which --observe fails: there is \
         nothing to compare it with. Make the files readable at each printed line, or write a --check"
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
        "durability: the program prints a line after it has changed a file, and without a check the \
         old file always passes. Give --observe. If the line promises nothing, pass --old-or-new"
    )]
    IgnoresLines,
    #[error(
        "whether new files survive: {}. Give --observe. To test only the old files, pass --old-or-new",
        named(.0.iter())
    )]
    IgnoresNewFiles(Vec<String>),
    #[error(
        "{files}: {1}. To test that, give --observe a command that prints the data. If the data does \
         not matter, name the file in --caches",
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
    #[error("in a second power cut, {1}")]
    InRecovery(GapClass, String),
    #[error("second power cuts in some recoveries: the search was stopped")]
    RecoveriesStopped,
    #[error("some recoveries: ptrace did not see all that the check did; use --recorder fuse")]
    RecoveryUnseen,
    #[error(
        "the rest of some recoveries: the check failed while it was recorded; raise --check-limit, or try the other --recorder"
    )]
    RecoveryFailed,
    #[error("the sync_file_range, syncfs and sync calls of recoveries are not seen")]
    RecoverySyncs,
    #[error(
        "second power cuts while asynchronous writes or syncs of a recovery are in flight; use --recorder ptrace, which makes it fall back to ordinary calls"
    )]
    RecoveryAsynchronous,

    // Saves after a crash.
    #[error(
        "saving after a kill that leaves {0}: the recording does not keep the contents of a temporary \
         file over 256 KiB, nor over 4 KiB for further files with like names"
    )]
    UnknownTempFiles(String),
    #[error(
        "saving after a kill that leaves {0}: the next run may use that name too, and the recording does not keep the \
         contents of such a large temporary file. Create the file under a random name and do not rename it, or keep it in the tested directory"
    )]
    UnknownFixedTempFiles(String),
    #[error(
        "saving after a kill that leaves {first}, and {}: one save creates too many with such a name. A higher --level tries more",
        plural(*.count - 1, "other file")
    )]
    ManyLeftovers { first: String, count: u64 },
    #[error("saving after some crashes: the search was stopped")]
    LaterSavesStopped,
    #[error(
        "saving after some interrupted appends: the next run is unlike any run without a crash, \
         so --observe can't tell what is right; write a --check that saves too"
    )]
    LaterSavesUnlike,
    #[error(
        "saving after some crashes: the next run saves other data than it does on the same data without \
         the crash, so --observe can't tell what is right; write a --check that saves too"
    )]
    LaterSavesDiffer,
    #[error(
        "saving after a crash: the run after the crash goes wrong ({0}), but not each time in that way, and no run without the crash loses as much. \
         Look for a race in the recovery, or make the workload repeatable"
    )]
    UnsteadyLoss(String),
    #[error(
        "saving after a kill: the next run is unlike that after a clean exit, so --observe can't \
         tell what is right; print the records themselves, or write a --check that saves too"
    )]
    RestartAfterKillUnlike,
    #[error(
        "saving after a kill that leaves {0}: the next run is unlike one without that, so --observe \
         can't tell what is right. Hold a lock with flock, or remove a stale file at the start"
    )]
    TempFilesUnlike(String),
    #[error(
        "saving after some crashes: the next run saves the same data again, which would hide a \
         loss. Make the workload save new records in each run, or pass --no-later-saves"
    )]
    LaterSavesRepeat,
    #[error(
        "saving after some crashes: the program also fails when it is run again on undamaged files \
         ({0}). Make the workload continue where it stopped, or pass --no-later-saves"
    )]
    LaterRunFails(String),
    #[error(
        "saving after some crashes: the program fails on their files ({0}), and after a clean exit \
         too. Make the workload continue where it stopped, or pass --no-later-saves"
    )]
    LaterRunRefuses(String),
    #[error(
        "saving after a kill: the next run does not end in time. If the program is only slow, raise --check-limit. \
         If it must run only once, pass --no-later-saves"
    )]
    NextRunHangs,
    #[error(
        "saving after a kill: the program fails on its files ({0}), but not after a clean exit. Make it \
         continue where it stopped. If it refuses by design, pass its message to --known"
    )]
    FailsAfterKill(String),
    #[error(
        "saving in a second run: the check rejects files that such a run can leave, even after a clean exit. Either a restart \
         can lose data, or the check knows only one run. To tell, use --observe. If the program runs only once, pass --no-later-saves"
    )]
    SecondRunRejected,
    #[error(
        "old data in a second run: the saves of the first run add up, but a restart after its clean exit removes more data \
         than they do. If the program should keep that data, it has a bug. If the workload updates it, let the first run do \
         so too, as in a second save, or leave it out of the observer's output. If the workload starts over, make it continue, or pass --no-later-saves"
    )]
    RestartDrops,
    #[error(
        "that a restart after the clean exit keeps the old data: the observer's outputs are too large to keep. Print less, \
         such as a hash for each record"
    )]
    RestartUncompared,
    #[error(
        "saving after the kill {0}: the check rejects the next run, but not one after a clean exit. Either that run loses \
         data, or the check does not expect it. To tell, use --observe. If the program runs only once, pass --no-later-saves"
    )]
    RejectedAfterKill(String),
    #[error(
        "saving after a kill: the check fails if the next run's line {0} is an acknowledgement, and no line \
         of the first run begins like it. Say which lines are acknowledgements: pass --ack TEXT for each kind"
    )]
    UnclearLaterLine(String),
    #[error(
        "saving after a crash: no run after one has saved anything that could be compared. Make the \
         workload save new records in each run, or pass --no-later-saves"
    )]
    NoLaterSave,
    #[error("saving after some crashes: the program {0}")]
    LaterSavesChangeOutside(String),
    #[error(
        "saving after a crash: the next run can't be recorded: {0}; try the other --recorder, or pass --no-later-saves"
    )]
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
    #[error("after an I/O fault, {1}")]
    AfterFault(GapClass, String),
    #[error("all I/O faults: {0}")]
    AllFaults(EarlyEnd),
    #[error("all I/O faults: when the program is run again without one, {0}")]
    NotRepeatable(String),
    #[error(
        "some crashes after an I/O fault: the check fails after such a crash without a fault too; \
         fix that failure first"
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
         and saves the same, so no comparison can tell what is right; write a --check"
    )]
    RestartUnlike,
    #[error("some I/O faults: {0}")]
    RefusedAfterFault(String),
    #[error(
        "the loss of mapped pages by a failed sync: the check fails unless the program stores the \
         same bytes again before its next sync, which ptrace can't see. Use --recorder fuse"
    )]
    UnseenStores,

    // Merged shards.
    #[error("unknown: a shard of an earlier version did not record its coverage")]
    UnknownCoverage,
    #[error("some I/O faults: the program made other calls in each shard")]
    ShardsDiffer,
    #[error(
        "unknown: a report of version 0.1 has gaps or warnings, or had no check, and does not say \
         whether a loss could have been seen. Run that shard again"
    )]
    UnknownClasses,
}

impl Omission {
    /// The one table of classes. `None`: a fact that hides no loss, and leaves the search complete.
    /// `tests_durability` is false with `--integrity`.
    pub fn class(&self, tests_durability: bool) -> Option<GapClass> {
        use Omission::*;
        match self {
            // These hide only the loss of acknowledged data, which `--integrity` permits.
            LateOutput | NoCheck | NothingToLose | IgnoresAcknowledgements | ShowsNoChange | ShowsNoLoss
            | UnshownSave(_) | ShowsNoContents | IgnoresContents | IgnoresKind(_) | IgnoresAbsence | NoLaterSave | CheckNeverSaves(_)
            | PrintsEarly | SavesAfterLastLine | SavesAfterLine | UnclearLine(_) | VanishingData(_) | NoAcknowledgement(_) | IgnoresLines
            | RestartDrops | RestartUncompared | IgnoresLaterAcknowledgements | UnclearLaterLine(_) => {
                tests_durability.then_some(GapClass::Blind)
            }
            HiddenStates { .. } | SavesElsewhere { .. } | OpensNothing { .. } | NoReference | NoOldFiles | NoOldFileChanged
            | IgnoresNewFiles(_) | Files(..) | RecoveriesInProcess | RecoveryUnseen | RecoveryFailed
            | RecoveryAsynchronous | LaterSavesUnlike | LaterSavesDiffer | RestartAfterKillUnlike | LaterSavesRepeat
            | LaterRunFails(_) | LaterRunRefuses(_) | NextRunHangs | FailsAfterKill(_) | RejectedAfterKill(_)
            | SecondRunRejected | UnsteadyLoss(_) | UnknownFixedTempFiles(_)
            | TempFilesUnlike(_) | FailsBesideLeftovers { .. } | LeftoverUntried { .. }
            | LaterSavesChangeOutside(_) | LaterSavesUnrecorded(_) | NoFaultTarget(_) | FaultsInSetup
            | NotRepeatable(_) | FailsWithoutFault | RestartRejected | RestartFails | RestartHangs
            | SkippedLine | RestartUnlike | RefusedAfterFault(_) | UnseenStores | UnknownClasses => Some(GapClass::Blind),
            // A limit of time, memory or findings.
            Unsynced(_) | Survivors | UnknownTempFiles(_) | Memory(_) | RecoveriesTooLarge(_) | RecoveriesFromKills | RecoveriesStopped
            | LaterSavesStopped | ManyLeftovers { .. } | FaultsStopped { .. } | AllFaults(_) | HandlingStopped(_)
            | UnsyncedAfterFault
            // The program's threads decide which calls it makes in a run.
            | FaultsNotReached { .. } | HandlingNotReached | ShardsDiffer
            // If that shard had a gap, `UnknownClasses` says so.
            | UnknownCoverage => Some(GapClass::Sampled),
            InRecovery(class, _) | AfterFault(class, _) => Some(*class),
            // A sync that is not seen adds crash states, and removes none.
            IdleLines { .. } | RecoverySyncs | RefusesDraft { .. } | RefusesRestart(_) => None,
        }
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
