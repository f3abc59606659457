//! The file `outvoted`. It exists from when a server closes its node over a wrong state until an open
//! has discarded that state: the snapshot, and the data of a `DiskMachine`. A crash repeats that open.

use std::io::{self, ErrorKind};
use std::path::Path;

use afterimage_engine::__private::OUTVOTED;
use afterimage_engine::fs::Fs;

use crate::net::Shared;
use crate::{Error, rt};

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
    Ok(names.iter().any(|name| name == OUTVOTED))
}

pub fn unmark(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    let removed = fs.unlink(&dir.join(OUTVOTED));
    removed
        .and_then(|()| fs.sync_dir(dir))
        .map_err(failed("remove", dir))
}

fn failed(what: &str, dir: &Path) -> impl FnOnce(io::Error) -> Error {
    Error::io(format!("{what} {}", dir.join(OUTVOTED).display()))
}
