//! `afterimage log dump|verify|repair|mark-restored`, for a directory of the engine's Raft log on a real disk.
//! `afterimage_engine::inspect` does the work; these modules print its results.

mod dump;
mod dump_json;
mod repair;
mod verify;
mod words;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_engine::fs::{OsFs, OsReadOnly};
use afterimage_engine::inspect::Inspector;

use crate::cli::LogCommand;
use crate::error::Error;
use crate::out::Out;
use crate::status::Status;

pub fn log(command: &LogCommand) -> Result<Status, Error> {
    match command {
        LogCommand::Dump(args) => dump::dump(args),
        LogCommand::Verify(args) => verify::verify(args),
        LogCommand::Repair(args) => repair::repair(args),
        LogCommand::MarkRestored(args) => mark_restored(&args.dir),
    }
}

fn mark_restored(dir: &Path) -> Result<Status, Error> {
    let inspector = Inspector::open_to_repair(Arc::new(OsFs), &real_path(dir)?)?;
    inspector.mark_restored()?;
    let mut out = Out::stdout();
    let dir = dir.display();
    writeln!(
        out,
        "{dir} is marked: its member does not vote until a leader has repaired it"
    )?;
    out.flush()?;
    Ok(Status::Ok)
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
