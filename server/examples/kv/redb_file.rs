//! Opens redb's file through `Fs`, so that the same code runs on a real and on a simulated disk.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use afterimage_server::engine::fs::{File, FileExt, Fs, Lock, SyncMode};
use redb::{Database, StorageBackend};

pub fn open(fs: Arc<dyn Fs>, dir: &Path) -> io::Result<Database> {
    let path = dir.join("kv.redb");
    let _lock = fs.lock(&dir.join("kv.lock"))?;
    let file = match fs.open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => fs.create_new(&path)?,
        opened => opened?,
    };
    fs.sync_dir(dir)?;
    Database::builder()
        .create_with_backend(Backend { file, _lock })
        .map_err(io::Error::other)
}

#[derive(Debug)]
struct Backend {
    file: Box<dyn File>,
    _lock: Box<dyn Lock>,
}

impl StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(out, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync(SyncMode::Data)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_all_at(data, offset)
    }
}
