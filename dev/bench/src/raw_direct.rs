//! A baseline for the benchmarks: bare writes that bypass the page cache (O_DIRECT and O_DSYNC),
//! into a file that was filled with zeros. At the end of the file it wraps around.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Mutex;

use rustix::fs::OFlags;

use crate::log::{Log, Payload, Result, lock};
use crate::raw::{CAPACITY, zeros};

/// Address, offset and length of a direct write are multiples of this.
const BLOCK: usize = 4096;
const BUFFER: usize = 256 << 10;

/// Each append is one write, durable on return. A partly filled last block is written again by the
/// next append, as in a real log. There is no CRC.
pub struct RawDirect {
    file: File,
    state: Mutex<Direct>,
}

struct Direct {
    buffer: Vec<u8>,
    /// The offset of the first block-aligned byte in `buffer`.
    aligned_start: usize,
    /// The file offset at which the next write begins.
    block: u64,
    /// How many bytes of that block earlier appends have filled. They are still in the buffer.
    used: usize,
}

impl RawDirect {
    pub fn new(dir: &Path) -> Result<Self> {
        let path = dir.join("raw");
        drop(zeros(&path, CAPACITY)?);
        let flags = OFlags::DIRECT | OFlags::DSYNC;
        let file = File::options()
            .write(true)
            .custom_flags(flags.bits() as i32)
            .open(path)?;
        let buffer = vec![0; BUFFER + BLOCK];
        let state = Direct {
            aligned_start: buffer.as_ptr().align_offset(BLOCK),
            buffer,
            block: 0,
            used: 0,
        };
        Ok(RawDirect {
            file,
            state: Mutex::new(state),
        })
    }
}

impl Log for RawDirect {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        let mut state = lock(&self.state);
        let Direct {
            buffer,
            aligned_start,
            block,
            used,
        } = &mut *state;
        let buffer = &mut buffer[*aligned_start..*aligned_start + BUFFER];
        let mut end = *used;
        for entry in entries {
            buffer[end..end + entry.len()].copy_from_slice(entry);
            end += entry.len();
        }
        let padded_end = end.next_multiple_of(BLOCK);
        buffer[end..padded_end].fill(0);
        if *block + padded_end as u64 > CAPACITY {
            *block = 0;
        }
        self.file.write_all_at(&buffer[..padded_end], *block)?;
        let full = end / BLOCK * BLOCK;
        buffer.copy_within(full..end, 0);
        *block += full as u64;
        *used = end - full;
        Ok(())
    }
}
