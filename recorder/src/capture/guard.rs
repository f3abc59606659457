//! Stops a recording that exceeds its limits, or whose scratch file fails.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::limits::{Limits, MemoryWatch};
use crate::recording::{DataFile, Recording, Spilled};
use crate::sys::now;

/// Shared by the store of bytes and by whoever waits for the program. After a failure, writes
/// fail for the moment until the program is stopped.
#[derive(Debug)]
pub struct Guard {
    pub limits: Limits,
    pub memory: MemoryWatch,
    failure: OnceLock<io::Error>,
}

impl Guard {
    pub fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Guard {
            limits,
            memory: MemoryWatch::new(limits),
            failure: OnceLock::new(),
        })
    }

    /// The first failure counts.
    pub fn fail(&self, error: io::Error) {
        self.failure.get_or_init(|| error);
    }

    pub fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Returns a function that fails the recording if the files in `dir` exceed the limit of data.
    /// It is called often, and adding them up takes long, so it waits ten times as long in between.
    pub fn watch_directory<'a>(&'a self, dir: &'a Path) -> impl Fn() + 'a {
        let due = Cell::new(now());
        move || {
            let began = now();
            if began >= due.get() {
                if let Err(error) = self.limits.allow_data(bytes_below(dir)) {
                    self.fail(error);
                }
                due.set(now() + began.elapsed() * 10);
            }
        }
    }

    /// `file` has the recording's bytes, unless it has them itself.
    pub fn finish(&self, recording: &mut Recording, file: Option<Arc<DataFile>>) {
        recording.limit_unsynced(self.limits.unsynced);
        recording.spilled = file.map(|file| Spilled::new(file, self.limits.memory));
    }
}

/// A file counts once, however many names it has. What can't be read is counted by the import.
fn bytes_below(dir: &Path) -> u64 {
    let (mut dirs, mut files) = (vec![dir.to_owned()], BTreeMap::new());
    while let Some(dir) = dirs.pop() {
        for entry in dir.read_dir().into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(of) if of.is_dir() => dirs.push(entry.path()),
                Ok(of) => drop(files.insert(of.ino(), of.len().min(of.blocks() * 512))),
                Err(_) => (),
            }
        }
    }
    files.values().sum()
}

/// An error means that the recording is refused.
pub fn result(guard: &Option<Arc<Guard>>) -> io::Result<()> {
    let Some(guard) = guard else { return Ok(()) };
    if let Some(error) = guard.failure.get() {
        return Err(io::Error::new(error.kind(), error.to_string()));
    }
    let excess = guard.memory.look();
    excess.map_or(Ok(()), |what| {
        Err(io::Error::new(io::ErrorKind::OutOfMemory, what))
    })
}
