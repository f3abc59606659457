//! Runs a program in a recorded directory. The result is a [`Recording`] of what it did to its
//! files and what it printed. `explore.rs` then simulates crashes in that recording.

mod backend;
pub(crate) use backend::{Capture, Dir, traced};
mod interpreter;
mod program;
pub(crate) use program::{Workplace, command, print_at_once};
mod session;

use std::io;
use std::sync::atomic::AtomicBool;

use crate::capture::tree::TreeError;
use crate::mount::MountError;
use crate::recording::{BackedRecording, End, Recording};

pub use backend::Backend;
pub use program::{Program, name_of};
pub use session::{Recorder, Run, RunOptions, Session};

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error("no program to record")]
    NoProgram,
    #[error("{program} can't be started: {source}")]
    Start { program: String, source: io::Error },
    /// The command itself has written to standard error what went wrong.
    #[error("the setup failed: {0}")]
    Setup(String),
    #[error("recording failed: {0}")]
    Io(#[from] io::Error),
}

/// Runs a program in an empty directory, or in one that its setup has prepared, and returns what it
/// did. Processes that still run when the program ends are killed. When `stop` becomes true, all
/// processes are killed, and the recording ends there.
pub fn record(program: &Program, stop: &AtomicBool) -> Result<Recording, RecordError> {
    Ok(record_backed(program, stop)?.into_whole()?)
}

/// Like [`record`]. If the program has limits and writes much, the bytes stay in a scratch file.
pub fn record_backed(program: &Program, stop: &AtomicBool) -> Result<BackedRecording, RecordError> {
    let recorder = Recorder::new(program)?;
    let Some(mut session) = recorder.prepare(program, stop)? else {
        return Ok(Recording::default().into());
    };
    session.run(program, RunOptions::default(), stop)?;
    let refusal = session.refusal();
    let recording = session.finish_backed()?;
    recorder.close()?;
    if let Some(refusal) = refusal
        && recording.end != End::Stopped
        && crate::succeeded(&recording).is_err()
    {
        return Err(io::Error::other(format!(
            "{refusal}. The program has to work on the files in its own directory. Give it relative \
             paths, --copy a script along with its data, and write {{{{}}}} for a literal {{}}"
        ))
        .into());
    }
    Ok(recording)
}
