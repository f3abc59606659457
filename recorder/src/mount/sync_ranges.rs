//! Finds out which part of a file a sync is for. FUSE sends the same request, without a range, for
//! `fdatasync`, for `msync`, and after a write with `O_DSYNC` or `RWF_DSYNC`.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Mutex;

use super::syscall::blocked_in;
use crate::capture::notes::Note;
use crate::lock;

#[derive(Default)]
pub struct SyncRanges {
    /// For each thread in a synchronous write: the inode, and what the call has written so far.
    writing: Mutex<BTreeMap<u32, (u64, Range<u64>)>>,
}

/// What a sync request stands for.
#[derive(Default)]
pub struct Coverage {
    /// `None`: the whole file.
    pub ranges: Option<Vec<Range<u64>>>,
    pub note: Option<String>,
}

impl SyncRanges {
    /// To be called for each piece of a synchronous write. The thread's next request, after the
    /// last piece, is the sync.
    pub fn wrote(&self, thread: u32, ino: u64, piece: Range<u64>) {
        let mut writing = lock(&self.writing);
        let start = match writing.get(&thread) {
            Some((of, before)) if *of == ino && before.end == piece.start => before.start,
            _ => piece.start,
        };
        writing.insert(thread, (ino, start..piece.end));
    }

    /// This reads the thread's memory maps, and so may block.
    pub fn of_sync(&self, thread: u32, ino: u64, data_only: bool, is_mapped: bool) -> Coverage {
        let written = lock(&self.writing).remove(&thread);
        if let Some((_, range)) = written.filter(|(of, _)| *of == ino) {
            // The mount completes each write of a batch before it gets the next.
            let is_batch = blocked_in(thread).is_ok_and(|call| {
                call.number == libc::SYS_io_submit && call.arguments.get(1) > Some(&1)
            });
            return Coverage {
                ranges: Some(Vec::from([range])),
                note: is_batch.then(|| Note::OrderedBatch.to_string()),
            };
        }
        if !data_only {
            return Coverage::default();
        }
        match msync_ranges(thread, ino) {
            Ok(ranges) => Coverage { ranges, note: None },
            Err(error) => Coverage {
                ranges: None,
                note: is_mapped.then(|| format!("{}: {error}", Note::UnknownRange)),
            },
        }
    }
}

/// The parts of the file that the thread's `msync` covers. `None` if it is in another call.
///
/// The kernel sends one request for each map in the range. Each gets the parts of all these maps.
#[allow(clippy::disallowed_methods)] // About a process, not a file of its own.
fn msync_ranges(thread: u32, ino: u64) -> io::Result<Option<Vec<Range<u64>>>> {
    let call = blocked_in(thread)?;
    let (libc::SYS_msync, &[address, len, ..]) = (call.number, &*call.arguments) else {
        return Ok(None);
    };
    let maps = std::fs::read(format!("/proc/{thread}/maps"))?;
    let maps = String::from_utf8_lossy(&maps);
    let synced = address..address.saturating_add(len);
    let ranges = maps.lines().filter_map(|map| part_in(map, ino, &synced));
    match ranges.collect::<Vec<_>>() {
        ranges if ranges.is_empty() => Err(io::Error::other("its map is gone")),
        ranges => Ok(Some(ranges)),
    }
}

/// The bytes of the file `ino` that a map has at these addresses. A line of `/proc/PID/maps` is
/// `START-END MODE OFFSET DEVICE INODE PATH`.
fn part_in(map: &str, ino: u64, addresses: &Range<u64>) -> Option<Range<u64>> {
    let hex = |word| u64::from_str_radix(word, 16).ok();
    let mut words = map.split_whitespace();
    let (start, end) = words.next()?.split_once('-')?;
    let (start, end) = (hex(start)?, hex(end)?);
    let is_shared = words.next()?.ends_with('s');
    let offset = hex(words.next()?)?;
    let is_file = words.nth(1)?.parse() == Ok(ino);
    let (from, to) = (start.max(addresses.start), end.min(addresses.end));
    (is_shared && is_file && from < to).then(|| offset + (from - start)..offset + (to - start))
}
