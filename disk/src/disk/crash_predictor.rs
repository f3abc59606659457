//! Predicts the hash of what a power cut would leave on a disk, without carrying it out. A search
//! asks for millions of power cuts, and carries out only those with a new hash.
//!
//! The hash of a disk is an XOR over its files and directories, and that of a file an XOR over its
//! sectors. So each possible version of a sector is hashed once, and a prediction combines hashes.
//!
//! A *unit* is an unsynced change that a power cut keeps or loses as a whole. `Fates` say which are
//! kept. A *chain* is the list of unsynced versions of one sector.

use std::sync::Arc;

use super::SimFs;
use super::fates::{Chooser, Fates, Pick};
use super::hash::file_share;
use super::image::{SECTOR, SectorData, sector_share, sector_share_within};
use super::inode::Inode;
use super::keep::{Keep, Unit};
use super::pending::{Chain, FilePending, Pending};
use super::profile::Profile;
use super::resolve::{FileSurvivors, Survivors};
use super::slots::Slots;
use super::state::State;
use crate::rng::hash;

/// Predicts the result of any power cut at one moment. Made by [`SimFs::predictor`]. Later changes
/// to the disk do not affect it.
///
/// ```
/// # use afterimage_disk::disk::{Fates, SimFs};
/// # use std::path::Path;
/// # let disk = SimFs::new(1);
/// # disk.boot().create_new(Path::new("f"))?.write_at(b"data", 0)?;
/// let mut predictor = disk.predictor();
/// let mut kept = vec![false; predictor.units().len()];
/// kept[0] = true;
/// let hash = predictor.hash(&kept);
///
/// let fork = disk.fork();
/// fork.power_cut_unreported(&Fates::Explicit(predictor.keep(&kept)));
/// assert_eq!(fork.image_hash(), hash);
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
pub struct CrashPredictor {
    profile: Profile,
    units: Vec<Unit>,
    pending: Pending,
    /// Predicts the paths of `files`, and the hash of everything else on the disk.
    names: Slots,
    /// The files that a power cut may change, in the order that `names` has them.
    files: Vec<File>,
    /// What the attributes of directories and special files add to the hash.
    attributes_hash: u64,
    /// What the power cut keeps. Each prediction overwrites it, to avoid allocations.
    survivors: Survivors,
}

/// A file whose content or names depend on the power cut.
#[derive(Debug)]
enum File {
    /// Only its names may change.
    Synced { len: u64, content_hash: u64 },
    /// `index`: its index in [`Pending::files`].
    Pending { index: usize, hashes: FileHashes },
}

/// The hashes of all contents that a file may have after a power cut.
#[derive(Debug)]
struct FileHashes {
    /// One for each possible length: the durable one at index 0, then the pending ones.
    by_length: Vec<LengthHashes>,
    /// One for each sector with pending versions.
    sectors: Vec<SectorHashes>,
}

/// The parts of a file's hash that depend on its length.
#[derive(Debug)]
struct LengthHashes {
    len: u64,
    /// XOR over the sectors without pending versions.
    unchanged: u64,
    /// If the file ends inside a sector with pending versions: the index of that sector in
    /// [`FileHashes::sectors`], and the hashes of its part before the end.
    last_sector: Option<(usize, SectorHashes)>,
}

/// The hashes that one sector may have.
#[derive(Debug)]
struct SectorHashes {
    durable: u64,
    versions: Vec<VersionHashes>,
}

#[derive(Debug)]
struct VersionHashes {
    data: u64,
    /// The hash of the stale bytes that the sector shows if its new block persists without the
    /// data. 0, and never picked, if that can't happen.
    garbage: u64,
}

impl SectorHashes {
    fn get(&self, pick: Pick) -> u64 {
        match pick {
            Pick::Durable => self.durable,
            Pick::Version(index) => self.versions[index].data,
            Pick::Garbage(index) => self.versions[index].garbage,
        }
    }
}

