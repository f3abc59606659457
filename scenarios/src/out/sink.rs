//! Where reports go: the files that `--json`, `--html` and similar options name, or standard
//! output.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::Out;
use crate::error::Error;

/// The destination of a report or of a page. It is opened before the work begins, so that a
/// campaign of an hour is not lost because of a misspelt directory.
pub enum Sink {
    Stdout,
    /// `file` is `None` if the file does not exist yet. It is created only when the output begins,
    /// so that an interrupted command leaves no empty file.
    File {
        path: PathBuf,
        file: Option<File>,
    },
}

impl Sink {
    /// `-` is standard output. An existing file keeps its content until [`Sink::write`].
    pub fn open(path: &Path) -> Result<Self, Error> {
        if path == Path::new("-") {
            return Ok(Sink::Stdout);
        }
        let file = match std::fs::OpenOptions::new().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
                // Only tests that the directory is writable.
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

    /// For output that is too large to be held in memory: it is written piece by piece.
    #[allow(clippy::disallowed_methods)] // The command line's own files are real.
    pub fn into_stream(self) -> Result<Stream, Error> {
        let (path, writer): (_, Box<dyn Write>) = match self {
            Sink::Stdout => (None, Box::new(Out(Box::new(io::stdout())))),
            Sink::File { path, file } => {
                let file = file.map_or_else(|| File::create(&path), emptied);
                let file = file.map_err(Error::io("write", &path))?;
                (Some(path), Box::new(file))
            }
        };
        let writer = io::BufWriter::new(writer);
        Ok(Stream { path, writer })
    }

    pub fn write(self, bytes: &[u8]) -> Result<(), Error> {
        let mut stream = self.into_stream()?;
        stream.put(bytes)?;
        stream.finish()
    }
}

fn emptied(file: File) -> io::Result<File> {
    // A pipe or a device has no length to set.
    if file.metadata()?.is_file() {
        file.set_len(0)?;
    }
    Ok(file)
}

/// An open sink that is written piece by piece.
pub struct Stream {
    /// `None`: standard output.
    path: Option<PathBuf>,
    writer: io::BufWriter<Box<dyn Write>>,
}

impl Stream {
    pub fn put(&mut self, bytes: impl AsRef<[u8]>) -> Result<(), Error> {
        let written = self.writer.write_all(bytes.as_ref());
        written.map_err(|error| self.failed(error))
    }

    pub fn finish(mut self) -> Result<(), Error> {
        self.writer.flush().map_err(|error| self.failed(error))
    }

    fn failed(&self, error: io::Error) -> Error {
        match &self.path {
            Some(path) => Error::io("write", path)(error),
            None => Error::Output(error),
        }
    }
}

/// Opens a sink for each (option name, path) that has a path; the paths must differ. Also returns
/// the stream for human readers: standard error if a sink takes standard output.
pub fn sinks<const N: usize>(
    options: [(&'static str, Option<&Path>); N],
) -> Result<([Option<Sink>; N], Out), Error> {
    let mut sinks = [const { None }; N];
    let mut out = Out::stdout();
    for (number, (other, path)) in options.into_iter().enumerate() {
        let Some(path) = path else { continue };
        let earlier = &options[..number];
        if let Some((one, _)) = earlier.iter().find(|(_, used)| *used == Some(path)) {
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
