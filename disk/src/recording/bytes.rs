//! The written bytes of a recording. A large recording keeps the first of them in a scratch file,
//! and [`Recording::data`] continues after those. So a copy shares the file, and can be extended.

use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::Recording;
use crate::data_file::DataFile;
use crate::disk::Pager;

/// A recording with up to this many bytes is kept in memory.
pub const RESIDENT_MAX: usize = 32 << 20;
/// How many bytes are copied at a time.
pub(super) const PIECE: usize = 1 << 20;

/// The bytes of a recording that are in a scratch file. Once a read of the file has failed,
/// [`Recording::bytes`], saving, searching and all reads on the recording's disks fail.
#[derive(Debug, Clone)]
pub struct Spilled {
    pub(super) pager: Arc<Pager>,
    /// How many bytes of the file are the recording's. The pager appends others after them.
    len: usize,
    /// A replay is refused if its unsynced changes would need more memory.
    pub(super) memory_max: u64,
}

impl Spilled {
    /// All bytes that `file` has now.
    pub fn new(file: Arc<DataFile>, memory_max: u64) -> Self {
        Spilled {
            len: usize::try_from(file.len()).expect("the recording has ranges for them"),
            pager: Arc::new(Pager::new(file)),
            memory_max,
        }
    }

    /// Where a range of the recording is in the file. `None` if it is in memory.
    pub(super) fn position(&self, range: &Range<usize>) -> Option<Range<u64>> {
        (range.end <= self.len).then_some(range.start as u64..range.end as u64)
    }
}

impl PartialEq for Spilled {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.pager, &other.pager)
    }
}

impl Recording {
    fn spilled_len(&self) -> usize {
        self.spilled.as_ref().map_or(0, |spilled| spilled.len)
    }

    /// How many bytes the initial files and the writes have together.
    pub fn byte_count(&self) -> u64 {
        (self.spilled_len() + self.data.len()) as u64
    }

    /// Adds bytes, and returns the range by which an event can refer to them.
    pub fn push_bytes(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.spilled_len() + self.data.len();
        self.data.extend_from_slice(bytes);
        start..start + bytes.len()
    }

    /// The bytes that a write or an extent refers to, wherever they are kept.
    pub fn bytes(&self, range: &Range<usize>) -> io::Result<Cow<'_, [u8]>> {
        if let Some(spilled) = &self.spilled
            && let Some(position) = spilled.position(range)
        {
            let mut bytes = vec![0; range.len()];
            spilled.pager.file.read(&mut bytes, position.start)?;
            return Ok(bytes.into());
        }
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "bytes that it does not have");
        Ok(self.bytes_in_memory(range).ok_or_else(missing)?.into())
    }

    pub(super) fn bytes_in_memory(&self, range: &Range<usize>) -> Option<&[u8]> {
        let start = range.start.checked_sub(self.spilled_len())?;
        let end = range.end.checked_sub(self.spilled_len())?;
        self.data.get(start..end)
    }

    /// Fails if bytes could not be read, so that what was computed from the recording is wrong.
    pub fn verify_bytes(&self) -> io::Result<()> {
        let spilled = self.spilled.as_ref();
        spilled.map_or(Ok(()), |spilled| spilled.pager.file.verify())
    }

    /// The same recording, with all bytes in [`Recording::data`].
    pub fn into_memory(mut self) -> io::Result<Recording> {
        if self.spilled.is_some() {
            let mut data = Vec::with_capacity(self.spilled_len() + self.data.len());
            self.copy_bytes_to(&mut data)?;
            self.data = data;
            self.spilled = None;
        }
        Ok(self)
    }

    pub(super) fn copy_bytes_to(&self, out: &mut impl io::Write) -> io::Result<()> {
        if let Some(spilled) = &self.spilled {
            let mut piece = vec![0; PIECE];
            for start in (0..spilled.len).step_by(PIECE) {
                piece.truncate(spilled.len - start);
                spilled.pager.file.read(&mut piece, start as u64)?;
                out.write_all(&piece)?;
            }
        }
        out.write_all(&self.data)
    }
}
