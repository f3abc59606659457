//! The first stage of an inspection: reads the two slots (copies) of the hard state, the snapshot,
//! and the header of each log segment, but no log record. Bad data is a result here ([`Decoded`]),
//! not an error, so that the [`Inspector`] can go on and report it.

use super::{Inspector, is_read_error};
use crate::bytes::{CRC_BYTES, SECTOR, Sector};
use crate::dir::Handle;
use crate::error::{Error, Result};
use crate::hard_state::{self, Slot};
use crate::ids::Index;
use crate::job::run_now;
use crate::log::segment::{self, SegmentHeader};
use crate::membership::Membership;
use crate::recovery::decide::find_live;
use crate::snapshot::{self, Header as SnapshotHeader};

/// What was found at a fixed position in a file.
#[derive(Debug, Clone)]
pub enum Decoded<T> {
    Good(T),
    /// The bytes do not decode.
    Bad,
    /// The data has this newer version of the format.
    Newer(u32),
    /// The file operation failed.
    Failed(Error),
}

impl<T> Decoded<T> {
    fn from_decoded(decoded: std::result::Result<Option<T>, u32>) -> Self {
        match decoded {
            Ok(Some(good)) => Decoded::Good(good),
            Ok(None) => Decoded::Bad,
            Err(version) => Decoded::Newer(version),
        }
    }

    /// Turns an error that concerns only this file into `Decoded::Failed`. All other errors, such
    /// as those of the directory, are returned.
    pub(super) fn catch(read: Result<Decoded<T>>) -> Result<Self> {
        match read {
            Err(e) if is_read_error(&e) => Ok(Decoded::Failed(e)),
            other => other,
        }
    }

    pub(super) fn map<U>(self, what: impl FnOnce(T) -> U) -> Decoded<U> {
        match self {
            Decoded::Good(good) => Decoded::Good(what(good)),
            Decoded::Bad => Decoded::Bad,
            Decoded::Newer(version) => Decoded::Newer(version),
            Decoded::Failed(error) => Decoded::Failed(error),
        }
    }

    pub fn good(&self) -> Option<&T> {
        match self {
            Decoded::Good(good) => Some(good),
            _ => None,
        }
    }
}

/// A file with the name of a segment.
#[derive(Debug, Clone)]
pub struct SegmentFile {
    pub name: String,
    /// The index of its first entry, according to the file name.
    pub base: Index,
    /// Also from the file name. A newer segment has a higher generation.
    pub generation: u64,
    pub header: Decoded<SegmentHeader>,
    pub state: SegmentState,
}

/// The role of a segment in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentState {
    /// It is part of the log. The next segment, if there is one, takes over at index `until`.
    Live { until: Option<Index> },
    /// A segment of a higher generation replaced it.
    Hidden,
    /// An installed snapshot discarded the log that it belonged to.
    Dead,
}

impl SegmentFile {
    /// The header, if it matches the file's name and belongs to this log.
    pub(super) fn good_header(&self, log_id: Option<u64>) -> Option<&SegmentHeader> {
        self.header.good().filter(|header| {
            header.file_name() == self.name && log_id.is_none_or(|id| id == header.log_id)
        })
    }

    pub(super) fn is_live(&self) -> bool {
        matches!(self.state, SegmentState::Live { .. })
    }

