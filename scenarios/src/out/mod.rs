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
pub struct Out {
    stream: Box<dyn Write>,
    closed: bool,
}

impl Out {
    pub fn stdout() -> Self {
        Self::to(Box::new(anstream::stdout()))
    }
    pub fn stderr() -> Self {
        Self::to(Box::new(anstream::stderr()))
    }
    fn to(stream: Box<dyn Write>) -> Self {
        Out {
            stream,
            closed: false,
        }
    }
    /// Turns a `BrokenPipe` error into `Ok(dropped)`, and remembers that the pipe is closed.
    fn accept_closed_pipe<T>(&mut self, result: io::Result<T>, dropped: T) -> io::Result<T> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(dropped)
            }
            result => result,
        }
    }
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.closed {
            return Ok(bytes.len());
        }
        let result = self.stream.write(bytes);
        self.accept_closed_pipe(result, bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        if self.closed {
            return Ok(());
        }
        let result = self.stream.flush();
        self.accept_closed_pipe(result, ())
    }
}

/// Prints a line on standard error. If that fails, there is no place left to report it.
pub fn note(line: &str) {
    let _ = writeln!(anstream::stderr(), "{line}");
}
