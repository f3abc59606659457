//! Builds the `io::Error`s that OpenRaft's storage traits return.

use std::io;

use afterimage_engine::Error;

/// Wraps an engine error in an `io::Error` of the closest kind. The original stays downcastable.
pub(crate) fn to_io(error: Error) -> io::Error {
    let kind = match &error {
        Error::Io { source, .. } => source.kind(),
        Error::Corrupt { .. } | Error::Version { .. } => io::ErrorKind::InvalidData,
        Error::Misuse(_) => io::ErrorKind::InvalidInput,
        Error::Locked { .. } => io::ErrorKind::WouldBlock,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

pub(crate) fn invalid_data(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

pub(crate) fn invalid_input(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what)
}
