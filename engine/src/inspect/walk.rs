//! Splits a possibly damaged segment file into records, noise and preallocated zeros. After bad
//! bytes it searches for the next valid record. Callers repeat `Walk::step` until it is `None`.

use crate::bytes::first_nonzero;
use crate::dir::Handle;
use crate::error::Result;
use crate::fs::Advice;
use crate::ids::Index;
use crate::log::record::{self, ALIGN, HEADER, Parsed, RecordHeader, Seed};
use crate::log::segment::{Mark, SegmentHeader, start_mark};

/// How many bytes are read at once: few enough to stay in the processor's cache.
const READ_BYTES: u64 = 256 << 10;
/// The kernel is asked to read ahead by at least this many bytes, and up to twice as many.
const AHEAD_BYTES: u64 = 2 << 20;

/// A part of a segment after its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece {
    /// A record whose checksum is right.
    Record {
        offset: u64,
        header: RecordHeader,
        crc: u32,
        /// It continues the previous record: its offset, index, term and `prev_crc` fit.
        follows: bool,
    },
    /// Bytes that are not a record, including zeros between records. `header` is set if they begin
    /// with a valid record header.
    Noise {
        offset: u64,
        len: u64,
        header: Option<RecordHeader>,
    },
    /// Zeros up to the end of the file: preallocated space.
    Zeros { offset: u64, len: u64 },
}

/// Returns the pieces of a segment from start to end.
pub(super) struct Walk<'a> {
    file: &'a Handle,
    len: u64,
    /// The initial state of the records' CRCs, made from the segment's nonce.
    seed: Seed,
    /// Where the next piece begins.
    position: u64,
    /// Where the previous record ends, and what a record that continues it must have.
    next: Mark,
    /// The bytes that were read last, from `window_offset` on.
    window: Vec<u8>,
    window_offset: u64,
    /// A read past this offset triggers the next read-ahead.
    advise_after: u64,
}

impl<'a> Walk<'a> {
    pub fn new(file: &'a Handle, header: &SegmentHeader) -> Result<Self> {
        let next = start_mark(header);
        Ok(Walk {
            file,
            len: file.len_now()?,
            seed: Seed::new(header.nonce),
            position: next.offset,
            next,
            window: Vec::new(),
            window_offset: 0,
            advise_after: 0,
        })
    }

    pub fn step(&mut self) -> Result<Option<Piece>> {
        let offset = self.position;
        if offset >= self.len {
            return Ok(None);
        }
        let Some((header, crc)) = self.parse(offset, Some(self.next.index))? else {
            return self.skip_noise_or_zeros(offset).map(Some);
        };
        let follows = offset == self.next.offset
            && header.index == self.next.index
            && header.prev_crc == self.next.prev_crc
            && header.term >= self.next.prev_term;
        self.position += header.frame_len() as u64;
        self.next = Mark {
            index: header.index.next(),
            offset: self.position,
            prev_crc: crc,
            prev_term: header.term,
        };
        Ok(Some(Piece::Record {
            offset,
            header,
            crc,
            follows,
        }))
    }

    /// There is no record at `offset`. Returns the noise or zeros there, and moves past them.
    fn skip_noise_or_zeros(&mut self, offset: u64) -> Result<Piece> {
        let seed = self.seed.clone();
        let first = self.bytes(offset, HEADER.min((self.len - offset) as usize))?;
        let header = first
            .first_chunk()
            .and_then(|bytes| RecordHeader::decode_seeded(bytes, &seed));
        let (mut at, mut noise_end) = (offset, offset);
        while at < self.len {
            // This is the whole rest of the window, not just one byte.
            let rest = self.bytes(at, 1)?;
            if rest.is_empty() {
                break; // the file became shorter meanwhile
            }
            let Some(zeros) = first_nonzero(rest) else {
                at += rest.len() as u64;
                continue;
            };
            // Records begin only at multiples of `ALIGN`: round down to one.
            at += zeros as u64 / ALIGN * ALIGN;
            if at > offset && self.parse(at, None)?.is_some() {
                noise_end = at;
                break;
            }
            at += ALIGN;
            noise_end = at.min(self.len);
        }
        self.position = noise_end;
        if noise_end > offset {
            return Ok(Piece::Noise {
                offset,
                len: noise_end - offset,
                header,
            });
        }
        self.position = self.len;
        Ok(Piece::Zeros {
            offset,
            len: self.len - offset,
        })
    }

    /// The header and CRC of the record at `at`, if any. A right `guess` of its index saves time.
    fn parse(&mut self, at: u64, guess: Option<Index>) -> Result<Option<(RecordHeader, u32)>> {
        let (available, seed) = (self.len - at, self.seed.clone());
        let mut want = HEADER;
        loop {
            let bytes = self.bytes(at, want)?;
            let parsed = match guess {
                Some(index) => record::parse_guessing(bytes, available, &seed, index),
                None => record::parse_seeded(bytes, available, &seed),
            };
            match parsed {
                Parsed::Record { header, crc } => return Ok(Some((header, crc))),
                Parsed::Need(n) if n > bytes.len() && n > want => want = n,
                // This also happens if the file became shorter meanwhile.
                Parsed::Need(_) | Parsed::Bad => return Ok(None),
            }
        }
    }

    /// All buffered bytes from `at` on: often far more than `n`, and fewer only at the file's end.
    fn bytes(&mut self, at: u64, n: usize) -> Result<&[u8]> {
        let window_end = self.window_offset + self.window.len() as u64;
        let is_in_window = (self.window_offset..window_end).contains(&at);
        let have = if is_in_window { window_end - at } else { 0 };
        let wanted = (n as u64).min(self.len - at);
        if have < wanted {
            let size = READ_BYTES.max(wanted).min(self.len - at);
            self.window.resize(size as usize, 0);
            self.window_offset = at;
            if at + size > self.advise_after {
                let from = self.advise_after.max(at);
                self.file.advise(Advice::WillRead, from, 2 * AHEAD_BYTES);
                self.advise_after = from + AHEAD_BYTES;
            }
            let got = self.file.read_now(&mut self.window, at)?;
            self.window.truncate(got);
        }
        Ok(&self.window[(at - self.window_offset) as usize..])
    }
}
