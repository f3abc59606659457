//! The entry points of the search, and the one value that it returns.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::checker::{Infallible, SearchError, StateChecker};
use super::checkpoint::Checkpoint;
use super::coverage::{Coverage, GapClass};
use super::events::Events;
use super::run::{Run, Searched};
use super::tally::Tally;
use super::timeline::Timeline;
use super::verdicts::Verdicts;
use super::walker::{Subject, Walker};
use super::workers::Workers;
use super::{CrashChecker, Explained, Options};
use crate::disk::Profile;
use crate::recording::Recording;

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
    /// How many states got [`Verdict::Suppressed`](super::Verdict::Suppressed).
    pub suppressed_by_checker: u64,
    /// Whether the search was told to stop before its end.
    pub is_stopped: bool,
    /// What [`resume_search`] needs to get this far without a check.
    pub checkpoint: Checkpoint,
    /// What ended the search, unless it finished or was told to stop.
    pub error: Option<SearchError>,
    /// The files of the finding about rewrites, which shows only one of them.
    pub(super) rewritten: BTreeSet<Arc<str>>,
    /// The checker has suppressed some states of `explained.proof`.
    pub(super) proof_has_suppressed: bool,
    suppressed_images: BTreeSet<u64>,
}

/// The [hashes](crate::disk::SimFs::image_hash) of the states in `suppressed_by_checker`. The checker
/// itself also sees states that a job has checked ahead, and that the search did not need.
pub fn suppressed_images(outcome: &SearchOutcome) -> &BTreeSet<u64> {
    &outcome.suppressed_images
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
        outcome_of(recording, &options, Verdicts::new(workers, earlier))
    });
    let unread = recording.verify_bytes().err().map(SearchError::Play);
    outcome.error = unread.or(outcome.error).or(error.map(SearchError::Check));
    if outcome.error.is_some() {
        outcome
            .coverage
            .leave_out(GapClass::Blind, "all that came after an error");
        outcome.explained.complete = false;
    }
    outcome
}

fn outcome_of(recording: &Recording, options: &Options, verdicts: Verdicts<'_>) -> SearchOutcome {
    let mut tally = Tally::default();
    let searched = Timeline::new(recording, options.profile).and_then(|timeline| {
        let unordered = match options.profile {
            Profile::POSIX_WORST => &timeline,
            _ => &Timeline::new(recording, Profile::POSIX_WORST)?,
        };
        let subject = Subject {
            events: &Events::of(recording),
            verdicts: &verdicts,
            options,
            unordered,
        };
        let mut walker = Walker::new(subject, &timeline);
        let searched = Run::search(&mut walker);
        tally = walker.into_tally();
        searched
    });
    let Searched {
        findings,
        rewritten,
        passes,
        proof,
        proof_has_suppressed,
        left_out,
    } = searched.unwrap_or_else(|error| {
        verdicts.stop(Some(SearchError::Play(error)));
        Searched::default()
    });
    let (mut coverage, sound, suppressed) = tally.finish(recording.printed().count());
    coverage.merge(&left_out);
    let progress = verdicts.progress();
    let by_checker = verdicts.suppressed();
    let is_stopped = verdicts.is_stopped();
    let (checkpoint, error) = verdicts.finish();
    let flaky = match &error {
        Some(SearchError::Flaky(message)) => Some(message.clone()),
        _ => None,
    };
    SearchOutcome {
        explained: Explained {
            findings,
            progress,
            complete: coverage.is_complete(),
            flaky,
            sound,
            passes,
            proof,
        },
        coverage,
        suppressed,
        suppressed_by_checker: by_checker.len() as u64,
        is_stopped,
        checkpoint,
        error,
        rewritten,
        proof_has_suppressed,
        suppressed_images: by_checker.iter().map(|state| state.image).collect(),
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
