//! Stores the files of a recorded directory. `Bytes` is an append-only buffer. The
//! `Content` of a file is a list of extents that point into it. A range without an extent is a
//! hole: it reads as zeros, and takes no memory.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeMap;

use super::guard::Guard;
use crate::limits::scratch_file;
use crate::recording::{DataFile, RESIDENT_MAX};

/// At least this many bytes are moved to the scratch file at a time.
pub const SPILL_STEP: usize = 1 << 20;

/// The bytes of all files of a recorded directory. An overwrite appends here, too, and points the
/// file's extents to the new bytes.
#[derive(Debug, Default)]
pub struct Bytes {
    /// The bytes that existed at the beginning, perhaps shared with other directories.
    shared: Arc<Vec<u8>>,
    /// The bytes that were written since. One position is left unused between `shared` and these.
    /// Otherwise `RangeMap` could merge two adjacent extents into one that is in both.
    written: Vec<u8>,
    /// With a guard, `written` is moved to `file` as it grows. `spilled` bytes are there.
    pub guard: Option<Arc<Guard>>,
    file: Option<Arc<DataFile>>,
    spilled: usize,
}

impl Bytes {
    pub fn new(shared: Arc<Vec<u8>>) -> Bytes {
        Bytes {
            shared,
            ..Bytes::default()
        }
    }

    /// Adds bytes; returns their position.
    pub fn push(&mut self, bytes: &[u8]) -> usize {
        let at = self.base() + self.spilled + self.written.len();
        if self.written.capacity() - self.written.len() < bytes.len() {
            self.written.reserve(bytes.len());
            crate::sys::use_huge_pages(self.written.spare_capacity_mut());
        }
        self.written.extend_from_slice(bytes);
        if let Err(error) = self.spill() {
            self.fail(error);
        }
        at
    }

    /// After an error the bytes stay in memory.
    fn spill(&mut self) -> io::Result<()> {
        let Some(guard) = &self.guard else {
            return Ok(());
        };
        let len = self.spilled + self.written.len();
        guard.limits.allow_data(len as u64)?;
        if len <= RESIDENT_MAX || self.written.len() < SPILL_STEP {
            return Ok(());
        }
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(Arc::new(DataFile::new(scratch_file()?))),
        };
        file.append(&self.written)?;
        self.spilled = len;
        self.written.clear();
        self.written.shrink_to(2 * SPILL_STEP);
        Ok(())
    }

    /// Erases all but these files, so that the store can serve a new recording as it is. Returns
    /// false, and does nothing, if copying them is better: they are small, scattered, or a minority.
    pub fn keep_only(&mut self, files: &[&Content]) -> bool {
        let parts = files.iter().flat_map(|file| file.parts(0, file.len()));
        let mut live = Vec::from_iter(parts.map(|(_, range)| range));
        let (len, used) = (
            self.spilled + self.written.len(),
            live.iter().map(Range::len),
        );
        let is_worth_it = self.shared.is_empty()
            && used.sum::<usize>() >= len / 8 * 7
            && live.len() <= files.len() + len / SPILL_STEP;
        let Some(file) = self.file.clone().filter(|_| is_worth_it) else {
            return false;
        };
        live.sort_by_key(|range| range.start);
        let live = Vec::from_iter(live.into_iter().map(|range| self.written_range(range)));
        let mut erase = || {
            file.append(&self.written)?;
            self.spilled = len;
            self.written.clear();
            // What the setup has deleted must not end up in a recording that is passed on.
            let gap_starts = std::iter::once(0).chain(live.iter().map(|range| range.end));
            let gap_ends = live.iter().map(|range| range.start).chain([len]);
            let mut gaps = gap_starts.zip(gap_ends);
            gaps.try_for_each(|(start, end)| file.erase(start as u64..end as u64))
        };
        if let Err(error) = erase() {
            self.fail(error);
        }
        true
    }

    fn fail(&self, error: io::Error) {
        let guard = self.guard.as_ref();
        guard.expect("without it, all is in memory").fail(error);
    }

    /// The file that has the bytes before those of [`Bytes::into_written`], if there are any.
    pub fn file(&self) -> Option<Arc<DataFile>> {
        self.file.clone()
    }

    fn base(&self) -> usize {
        self.shared.len() + 1
    }

    /// Copies the bytes from `at` on, which must be completely in `shared` or after it.
    pub fn read(&self, to: &mut [u8], at: usize) {
        let Some(start) = at.checked_sub(self.base()) else {
            return to.copy_from_slice(&self.shared[at..][..to.len()]);
        };
        let (old, new) = to.split_at_mut(to.len().min(self.spilled.saturating_sub(start)));
        if let Some(file) = self.file.as_ref().filter(|_| !old.is_empty())
            && let Err(error) = file.read(old, start as u64)
        {
            self.fail(error);
        }
        new.copy_from_slice(&self.written[start.saturating_sub(self.spilled)..][..new.len()]);
    }

    /// The position of a range among the written bytes.
    pub fn written_range(&self, range: Range<usize>) -> Range<usize> {
        range.start - self.base()..range.end - self.base()
    }

    pub fn into_written(self) -> Vec<u8> {
        self.written
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    len: u64,
    /// For each range with data: its position in [`Bytes`] minus its offset in the file. That
    /// difference stays the same when a range is split. No range ends after `len`.
    extents: RangeMap<u64, i128>,
    /// The sum of the extents' lengths.
    allocated: u64,
}

