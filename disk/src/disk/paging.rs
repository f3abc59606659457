//! Keeps the contents of large simulated files out of memory. Only a `Player` of a large recording
//! uses this, and it changes nothing that a disk shows or a power cut leaves.
//!
//! A group is *paged in* before it changes, and *paged out* once it has no unsynced changes. Stored
//! groups are found by their content, so all replays of a recording share them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_128;

use super::SimFs;
use super::group::{GROUP, GROUP_BYTES, Group, Sectors};
use super::image::{Image, SECTOR, SectorData, pieces};
use super::state::State;
use super::write_back::Undo;
use crate::data_file::DataFile;

const GROUP_LEN: u64 = GROUP_BYTES as u64;
/// The initial files are read in pieces of this size.
const READ_LEN: u64 = 64 * GROUP_LEN;

/// Offsets in a simulated file, each with the range of the data file that is there.
pub(crate) type Extents = Vec<(u64, Range<u64>)>;

/// What all disks of one recording share.
#[derive(Debug)]
pub(crate) struct Pager {
    pub file: Arc<DataFile>,
    by_content: Mutex<BTreeMap<u128, Arc<Group>>>,
    /// The initial files, so that each is hashed once.
    images: Mutex<BTreeMap<Vec<[u64; 3]>, Image>>,
}

/// The resident groups of one disk, by inode and number. Each has the position at which the data
/// file may have its bytes already.
#[derive(Debug, Default)]
pub(crate) struct PagedIn(BTreeMap<u64, BTreeMap<u32, Option<u64>>>);

impl Pager {
    pub fn new(file: Arc<DataFile>) -> Self {
        Pager {
            file,
            by_content: Mutex::default(),
            images: Mutex::default(),
        }
    }

    fn image(&self, extents: &Extents) -> io::Result<Image> {
        let key = extents.iter().map(|(at, of)| [*at, of.start, of.end]);
        let key = Vec::from_iter(key);
        let mut images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(image) = images.get(&key) {
            return Ok(image.clone());
        }
        let (mut image, mut bytes) = (Image::default(), Vec::new());
        for (mut offset, mut range) in extents.iter().cloned() {
            while !range.is_empty() {
                let to_boundary = match offset % GROUP_LEN {
                    0 => READ_LEN,
                    within => GROUP_LEN - within,
                };
                let len = to_boundary.min(range.end - range.start);
                bytes.resize(len as usize, 0);
                self.file.read(&mut bytes, range.start)?;
                for (done, part) in (0..).step_by(GROUP_BYTES).zip(bytes.chunks(GROUP_BYTES)) {
                    self.add(&mut image, offset + done, part, range.start + done)?;
                }
                (offset, range.start) = (offset + len, range.start + len);
            }
        }
        images.insert(key, image.clone());
        Ok(image)
    }

    /// Writes `bytes`, which are within one group, and are at `position` in the data file.
    fn add(&self, image: &mut Image, offset: u64, bytes: &[u8], position: u64) -> io::Result<()> {
        let number = (offset / GROUP_LEN) as u32;
        if offset.is_multiple_of(GROUP_LEN) && image.group(number).is_none() {
            let allocated = u32::MAX >> (GROUP - bytes.len().div_ceil(SECTOR) as u32);
            let group = Group::stored(self.file.clone(), position, bytes.len(), allocated);
            image.add_group(number, group, bytes);
            return Ok(());
        }
        let mut rest = bytes;
        for piece in pieces(offset, bytes.len()) {
            let part = rest.split_off(..piece.len).expect("the pieces add up");
            let data = SectorData::written(image.get(piece.sector), piece.from, part);
            image.set(piece.sector, Some(data));
        }
        self.page_out(image, number, /* guess */ None)
    }

    fn page_out(&self, image: &mut Image, number: u32, guess: Option<u64>) -> io::Result<()> {
        let Some(group @ Group::Resident(sectors)) = image.group(number).map(|group| &**group)
        else {
            return Ok(());
        };
        let (key, allocated) = identify(sectors);
        let mut known = (self.by_content.lock()).unwrap_or_else(PoisonError::into_inner);
        if let Entry::Vacant(vacant) = known.entry(key) {
            let (mut bytes, mut there) = ([0; GROUP_BYTES], [0; GROUP_BYTES]);
            group.read(&mut bytes);
            let len = bytes
                .iter()
                .rposition(|byte| *byte != 0)
                .map_or(0, |last| last + 1);
            let guess = guess.filter(|guess| guess + len as u64 <= self.file.len());
            if let Some(guess) = guess {
                self.file.read(&mut there[..len], guess)?;
            }
            let position = match guess {
                Some(guess) if there == bytes => guess,
                _ => self.file.append(&bytes[..len])?,
            };
            let stored = Group::stored(self.file.clone(), position, len, allocated);
            vacant.insert(Arc::new(stored));
        }
        image.replace_group(number, known[&key].clone());
        Ok(())
    }
}

/// A hash of the content and the holes, and one bit for each sector that is not a hole.
fn identify(sectors: &Sectors) -> (u128, u32) {
    let (mut words, mut allocated) = ([[0; 8]; GROUP as usize + 1], 0u32);
    for (index, sector) in sectors.iter().enumerate() {
        if let Some(data) = sector {
            words[index] = data.hash().to_le_bytes();
            allocated |= 1 << index;
        }
    }
    words[GROUP as usize] = u64::from(allocated).to_le_bytes();
    (xxh3_128(words.as_flattened()), allocated)
}

