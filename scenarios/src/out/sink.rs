//! Where reports go: the files that `--json`, `--html` and similar options name, or standard
//! output.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use afterimage_disk::recording::Recording;
use afterimage_sim::user_files::atomic::{Replacement, links_from, parent_of};

use super::{Out, accept_closed_pipe, delivered, privacy};
use crate::error::Error;

/// The destination of a report or of a page. It is opened before the work begins, so that a
/// campaign of an hour is not lost because of a misspelt directory.
pub enum Sink {
    Stdout,
    /// A regular file, or none yet. It stays as it is until the output is complete.
    Replaced(PathBuf),
    /// What no rename can replace: a pipe, a device, a descriptor, or a file in a read-only directory.
    InPlace(PathBuf, File),
}

impl Sink {
    /// Creates the file's directory.
    pub fn file(path: &Path) -> Result<Self, Error> {
        let open = || {
            let old = match OpenOptions::new().append(true).open(path) {
                Err(_) if path.as_os_str().as_encoded_bytes().ends_with(b"/") => {
                    return Err(ErrorKind::IsADirectory.into());
                }
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                Ok(old) if !old.metadata()?.is_file() || is_descriptor(path) => {
                    return Ok(Sink::InPlace(path.to_owned(), old));
                }
                old => Some(old?),
            };
            let read_only = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem];
            match (Replacement::begin(path), old) {
                (Err(error), Some(old)) if read_only.contains(&error.kind()) => {
                    Ok(Sink::InPlace(path.to_owned(), old))
                }
                (trial, _) => trial.map(|_| Sink::Replaced(path.to_owned())),
            }
        };
        open().map_err(Error::io("write", path))
    }

    /// For output that is too large to be held in memory: it is written piece by piece.
    pub fn into_stream(self) -> Result<Stream, Error> {
        self.open(privacy::restrict)
    }

    /// Like [`Sink::into_stream`], for a file that only its owner may ever read.
    pub fn into_private_stream(self) -> Result<Stream, Error> {
        self.open(|file, _| privacy::keep_to_owner(file))
    }

    fn open(self, restrict: fn(&File, &Path) -> io::Result<()>) -> Result<Stream, Error> {
        let (path, opened) = match self {
            Sink::Stdout => (None, Ok((Box::new(io::stdout()) as Box<dyn Write>, None))),
            Sink::Replaced(path) => {
                let begin = |new: Replacement| {
                    restrict(new.file(), &path)?;
                    Ok((Box::new(new.file().try_clone()?) as _, Some(new)))
                };
                let opened = Replacement::begin(&path).and_then(begin);
                (Some(path), opened)
            }
            Sink::InPlace(path, file) => {
                // A descriptor's file may be the log that has the verdict.
                let is_stale = path.is_file() && !is_descriptor(&path);
                let emptied = if is_stale {
                    restrict(&file, &path).and_then(|()| file.set_len(0))
                } else {
                    Ok(())
                };
                (Some(path), emptied.map(|()| (Box::new(file) as _, None)))
            }
        };
        let (writer, replacement) = opened.map_err(|error| failed(path.as_deref(), error))?;
        Ok(Stream {
            path,
            writer: io::BufWriter::new(writer),
            replacement,
        })
    }

    /// Returns whether the report was [`delivered`].
    pub fn write(self, bytes: &[u8]) -> bool {
        let write = |mut stream: Stream| stream.put(bytes).and_then(|()| stream.finish());
        delivered(self.into_stream().and_then(write)).is_some()
    }

    pub fn save(self, recording: &Recording) -> Result<(), Error> {
        let stream = self.into_private_stream()?;
        let path = stream.path.as_deref().expect("a recording goes to a file");
        let to = stream
            .replacement
            .as_ref()
            .map_or(path, Replacement::temporary_path);
        recording.save(to).map_err(Error::io("write", path))?;
        stream.finish()
    }
}

/// Whether the path leads through `/proc`, as `/dev/stdout` and `/dev/fd/3` do.
pub fn is_descriptor(path: &Path) -> bool {
    let mut dirs = links_from(path).filter_map(|link| parent_of(&link).canonicalize().ok());
    dirs.any(|dir| dir.starts_with("/proc"))
}

/// An open sink that is written piece by piece.
pub struct Stream {
    /// `None`: standard output.
    path: Option<PathBuf>,
    writer: io::BufWriter<Box<dyn Write>>,
    replacement: Option<Replacement>,
}

impl Stream {
    pub fn put(&mut self, bytes: impl AsRef<[u8]>) -> Result<(), Error> {
        let written = accept_closed_pipe(self.writer.write_all(bytes.as_ref()));
        written.map_err(|error| failed(self.path.as_deref(), error))
    }

    pub fn finish(mut self) -> Result<(), Error> {
        accept_closed_pipe(self.writer.flush())
            .and_then(|()| self.replacement.map_or(Ok(()), Replacement::commit))
            .map_err(|error| failed(self.path.as_deref(), error))
    }
}

fn failed(path: Option<&Path>, error: io::Error) -> Error {
    match path {
        Some(path) => Error::io("write", path)(error),
        None => Error::Output(error),
    }
}

/// Opens a sink for each path; `-` is standard output. Also returns the stream for human readers:
/// standard error if a sink takes standard output.
pub fn sinks<const N: usize>(
    paths: [&Option<PathBuf>; N],
) -> Result<([Option<Sink>; N], Out), Error> {
    let mut sinks = [const { None }; N];
    let mut out = Out::stdout();
    for (sink, path) in sinks.iter_mut().zip(paths) {
        *sink = match path {
            Some(path) if path == Path::new("-") => {
                out = Out::stderr();
                Some(Sink::Stdout)
            }
            path => path.as_deref().map(Sink::file).transpose()?,
        };
    }
    Ok((sinks, out))
}
