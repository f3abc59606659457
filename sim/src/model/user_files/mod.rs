//! The user's real files. The command line and a corpus read and replace them in the same way.
#![allow(clippy::disallowed_methods, reason = "these files are real")]

pub mod atomic;
pub mod encoding;
pub mod plans;

use std::path::{Path, PathBuf};

/// A file can't be read or written, or has the wrong contents.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct FileError {
    pub path: PathBuf,
    pub why: String,
}

impl FileError {
    pub fn new(path: &Path, why: impl ToString) -> Self {
        FileError {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}
