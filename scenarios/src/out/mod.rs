//! The output of a command: to the terminal, or to a pipe that may be closed at any time.

pub mod packed;
pub mod progress;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::error::Error;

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
    /// Takes a closed pipe for a success with the value `dropped`.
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

/// The destination of a report in JSON or XML. It is opened before the work begins, so that a
/// campaign of an hour is not lost because of a misspelt directory.
pub enum Sink {
    Stdout,
    /// `None`: the file does not exist yet, and is created when there is something to write. An
    /// interrupted command leaves no empty file.
    File {
        path: PathBuf,
        file: Option<std::fs::File>,
    },
}

impl Sink {
    /// `-` is standard output. An existing file keeps its content until
    /// [`Sink::write`].
    pub fn open(path: &Path) -> Result<Self, Error> {
        if path == Path::new("-") {
            return Ok(Sink::Stdout);
        }
        let file = match std::fs::OpenOptions::new().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
                let tried = tempfile::tempfile_in(dir.unwrap_or(Path::new(".")));
                tried.map_err(Error::io("write", path))?;
                None
            }
            file => Some(file.map_err(Error::io("write", path))?),
        };
        Ok(Sink::File {
            path: path.to_owned(),
            file,
        })
    }

    #[allow(clippy::disallowed_methods)] // The command line's own files are real.
    fn opened(path: &Path, file: Option<std::fs::File>) -> Result<std::fs::File, Error> {
        file.map_or_else(|| std::fs::File::create(path), Ok)
            .map_err(Error::io("write", path))
    }

    /// For output that is too large to be held in memory: it is written piece by piece.
    pub fn into_stream(self) -> Result<Stream, Error> {
        Ok(match self {
            Sink::Stdout => Stream::new(
                PathBuf::from("-"),
                Box::new(Out::to(Box::new(io::stdout()))),
            ),
            Sink::File { path, file } => {
                let file = Sink::opened(&path, file)?;
                let is_file = file.metadata().map(|meta| meta.is_file());
                if is_file.map_err(Error::io("write", &path))? {
                    file.set_len(0).map_err(Error::io("write", &path))?;
                }
                Stream::new(path, Box::new(file))
            }
        })
    }

    pub fn write(self, bytes: &[u8]) -> Result<(), Error> {
        match self {
            Sink::Stdout => {
                let mut out = Out::to(Box::new(io::stdout()));
                out.write_all(bytes)?;
                out.flush()?;
            }
            Sink::File { path, file } => {
                let mut file = Sink::opened(&path, file)?;
                let mut replace = || -> io::Result<()> {
                    // A pipe or a device has no length to set.
                    if file.metadata()?.is_file() {
                        file.set_len(0)?;
                    }
                    file.write_all(bytes)
                };
                replace().map_err(Error::io("write", path))?;
            }
        }
        Ok(())
    }
}

/// An open sink that is written piece by piece.
pub struct Stream {
    path: PathBuf,
    writer: io::BufWriter<Box<dyn Write>>,
}

impl Stream {
    fn new(path: PathBuf, writer: Box<dyn Write>) -> Self {
        Stream {
            path,
            writer: io::BufWriter::new(writer),
        }
    }

    pub fn put(&mut self, text: &str) -> Result<(), Error> {
        let written = self.writer.write_all(text.as_bytes());
        written.map_err(Error::io("write", &self.path))
    }

    pub fn finish(mut self) -> Result<(), Error> {
        self.writer.flush().map_err(Error::io("write", &self.path))
    }
}

/// The sinks of `--json` and `--junit`, and the stream for human readers.
pub struct Outputs {
    pub json: Option<Sink>,
    pub junit: Option<Sink>,
    pub out: Out,
}

impl Outputs {
    pub fn open(json: Option<&Path>, junit: Option<&Path>) -> Result<Self, Error> {
        let ([json, junit], out) = sinks([("--json", json), ("--junit", junit)])?;
        Ok(Outputs { json, junit, out })
    }
}

/// A sink for each option that is given a path, and the stream for human readers.
pub fn sinks<const N: usize>(
    options: [(&'static str, Option<&Path>); N],
) -> Result<([Option<Sink>; N], Out), Error> {
    let mut sinks = [const { None }; N];
    let mut out = Out::stdout();
    for (number, (other, path)) in options.into_iter().enumerate() {
        let Some(path) = path else { continue };
        if let Some((one, _)) = options[..number]
            .iter()
            .find(|(_, used)| *used == Some(path))
        {
            let path = path.to_owned();
            return Err(Error::SamePlace { one, other, path });
        }
        let sink = Sink::open(path)?;
        if matches!(sink, Sink::Stdout) {
            out = Out::stderr();
        }
        sinks[number] = Some(sink);
    }
    Ok((sinks, out))
}
