//! The results of a test.

use std::fmt;

/// How many events a failure shows. A replay prints all of them.
const EVENTS_SHOWN: usize = 10;

/// Counts of what happened to one disk, or to all disks of a test.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// All operations, including reads and syncs.
    pub operations: u64,
    /// Syncs of files and directories.
    pub syncs: u64,
    /// Power cuts of a node that had used its disk since the previous one.
    pub power_cuts: u64,
    /// Unsynced sectors, lengths and directory entries that power cuts lost.
    pub lost_changes: u64,
    /// Files of which a power cut kept some unsynced data and lost some.
    pub torn_files: u64,
    /// Kills that left the page cache intact.
    pub process_crashes: u64,
    /// How many of the power cuts and process crashes came at a crash point, armed or random.
    pub crash_points: u64,
    /// Syncs that failed.
    pub sync_errors: u64,
    /// Other operations that failed with an I/O error.
    pub io_errors: u64,
    /// Other operations that ran out of space.
    pub full_disk_errors: u64,
    /// Faults that return no error: short reads and writes, lost and misdirected writes.
    pub silent_faults: u64,
}

impl Stats {
    pub(super) fn plus(self, other: Stats) -> Stats {
        Stats {
            operations: self.operations + other.operations,
            syncs: self.syncs + other.syncs,
            power_cuts: self.power_cuts + other.power_cuts,
            lost_changes: self.lost_changes + other.lost_changes,
            torn_files: self.torn_files + other.torn_files,
            process_crashes: self.process_crashes + other.process_crashes,
            crash_points: self.crash_points + other.crash_points,
            sync_errors: self.sync_errors + other.sync_errors,
            io_errors: self.io_errors + other.io_errors,
            full_disk_errors: self.full_disk_errors + other.full_disk_errors,
            silent_faults: self.silent_faults + other.silent_faults,
        }
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "operations: {}", self.operations)?;
        write!(f, ", power cuts: {}", self.power_cuts)?;
        let others = [
            ("lost changes", self.lost_changes),
            ("torn files", self.torn_files),
            ("process crashes", self.process_crashes),
            ("crash points", self.crash_points),
            ("sync errors", self.sync_errors),
            ("I/O errors", self.io_errors),
            ("full-disk errors", self.full_disk_errors),
            ("silent faults", self.silent_faults),
        ];
        let mut seen = others.iter().filter(|(_, count)| *count > 0);
        seen.try_for_each(|(name, count)| write!(f, ", {name}: {count}"))
    }
}

/// What a test that passed has covered.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The sums over all seeds and nodes.
    pub stats: Stats,
    /// A hash of every operation with its time, every crash, and the contents of the disks. One
    /// build gives the same digest for the same seeds, in any process.
    pub digest: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seeds passed: {}, {}", self.seeds, self.stats)
    }
}

/// A run that panicked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The seed that replays it.
    pub seed: u64,
    /// The location and message of the panic.
    pub message: String,
    /// Every fault and crash of the run, in order. A power cut lists what it kept and lost.
    pub events: Vec<String>,
    /// The sums over the nodes of this run.
    pub stats: Stats,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {} failed: {}", self.seed, self.message)?;
        let omitted = self.events.len().saturating_sub(EVENTS_SHOWN);
        if self.events.is_empty() {
            writeln!(f, "no crash or disk fault came before it")?;
        } else if omitted > 0 {
            let all = self.events.len();
            writeln!(f, "the last {EVENTS_SHOWN} of {all} crashes and faults:")?;
        }
        for event in &self.events[omitted..] {
            writeln!(f, "{event}")?;
        }
        let seed = self.seed;
        write!(f, "replay it with MADSIM_TEST_SEED={seed}")
    }
}

/// Why a test did not pass.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The first seed that failed.
    #[error("{0}")]
    Failed(Box<Failure>),
    /// No seed used a simulated disk.
    #[error("vacuous: no seed used a simulated disk")]
    DiskUnused,
    /// These faults were armed or given a probability, and fired in no seed.
    #[error(
        "vacuous: in no seed did these fire: {} (`Test::allow_unfired_faults` accepts that)",
        .0.join(", ")
    )]
    Unfired(Vec<String>),
    /// Two runs of this seed differed.
    #[error("two runs of seed {0} differ: the test or the service is not deterministic")]
    Nondeterministic(u64),
}
