//! What the three kinds of check have in common: a `written` one, `observe` and `old_or_new`.

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::Finding;

use super::compare::Played;
use super::executor::{Cache, Executor};
use super::observe::Observer;
use super::{Trouble, Verdict};
use crate::omission::Omission;
use crate::recording::Recording;

/// Tells whether the files that a crash has left are right.
pub(crate) trait Oracle<'a>: Send + Sync {
    /// `interval`: see [`Oracle::interval`].
    fn check(&self, disk: &SimFs, interval: usize, cache: Cache) -> Result<Verdict, Halt>;

    /// What a verdict depends on besides the files, after so many acknowledgements and events.
    fn interval(&self, acknowledged: usize, events: usize) -> usize;

    /// Tells the verdicts in a checkpoint apart from those by another rule.
    fn context(&self) -> u64 {
        0
    }

    /// `None` if no command runs, and so no recovery either.
    fn executor(&self) -> Option<&Executor<'a>>;

    /// Before the search: refuses a check that does not work on the program's final `files`.
    /// `verdict` checks them as the search would, with `--integrity` and `--known`.
    fn begin(&self, files: &SimFs, verdict: Attempt<'_>) -> Result<(), Trouble>;

    /// Before the search, which may use up the time: shows that the check would not notice a loss.
    fn probe(&self, _recording: &Recording) -> Result<Option<Omission>, Trouble> {
        Ok(None)
    }

    /// After the search: what limits its verdict.
    fn caveats(&self, findings: &[Finding]) -> Result<Caveats, Trouble>;

    /// `None` unless the check compares with the marks of an observer.
    fn observer(&self) -> Option<&Observer<'a>> {
        None
    }

    /// The replay of the first run, if the oracle runs no command and has played it.
    fn played(&self) -> Option<&Played> {
        None
    }

    /// Whether every state passes, because there is nothing to compare.
    fn is_vacuous(&self) -> bool {
        false
    }

    fn may_reject_initial_files(&self) -> bool {
        false
    }

    /// Whether the command may end like this on a state that passes.
    fn may_end_with(&self, verdict: &Verdict, _interval: usize) -> bool {
        verdict.is_ok()
    }
}

/// Runs a check once more on the same files.
pub(crate) type Attempt<'a> = &'a dyn Fn() -> Result<Verdict, Halt>;

#[derive(Default)]
pub(crate) struct Caveats {
    pub left_out: Vec<Omission>,
    /// Reasons to doubt a finding. What could make a pass false is an [`Omission`].
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
}

/// Why a state has no verdict.
pub(crate) enum Halt {
    Trouble(Trouble),
    /// The time is up, or the search is cancelled.
    Stopped,
    /// The check has failed with a text of `--known`.
    Known,
}

impl From<Trouble> for Halt {
    fn from(trouble: Trouble) -> Self {
        Halt::Trouble(trouble)
    }
}

pub(super) fn unless_halted<T>(result: Result<T, Halt>) -> Result<Option<T>, Trouble> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Halt::Trouble(trouble)) => Err(trouble),
        Err(Halt::Stopped | Halt::Known) => Ok(None),
    }
}
