//! What the search asks of a check, and what the check may answer.

use super::{CrashChecker, Progress};
use crate::disk::SimFs;

/// Why a check could not be run. It says nothing about the files.
pub type CheckError = Box<dyn std::error::Error + Send + Sync>;

/// An error that ends a search. It is not a crash bug.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SearchError {
    /// The recording has an operation that the simulated disk refuses.
    #[error("the recording can't be played: {0}")]
    Play(std::io::Error),
    /// The check could not be run.
    #[error("{0}")]
    Check(CheckError),
    /// A state failed with this message, and then passed.
    #[error("the check is flaky: it failed ({0}), and then passed on the same files")]
    Flaky(String),
}

/// A crash state to check.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct CheckRequest<'a> {
    /// What the crash left.
    pub disk: &'a SimFs,
    /// What had been acknowledged by then: see [`StateChecker::acknowledged`].
    pub acknowledged: usize,
    /// The number of events before the crash. A verdict is reused for equal states at other crash
    /// points, so it may depend on this only through [`StateChecker::context`].
    pub events: usize,
    /// The state failed before, and is checked again to detect a flaky check: bypass any cache.
    pub is_repeat: bool,
}

impl<'a> CheckRequest<'a> {
    /// The first request for a state.
    pub fn new(disk: &'a SimFs, acknowledged: usize, events: usize) -> Self {
        CheckRequest {
            disk,
            acknowledged,
            events,
            is_repeat: false,
        }
    }
}

/// The answer of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The files are consistent, and have all that was acknowledged.
    Pass,
    /// They are not. The text says what is wrong.
    Fail(String),
    /// The state fails, but the user has asked to ignore that.
    Suppressed,
    /// The check was abandoned. The state counts as unchecked, and the search ends.
    Stopped,
}

impl From<Result<(), String>> for Verdict {
    fn from(result: Result<(), String>) -> Self {
        result.map_or_else(Verdict::Fail, |()| Verdict::Pass)
    }
}

/// Checks crash states for [`search_recording`](super::search_recording).
pub trait StateChecker: Sync {
    /// Checks what a process finds that starts after the crash.
    ///
    /// # Errors
    ///
    /// If the check can't be run. No further check starts, and the search returns the error.
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError>;

    /// What had been acknowledged after this many events, as a number for [`CheckRequest`]. 0 is
    /// nothing. Unless the checker counts in its own way, this is the number of `printed` lines.
    fn acknowledged(&self, _events: usize, printed: usize) -> usize {
        printed
    }

    /// A hash of what else the check sees after this many events, such as permissions. States that
    /// differ in it are checked separately.
    fn context(&self, _events: usize) -> u64 {
        0
    }

    /// Whether the crash point after this many events is left out, because the check can't tell its
    /// states from those of an earlier one. Later crash points still lose and tear its events.
    fn skips(&self, _events: usize) -> bool {
        false
    }

    /// Whether to go on. Asked before each check, from any thread. The first `false` ends the
    /// search.
    fn go_on(&self, _progress: &Progress) -> bool {
        true
    }

    /// Whether the check may reject the files from before the program started. If it does, a
    /// failure before the first acknowledgement is suppressed as long as the program has not set
    /// up its files.
    fn may_reject_initial_files(&self) -> bool {
        false
    }

    /// Called when a file fails while it is rewritten. The fix for that takes a second search, for
    /// which a checker with a time limit may want to keep time.
    fn expect_second_search(&self) {}
}

/// A check that can always be run.
pub(super) struct Infallible<'a>(pub &'a dyn CrashChecker);

impl StateChecker for Infallible<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        Ok(Verdict::from(if request.is_repeat {
            self.0.check_again(request.disk, request.acknowledged)
        } else {
            self.0.check(request.disk, request.acknowledged)
        }))
    }

    fn acknowledged(&self, events: usize, printed: usize) -> usize {
        self.0.promise(events, printed)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.0.go_on(progress)
    }
}
