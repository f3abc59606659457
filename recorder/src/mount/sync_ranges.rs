//! Finds out which part of a file a sync is for. FUSE sends the same request, without a range, for
//! `fdatasync`, for `msync`, and after a write with `O_DSYNC` or `RWF_DSYNC`.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Mutex;

use afterimage_syscalls::Caller;

use super::threads::Activity;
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
    /// The sync is the last step of a synchronous write, and no call of its own.
    pub ends_write: bool,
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
    pub fn of_sync(
        &self,
        thread: u32,
        activity: Activity,
        ino: u64,
        data_only: bool,
        is_mapped: bool,
    ) -> Coverage {
        let written = lock(&self.writing).remove(&thread);
        if let Some((_, range)) = written.filter(|(of, _)| *of == ino) {
            // The mount completes each write of a batch before it gets the next.
            let is_batch = matches!(activity, Activity::Call(call)
                if call.number == libc::SYS_io_submit && call.arguments[1] > 1);
            return Coverage {
                ranges: Some(Vec::from([range])),
                note: is_batch.then(|| Note::OrderedBatch.to_string()),
                ends_write: true,
            };
        }
        if !data_only {
            return Coverage::default();
        }
        match msync_ranges(thread, activity, ino) {
            Ok(ranges) => Coverage {
                ranges,
                ..Coverage::default()
            },
            Err(error) => Coverage {
                ranges: None,
                note: is_mapped.then(|| format!("{}: {error}", Note::UnknownRange)),
                ends_write: false,
            },
        }
    }
}

/// The parts of the file that the thread's `msync` covers. `None` if it is in another call.
///
/// The kernel sends one request for each map in the range. Each gets the parts of all these maps.
fn msync_ranges(thread: u32, activity: Activity, ino: u64) -> io::Result<Option<Vec<Range<u64>>>> {
    let [address, len, ..] = match activity {
        Activity::Call(call) if call.number == libc::SYS_msync => call.arguments,
        Activity::Call(_) | Activity::Worker => return Ok(None),
        Activity::Unknown(error) => return Err(error),
    };
    let maps = Caller::new(thread).shared_maps(address, len);
    let maps = maps.ok_or_else(|| io::Error::other("its maps can't be read"))?;
    let inode = format!(" {ino}");
    let maps = maps.iter().filter(|map| map.file.ends_with(&inode));
    let ranges = maps.map(|map| map.bytes());
    match ranges.collect::<Vec<_>>() {
        ranges if ranges.is_empty() => Err(io::Error::other("its map is gone")),
        ranges => Ok(Some(ranges)),
    }
}
