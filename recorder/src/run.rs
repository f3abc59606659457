//! Runs a program in a recorded directory. The result is a [`Recording`] of what it did to its
//! files and what it printed. `explore.rs` then simulates crashes in that recording.

mod interpreter;
mod program;
pub(crate) use program::{command, print_at_once};
mod supervisor;
pub(crate) use supervisor::kill_all;

use std::ffi::OsString;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::mount::{Mount, MountError, TreeError};
use crate::recording::{Detail, Disks, End, Recording};
use crate::source::Sampler;
use supervisor::Supervised;

pub use program::{Program, name_of};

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
    let relative_to = match &program.from {
        Some(dir) => dir.clone(),
        None => std::env::current_dir()?,
    };
    let disks = Disks::new(&program.disks).map_err(io::Error::from)?;
    let mount = Mount::new()?;
    let sampler = Arc::new(Sampler::new(&mount.path()));
    let stacks = sampler.clone();
    mount.set_stack_reader(move |thread| stacks.sample(thread));
    let dir = mount.put(&[], Arc::default())?;
    if let Some(setup) = &program.setup {
        let mut command = program::shell(setup, &relative_to);
        // Printed lines count as promises of durability, so keep the setup's out of the recording.
        command
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(io::stderr());
        match start(command, setup)?.wait(stop)? {
            End::Exit(0) => (),
            End::Exit(status) => return Err(RecordError::Setup(format!("exit status {status}"))),
            End::Signal(signal) => return Err(RecordError::Setup(format!("signal {signal}"))),
            End::Stopped => return Ok(Recording::default()),
        }
    }
    // Drops the setup's events. The files that it left are the recording's initial state.
    let before = dir.restart();
    let command = program::command(&program.command, &relative_to, dir.path());
    let mut command = command.ok_or(RecordError::NoProgram)?;
    command.stdout(dir.output(program.show.clone())?);
    command.envs(program.environment.iter().cloned());
    let has_library = mount.preload(&mut command);
    print_at_once(&mut command); // A buffered line would be recorded after later operations.
    let mut raw_syncs = mount.watch_raw_syncs(&mut command)?;
    let end = start(command, &program.command[0].to_string_lossy())?.wait(stop)?;
    let saw_raw_syncs = raw_syncs.end()?;
    if saw_raw_syncs {
        dir.saw_all_syncs();
    }
    let (mut changes, mut details) = dir.take_with_details();
    details.splice(..0, Detail::directory(dir.path()));
    drop(dir);
    mount.close()?;
    if !saw_raw_syncs {
        let note = if has_library {
            "without seccomp, sync_file_range, syncfs and sync are not seen unless libc makes them"
        } else {
            "sync_file_range, syncfs and sync are not seen on this machine"
        };
        changes.notes.insert(note.into(), /* count */ 1);
    }
    let stacks = sampler.frames();
    if stacks.is_empty() {
        for why in sampler.missed().into_keys() {
            let note = format!("no lines of the source: {why}");
            changes.notes.insert(note, /* count */ 1);
        }
    }
    let text = |word: &OsString| word.to_string_lossy().into_owned();
    let mut recording = Recording {
        command: program.command.iter().map(text).collect(),
        before,
        events: changes.events,
        data: changes.data,
        stacks,
        owners: changes.owners,
        notes: changes.notes,
        end,
    };
    recording.set_details(&details);
    // A program that failed may not have got to its disks, and its failure is the error to report.
    if recording.end != End::Stopped
        && !matches!(
            crate::succeeded(&recording),
            Err(crate::TestError::Failed { .. })
        )
    {
        recording.set_disks(&disks).map_err(io::Error::from)?;
    }
    Ok(recording)
}

fn start(command: std::process::Command, program: &str) -> Result<Supervised, RecordError> {
    let program = program.to_owned();
    Supervised::start(command).map_err(|source| RecordError::Start { program, source })
}
