//! The results of a test.

use std::fmt;
use std::path::PathBuf;

use afterimage_disk::lines::safe_for_logs;

use super::plan::Plan;

/// How many events a failure shows, besides those that shrinking left. A replay prints all of them.
pub(super) const EVENTS_SHOWN: usize = 10;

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
    /// Kills and panics that left the page cache intact.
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
    pub(super) fn has_fault(&self) -> bool {
        let errors = self.sync_errors + self.io_errors + self.full_disk_errors;
        self.has_crash() || errors + self.silent_faults > 0
    }

    pub(super) fn has_crash(&self) -> bool {
        self.crashes() > 0
    }

    pub(super) fn crashes(&self) -> u64 {
        self.power_cuts + self.process_crashes
    }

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
    /// The number of saved regressions that passed before the seeds. The other fields leave their runs out.
    pub regressions: usize,
    /// The sums over all seeds and nodes.
    pub stats: Stats,
    /// A hash of every operation with its time, every crash, and the contents of the disks. One
    /// build gives the same digest for the same seeds, in any process.
    pub digest: u64,
    /// The faults that were armed or given a probability, and fired in no seed.
    pub(super) unfired: Vec<String>,
    /// Whether a crash or a disk fault has met a node that writes to its disk.
    pub(super) has_struck: bool,
    /// Whether the disk of a node was read after its crash.
    pub(super) has_read_after_crash: bool,
    pub(super) excuse: Option<Excuse>,
    pub(super) allows_real_io: bool,
}

impl Report {
    pub(super) fn unless_vacuous(self) -> Result<Report, Error> {
        if self.stats.operations == 0 {
            Err(Error::DiskUnused)
        } else if matches!(self.excuse, Some(Excuse::Allowed | Excuse::Replay)) {
            Ok(self)
        } else if self.excuse.is_none() && !self.unfired.is_empty() {
            Err(Error::Unfired(self.unfired))
        } else if !self.has_struck {
            Err(Error::NoFault)
        } else if self.has_only_unread_crashes() {
            Err(Error::Unread)
        } else {
            Ok(self)
        }
    }

    fn has_only_unread_crashes(&self) -> bool {
        self.stats.has_crash() && !self.has_read_after_crash
    }
}

/// Why a test may pass without its faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Excuse {
    Allowed,
    /// One seed out of many need not meet every fault.
    Replay,
    /// A seed that a test keeps need not meet every fault either, but without any it would guard nothing.
    Kept,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seeds passed: {}, ", self.seeds)?;
        if self.regressions > 0 {
            write!(f, "regressions passed: {}, ", self.regressions)?;
        }
        write!(f, "{}", self.stats)?;
        if let Some(excuse) = self.excuse {
            let why = match excuse {
                Excuse::Allowed => "`allow_unfired_faults`",
                Excuse::Replay | Excuse::Kept => "a replay of one seed",
            };
            if !self.has_struck {
                write!(
                    f,
                    "; not tested: a crash or a disk fault at a node that writes to its disk ({why})"
                )?;
            }
            if self.has_only_unread_crashes() {
                write!(f, "; not tested: what a crash has left on a disk ({why})")?;
            }
            if !self.unfired.is_empty() {
                write!(f, "; never fired: {} ({why})", self.unfired.join(", "))?;
            }
        }
        if self.allows_real_io {
            f.write_str("; not tested: data in real files (`allow_real_io`)")?;
        }
        Ok(())
    }
}

/// A run that panicked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedSeed {
    /// The seed that replays it.
    pub seed: u64,
    /// The location and message of the panic.
    pub message: String,
    /// Every fault and crash of the run, in order. A power cut lists what it kept and lost.
    pub events: Vec<String>,
    /// The sums over the nodes of this run.
    pub stats: Stats,
    /// The same failure with fewer faults. `None` if shrinking is off, or if `is_flaky`.
    pub shrunk: Option<Shrunk>,
    /// Whether a second run with the same faults ended in another way.
    pub is_flaky: bool,
    /// The shell command that replays it, shrunk if it was.
    pub replay: String,
    /// The faults of that command.
    pub(super) plan: Plan,
    pub(super) regression: Option<RegressionNote>,
}