impl Content {
    pub fn len(&self) -> u64 {
        self.len
    }

    /// The number of bytes that are not in a hole.
    pub fn allocated(&self) -> u64 {
        self.allocated
    }

    /// Points `len` bytes of the file at the position `at`, which [`Bytes::push`] has returned.
    pub fn write(&mut self, offset: u64, len: u64, at: usize) {
        if len == 0 {
            return;
        }
        self.clear(offset, offset + len);
        self.len = self.len.max(offset + len);
        self.allocated += len;
        let distance = at as i128 - i128::from(offset);
        self.extents.insert(offset..offset + len, distance);
    }

    /// Makes a range a hole; the length stays.
    pub fn clear(&mut self, from: u64, to: u64) {
        let cleared: usize = self.parts(from, to).map(|(_, bytes)| bytes.len()).sum();
        if cleared > 0 {
            self.allocated -= cleared as u64;
            self.extents.remove(from..to);
        }
    }

    pub fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.clear(len, u64::MAX);
        }
        self.len = len;
    }

    /// Removes a range. The bytes after it move towards the start of the file.
    pub fn collapse(&mut self, from: u64, len: u64) {
        self.clear(from, from + len);
        self.move_tail(from + len, from);
    }

    /// Inserts a hole of `len` bytes at `from`. The bytes after it move towards the end.
    pub fn insert(&mut self, from: u64, len: u64) {
        self.move_tail(from, from + len);
    }

    /// Moves everything from the offset `from` on, so that it begins at `to`.
    fn move_tail(&mut self, from: u64, to: u64) {
        let len = self.len + to - from;
        let tail: Vec<_> = self.parts(from, self.len).collect();
        self.clear(from, self.len);
        for (start, bytes) in tail {
            self.write(start - from + to, bytes.len() as u64, bytes.start);
        }
        self.len = len;
    }

    /// Reads up to `len` bytes; fewer at the end of the file.
    pub fn read(&self, bytes: &Bytes, offset: u64, len: u64) -> Vec<u8> {
        let end = self.len.min(offset.saturating_add(len));
        let mut read = vec![0; end.saturating_sub(offset) as usize];
        for (start, range) in self.parts(offset, end) {
            let to = (start - offset) as usize;
            bytes.read(&mut read[to..to + range.len()], range.start);
        }
        read
    }

    /// The data in `from..to`, as pairs of an offset in the file and a range in [`Bytes`].
    pub fn parts(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, Range<usize>)> {
        let extents = self.extents.overlapping(from..to);
        extents.filter_map(move |(extent, distance)| {
            let (start, end) = (extent.start.max(from), extent.end.min(to));
            let at = |offset| (i128::from(offset) + distance) as usize;
            (start < end).then(|| (start, at(start)..at(end)))
        })
    }

    /// The first offset from `offset` on that is not in a hole (`SEEK_DATA`).
    pub fn next_data(&self, offset: u64) -> Option<u64> {
        self.parts(offset, self.len).next().map(|(start, _)| start)
    }

    /// The first offset from `offset` on that is in a hole, or the end (`SEEK_HOLE`).
    pub fn next_hole(&self, mut offset: u64) -> u64 {
        while let Some((extent, _)) = self.extents.get_key_value(&offset) {
            offset = extent.end;
        }
        offset
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Write(u64, u64),
        Clear(u64, u64),
        SetLen(u64),
        Collapse(u64, u64),
        Insert(u64, u64),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let (at, len) = (0..60u64, 0..30u64);
        let step = prop_oneof![
            4 => (at.clone(), len.clone()).prop_map(|(at, len)| Step::Write(at, len)),
            2 => (at.clone(), len.clone()).prop_map(|(at, len)| Step::Clear(at, len)),
            1 => at.clone().prop_map(Step::SetLen),
            1 => (at.clone(), len.clone()).prop_map(|(at, len)| Step::Collapse(at, len)),
            1 => (at, len).prop_map(|(at, len)| Step::Insert(at, len)),
        ];
        prop::collection::vec(step, 1..30)
    }

    /// The reference model: applies `step` to a plain vector. A write fills with the byte `next`.
    fn apply_to_vector(file: &mut Vec<u8>, step: &Step, next: u8) {
        match *step {
            Step::Write(_, 0) => (),
            Step::Write(at, len) => {
                let (at, end) = (at as usize, (at + len) as usize);
                file.resize(file.len().max(end), 0);
                file[at..end].fill(next);
            }
            Step::Clear(at, len) => {
                let end = file.len().min((at + len) as usize);
                if let Some(range) = file.get_mut(at as usize..end) {
                    range.fill(0);
                }
            }
            Step::SetLen(len) => file.resize(len as usize, 0),
            Step::Collapse(at, len) => drop(file.drain(at as usize..(at + len) as usize)),
            Step::Insert(at, len) => {
                file.splice(at as usize..at as usize, vec![0; len as usize]);
            }
        }
    }

    proptest! {
        #[test]
        fn extents_read_like_a_plain_vector(steps in steps(), shared in 0..20usize) {
            let mut bytes = Bytes::new(Arc::new(vec![200; shared]));
            let mut content = Content::default();
            content.write(0, shared as u64, 0);
            let mut expected = vec![200; shared];
            for (step, next) in steps.iter().zip(1..) {
                match *step {
                    Step::Write(at, len) => {
                        let position = bytes.push(&vec![next; len as usize]);
                        content.write(at, len, position);
                    }
                    Step::Clear(at, len) => content.clear(at, at + len),
                    Step::SetLen(len) => content.set_len(len),
                    Step::Collapse(at, len) if at + len <= content.len() => content.collapse(at, len),
                    Step::Insert(at, len) if at <= content.len() => content.insert(at, len),
                    _ => continue,
                }
                apply_to_vector(&mut expected, step, next);
                prop_assert_eq!(content.len(), expected.len() as u64);
                prop_assert_eq!(&content.read(&bytes, 0, u64::MAX), &expected);
                prop_assert_eq!(content.read(&bytes, 7, 11), expected.iter().skip(7).take(11).copied().collect::<Vec<_>>());
                let sum: u64 = content.parts(0, content.len()).map(|(_, range)| range.len() as u64).sum();
                prop_assert_eq!(content.allocated(), sum);
                // No written byte is zero, so holes are where zeros are.
                for at in 0..expected.len() {
                    let data = expected.iter().skip(at).position(|byte| *byte != 0);
                    let hole = expected.iter().skip(at).position(|byte| *byte == 0);
                    prop_assert_eq!(content.next_data(at as u64), data.map(|n| (at + n) as u64));
                    prop_assert_eq!(content.next_hole(at as u64), hole.map_or(expected.len(), |n| at + n) as u64);
                }
            }
        }
    }
}
