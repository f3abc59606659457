//! A group is 16 KiB of a simulated file. Changing a copy of an image copies only one group and the
//! tree nodes above it. A group is *resident* in memory, or *stored* in a file: see `paging.rs`.

use std::sync::{Arc, OnceLock};

use super::image::{SECTOR, Sector, SectorData};
use crate::data_file::DataFile;

/// The number of sectors in a group.
pub(super) const GROUP: u32 = 32;
pub(super) const GROUP_BYTES: usize = GROUP as usize * SECTOR;

pub(super) type Sectors = [Sector; GROUP as usize];

#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "the large one is the usual one")]
pub(super) enum Group {
    Resident(Sectors),
    Stored(Stored),
}

#[derive(Debug, Clone)]
pub(super) struct Stored {
    file: Arc<DataFile>,
    position: u64,
    /// The group has zeros after this many bytes.
    len: usize,
    /// One bit for each sector that is not a hole.
    allocated: u32,
    /// Only for a look at single sectors, which is rare: what changes is paged in first.
    loaded: OnceLock<Box<Sectors>>,
}

impl Default for Group {
    fn default() -> Self {
        Group::Resident(Sectors::default())
    }
}

impl Group {
    pub fn stored(file: Arc<DataFile>, position: u64, len: usize, allocated: u32) -> Self {
        Group::Stored(Stored {
            file,
            position,
            len,
            allocated,
            loaded: OnceLock::new(),
        })
    }

    #[inline]
    pub fn sectors(&self) -> &Sectors {
        match self {
            Group::Resident(sectors) => sectors,
            Group::Stored(stored) => stored.loaded(),
        }
    }

    #[inline]
    pub fn sectors_mut(&mut self) -> &mut Sectors {
        if let Group::Stored(stored) = self {
            *self = Group::Resident(stored.load());
        }
        match self {
            Group::Resident(sectors) => sectors,
            Group::Stored(_) => unreachable!("it was just loaded"),
        }
    }

    /// All its bytes, without making it resident. Holes read as zeros.
    pub fn read(&self, bytes: &mut [u8; GROUP_BYTES]) {
        match self {
            Group::Stored(stored) => stored.read(bytes),
            Group::Resident(sectors) => {
                for (to, sector) in bytes.as_chunks_mut().0.iter_mut().zip(sectors) {
                    *to = sector.as_ref().map_or([0; SECTOR], |data| *data.bytes());
                }
            }
        }
    }
}

impl Stored {
    #[cold]
    fn loaded(&self) -> &Sectors {
        self.loaded.get_or_init(|| Box::new(self.load()))
    }

    #[cold]
    pub fn load(&self) -> Sectors {
        let mut bytes = [0; GROUP_BYTES];
        self.read(&mut bytes);
        let sectors = bytes.as_chunks().0;
        std::array::from_fn(|index| {
            (self.allocated >> index & 1 == 1).then(|| SectorData::new(sectors[index]))
        })
    }

    fn read(&self, bytes: &mut [u8; GROUP_BYTES]) {
        let (stored, rest) = bytes.split_at_mut(self.len);
        rest.fill(0);
        // See `DataFile::verify`.
        if self.file.read(stored, self.position).is_err() {
            stored.fill(0);
        }
    }
}