impl SimFs {
    /// Prepares the prediction of all power cuts at this moment.
    pub fn predictor(&self) -> CrashPredictor {
        CrashPredictor::of(&self.disk.state())
    }

    /// The [`SimFs::image_hash`] that a power cut with these fates would leave.
    /// For many fates of one state, keep the [`SimFs::predictor`].
    pub fn outcome_hash(&self, fates: &Fates) -> u64 {
        self.predictor().hash_of(fates)
    }
}

impl CrashPredictor {
    /// What can be kept, in the order of the operations: see [`SimFs::pending`].
    pub fn units(&self) -> &[Unit] {
        &self.units
    }

    /// For each unit, a number for what it changes: one name, a file's length, or a sector. Of the
    /// units with one number, only the latest that is kept counts.
    pub(crate) fn places(&self) -> Vec<u32> {
        let mut places = Vec::from_iter(0..self.units.len() as u32);
        for file in &self.pending.files {
            let sectors = file.chains.iter().map(|chain| file.chain(*chain));
            for versions in sectors.chain([&file.lengths[..]]) {
                for version in versions {
                    places[version.unit_index as usize] = versions[0].unit_index;
                }
            }
        }
        places
    }

    /// The [`SimFs::image_hash`] that is left if these units are kept, one `bool` for each of
    /// [`CrashPredictor::units`]. Any subset is allowed: the rules of the profile turn it into a
    /// possible one, as they do for `Fates::Explicit`.
    pub fn hash(&mut self, kept: &[bool]) -> u64 {
        assert_eq!(kept.len(), self.units.len(), "one for each unit");
        self.predict(&mut Chooser::by_index(kept, self.profile.fresh))
    }

    /// The same for any fates.
    pub fn hash_of(&mut self, fates: &Fates) -> u64 {
        let latest = || self.pending.latest();
        let mut chooser = Chooser::new(fates, self.profile.fresh, latest);
        self.predict(&mut chooser)
    }

    /// The subset in the form that a plan uses.
    pub fn keep(&self, kept: &[bool]) -> Keep {
        assert_eq!(kept.len(), self.units.len(), "one for each unit");
        let chosen = self.units.iter().zip(kept).filter(|(_, kept)| **kept);
        chosen.map(|(unit, _)| *unit).collect()
    }

    fn predict(&mut self, chooser: &mut Chooser<'_>) -> u64 {
        let profile = &self.profile;
        self.pending
            .resolve_names(profile, chooser, &mut self.survivors);
        // The hash of everything except `self.files`. The call also computes `names.paths`.
        let mut disk_hash = self.names.resolve(&self.survivors.names);
        for (file_index, file) in self.files.iter().enumerate() {
            if let File::Pending { index, .. } = file {
                self.survivors.files[*index].has_name = self.names.paths(file_index).links > 0;
            }
        }
        self.pending
            .resolve_files(profile, chooser, &mut self.survivors);
        for (file_index, file) in self.files.iter().enumerate() {
            let paths = self.names.paths(file_index);
            if paths.links == 0 {
                continue;
            }
            let (len, content) = match file {
                File::Synced { len, content_hash } => (*len, *content_hash),
                File::Pending { index, hashes } => hashes.choose(&self.survivors.files[*index]),
            };
            disk_hash ^= file_share(paths.hash, len, content);
        }
        // `image_hash` combines the hashes of disk and cache, which are equal after a power cut.
        hash(&[disk_hash, disk_hash]) ^ self.attributes_hash
    }
}

impl FileHashes {
    /// The length and the hash of the content that the outcome leaves.
    fn choose(&self, survivors: &FileSurvivors) -> (u64, u64) {
        assert!(survivors.picks.len() == self.sectors.len());
        let of_length = &self.by_length[survivors.length.map_or(0, |index| index + 1)];
        let mut content = of_length.unchanged;
        for (index, pick) in survivors.picks.iter().enumerate() {
            // `None`: this sector is past the end of the file, and so are all later ones.
            let Some(pick) = *pick else { break };
            content ^= match &of_length.last_sector {
                Some((last, hashes)) if *last == index => hashes.get(pick),
                _ => self.sectors[index].get(pick),
            };
        }
        (of_length.len, content)
    }
}

