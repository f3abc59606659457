//! The file `outvoted`. It exists from when a server closes its node over a wrong state until an open
//! has discarded that state: the snapshot, and the data of a `DiskMachine`. A crash repeats that open.
//!
//! The vote may be wrong, so the open first copies the server's files. The copy is built as
//! `outvoted.partial`, is `outvoted.complete` while the state is discarded, and stays as `outvoted-N`.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::Path;

use afterimage_engine::format::{SECTOR, SnapshotHeader, parse_segment_name};
use afterimage_engine::fs::{FileExt, Fs, SyncMode};
use afterimage_engine::repair::OUTVOTED;
use tracing::warn;

use super::marks::DISPUTED;
use crate::net::Shared;
use crate::{Config, Error, rt};

const PARTIAL: &str = "outvoted.partial";
const COMPLETE: &str = "outvoted.complete";
/// A server that is outvoted after each start must not fill its disk.
const KEPT_MAX: u32 = 8;
const PIECE_BYTES: usize = 1 << 20;

pub async fn mark(shared: &Shared) -> Result<(), Error> {
    let (fs, dir) = (rt::disk().await, shared.config.dir.clone());
    rt::blocking(move || create(&*fs, &dir)).await
}

fn create(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    match fs.create_new(&dir.join(OUTVOTED)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => fs.sync_dir(dir),
    }
    .map_err(failed("create", dir))
}

pub fn is_marked(fs: &dyn Fs, dir: &Path) -> Result<bool, Error> {
    let names = fs.list(dir).map_err(failed("look for", dir))?;
    Ok(is_among(&names))
}

pub fn is_among(names: &[OsString]) -> bool {
    names.iter().any(|name| name == OUTVOTED)
}

/// Call this before the store is opened. Returns the names in the directory.
pub fn keep_state(fs: &dyn Fs, config: &Config) -> Result<Vec<OsString>, Error> {
    let dir = &config.dir;
    let mut names = match fs.list(dir) {
        // The open creates the directory, or says why it can't.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Vec::new()
        }
        names => names.map_err(failed("look for", dir))?,
    };
    let has_copy = names.iter().any(|name| name == COMPLETE);
    if has_copy || is_among(&names) {
        let mut keep = || {
            let _lock = fs.lock(&dir.join("LOCK"))?;
            if !has_copy {
                free_name(fs, dir)?;
                // A copy that does not fit must not leave the disk full.
                copy_files(fs, dir, &names)
                    .or_else(|error| empty(fs, &dir.join(PARTIAL)).and(Err(error)))?;
            }
            // The dispute was about the state that is now discarded.
            if let Some(at) = names.iter().position(|name| name == DISPUTED) {
                fs.unlink(&dir.join(names.remove(at)))?;
            }
            fs.sync_dir(dir)?;
            if is_among(&names) {
                Ok(())
            } else {
                name_copy(fs, config)
            }
        };
        keep().map_err(Error::io(format!(
            "keep a copy of the outvoted state in {}",
            dir.display()
        )))?;
    }
    Ok(names)
}

fn copy_files(fs: &dyn Fs, dir: &Path, names: &[OsString]) -> io::Result<()> {
    // The open would remove these too. The store's reserve is among them, and its space may be needed.
    for name in names
        .iter()
        .filter(|it| it.to_string_lossy().ends_with(".tmp"))
    {
        fs.unlink(&dir.join(name))?;
    }
    let partial = dir.join(PARTIAL);
    if !names.iter().any(|name| name == PARTIAL) {
        fs.create_dir(&partial)?;
    }
    empty(fs, &partial)?;
    let first = first_needed_generation(fs, dir, names)?;
    let is_needed = |name: &&str| {
        parse_segment_name(name).is_some_and(|(_, generation)| generation >= first)
            || matches!(
                *name,
                "snapshot" | "hardstate" | "member" | "commit" | "identity" | "identity.copy"
            )
    };
    let mut piece = vec![0; PIECE_BYTES];
    for name in names.iter().filter_map(|it| it.to_str()).filter(is_needed) {
        // A link would not do: the store overwrites some files, and shortens those that it deletes.
        let (from, to) = (
            fs.open(&dir.join(name))?,
            fs.create_new(&partial.join(name))?,
        );
        let mut offset = 0;
        while let len @ 1.. = from.read_at(&mut piece, offset)? {
            to.write_all_at(&piece[..len], offset)?;
            offset += len as u64;
        }
        to.sync(SyncMode::All)?;
    }
    fs.sync_dir(&partial)?;
    fs.rename(&partial, &dir.join(COMPLETE))
}

fn empty(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    match fs.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        names => names?
            .iter()
            .try_for_each(|name| fs.unlink(&dir.join(name))),
    }
}

/// Older segments have only entries that the snapshot covers. After a dispute they may fill the disk.
fn first_needed_generation(fs: &dyn Fs, dir: &Path, names: &[OsString]) -> io::Result<u64> {
    let mut sector = [0; SECTOR];
    if names.iter().any(|name| name == "snapshot") {
        fs.open(&dir.join("snapshot"))?.read_at(&mut sector, 0)?;
    }
    let Ok(Some(snapshot)) = SnapshotHeader::decode(&sector) else {
        return Ok(0);
    };
    let segments = names
        .iter()
        .filter_map(|name| parse_segment_name(name.to_str()?));
    let covered = segments.filter(|(base, _)| *base <= snapshot.last_index);
    Ok(covered.map(|(_, generation)| generation).max().unwrap_or(0))
}

fn free_name(fs: &dyn Fs, dir: &Path) -> io::Result<String> {
    let names = fs.list(dir)?;
    let mut all = (1..=KEPT_MAX).map(|number| format!("{OUTVOTED}-{number}"));
    all.find(|name| !names.iter().any(|it| it == name.as_str()))
        .ok_or_else(|| {
            io::Error::other(format!(
                "it has {KEPT_MAX} such copies: delete a directory `{OUTVOTED}-N`"
            ))
        })
}

fn name_copy(fs: &dyn Fs, config: &Config) -> io::Result<()> {
    let kept = config.dir.join(free_name(fs, &config.dir)?);
    fs.rename(&config.dir.join(COMPLETE), &kept)?;
    warn!(
        node = config.id.0,
        "its outvoted snapshot and log stay in {} until you delete them",
        kept.display()
    );
    fs.sync_dir(&config.dir)
}

pub fn unmark(fs: &dyn Fs, config: &Config) -> Result<(), Error> {
    let dir = &config.dir;
    fs.unlink(&dir.join(OUTVOTED))
        .and_then(|()| fs.sync_dir(dir))
        .and_then(|()| name_copy(fs, config))
        .map_err(failed("remove", dir))
}

fn failed(what: &str, dir: &Path) -> impl FnOnce(io::Error) -> Error {
    Error::io(format!("{what} {}", dir.join(OUTVOTED).display()))
}
