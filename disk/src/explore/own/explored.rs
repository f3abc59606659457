//! The result of [`Explore`](super::Explore), and the message of a test that fails.

use std::fmt;

use super::{ExcusedRuns, REPLAY, coverage, schedule};
use crate::explore::search::Counts;
use crate::lines::wrapped;
use crate::numbers::plural;

/// The result of an exploration.
#[derive(Debug)]
#[must_use = "a failure fails no test by itself: call `assert`"]
pub struct Explored {
    pub counts: Counts,
    /// What was not tested: common kinds of file operations that the workload never used, and the
    /// limits of the options that were on. If too much was unsynced to try all states of the level,
    /// the last item says so.
    pub not_covered: Vec<&'static str>,
    /// The runs that an injected fault has ended.
    pub excused: ExcusedRuns,
    /// The simplest failure that was found.
    pub failure: Option<Failure>,
}

impl Explored {
    /// Ends a test: prints the coverage if the exploration passed.
    ///
    /// # Panics
    ///
    /// If it found a failure. The message has the explanation, the trace, and a replay command.
    #[track_caller]
    pub fn assert(&self) {
        match &self.failure {
            Some(failure) => panic!("{failure}"),
            None => println!("{self}"),
        }
    }
}

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.failure {
            return failure.fmt(f);
        }
        if self.not_covered.contains(&coverage::REPLAYED) {
            return write!(f, "the crashes in {REPLAY} pass; nothing else was tried");
        }
        // Only the exhaustive search counts images.
        let crash = match self.counts.distinct_images {
            0 => "random crash",
            _ => "crash",
        };
        let verdict = if self.not_covered.contains(&coverage::KNOWN_FAILURES) {
            "no new failure"
        } else {
            "consistent"
        };
        write!(
            f,
            "{verdict} after {} at {}: {}",
            plural(self.counts.states, crash).replace("crashs", "crashes"),
            plural(self.counts.crash_points, "crash point"),
            plural(self.counts.recoveries, "check"),
        )?;
        coverage::write(f, &self.not_covered)?;
        self.excused.fmt(f)
    }
}

/// The result of an exploration whose threads were scheduled: see `Mount::schedule_threads` of
/// `afterimage-libc`.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "a failure fails no test by itself: call `assert`"]
pub struct ExploredSchedules {
    /// The counts are those of all schedules together.
    pub explored: Explored,
    /// How many schedules of the workload were run.
    pub schedules: u64,
    /// Those whose file calls, without a fault, differ from those of all earlier ones.
    pub distinct_schedules: u64,
    /// The most threads that a run of the workload has started, its first one included.
    pub threads: u32,
    /// A hash of the workload's file calls and bytes in all schedules.
    pub digest: u64,
    /// The system did not let address space layout randomization be turned off. A store that depends
    /// on addresses then takes another course in the next run of the test.
    pub has_random_addresses: bool,
    pub(super) notes: Vec<String>,
}

impl ExploredSchedules {
    /// As [`Explored::assert`].
    ///
    /// # Panics
    ///
    /// If the exploration found a failure.
    #[track_caller]
    pub fn assert(&self) {
        assert!(self.explored.failure.is_none(), "{self}");
        println!("{self}");
    }
}

impl fmt::Display for ExploredSchedules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.explored.fmt(f)?;
        if self.explored.failure.is_none() && self.schedules > 0 {
            write!(
                f,
                "\n{} of up to {}, {} with distinct file calls; digest {:016x}",
                plural(self.schedules, "schedule"),
                plural(self.threads.into(), "thread"),
                self.distinct_schedules,
                self.digest
            )?;
            self.notes
                .iter()
                .try_for_each(|note| write!(f, "\n{note}"))?;
        }
        if self.has_random_addresses {
            f.write_str(
                "\nthis system refuses to turn off ASLR, so a store that depends on addresses may \
                 not repeat this in another process",
            )?;
        }
        Ok(())
    }
}

/// A series of crashes after which the check failed, or the reason why a test is vacuous.
#[derive(Debug)]
pub struct Failure {
    /// The check's error message. For a test that could not have failed, `vacuous: ` and the cause.
    pub what: String,
    /// Which syncs are missing, why none helps, or which I/O fault the store does not survive. If
    /// it names several causes, the other fields are about the first. It is empty in a replay.
    pub explanation: String,
    /// The faults and crashes, in the form that `AFTERIMAGE_REPLAY` takes.
    pub crashes: String,
    /// What happened, file operation by file operation.
    pub trace: String,
}

impl Failure {
    pub(super) fn without_replay(what: String, explanation: &str) -> Self {
        Failure {
            what,
            explanation: wrapped("", "", explanation).join("\n"),
            crashes: String::new(),
            trace: String::new(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The test harness names each thread after its test.
        let thread = std::thread::current();
        let test = thread.name().filter(|name| *name != "main").unwrap_or("");
        writeln!(f, "{}", self.what)?;
        if !self.explanation.is_empty() {
            writeln!(f, "\n{}", self.explanation)?;
        }
        if self.trace.is_empty() {
            // A vacuous test has nothing to replay.
            return Ok(());
        }
        write!(f, "{}", self.trace)?;
        // Thread switches fit only the build that has found them.
        let profile = profile_flag().filter(|_| self.crashes.starts_with(schedule::PREFIX));
        let command = format!(
            "{REPLAY}='{}' cargo test {}{test}",
            self.crashes,
            profile.unwrap_or_default()
        );
        write!(f, "see it again: {}", command.trim_end())
    }
}

/// The flag that selects this test's profile. Cargo has no variable for the profile, but documents
/// that a test's library path has the output directory, which is named after it and holds `examples`.
fn profile_flag() -> Option<String> {
    let libraries = std::env::var_os("LD_LIBRARY_PATH")?;
    let output = std::env::split_paths(&libraries).find(|dir| dir.join("examples").is_dir())?;
    match output.file_name()?.to_str()? {
        "debug" => None,
        "release" => Some("--release ".to_owned()),
        name => (name
            .chars()
            .all(|it| it.is_alphanumeric() || "-_".contains(it)))
        .then(|| format!("--profile {name} ")),
    }
}
