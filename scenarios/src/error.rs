//! Errors that stop an `afterimage` command, such as wrong input or an unreadable file.

use std::io;
use std::path::{Path, PathBuf};

/// An error ends the process with status 2. A test that fails is not an error, but a `Status`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {doing} {}: {source}", .path.display())]
    Io {
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] afterimage_engine::Error),
    #[error("{one} and {other} cannot both be written to {}", .path.display())]
    SamePlace {
        one: &'static str,
        other: &'static str,
        path: PathBuf,
    },
    #[error("{option} would overwrite {}, which is an input of this command", .path.display())]
    OverwritesInput { option: &'static str, path: PathBuf },
    #[error("{}: {what}", .path.display())]
    File { path: PathBuf, what: String },
    #[error("no *.toml or *.plan file in {}", .0.display())]
    NoSeedFiles(PathBuf),
    #[error("the file is a plan for {of}, not for {asked}: remove --scenario")]
    OtherScenario { of: String, asked: String },
    #[error(transparent)]
    Refused(afterimage_sim::report::Refusal),
    #[error("{0}")]
    RunMemory(String),
    #[error("{0}: nothing to shrink")]
    NothingToShrink(String),
    #[error("the file refers to an unknown seeded bug `{0}`; see `list mutants`")]
    UnknownMutant(String),
    #[error("cannot generate a plan: {0}")]
    Generate(String),
    #[error("the second process for {scenario} {seed:#x}: {what}")]
    SecondProcess {
        scenario: String,
        seed: u64,
        what: String,
    },
    #[error(transparent)]
    Record(#[from] afterimage_recorder::RecordError),
    #[error(transparent)]
    UserFile(#[from] afterimage_sim::user_files::FileError),
    #[error(transparent)]
    Thread(#[from] afterimage_disk::parallel::ThreadRefused),
    #[error("{0}")]
    Other(String),
    #[error("openraft-3: {0}")]
    OpenRaft(String),
    #[error("cannot catch signals: {0}")]
    Interrupt(io::Error),
}

impl Error {
    /// Something is wrong with the content of this file.
    pub fn in_file(path: &Path, what: impl ToString) -> Error {
        Error::File {
            path: path.to_owned(),
            what: what.to_string(),
        }
    }

    /// Makes a closure for `map_err`. `doing` is the verb in "cannot ...": `read`, `write to`.
    pub fn io(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
        let path = path.into();
        move |source| Error::Io {
            doing,
            path,
            source,
        }
    }
}

/// Puts a message of several lines (such as that of a parser) on one line.
pub fn one_line(message: &str) -> String {
    message.split_whitespace().collect::<Vec<_>>().join(" ")
}
