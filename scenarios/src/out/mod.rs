//! The output of a command: to the terminal, or to a pipe that may be closed at any time.

pub mod packed;
pub mod privacy;
pub mod progress;
mod sink;
pub mod style;

use std::fmt;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use afterimage_disk::lines::safe_for_logs;

use self::style::RED;
use crate::error::{Error, one_line};
pub use sink::{Sink, Stream, is_descriptor, sinks};

static IS_ANY_LOST: AtomicBool = AtomicBool::new(false);

/// Reports an output that could not be written. The command goes on, so that its verdict reaches the
/// other outputs. Unless it has found a failure, it then ends with status 2.
pub fn delivered<T>(written: Result<T, Error>) -> Option<T> {
    let report = |error: Error| {
        IS_ANY_LOST.store(true, Ordering::Relaxed);
        print_error(&error.to_string());
    };
    written.map_err(report).ok()
}

pub fn is_any_lost() -> bool {
    IS_ANY_LOST.load(Ordering::Relaxed)
}

/// The text for people. It goes to standard error if standard output has a report or fails.
///
/// It is not an error if the reader closes the pipe early (`| head`). Further output is dropped,
/// and the command still ends with its own status.
pub struct Out(Option<anstream::Stdout>);

impl Out {
    pub fn stdout() -> Self {
        Out(Some(anstream::stdout()))
    }
    pub fn stderr() -> Self {
        Out(None)
    }
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let put = |to: &mut dyn Write| {
            let written = to.write_all(bytes).and_then(|()| to.flush());
            delivered(accept_closed_pipe(written).map_err(Error::Output))
        };
        if self.0.as_mut().and_then(|stdout| put(stdout)).is_none() {
            self.0 = None;
            put(&mut anstream::stderr());
        }
        Ok(bytes.len())
    }
    /// Writes the text in one piece, so that an error does not tear a line apart.
    fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(text.to_string().as_bytes())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn accept_closed_pipe(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Prints a line on standard error. If that fails, there is no place left to report it.
pub fn note(line: &str) {
    let _ = writeln!(anstream::stderr(), "{line}");
}

/// Prints an error message on standard error, as a single line.
pub fn print_error(message: &str) {
    // The message may quote a check's output, or a file name from a recording.
    let message = safe_for_logs(&one_line(message));
    note(&format!("{RED}afterimage{RED:#}: {message}"));
}
