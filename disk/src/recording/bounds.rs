//! Bounds the memory of a replay: writes back unsynced data if the recording asks for that, and
//! pages file contents out if it has a scratch file.

use std::io;
use std::ops::Range;

use super::{Allocate, Detail, Op, Recording, Spilled};
use crate::disk::{PagedIn, SimFs};
use crate::numbers::bytes_in_words;

/// Groups are paged out each time that this many bytes have changed.
const PAGE_OUT_STEP: u64 = 1 << 20;
/// About how much memory a crash point needs for each unsynced byte.
const MEMORY_PER_BYTE: u64 = 2;

pub(super) struct Bounds {
    spilled: Option<Spilled>,
    paged_in: PagedIn,
    since_page_out: u64,
    unsynced_max: Option<u64>,
    since_write_back: u64,
}

impl Recording {
    /// See [`Detail::WriteBack`].
    pub fn unsynced_max(&self) -> Option<u64> {
        let mut initial = self.details_until(0).iter();
        initial.find_map(|detail| match detail {
            Detail::WriteBack { bytes, .. } => Some(*bytes),
            _ => None,
        })
    }

    /// Adds a [`Detail::WriteBack`], unless the program writes too little for it to matter. It comes
    /// before any earlier one, and the first counts.
    pub fn limit_unsynced(&mut self, bytes: u64) {
        let lens = self.events.iter().map(|event| match &event.op {
            Op::Write { data, .. } => data.len() as u64,
            _ => 0,
        });
        if lens.sum::<u64>() > bytes || self.unsynced_max().is_some() {
            self.details.insert(0, Detail::WriteBack { at: 0, bytes });
            self.auto_da_alloc = true;
        }
    }
}

impl Bounds {
    pub fn of(recording: &Recording) -> Self {
        Bounds {
            spilled: recording.spilled.clone(),
            paged_in: PagedIn::default(),
            since_page_out: 0,
            unsynced_max: recording.unsynced_max(),
            since_write_back: 0,
        }
    }

    /// To be called before an operation on the file with this number on `disk`.
    pub fn before(&mut self, disk: &SimFs, inode: u64, op: &Op) -> io::Result<()> {
        let Some(spilled) = &self.spilled else {
            return Ok(());
        };
        let (bytes, data): (Range<u64>, _) = match *op {
            Op::Write {
                offset, ref data, ..
            } => (offset..offset.saturating_add(data.len() as u64), Some(data)),
            Op::SetLen { len, .. } => (len..u64::MAX, None),
            Op::Allocate {
                offset, len, how, ..
            } => match how {
                Allocate::Extend | Allocate::KeepLen => return Ok(()),
                Allocate::Collapse | Allocate::Insert => (offset..u64::MAX, None),
                _ => (offset..offset.saturating_add(len), None),
            },
            _ => return Ok(()),
        };
        let len = data.map_or_else(
            || disk.bytes_within(inode, &bytes),
            |data| data.len() as u64,
        );
        self.since_page_out += len;
        if self.since_page_out > PAGE_OUT_STEP {
            self.since_page_out = len;
            disk.page_out(&mut self.paged_in, &spilled.pager)?;
            let unsynced = disk.unsynced_bytes() + len;
            if unsynced * MEMORY_PER_BYTE > spilled.memory_max {
                let (unsynced, max) =
                    (bytes_in_words(unsynced), bytes_in_words(spilled.memory_max));
                let what = format!(
                    "{unsynced} of unsynced changes need more than the memory limit of {max} \
                     (--max-memory)"
                );
                return Err(io::Error::new(io::ErrorKind::OutOfMemory, what));
            }
        }
        let position = data.and_then(|data| Some(spilled.position(data)?.start));
        disk.page_in(inode, &bytes, position, &mut self.paged_in);
        Ok(())
    }

    pub fn after_write(&mut self, disk: &SimFs, len: usize) {
        self.since_write_back += len as u64;
        if let Some(max) = self.unsynced_max
            && self.since_write_back > max / 16
        {
            self.since_write_back = 0;
            disk.write_back(max);
        }
    }
}