fn groups_of(bytes: &Range<u64>) -> Range<u32> {
    let number = |number| u32::try_from(number).unwrap_or(u32::MAX);
    number(bytes.start / GROUP_LEN)..number(bytes.end.div_ceil(GROUP_LEN))
}

impl State {
    pub(super) fn verify_bytes(&self) -> io::Result<()> {
        self.scratch.as_ref().map_or(Ok(()), |file| file.verify())
    }
}

impl SimFs {
    /// Fails once the scratch file of a [`Recording`](crate::recording::Recording) that
    /// this disk was played from could not be read. So does each read of a file on the disk.
    pub fn verify_bytes(&self) -> io::Result<()> {
        self.disk.state().verify_bytes()
    }

    pub(crate) fn page_from(&self, pager: &Pager) {
        self.disk.state().scratch = Some(pager.file.clone());
    }

    /// Gives a new file its durable content. Its length must have been set, and is synced later.
    pub(crate) fn fill(&self, inode: u64, extents: &Extents, pager: &Pager) -> io::Result<()> {
        let image = pager.image(extents)?;
        let mut state = self.disk.state();
        let file = state.touch(inode);
        (file.disk, file.cache) = (image.clone(), image);
        Ok(())
    }

    /// At most how many bytes of the file are not in holes, within this range.
    pub(crate) fn bytes_within(&self, inode: u64, bytes: &Range<u64>) -> u64 {
        let state = self.disk.state();
        state.file(inode).cache.numbers(groups_of(bytes)).len() as u64 * GROUP_LEN
    }

    /// To be called before this range changes. `position`: where the data file has what is written.
    pub(crate) fn page_in(
        &self,
        inode: u64,
        bytes: &Range<u64>,
        position: Option<u64>,
        paged_in: &mut PagedIn,
    ) {
        let mut state = self.disk.state();
        let file = state.file_mut(inode);
        let resident = paged_in.0.entry(inode).or_default();
        for number in file.cache.numbers(groups_of(bytes)) {
            resident.entry(number).or_default();
            let group = file.cache.group(number).expect("it was listed").clone();
            if let Group::Stored(stored) = &*group {
                let loaded = Arc::new(Group::Resident(stored.load()));
                if (file.disk.group(number)).is_some_and(|durable| Arc::ptr_eq(durable, &group)) {
                    file.disk.replace_group(number, loaded.clone());
                }
                file.cache.replace_group(number, loaded);
            }
        }
        if let Some(position) = position {
            for number in groups_of(bytes) {
                let guess = resident.entry(number).or_default();
                let skipped = (u64::from(number) * GROUP_LEN).checked_sub(bytes.start);
                *guess = skipped.map(|skipped| position + skipped).or(*guess);
            }
        }
    }

    pub(crate) fn page_out(&self, paged_in: &mut PagedIn, pager: &Pager) -> io::Result<()> {
        let mut state = self.disk.state();
        for (inode, resident) in std::mem::take(&mut paged_in.0) {
            if !state.inodes.contains_key(&inode) {
                continue;
            }
            let file = state.file_mut(inode);
            let mut unsynced = Vec::from_iter(file.pending.iter().map(|to| to.sector / GROUP));
            unsynced.dedup();
            unsynced.sort_unstable();
            let mut undo = file.undo().map(|undo| Undo::clone(undo));
            for (number, guess) in resident {
                if unsynced.binary_search(&number).is_ok() {
                    paged_in.0.entry(inode).or_default().insert(number, guess);
                } else {
                    pager.page_out(&mut file.cache, number, guess)?;
                    pager.page_out(&mut file.disk, number, guess)?;
                    if let Some(undo) = &mut undo {
                        pager.page_out(&mut undo.disk, number, /* guess */ None)?;
                    }
                }
            }
            if let Some(undo) = undo {
                let mut lengths = file.lengths.take();
                lengths[0].undo = Some(Arc::new(undo));
                file.lengths.extend(lengths);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Profile;
    use crate::recording::{By, Event, FileId, Op, Recording, Spilled, finished};

    #[test]
    fn a_replay_keeps_little_in_memory_and_stores_no_byte_twice() {
        const LEN: usize = 40_000;
        let data = Arc::new(DataFile::new(tempfile::tempfile().unwrap()));
        let (path, file, mode) = ("f".to_owned(), FileId(0), 0o644);
        let writes = (0..100).map(|number| {
            let offset = data.append(&[number + 1; LEN]).unwrap();
            let (data, by) = (offset as usize..offset as usize + LEN, By::Call);
            Op::Write {
                file,
                offset,
                data,
                by,
            }
        });
        let writes = Vec::from_iter(writes);
        let ops = [
            &[Op::Create { path, file, mode }],
            &writes[..],
            &[Op::SyncAll],
            &writes,
        ]
        .concat();
        let events = ops.into_iter().map(|op| Event {
            op,
            stack: None,
            process: None,
            continues: false,
        });
        let mut recording = Recording {
            events: events.collect(),
            ..Recording::default()
        };
        recording.limit_unsynced(100_000);
        recording.spilled = Some(Spilled::new(data.clone(), u64::MAX));

        let disk = finished(&recording, Profile::EXT4_ORDERED).unwrap();
        let state = disk.disk.state();
        let file = state.inodes.values().next().unwrap();
        for (image, max) in [
            (&file.cache, 1_200_000),
            (&file.disk, 1_200_000),
            (file.durable().0, 1),
        ] {
            let is_resident = |(_, group): &(u32, &Group)| matches!(group, Group::Resident(_));
            let resident = image.groups().filter(is_resident).count();
            assert!(resident * GROUP_BYTES < max, "{resident} groups");
        }
        assert_eq!(data.len(), 100 * LEN as u64);
    }
}
