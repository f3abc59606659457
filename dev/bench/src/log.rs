//! Shared by all benchmarks: the trait [`Log`], which each *contestant* (a log implementation under
//! measurement) implements, and the generator of the payloads that are appended.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub type Error = Box<dyn std::error::Error + Send + Sync>;
pub type Result<T> = std::result::Result<T, Error>;

/// The data of an entry. It is shared, as in a replica that also sends it to others.
pub type Payload = Arc<[u8]>;

/// A log under measurement. Entries have numbers from 1 on.
pub trait Log: Sync {
    /// Appends these entries; they are durable on return. Several threads may call this at once,
    /// each with its own number as `writer`.
    fn append_durable(&self, writer: usize, entries: &[Payload]) -> Result<()>;

    /// Appends without waiting for the disk.
    fn append(&self, _entries: &[Payload]) -> Result<()> {
        Err(unsupported())
    }

    /// For logs that write in the background: waits until all appends are written, without a sync.
    fn write_out(&self) -> Result<()> {
        Ok(())
    }

    /// All that was appended is durable on return.
    fn sync(&self) -> Result<()> {
        Err(unsupported())
    }

    /// Durably replaces the last `count` entries by `entry`. Each must be as long as `entry`.
    fn replace_last(&self, _count: usize, _entry: &Payload) -> Result<()> {
        Err(unsupported())
    }

    /// Reads one entry, checks its CRC, and passes its data to `visit`.
    fn read(&self, _number: u64, _visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        Err(unsupported())
    }

    /// Like `read`, for the entries from 1 to `last` in order.
    fn scan(&self, _last: u64, _visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        Err(unsupported())
    }
}

/// The error of a contestant that does not have an operation.
pub fn unsupported() -> Error {
    io::Error::from(io::ErrorKind::Unsupported).into()
}

pub fn is_unsupported(e: &Error) -> bool {
    e.downcast_ref::<io::Error>()
        .is_some_and(|e| e.kind() == io::ErrorKind::Unsupported)
}

/// Creates the directory of one contestant.
pub fn subdir(parent: &tempfile::TempDir, name: &str) -> Result<PathBuf> {
    let path = parent.path().join(name);
    std::fs::create_dir(&path)?;
    Ok(path)
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes incompressible payloads of `size` bytes: slices of a pool of random bytes, with the
/// entry's number in the first eight bytes.
pub struct Payloads {
    pool: Vec<u8>,
    size: usize,
}

const POOL: usize = 1 << 20;

impl Payloads {
    pub fn new(size: usize) -> Self {
        let mut random = Random(0x9e37_79b9_7f4a_7c15);
        let pool = std::iter::repeat_with(|| random.next().to_le_bytes())
            .flatten()
            .take(size + POOL)
            .collect();
        Payloads { pool, size }
    }

    pub fn get(&self, number: u64) -> Payload {
        let at = number.wrapping_mul(0x9e37_79b9) as usize % POOL; // scattered over the pool
        let mut data: Payload = self.pool[at..at + self.size].into();
        let own = Arc::get_mut(&mut data).expect("it is not shared yet");
        own[..8].copy_from_slice(&number.to_le_bytes());
        data
    }

    pub fn batch(&self, first: u64, count: usize) -> Vec<Payload> {
        (first..).take(count).map(|n| self.get(n)).collect()
    }
}

pub fn number_of(data: &[u8]) -> u64 {
    data.first_chunk().map_or(0, |n| u64::from_le_bytes(*n))
}

/// xorshift64*.
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }
}
