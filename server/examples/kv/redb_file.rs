//! Opens redb's file through `Fs`, so that the same code runs on a real and on a simulated disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_server::engine::fs::{File, FileExt, Fs, Lock, SyncMode};
use redb::{BackendError, Database, StorageBackend};

pub fn open(fs: Arc<dyn Fs>, dir: &Path) -> io::Result<Database> {
    let (path, new) = (dir.join("kv.redb"), dir.join("kv.new"));
    let _lock = fs.lock(&dir.join("kv.lock"))?;
    let names = fs.list(dir)?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if has("kv.new") {
        fs.unlink(&new)?;
    }
    // redb refuses a file whose creation was interrupted, so that gets its name afterwards.
    let file = if has("kv.redb") {
        fs.open(&path)?
    } else {
        fs.create_new(&new)?
    };
    let database = Database::builder()
        .create_with_backend(Backend {
            file,
            fs: fs.clone(),
            path: path.clone(),
            _lock,
        })
        .map_err(io::Error::other)?;
    if !has("kv.redb") {
        fs.rename(&new, &path)?;
    }
    fs.sync_dir(dir)?;
    Ok(database)
}

#[derive(Debug)]
struct Backend {
    file: Box<dyn File>,
    fs: Arc<dyn Fs>,
    path: PathBuf,
    _lock: Box<dyn Lock>,
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        // After a failed sync the page cache may show pages that the disk will never get, and the
        // next process would build on them. Without the file, the server builds a new one.
        self.file
            .sync(SyncMode::Data)
            .map_err(|error| match self.fs.unlink(&self.path) {
                Ok(()) => error,
                Err(also) => {
                    io::Error::other(format!("{error}; remove {}: {also}", self.path.display()))
                }
            })
            .map_err(BackendError::Io)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_all_at(data, offset)?)
    }
}
