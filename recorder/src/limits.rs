//! How much memory and scratch space a test may take, and where large scratch files go.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, OnceLock};
use std::time::{Duration, Instant};

use afterimage_disk::numbers::bytes_in_words;
use procfs_core::process::Status;
use procfs_core::{FromRead, Meminfo};

use crate::omission::Omission;
use crate::recording::{ReadError, Recording};
use crate::{lock, sys};

/// A search asks before each state, which is more often than reading `/proc` is worth.
const MEMORY_INTERVAL: Duration = Duration::from_millis(20);
/// The crash states of a recording with more bytes are written to a disk instead of `/dev/shm`.
const SHARED_MEMORY_MAX: u64 = 256 << 20;

/// What a test may take, in bytes. See [`Test::limits`](crate::Test::limits).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The anonymous memory of this process. Above it, a recording is refused, and a search ends as
    /// incomplete. The default is half of what the machine or the container has.
    pub memory: u64,
    /// What the setup and the program may write; it is kept in a scratch file. The default is 16 GiB.
    pub data: u64,
    /// If more is unsynced, the oldest data is no longer torn, and the search is incomplete. The
    /// default is 16 MiB.
    pub unsynced: u64,
}

impl Default for Limits {
    fn default() -> Self {
        static MEMORY: LazyLock<Option<u64>> = LazyLock::new(memory_of_machine);
        Limits {
            memory: MEMORY.map_or(4 << 30, |all| all / 2),
            data: 16 << 30,
            unsynced: 16 << 20,
        }
    }
}

impl Limits {
    /// Loads a recording. The bytes of a large one go to a scratch file.
    pub fn load(&self, path: &Path) -> Result<Recording, ReadError> {
        Recording::load_spilling(path, self.memory, |bytes| {
            self.allow_data(bytes).and_then(|()| scratch_file())
        })
    }

    pub(crate) fn allow_data(&self, bytes: u64) -> io::Result<()> {
        if bytes <= self.data {
            return Ok(());
        }
        let limit = bytes_in_words(self.data);
        let what = format!("the file data exceeds the limit of {limit} (--max-data)");
        Err(io::Error::new(io::ErrorKind::QuotaExceeded, what))
    }
}

/// Compares the memory of this process with its limit.
#[derive(Debug)]
pub(crate) struct MemoryWatch {
    max: u64,
    looked: Mutex<Option<Instant>>,
    excess: OnceLock<String>,
}

impl MemoryWatch {
    pub fn new(limits: Limits) -> Self {
        MemoryWatch {
            max: limits.memory,
            looked: Mutex::default(),
            excess: OnceLock::new(),
        }
    }

    /// Measures, and returns [`MemoryWatch::excess`].
    pub fn look(&self) -> Option<&str> {
        let mut looked = lock(&self.looked);
        if looked.is_none_or(|looked| looked.elapsed() > MEMORY_INTERVAL) {
            *looked = Some(sys::now());
            if anonymous_memory().is_some_and(|used| used > self.max) {
                let max = bytes_in_words(self.max);
                let what = || format!("the memory limit of {max} was reached (--max-memory)");
                self.excess.get_or_init(what);
            }
        }
        self.excess()
    }

    /// Fails unless a recording with this many bytes can be searched without its scratch file. Then
    /// they are in memory several times: in the recording, and on each disk that it is played on.
    pub fn allow_whole(&self, bytes: u64) -> io::Result<()> {
        if bytes <= self.max / 5 {
            return Ok(());
        }
        let (bytes, max) = (bytes_in_words(bytes), bytes_in_words(self.max));
        let what = format!(
            "{bytes} of file data would have to be in memory, several times, and the limit is \
             {max} (--max-memory)"
        );
        Err(io::Error::new(io::ErrorKind::OutOfMemory, what))
    }

    /// What to tell the user, if the limit was ever seen to be exceeded.
    pub fn excess(&self) -> Option<&str> {
        self.excess.get().map(String::as_str)
    }
}

/// What the limits have kept a search from trying. `has_batches`: [`Limits::unsynced`] has taken effect.
pub(crate) fn left_out(
    recording: &Recording,
    has_batches: bool,
    memory: Option<&MemoryWatch>,
) -> Vec<Omission> {
    let unsynced = recording.unsynced_max().filter(|_| has_batches);
    let unsynced = unsynced.map(Omission::Unsynced);
    let memory = memory.and_then(MemoryWatch::excess);
    let memory = memory.map(|excess| Omission::Memory(excess.to_owned()));
    unsynced.into_iter().chain(memory).collect()
}

/// Of this process, in bytes.
fn anonymous_memory() -> Option<u64> {
    Some(Status::from_file("/proc/self/status").ok()?.rssanon? << 10)
}

/// The least of the RAM and the limits of this process's control groups.
fn memory_of_machine() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/"));
    let root = Path::new("/sys/fs/cgroup");
    let above = Path::new(own.unwrap_or_default()).ancestors();
    let files = above.map(|group| root.join(group).join("memory.max"));
    let files = files.chain([root.join("memory/memory.limit_in_bytes")]);
    // A group without a limit has no such file, or the word `max` in it.
    let limits = files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
    let ram = Meminfo::from_file("/proc/meminfo").map(|info| info.mem_total);
    limits.chain(ram).min()
}

/// `/tmp` is often in memory, and `/var/tmp` is not.
fn dir_on_disk() -> PathBuf {
    let is_usable = rustix::fs::access("/var/tmp", rustix::fs::Access::WRITE_OK).is_ok();
    match std::env::var_os("TMPDIR") {
        None if is_usable => "/var/tmp".into(),
        _ => std::env::temp_dir(),
    }
}

/// It has no name, so it is gone however this process ends.
pub(crate) fn scratch_file() -> io::Result<File> {
    let dir = dir_on_disk();
    tempfile::tempfile_in(&dir).map_err(|error| {
        let what = format!("cannot create a scratch file in {}: {error}", dir.display());
        io::Error::new(error.kind(), what)
    })
}

/// Where crash states of up to `bytes` go, if they are too large for `/dev/shm`.
pub(crate) fn dir_for_large_states(bytes: u64) -> Option<PathBuf> {
    (bytes > SHARED_MEMORY_MAX).then(dir_on_disk)
}
