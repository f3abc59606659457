//! The entry points of the search, and the one value that it returns.

use std::io;

use super::checker::{CheckError, Infallible, StateChecker, Verdict};
use super::checkpoint::Checkpoint;
use super::coverage::Coverage;
use super::run::Run;
use super::search::Search;
use super::workers::Workers;
use super::{CrashChecker, Explained, Options};
use crate::recording::Recording;
use crate::recording::backed::verify_bytes;

/// All that a search has to say.
#[derive(Debug)]
#[non_exhaustive]
pub struct SearchOutcome {
    /// What was found, up to the `error` if there is one.
    pub explained: Explained,
    /// What was tested, and what was left out.
    pub coverage: Coverage,
    /// How many failing states did not count: see [`StateChecker::may_reject_initial_files`].
    pub suppressed: u64,
    /// How many states got [`Verdict::Suppressed`].
    pub suppressed_by_checker: u64,
    /// If the search was stopped: what [`resume_search`] needs to go on.
    pub checkpoint: Option<Checkpoint>,
    /// What ended the search, unless it finished or was told to stop.
    pub error: Option<SearchError>,
}

/// An error that ends a search. It is not a crash bug.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SearchError {
    /// The recording has an operation that the simulated disk refuses.
    #[error("the recording can't be played: {0}")]
    Play(io::Error),
    /// The check could not be run.
    #[error("{0}")]
    Check(CheckError),
    /// A state failed with this message, and then passed.
    #[error("the check is flaky: it failed ({0}), and then passed on the same files")]
    Flaky(String),
}

/// Cuts the power everywhere in a recording, and explains each failure of the checker.
pub fn search_recording(
    recording: &Recording,
    options: Options,
    checker: &dyn StateChecker,
) -> SearchOutcome {
    resume_search(recording, options, checker, &Checkpoint::default())
}

/// [`search_recording`], without the checks that an earlier search has passed. That search must
/// have had the same recording and the same checker.
pub fn resume_search(
    recording: &Recording,
    options: Options,
    checker: &dyn StateChecker,
    earlier: &Checkpoint,
) -> SearchOutcome {
    let (mut outcome, error) = Workers::run(checker, options.jobs, |workers| {
        outcome_of(Search::new(recording, options, checker, workers, earlier))
    });
    let unread = verify_bytes(recording).err().map(SearchError::Play);
    outcome.error = unread.or(outcome.error).or(error.map(SearchError::Check));
    if outcome.error.is_some() {
        outcome.coverage.leave_out("all that came after an error");
        outcome.explained.complete = false;
    }
    outcome
}

fn outcome_of(mut search: Search<'_>) -> SearchOutcome {
    let searched = Run::new(&mut search).and_then(Run::finish);
    let (findings, passes, proof, coverage) = searched.unwrap_or_else(|error| {
        search.fail(SearchError::Play(error));
        (Vec::new(), Vec::new(), None, search.coverage())
    });
    let flaky = match &search.error {
        Some(SearchError::Flaky(message)) => Some(message.clone()),
        _ => None,
    };
    let verdicts = search.results.values();
    SearchOutcome {
        checkpoint: search.is_stopped.then(|| Checkpoint::of(&search)),
        explained: Explained {
            findings,
            progress: search.progress,
            complete: coverage.is_complete(),
            flaky,
            sound: search.sound,
            passes,
            proof,
        },
        coverage,
        suppressed: search.tally.suppressed.len() as u64,
        suppressed_by_checker: verdicts.filter(|one| **one == Verdict::Suppressed).count() as u64,
        error: search.error,
    }
}

/// [`search_recording`] for a check that can always be run, without the coverage.
///
/// # Errors
///
/// If the recording can't be played: it has an operation that the simulated disk refuses.
pub fn explain(
    recording: &Recording,
    options: Options,
    checker: &dyn CrashChecker,
) -> io::Result<Explained> {
    let outcome = search_recording(recording, options, &Infallible(checker));
    match outcome.error {
        Some(SearchError::Play(error)) => Err(error),
        Some(SearchError::Check(error)) => Err(io::Error::other(error)),
        Some(SearchError::Flaky(_)) | None => Ok(outcome.explained),
    }
}
