//! The baseline of the benchmarks in `large.rs`, and the simplest log possible: segment files of
//! records (length, CRC, data), with the position of every record in memory.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::log::{Log, Payload, Result, lock};

const SEGMENT_BYTES: u64 = 64 << 20;
/// Appends are buffered until there are this many bytes.
const BUFFER: usize = 256 << 10;
/// A scan reads this many bytes at a time.
const READ: usize = 1 << 20;
/// With `syncs_segments`, write-back is started each time this many more bytes are written.
const WRITE_BACK: u64 = 1 << 20;
const HEADER_BYTES: usize = 8;

pub struct RawSegments {
    dir: PathBuf,
    state: Mutex<Segments>,
}

#[derive(Default)]
struct Segments {
    files: Vec<File>,
    /// Segment and offset of each entry.
    places: Vec<(u32, u32)>,
    buffer: Vec<u8>,
    /// Bytes of the last segment, with the buffer.
    len: u64,
    /// Whether to start write-back while a segment fills, and sync it before the next one begins.
    syncs_segments: bool,
    /// The offset in the last segment up to which write-back has been started.
    write_back_from: u64,
}

impl RawSegments {
    pub fn new(dir: &Path) -> Self {
        RawSegments {
            dir: dir.to_owned(),
            state: Mutex::default(),
        }
    }

    pub fn synced(dir: &Path) -> Self {
        let raw = RawSegments::new(dir);
        lock(&raw.state).syncs_segments = true;
        raw
    }

    fn path(&self, segment: usize) -> PathBuf {
        self.dir.join(format!("{segment:06}"))
    }
}

impl Segments {
    fn flush(&mut self) -> Result<()> {
        if let Some(file) = self.files.last() {
            file.write_all_at(&self.buffer, self.len - self.buffer.len() as u64)?;
            let page_end = self.len / 4096 * 4096;
            if self.syncs_segments && page_end >= self.write_back_from + WRITE_BACK {
                write_back(file, self.write_back_from, page_end - self.write_back_from)?;
                self.write_back_from = page_end;
            }
        }
        self.buffer.clear();
        Ok(())
    }

    fn place(&self, number: u64) -> Result<(&File, u64)> {
        let &(segment, offset) = self
            .places
            .get(number as usize - 1)
            .ok_or("the entry is not there")?;
        let file = &self.files[segment as usize];
        Ok((file, u64::from(offset)))
    }
}

/// Tells the disk to begin writing a range, and does not wait for it.
pub fn write_back(file: &File, offset: u64, len: u64) -> Result<()> {
    // SAFETY: no memory is involved.
    let result = unsafe {
        let (offset, len) = (offset as i64, len as i64);
        libc::sync_file_range(file.as_raw_fd(), offset, len, libc::SYNC_FILE_RANGE_WRITE)
    };
    match result {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error().into()),
    }
}

/// Checks the first record in `bytes`. Returns its data and total length; `None` if it is cut off.
fn parse_record(bytes: &[u8]) -> Result<Option<(&[u8], usize)>> {
    let Some((head, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let [l0, l1, l2, l3, crc @ ..] = *head;
    let len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    let Some(data) = rest.get(..len) else {
        return Ok(None);
    };
    if crc32fast::hash(data) != u32::from_le_bytes(crc) {
        return Err("a bad CRC".into());
    }
    Ok(Some((data, HEADER_BYTES + len)))
}

impl Log for RawSegments {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        self.append(entries)?;
        self.sync()
    }

    fn append(&self, entries: &[Payload]) -> Result<()> {
        let mut state = lock(&self.state);
        for entry in entries {
            let frame = (HEADER_BYTES + entry.len()) as u64;
            if state.files.is_empty() || state.len + frame > SEGMENT_BYTES {
                state.flush()?;
                if state.syncs_segments {
                    if let Some(file) = state.files.last() {
                        file.sync_data()?;
                    }
                    File::open(&self.dir)?.sync_all()?;
                    state.write_back_from = 0;
                }
                let path = self.path(state.files.len());
                let file = File::create_new(path)?;
                state.files.push(file);
                state.len = 0;
            }
            let place = (state.files.len() as u32 - 1, state.len as u32);
            state.places.push(place);
            let (len, crc) = (entry.len() as u32, crc32fast::hash(entry));
            state.buffer.extend_from_slice(&len.to_le_bytes());
            state.buffer.extend_from_slice(&crc.to_le_bytes());
            state.buffer.extend_from_slice(entry);
            state.len += frame;
            if state.buffer.len() >= BUFFER {
                state.flush()?;
            }
        }
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        let mut state = lock(&self.state);
        state.flush()?;
        for file in &state.files {
            file.sync_data()?;
        }
        File::open(&self.dir)?.sync_all()?;
        Ok(())
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let state = lock(&self.state);
        let (file, offset) = state.place(number)?;
        let mut bytes = [0; HEADER_BYTES + 2048]; // enough for the benchmark's 1 KiB entries
        let got = file.read_at(&mut bytes, offset)?;
        let (data, _) = parse_record(&bytes[..got])?.ok_or("cut short")?;
        visit(data);
        Ok(())
    }

    fn scan(&self, last: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let state = lock(&self.state);
        let mut bytes = vec![0; READ];
        let mut next = 1;
        while next <= last {
            let (file, offset) = state.place(next)?;
            let got = file.read_at(&mut bytes, offset)?;
            let mut rest = &bytes[..got];
            if parse_record(rest)?.is_none() {
                return Err("the log ends early".into());
            }
            while next <= last
                && let Some((data, len)) = parse_record(rest)?
            {
                visit(data);
                rest = &rest[len..];
                next += 1;
            }
        }
        Ok(())
    }
}
