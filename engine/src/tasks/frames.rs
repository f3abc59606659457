//! Encodes entries as records and writes them into a segment's file. A *frame* is all bytes of one
//! record, with its header, checksum and padding. `writer.rs` and `new_segment.rs` call `encode`,
//! and then `flush` or `write_through` for the frames that are still buffered.

use crate::dir::{EarlyWriteback, Handle};
use crate::entry::Entry;
use crate::error::Result;
use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::log::record::{self, Seed};
use crate::log::segment::Mark;

/// Frames are written as soon as there are this many bytes of them, while they are still in the
/// processor's cache.
pub(super) const PIECE: Limit<usize> = Limit(256 << 10, Knob::WriteBytes);
/// Write-back is started after every this many bytes, so that the final sync waits less.
pub(super) const WRITE_BACK: Limit<u64> = Limit(1 << 20, Knob::WriteBackBytes);

/// The state of writing one group of entries.
pub(super) struct Frames<'a> {
    /// The segment's initial CRC state.
    pub seed: Seed,
    /// The segment has version 3.
    pub masks: bool,
    /// The next open must be able to tell a torn write from damage: see `log/torn.rs`.
    pub needs_whole_sectors: bool,
    /// The log is durable up to this index. Each record stores it, for recovery.
    pub floor: Index,
    /// The position after the last encoded frame.
    pub end: Mark,
    /// The position after each frame.
    pub marks: Vec<Mark>,
    /// Encoded frames, up to `end`, that are not written yet.
    pub buf: &'a mut Vec<u8>,
    /// Starts write-back early. `None` if no sync is going to follow.
    pub writeback: Option<EarlyWriteback>,
}

impl Frames<'_> {
    /// Encodes all entries, and writes the buffer out whenever it holds `PIECE` bytes.
    pub async fn encode(&mut self, file: &Handle, entries: &[Entry]) -> Result<()> {
        for entry in entries {
            assert_eq!(entry.index, self.end.index, "a batch continues the log");
            if self.buf.len() >= PIECE.get() {
                self.flush(file).await?;
                if let Some(writeback) = &mut self.writeback {
                    writeback.written(file, self.end.offset);
                }
            }
            let start = self.buf.len();
            let prev_crc = self.end.prev_crc;
            let crc = record::encode(
                entry, prev_crc, self.floor, &self.seed, self.masks, self.buf,
            );
            self.end = Mark {
                index: entry.index.next(),
                offset: self.end.offset + (self.buf.len() - start) as u64,
                prev_crc: crc,
                prev_term: entry.term,
            };
            self.marks.push(self.end);
        }
        Ok(())
    }

    /// Writes the buffered frames, without a sync.
    pub async fn flush(&mut self, file: &Handle) -> Result<()> {
        let offset = self.end.offset - self.buf.len() as u64;
        if self.needs_whole_sectors {
            file.write_whole_sectors(self.buf, offset).await?;
        } else {
            file.write_all(self.buf, offset).await?;
        }
        self.buf.clear();
        Ok(())
    }

    /// Writes all frames from `start` on in one operation that also makes them durable. `None` if
    /// some of them were written already, or if the file does not support this.
    pub async fn write_through(&self, file: &Handle, start: Mark) -> Option<Result<()>> {
        let all_in_buffer = start.offset + self.buf.len() as u64 == self.end.offset;
        if !all_in_buffer {
            return None;
        }
        file.write_through(self.buf, start.offset).await
    }
}
