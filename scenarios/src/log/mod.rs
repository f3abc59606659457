//! `afterimage log dump|verify|repair`, for a directory of the engine's Raft log on a real disk.
//! `afterimage_engine::inspect` does the work; these modules print its results.

mod dump;
mod dump_json;
mod repair;
mod verify;
mod words;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_engine::fs::OsReadOnly;
use afterimage_engine::inspect::Inspector;

use crate::cli::LogCommand;
use crate::error::Error;
use crate::status::Status;

pub fn log(command: &LogCommand) -> Result<Status, Error> {
    match command {
        LogCommand::Dump(args) => dump::dump(args),
        LogCommand::Verify(args) => verify::verify(args),
        LogCommand::Repair(args) => repair::repair(args),
    }
}

/// Opens a directory for reading only.
fn open_to_read(dir: &Path) -> Result<Inspector, Error> {
    let dir = real_path(dir)?;
    Ok(Inspector::open(Arc::new(OsReadOnly), &dir)?)
}

/// The directory's real path, so that its parent and its name are known.
fn real_path(dir: &Path) -> Result<PathBuf, Error> {
    dir.canonicalize().map_err(Error::io("read", dir))
}
