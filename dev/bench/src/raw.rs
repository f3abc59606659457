//! The baselines for durable appends: bare loops of write and sync, which show what the disk and
//! the filesystem allow.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Condvar, Mutex, PoisonError};

use crate::log::{Log, Payload, Result, lock};

/// The file's size: more than the measured part of any workload. At the end, writes wrap around.
pub const CAPACITY: u64 = 256 << 20;

/// Creates a file of synced zeros. Overwriting them allocates nothing, so syncs are cheapest.
pub fn zeros(path: &Path, len: u64) -> Result<File> {
    let file = File::create_new(path)?;
    let piece = vec![0; 1 << 20];
    for offset in (0..len).step_by(piece.len()) {
        file.write_all_at(&piece, offset)?;
    }
    file.sync_all()?;
    Ok(file)
}

/// One write and one fdatasync per append, into a file of zeros. No CRC.
pub struct RawZero {
    file: File,
    /// Padding per entry, in bytes, to imitate a record header.
    overhead: usize,
    offset: Mutex<u64>,
}

impl RawZero {
    pub fn new(dir: &Path, overhead: usize) -> Result<Self> {
        Ok(RawZero {
            file: zeros(&dir.join("raw"), CAPACITY)?,
            overhead,
            offset: Mutex::new(0),
        })
    }
}

impl Log for RawZero {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        let mut offset = lock(&self.offset);
        let mut bytes = entries.concat();
        bytes.resize(bytes.len() + entries.len() * self.overhead, 0);
        if *offset + bytes.len() as u64 > CAPACITY {
            *offset = 0;
        }
        self.file.write_all_at(&bytes, *offset)?;
        self.file.sync_data()?;
        *offset += bytes.len() as u64;
        Ok(())
    }
}

/// The simplest group commit: if no thread is writing, the caller writes all waiting entries.
pub struct RawGroup {
    file: File,
    state: Mutex<Group>,
    progress: Condvar,
}

#[derive(Default)]
struct Group {
    waiting: Vec<u8>,
    /// Becomes `waiting` when a write begins, so that no buffer is allocated for each group.
    spare_buffer: Vec<u8>,
    offset: u64,
    /// The number of appends so far; `durable` of them are synced.
    queued: u64,
    durable: u64,
    is_writing: bool,
}

impl RawGroup {
    pub fn new(dir: &Path) -> Result<Self> {
        Ok(RawGroup {
            file: zeros(&dir.join("raw"), CAPACITY)?,
            state: Mutex::default(),
            progress: Condvar::new(),
        })
    }
}

impl Log for RawGroup {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        let mut state = lock(&self.state);
        for entry in entries {
            state.waiting.extend_from_slice(entry);
        }
        state.queued += 1;
        let ticket = state.queued;
        while state.durable < ticket {
            if state.is_writing {
                let woken = self.progress.wait(state);
                state = woken.unwrap_or_else(PoisonError::into_inner);
                continue;
            }
            state.is_writing = true;
            let spare_buffer = std::mem::take(&mut state.spare_buffer);
            let mut bytes = std::mem::replace(&mut state.waiting, spare_buffer);
            let upto = state.queued;
            if state.offset + bytes.len() as u64 > CAPACITY {
                state.offset = 0;
            }
            let offset = state.offset;
            state.offset += bytes.len() as u64;
            drop(state);
            self.file.write_all_at(&bytes, offset)?;
            self.file.sync_data()?;
            bytes.clear();
            state = lock(&self.state);
            state.spare_buffer = bytes;
            state.durable = upto;
            state.is_writing = false;
            self.progress.notify_all();
        }
        Ok(())
    }
}
