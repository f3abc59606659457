//! Gives a real file the content of a simulated one, and writes only the parts that differ.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;

use afterimage_disk::disk::SimFs;
use rustix::fs::{FallocateFlags, fallocate};

const BLOCK: u64 = 4096;
/// About this many bytes are compared at a time.
const RUN: usize = 64 << 10;

/// Changes `file`, which has `old_len` bytes, into the file `id` of `disk`, which has `len`. Blocks
/// of zeros become holes, as in a file that is written anew.
pub(super) fn patch(file: &File, old_len: u64, disk: &SimFs, id: u64, len: u64) -> io::Result<()> {
    if old_len != len {
        file.set_len(len)?;
    }
    let mut run = Run {
        file,
        len,
        start: 0,
        wanted: Vec::new(),
        found: Vec::new(),
    };
    let added = disk.extents(id, RUN, |offset, bytes| match run.add(offset, bytes) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(error),
    });
    if let ControlFlow::Break(error) = added {
        return Err(error);
    }
    run.skip_to(len.next_multiple_of(BLOCK))
}

/// Consecutive blocks that have data. The file is right up to their `start`.
struct Run<'a> {
    file: &'a File,
    len: u64,
    start: u64,
    wanted: Vec<u8>,
    found: Vec<u8>,
}

impl Run<'_> {
    fn add(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let block = offset - offset % BLOCK;
        let end = (self.start + self.wanted.len() as u64).next_multiple_of(BLOCK);
        if block > end || (block == end && self.wanted.len() >= RUN) {
            self.skip_to(block)?;
        }
        pad(&mut self.wanted, (offset - self.start) as usize);
        self.wanted.extend_from_slice(bytes);
        Ok(())
    }

    /// Puts the run right, and makes a hole from its end to the block at `next`.
    fn skip_to(&mut self, next: u64) -> io::Result<()> {
        let end = (self.start + self.wanted.len() as u64).next_multiple_of(BLOCK);
        let len = (end.min(self.len) - self.start) as usize;
        pad(&mut self.wanted, len);
        pad(&mut self.found, len);
        let found = &mut self.found[..len];
        self.file.read_exact_at(found, self.start)?;
        if *found != *self.wanted {
            self.file.write_all_at(&self.wanted, self.start)?;
        }
        if next > end {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(self.file, hole, end, next - end)?;
        }
        self.start = next;
        self.wanted.clear();
        Ok(())
    }
}

/// Without full optimization, `Vec::resize` writes byte by byte: more than half of a state's cost.
fn pad(bytes: &mut Vec<u8>, len: usize) {
    bytes.append(&mut vec![0; len.saturating_sub(bytes.len())]);
}