impl CrashPredictor {
    pub(super) fn of(state: &State) -> Self {
        if state.read_only {
            // After an error has made the disk read-only, no pending effect can persist.
            let mut lost = state.fork();
            lost.power_cut(&Fates::Lose, /* with_report */ false);
            return CrashPredictor::of(&lost);
        }
        let mut pending = Pending::of(state);
        let units = pending.units(&state.profile);
        pending.assign_indexes(&units, &state.profile);
        let (names, inodes) = Slots::of(state, pending.files.iter().map(|file| file.inode));
        let files = inodes.into_iter().map(|inode| {
            let file = state.file(inode);
            match pending
                .files
                .binary_search_by_key(&inode, |file| file.inode)
            {
                Ok(index) => File::Pending {
                    index,
                    hashes: FileHashes::of(state, &pending.files[index], file),
                },
                Err(_) => File::Synced {
                    len: file.disk_len,
                    content_hash: file.disk_hash() ^ file.attributes_hash,
                },
            }
        });
        CrashPredictor {
            profile: state.profile,
            files: files.collect(),
            attributes_hash: state.attributes.non_files_hash,
            survivors: pending.undecided_outcome(),
            units,
            names,
            pending,
        }
    }
}

impl FileHashes {
    fn of(state: &State, pending: &FilePending, file: &Inode) -> Self {
        let chains = &pending.chains;
        let hashes = |chain: Chain, len: u64| sector_hashes(state, pending, file, chain, len);
        let chain_index = |sector| chains.binary_search_by_key(&sector, |chain| chain.sector);
        // The hash of the whole durable file, with the sectors that have a chain XORed out again.
        let unchanged = chains.iter().fold(file.disk.hash(), |all, chain| {
            all ^ sector_share(file.disk.get(chain.sector), chain.sector)
        });
        let pending_lens = pending.stages.iter().map(|stage| stage.len);
        let lens = std::iter::once(file.disk_len).chain(pending_lens);
        let by_length = lens.map(|len| {
            let (last, within) = ((len / SECTOR as u64) as u32, len % SECTOR as u64);
            let last_chain = chain_index(last).ok().filter(|_| within > 0);
            // The part of `unchanged` that comes from bytes past `len`. The XOR below removes it.
            let past_end = file.hash_past(len, |sector| chain_index(sector).is_err());
            LengthHashes {
                len,
                unchanged: unchanged ^ past_end ^ file.attributes_hash,
                last_sector: last_chain.map(|index| (index, hashes(chains[index], len))),
            }
        });
        let mut by_length = Vec::from_iter(by_length);
        if let Some(undo) = file.undo() {
            by_length[0] = LengthHashes {
                len: undo.len,
                unchanged: undo.hash ^ file.attributes_hash,
                last_sector: None,
            };
        }
        let whole_sectors = chains.iter().map(|chain| hashes(*chain, u64::MAX));
        FileHashes {
            by_length,
            sectors: whole_sectors.collect(),
        }
    }
}

/// The possible hashes of the sector with this `chain`, in a file of `len` bytes.
fn sector_hashes(
    state: &State,
    pending: &FilePending,
    file: &Inode,
    chain: Chain,
    len: u64,
) -> SectorHashes {
    let hash = |data: Option<&Arc<SectorData>>| sector_share_within(data, chain.sector, len);
    let hashes = pending
        .chain(chain)
        .iter()
        .enumerate()
        .map(|(index, effect)| {
            let version = &file.pending[pending.version_index(chain, index)];
            let garbage = match effect.as_garbage(state.profile.fresh) {
                Some(_) => hash(state.garbage(file, version).as_ref()),
                None => 0,
            };
            let data = hash(version.data.as_ref());
            VersionHashes { data, garbage }
        });
    SectorHashes {
        durable: hash(file.disk.get(chain.sector)),
        versions: hashes.collect(),
    }
}
