//! Runs a program on a real directory under ptrace, and kills it at its N-th file operation. This
//! reproduces a failure that was found in a recording, without a simulated disk.
//!
//! It is a recording with a fault hook, so operations have the numbers that they have in reports,
//! and the same calls are refused.

#![allow(clippy::disallowed_methods)] // Real programs, real files.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};

use crate::capture::{Decision, FileCall};
use crate::recording::End;
use crate::{lock, mount, run, trace};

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
    let place = run::Workplace {
        dir,
        has: &|_| false,
        has_copies: false,
    };
    let mut program = run::command(command, dir, &place).ok_or(KillError::NoProgram)?;
    let (mut output, terminal) = terminal()?;
    let traced = trace::Dir::of_user(
        dir,
        rustix::fs::fstat(&terminal)
            .map_err(io::Error::from)?
            .st_rdev,
    )?;
    let killed_before = Arc::new(Mutex::new(None));
    let before = killed_before.clone();
    let hook = move |call: &FileCall| {
        if call.number != at {
            return Decision::Proceed;
        }
        *lock(&before) = Some(call.what.clone());
        Decision::Kill
    };
    traced.with_tree(|tree| tree.set_hook(Box::new(hook), /* with_reads */ false));
    program.stdout(terminal);
    run::print_at_once(&mut program);
    let _library = preload(&mut program)?;
    let name = command[0].to_string_lossy();
    let end = std::thread::scope(|scope| {
        let running = scope.spawn(|| run::traced(&traced, program, &name, &|| false));
        let mut bytes = [0; 4096];
        // An error means the end: all processes have closed the terminal.
        while let Ok(len @ 1..) = output.read(&mut bytes) {
            print(&bytes[..len]);
        }
        running
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    let end = end.map_err(|error| match error {
        run::RecordError::Start { program, source } => KillError::Start { program, source },
        run::RecordError::Io(error) if crate::ptrace::is_foreign(&error) => KillError::Foreign,
        run::RecordError::Io(error) => KillError::Trace(error),
        other => KillError::Trace(io::Error::other(other)),
    })?;
    let operations = traced.with_tree(|tree| tree.log.operations());
    let before = lock(&killed_before).take();
    Ok(before.map_or(Killed::Ended { operations, end }, Killed::Before))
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
/// colours off, the tracer still makes `isatty` return false.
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
