//! Runs a program in a recorded directory. The result is a [`Recording`] of what it did to its
//! files and what it printed. `explore.rs` then simulates crashes in that recording.

mod backend;
pub(crate) use backend::{Capture, Dir, traced};
mod copy;
mod input;
pub(crate) use input::repeated_input;
mod interpreter;
mod program;
pub(crate) use program::{Workplace, command, print_at_once};
mod session;
mod terminal;
mod wrapper;

use std::io;
use std::sync::atomic::AtomicBool;

use crate::capture::tree::TreeError;
use crate::mount::MountError;
use crate::recording::{End, Recording};
use crate::sandbox::{Refusal, SandboxError, SandboxOptions};
use crate::tmpdir;
use input::InputMark;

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
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    #[error(
        "the program renames a file from or to $TMPDIR, so it was run a second time. It or its setup then {0}"
    )]
    Refused(Refusal),
    #[error("recording failed: {0}")]
    Io(#[from] io::Error),
}

/// Runs a program in an empty directory, or in one that its setup has prepared, and returns what it
/// did. Processes that still run when the program ends are killed. When `stop` becomes true, all
/// processes are killed, and the recording ends there.
///
/// A program that renames a file from or to `$TMPDIR` is run again in a sandbox, with a `$TMPDIR` on the
/// recorded disk.
///
/// If the program has limits and writes much, the bytes stay in a scratch file.
pub fn record(program: &Program, stop: &AtomicBool) -> Result<Recording, RecordError> {
    // What the recorded run leaves is the test's own.
    afterimage_syscalls::contacts::note_foreign_objects();
    let input = InputMark::new();
    let (first, needs_tmpdir) = record_once(Recorder::new(program)?, program, stop)?;
    // Only such a program gets another `$TMPDIR`. Others may share files there, and their scratch
    // files would only add crash states.
    if !needs_tmpdir || first.end == End::Stopped || !input.is_ok_and(InputMark::rewind) {
        return Ok(first);
    }
    let mut recorder = Recorder::new(program)?;
    recorder.has_tmpdir = true;
    let sandbox = recorder.add_sandbox(&SandboxOptions {
        has_home: program.has_home,
        ..program.sandbox.clone()
    })?;
    let second = record_once(recorder, program, stop);
    // The refusal comes first, because it may be why the run or its setup has failed.
    if let Some(refusal) = sandbox.and_then(|sandbox| sandbox.refusal()) {
        return Err(RecordError::Refused(refusal));
    }
    let (second, _) = second?;
    // The program may ignore `$TMPDIR`, or need a file that it has there.
    let has_helped = tmpdir::is_crossed(&second) && is_testable(&second);
    if has_helped || second.end == End::Stopped {
        return Ok(second);
    }
    Ok(first)
}

/// Also returns [`Session::needs_tmpdir`].
fn record_once(
    recorder: Recorder,
    program: &Program,
    stop: &AtomicBool,
) -> Result<(Recording, bool), RecordError> {
    let Some(mut session) = recorder.prepare(program, stop)? else {
        return Ok((Recording::default(), false));
    };
    let terminal = terminal::watch(program, |program, options| {
        session.run(program, options, stop).map(drop)
    })?;
    let (refusal, needs_tmpdir) = (session.refusal(), session.needs_tmpdir(program)?);
    let mut recording = session.finish()?;
    if let Some(note) = terminal.filter(|_| !is_testable(&recording)) {
        recording.notes.insert(note.to_string(), /* count */ 1);
    }
    recorder.close()?;
    if let Some(refusal) = refusal
        && recording.end != End::Stopped
        && !is_testable(&recording)
    {
        return Err(io::Error::other(format!(
            "{refusal}. The program has to work on the files in its own directory. Give it relative \
             paths, --copy a script along with its data, and write {{{{}}}} for a literal {{}}"
        ))
        .into());
    }
    Ok((recording, needs_tmpdir))
}

/// How the program has failed by itself, if it has.
pub(crate) fn failure(recording: &Recording) -> Option<String> {
    match recording.end {
        // SIGKILL and SIGTERM are the normal way to end some programs.
        End::Exit(0) | End::Stopped | End::Signal(libc::SIGKILL | libc::SIGTERM) => None,
        End::Exit(status) => Some(format!("ends with status {status}")),
        End::Signal(signal) => Some(format!("dies of signal {signal}")),
    }
}

/// Whether the program has changed no file.
pub(crate) fn is_idle(recording: &Recording) -> bool {
    recording.events.iter().all(|event| event.op.is_print())
}

fn is_testable(recording: &Recording) -> bool {
    failure(recording).is_none() && !is_idle(recording)
}
