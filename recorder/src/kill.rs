//! Runs a program on a real directory under ptrace, and kills it at its N-th file operation. This
//! reproduces a failure that was found in a recording, without a simulated disk.
//!
//! Operations are counted as [`Recording::numbers`](crate::recording::Recording::numbers) counts
//! them: calls that changed something below the directory, or synced it. A call that can be seen to
//! fail, or to change nothing, does not count.
//!
//! Calls that are unsupported while recording are refused here too, so that the program behaves the
//! same: `io_uring` and `io_setup`, file clones, and moving a file into or out of the directory.

#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod caller;
mod calls;
mod ptrace;
mod tracer;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::process::Command;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};

use crate::recording::End;
use crate::{mount, run};
use caller::Watched;

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Killed {
    /// The program and all its processes were killed right before this operation:
    /// `rename meta.tmp -> meta`.
    Before(String),
    /// The program ended by itself first, after this many operations.
    Ended { operations: u32, end: End },
}

#[derive(Debug, thiserror::Error)]
pub enum KillError {
    #[error("no program to run")]
    NoProgram,
    #[error("{program} can't be started: {source}")]
    Start { program: String, source: io::Error },
    #[error("the system calls of this program are not known: it is not a 64-bit one")]
    Foreign,
    #[error("the program can't be followed: {0}")]
    Trace(#[from] io::Error),
}

/// Runs `command` in `dir` and kills it, with all its processes, right before operation number
/// `at`, counted from 1. With 0, it runs to its end. `{}` in the arguments stands for `dir`.
///
/// `print` gets what the program prints, in order, up to the moment at which it is killed. Programs
/// that use the standard output of C, Python or Perl print each line at once.
pub fn kill_at(
    command: &[OsString],
    dir: &Path,
    at: u32,
    print: &mut dyn FnMut(&[u8]),
) -> Result<Killed, KillError> {
    let dir = &std::path::absolute(dir)?;
    let mut program = run::command(command, dir, dir).ok_or(KillError::NoProgram)?;
    let (mut output, terminal) = terminal()?;
    let watched = Watched::new(dir, &terminal)?;
    program.stdout(terminal);
    run::print_at_once(&mut program);
    let _library = preload(&mut program)?;
    std::thread::scope(|scope| {
        // The tracer has a thread of its own: only the thread that started a process may follow it,
        // and it must not wait for other children of this process.
        let tracer = scope.spawn(move || tracer::run(program, &command[0], &watched, at));
        let mut bytes = [0; 4096];
        // An error means the end: all processes have closed the terminal.
        while let Ok(len @ 1..) = output.read(&mut bytes) {
            print(&bytes[..len]);
        }
        match tracer.join() {
            Ok(killed) => killed,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// Preloads the recorder's library from a file in memory, which must stay open. It has no mount to
/// report to, but output that is redirected to a file must be buffered as in a recording.
fn preload(program: &mut Command) -> io::Result<Option<File>> {
    if mount::LIBRARY.is_empty() {
        return Ok(None);
    }
    let mut library = File::from(memfd_create("preload.so", MemfdFlags::CLOEXEC)?);
    library.write_all(mount::LIBRARY)?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), library.as_raw_fd());
    mount::preload(Path::new(&path), program);
    Ok(Some(library))
}

/// Opens a pseudo-terminal in raw mode. Returns the end to read from, and the program's end.
///
/// C libraries buffer by line if the device is a terminal, but in large blocks for a pipe. To keep
/// colours off, `calls.rs` still makes `isatty` return false.
fn terminal() -> io::Result<(File, OwnedFd)> {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let output = openpt(flags)?;
    unlockpt(&output)?;
    let terminal = ioctl_tiocgptpeer(&output, flags)?;
    let mut modes = tcgetattr(&terminal)?;
    modes.make_raw();
    tcsetattr(&terminal, OptionalActions::Now, &modes)?;
    Ok((File::from(output), terminal))
}
