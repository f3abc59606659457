//! The output of a command: to the terminal, or to a pipe that may be closed at any time.

pub mod packed;
pub mod progress;
mod sink;
pub mod style;

use std::io::{self, Write};

pub use sink::{Sink, Stream, sinks};

/// Standard output, or standard error if a JSON report goes to standard output.
///
/// It is not an error if the reader closes the pipe early (`| head`). Further output is dropped,
/// and the command still ends with its own status.
pub struct Out(Box<dyn Write>);

impl Out {
    pub fn stdout() -> Self {
        Out(Box::new(anstream::stdout()))
    }
    pub fn stderr() -> Self {
        Out(Box::new(anstream::stderr()))
    }
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        accept_closed_pipe(self.0.write(bytes), bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        accept_closed_pipe(self.0.flush(), ())
    }
}

/// Turns a `BrokenPipe` error into `Ok(dropped)`.
fn accept_closed_pipe<T>(result: io::Result<T>, dropped: T) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(dropped),
        result => result,
    }
}

/// Prints a line on standard error. If that fails, there is no place left to report it.
pub fn note(line: &str) {
    let _ = writeln!(anstream::stderr(), "{line}");
}
