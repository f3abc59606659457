//! Stops a recording that exceeds its limits, or whose scratch file fails.

use std::io;
use std::sync::{Arc, OnceLock};

use crate::limits::{Limits, MemoryWatch};
use crate::recording::{BackedRecording, DataFile, Recording};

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

    /// `file` has the recording's bytes, unless it has them itself.
    pub fn finish(&self, mut recording: Recording, file: Option<Arc<DataFile>>) -> BackedRecording {
        recording.limit_unsynced(self.limits.unsynced);
        match file {
            Some(file) => BackedRecording::new(recording, file, self.limits.memory),
            None => recording.into(),
        }
    }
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
