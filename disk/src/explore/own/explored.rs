//! The result of [`Explore`](super::Explore), and the message of a test that fails.

use std::fmt;

use super::REPLAY;
use crate::explore::search::Counts;
use crate::numbers::plural;

/// In [`Explored::not_covered`] if states of the level were left out.
pub(super) const CAPPED: &str =
    "separate losses among the oldest of more than 120 unsynced changes";
const _: () = assert!(crate::choices::GROUPS_MAX == 120);

/// The result of an exploration.
#[derive(Debug)]
pub struct Explored {
    pub counts: Counts,
    /// Common kinds of file operations that the workload never used, and so were not tested.
    /// If too much was unsynced to try all states of the level, the last item says so.
    pub not_covered: Vec<&'static str>,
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

    pub(super) fn failed(counts: Counts, failure: Failure) -> Self {
        Explored {
            counts,
            not_covered: Vec::new(),
            failure: Some(failure),
        }
    }
}

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.failure {
            return failure.fmt(f);
        }
        write!(
            f,
            "consistent after {} at {}: {}",
            plural(self.counts.states, "crash").replace("crashs", "crashes"),
            plural(self.counts.crash_points, "crash point"),
            plural(self.counts.recoveries, "check"),
        )?;
        let mut kinds = &self.not_covered[..];
        if let Some(others) = kinds.strip_suffix(&[CAPPED]) {
            write!(f, "\nINCOMPLETE, not tried: {CAPPED}")?;
            kinds = others;
        }
        if !kinds.is_empty() {
            let kinds = kinds.join(", ");
            write!(f, "\nnot covered, because it did not happen: {kinds}")?;
        }
        Ok(())
    }
}

/// A series of crashes after which the check failed.
#[derive(Debug)]
pub struct Failure {
    /// The check's error message.
    pub what: String,
    /// Which syncs are missing, or why none helps. Only [`Explore::run`](super::Explore::run) finds
    /// it, for a single crash. Otherwise it is empty.
    pub explanation: String,
    /// The crashes, in the form that `AFTERIMAGE_REPLAY` takes.
    pub crashes: String,
    /// What happened, file operation by file operation.
    pub trace: String,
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
        write!(f, "{}", self.trace)?;
        let command = format!("{REPLAY}='{}' cargo test {test}", self.crashes);
        write!(f, "see it again: {}", command.trim_end())
    }
}