/// What a failure has to do with the test's regressions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RegressionNote {
    Replayed(PathBuf),
    Saved(PathBuf),
    NotSaved(String),
}

/// A failing run from which faults, [steps](super::step) and losses were left out.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shrunk {
    /// The location and message of its panic.
    pub message: String,
    /// How many random faults, steps and power cuts with losses remain.
    pub faults: usize,
    /// How many there were.
    pub faults_before: usize,
    /// Whether each that remains was left out once more, and the failure went with it.
    pub is_minimal: bool,
    /// The lines of the report: what happened, in order.
    pub events: Vec<String>,
    /// The lost operations that matter.
    pub causes: Vec<LostOperation>,
}

/// An operation that a power cut lost. The run was repeated with this one kept, and passed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostOperation {
    /// Its rows in the report of the power cut.
    pub lost: String,
    /// Its caller, as `src/store.rs:34 in save`. `None` in a build without line tables.
    pub place: Option<String>,
}

impl Shrunk {
    fn lines(&self) -> Vec<String> {
        let (left, all) = (self.faults, self.faults_before);
        let mut lines = Vec::new();
        if self.is_minimal && left < all {
            lines.push(format!("faults: shrunk from {all} to {left}"));
        } else if left < all {
            lines.push(format!(
                "faults: shrunk from {all} to {left}, as far as `Test::shrink_runs` allows within `Test::shrink_time`"
            ));
        }
        lines.extend_from_slice(&self.events);
        if !self.causes.is_empty() {
            lines.push(
                "=> marks a cause: the run passes if the power cut keeps that operation".into(),
            );
        }
        lines
    }
}

impl fmt::Display for FailedSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self
            .shrunk
            .as_ref()
            .map_or(&self.message, |shrunk| &shrunk.message);
        let mut lines = vec![format!("seed {} failed: {message}", self.seed)];
        if self.events.is_empty() {
            lines.push("no crash or disk fault came before it".into());
        } else if let Some(shrunk) = &self.shrunk {
            lines.extend(shrunk.lines());
        } else {
            let all = self.events.len();
            if all > EVENTS_SHOWN {
                lines.push(format!(
                    "the last {EVENTS_SHOWN} of {all} crashes and faults:"
                ));
            }
            lines.extend_from_slice(&self.events[all.saturating_sub(EVENTS_SHOWN)..]);
        }
        if self.is_flaky {
            lines.push(
                "not deterministic: a second run with the same faults ended in another way".into(),
            );
        }
        lines.extend(self.regression.as_ref().map(|note| match note {
            RegressionNote::Replayed(path) => format!("regression: {}", path.display()),
            RegressionNote::Saved(path) => format!("saved: {}", path.display()),
            RegressionNote::NotSaved(why) => format!("not saved: {why}"),
        }));
        lines.push(format!("replay: {}", self.replay));
        f.write_str(&safe_for_logs(&lines.join("\n")))
    }
}

/// Why a test did not pass.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The first seed that failed.
    #[error("{0}")]
    Failed(Box<FailedSeed>),
    /// No seed used a simulated disk.
    #[error("vacuous: no seed used a simulated disk")]
    DiskUnused,
    /// A seed tried to change a real file, or the system can't prevent that.
    #[error(
        "vacuous: in seed {seed}, {why}. Use `afterimage_madsim::fs`, or `afterimage_libc::mount` for \
         `std::fs` and C libraries. If the service keeps no data in real files, set \
         `Test::allow_real_io`"
    )]
    RealIo {
        /// The first such seed.
        seed: u64,
        /// The reason in words, with the file's path.
        why: String,
    },
    /// In no seed did a crash or a disk fault meet a node that writes to its disk.
    #[error(
        "vacuous: in no seed did a crash or a disk fault meet a node that writes to its disk, so no \
         missing sync could show. Kill such a node, or set `Test::disks(DiskConfig::faulty())` \
         (`Test::allow_unfired_faults` accepts a test without faults)"
    )]
    NoFault,
    /// Nodes have crashed, but in no seed was the disk of such a node read afterwards.
    #[error(
        "vacuous: in no seed was a node's disk read after its crash, so no loss could show. Restart the \
         node and have it read its data, or look at `NodeDisk::files` \
         (`Test::allow_unfired_faults` accepts a test without that)"
    )]
    Unread,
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
