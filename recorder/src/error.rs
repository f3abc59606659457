//! Why a test has no verdict.

use crate::capture::notes::{Note, refusals};
use crate::check::Trouble;
use crate::recording::Recording;
use crate::run::{RecordError, failure, is_idle};

/// Why a program could not be tested.
#[derive(Debug, thiserror::Error)]
pub enum TestError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Trouble(#[from] Trouble),
    #[error("{program} {how}")]
    Failed { program: String, how: String },
    #[error(
        "{0} changed no file in its directory, so nothing was tested; it runs in a directory of \
         its own, or gets that directory's path in place of {{}} in its arguments"
    )]
    Nothing(String),
}

/// Fails if the recorded program has failed, or changed no file.
pub fn succeeded(recording: &Recording) -> Result<(), TestError> {
    let program = recording.command.first().cloned().unwrap_or_default();
    if let Some(how) = failure(recording) {
        let mut how = match refusals(recording.notes.keys()) {
            Some(refusals) => format!("{how}, so nothing was tested; {refusals}"),
            None => how + " by itself, so nothing was tested",
        };
        let is_of_terminal = |note: &Note| matches!(note, Note::NeedsTerminal | Note::NoTerminal);
        let terminal = Note::all_of(recording).find(is_of_terminal);
        if recording.before.is_empty() && terminal != Some(Note::NeedsTerminal) {
            how += "; it runs in an empty directory of its own, and --copy puts your files there";
        }
        how.extend(terminal.map(|note| format!("; {note}")));
        let home = Note::all_of(recording).find(|note| *note == Note::RealHome);
        how.extend(home.map(|note| format!("; {note}")));
        return Err(TestError::Failed { program, how });
    }
    if is_idle(recording) {
        Err(TestError::Nothing(program))
    } else {
        Ok(())
    }
}