    /// The index at which the next live segment takes over.
    pub(super) fn next_base(&self) -> Option<Index> {
        match self.state {
            SegmentState::Live { until } => until,
            _ => None,
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct SnapshotFile {
    pub file: Handle,
    pub len: u64,
    pub header: SnapshotHeader,
    /// `None`: its bytes are bad.
    pub membership: Option<Membership>,
}

pub(super) struct Chunk {
    pub number: u64,
    pub offset: u64,
    /// Bytes of data.
    pub len: usize,
    /// `None`: the chunk is cut short, or its CRC is wrong.
    pub crc: Option<u32>,
}

impl SnapshotFile {
    /// Each chunk that begins within the file.
    pub fn read_chunks(&self) -> impl Iterator<Item = Result<Chunk>> + '_ {
        let chunks = self.header.chunks();
        (0..self.header.chunk_count()).map_while(move |number| {
            let offset = chunks.offset(number)?;
            (offset < self.len).then(|| self.read_chunk(number, offset))
        })
    }

    fn read_chunk(&self, number: u64, offset: u64) -> Result<Chunk> {
        let chunks = self.header.chunks();
        let data_before = number * chunks.chunk_bytes;
        let len = chunks.chunk_bytes.min(self.header.data_len - data_before) as usize;
        // Not more than the file has, because the header may be wrong.
        let mut bytes = vec![0; len.min((self.len - offset) as usize) + CRC_BYTES];
        let got = self.file.read_now(&mut bytes, offset)?;
        let stored = bytes.split_off(bytes.len() - CRC_BYTES);
        let is_complete = bytes.len() == len && got == len + CRC_BYTES;
        let computed = chunks.crc(number, &bytes);
        Ok(Chunk {
            number,
            offset,
            len,
            crc: (is_complete && computed.to_le_bytes() == stored[..]).then_some(computed),
        })
    }
}

impl Inspector {
    /// Both slots; `None` if there is no file.
    pub(super) fn slots(&self) -> Result<Option<[Decoded<Slot>; 2]>> {
        if !self.has(hard_state::NAME) {
            return Ok(None);
        }
        let slot = |number: u64| {
            // If the file ends before the slot, the missing bytes are zeros, as in an open.
            let read = self.sector(hard_state::NAME, number);
            Decoded::catch(read.map(|sector| Decoded::from_decoded(Slot::decode(&sector))))
        };
        Ok(Some([slot(0)?, slot(1)?]))
    }

    /// The directory's log ID, which is stored in the hard state.
    pub(super) fn log_id(&self) -> Result<Option<u64>> {
        let slots = self.slots()?;
        let good = slots.iter().flatten().filter_map(Decoded::good);
        let current = good.max_by_key(|slot| slot.sequence);
        Ok(current.map(|slot| slot.log_id))
    }

    /// `None` if there is no file.
    pub(super) fn snapshot(&self) -> Result<Option<Decoded<SnapshotFile>>> {
        if !self.has(snapshot::NAME) {
            return Ok(None);
        }
        Decoded::catch(self.snapshot_file()).map(Some)
    }

    fn snapshot_file(&self) -> Result<Decoded<SnapshotFile>> {
        let sector = self.sector(snapshot::NAME, 0)?;
        let header = match SnapshotHeader::decode(&sector) {
            Ok(Some(header)) => header,
            Ok(None) => return Ok(Decoded::Bad),
            Err(version) => return Ok(Decoded::Newer(version)),
        };
        let file = run_now(self.dir.open(snapshot::NAME))?;
        let len = file.len_now()?;
        let mut membership = None;
        // The length is checked before anything is allocated for it, because it may be corrupt.
        if u64::from(header.membership_len) <= len.saturating_sub(SECTOR as u64) {
            let mut bytes = vec![0; header.membership_len as usize];
            file.read_now(&mut bytes, SECTOR as u64)?;
            membership = header.membership(&bytes);
        }
        Ok(Decoded::Good(SnapshotFile {
            file,
            len,
            header,
            membership,
        }))
    }

    /// Every segment with its role, sorted by name. Those below `min_generation`, which is from the
    /// snapshot's header, are dead.
    pub(super) fn segments(&self, min_generation: u64) -> Result<Vec<SegmentFile>> {
        let mut segments = Vec::new();
        let mut headers = Vec::new();
        for name in &self.names {
            let Some((base, generation)) = segment::parse_name(name) else {
                continue;
            };
            let decode = |sector| Decoded::from_decoded(SegmentHeader::decode(&sector));
            let header = Decoded::catch(self.sector(name, 0).map(decode))?;
            headers.push(match &header {
                Decoded::Good(header) => *header,
                _ => SegmentHeader::of_name(base, generation),
            });
            segments.push(SegmentFile {
                name: name.clone(),
                base,
                generation,
                header,
                state: SegmentState::Hidden,
            });
        }
        let selection = find_live(&headers, min_generation);
        for (at, &live) in selection.live.iter().enumerate() {
            let next = selection.live.get(at + 1);
            let until = next.map(|&next| headers[next].base);
            segments[live].state = SegmentState::Live { until };
        }
        for (segment, header) in segments.iter_mut().zip(&headers) {
            if header.generation < min_generation {
                segment.state = SegmentState::Dead;
            }
        }
        Ok(segments)
    }

    /// A sector of a file; zeros after the file's end.
    pub(super) fn sector(&self, name: &str, number: u64) -> Result<Sector> {
        let mut sector = [0; SECTOR];
        let file = run_now(self.dir.open(name))?;
        file.read_now(&mut sector, number * SECTOR as u64)?;
        Ok(sector)
    }
}
