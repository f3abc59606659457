//! Reads a snapshot's file chunk by chunk, and checks each one's CRC.

use std::sync::Arc;

use super::format::Header;
use crate::bytes::{CRC_BYTES, SECTOR};
use crate::dir::{Dir, Handle};
use crate::entry::SnapshotMeta;
use crate::error::{Corruption, Result};
use crate::raft::history::TermStart;

/// An open snapshot file, shared by its clones. It stays readable after a newer one replaces it.
#[derive(Debug, Clone)]
pub struct SnapshotReader {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    file: Handle,
    header: Header,
    meta: SnapshotMeta,
    terms: Vec<TermStart>,
}

impl SnapshotReader {
    pub(crate) fn new(
        file: Handle,
        header: Header,
        meta: SnapshotMeta,
        terms: Vec<TermStart>,
    ) -> Self {
        SnapshotReader {
            inner: Arc::new(Inner {
                file,
                header,
                meta,
                terms,
            }),
        }
    }

    /// Opens the snapshot of a directory. Checks the header, the membership, the terms, and whether
    /// the file has the length that the header states.
    pub(crate) async fn open(dir: &Dir) -> Result<Self> {
        SnapshotReader::of(dir.open(super::NAME).await?).await
    }

    pub(crate) async fn of(file: Handle) -> Result<Self> {
        let mut sector = [0; SECTOR];
        file.read(&mut sector, 0).await?;
        let header = match Header::decode(&sector) {
            Ok(Some(header)) => header,
            Ok(None) => return Err(file.corrupt(0, Corruption::SnapshotHeader)),
            Err(found) => return Err(file.too_new(found)),
        };
        let len = file.len().await?;
        let trailer_len = Header::trailer_len_in(&sector);
        let chunks_end = len.checked_sub(trailer_len);
        let Some(chunks_end) = chunks_end.filter(|end| header.chunks_end() == Some(*end)) else {
            return Err(file.corrupt(len, Corruption::SnapshotData));
        };
        let mut bytes = vec![0; header.membership_len as usize];
        file.read(&mut bytes, SECTOR as u64).await?;
        let Some(membership) = header.membership(&bytes) else {
            return Err(file.corrupt(SECTOR as u64, Corruption::SnapshotHeader));
        };
        let meta = SnapshotMeta {
            last_index: header.last_index,
            last_term: header.last_term,
            membership,
        };
        let mut terms = Header::terms_in(&sector);
        if trailer_len > 0 {
            let mut trailer = vec![0; trailer_len as usize];
            file.read(&mut trailer, chunks_end).await?;
            let Some(earlier) = header.terms_in_trailer(&trailer) else {
                return Err(file.corrupt(chunks_end, Corruption::SnapshotData));
            };
            terms.splice(..0, earlier);
        }
        Ok(SnapshotReader::new(file, header, meta, terms))
    }

    /// The file, if no other reader uses it. The cleaner can then free its space piece by piece.
    pub(crate) fn into_file(self) -> Option<Handle> {
        Arc::into_inner(self.inner).map(|inner| inner.file)
    }

    pub fn meta(&self) -> &SnapshotMeta {
        &self.inner.meta
    }

    /// Length of the data, in bytes.
    pub fn data_len(&self) -> u64 {
        self.inner.header.data_len
    }

    /// Log segments of a lower generation were discarded by an install, and recovery ignores them.
    pub(crate) fn min_generation(&self) -> u64 {
        self.inner.header.min_generation
    }

    pub(crate) fn terms(&self) -> &[TermStart] {
        &self.inner.terms
    }

    pub(crate) fn log_id(&self) -> u64 {
        self.inner.header.log_id
    }

    /// The data from `offset` on, up to the end of the chunk that it is in. Empty at the end of the
    /// data and beyond.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`](crate::Error::Corrupt) if the chunk is cut short or its CRC is wrong;
    /// [`Error::Io`](crate::Error::Io) if the read fails.
    pub fn read(&self, offset: u64) -> Result<Vec<u8>> {
        let Inner { file, header, .. } = &*self.inner;
        if offset >= header.data_len {
            return Ok(Vec::new());
        }
        let chunk_bytes = u64::from(header.chunk_bytes);
        let number = offset / chunk_bytes;
        let start = number * chunk_bytes;
        let len = chunk_bytes.min(header.data_len - start) as usize;
        let chunks = header.chunks();
        let corrupt = |at| file.corrupt(at, Corruption::SnapshotData);
        let at = chunks.offset(number).ok_or_else(|| corrupt(u64::MAX))?; // the offset overflows
        let mut bytes = vec![0; len + CRC_BYTES];
        if file.read_now(&mut bytes, at)? < bytes.len() {
            return Err(corrupt(at));
        }
        let crc = bytes.split_off(len);
        if chunks.crc(number, &bytes).to_le_bytes() != crc[..] {
            return Err(corrupt(at));
        }
        bytes.drain(..(offset - start) as usize);
        Ok(bytes)
    }
}
