//! The first step of a power cut: lists the pending effects, for `resolve.rs` to choose from.
//!
//! A *pending effect* is a change that a process already sees, but that no sync has made durable.
//! The changes themselves are in `names.rs` and `inode.rs`. A [`Unit`] is the id of an effect. The
//! *log* is the filesystem's journal. *Garbage* is the old content that a newly allocated block
//! shows if the allocation persists and the data does not; that outcome has its own unit.

use super::image::{BLOCK, block_of, start_of};
use super::inode::{Frees, Inode, Length, Version};
use super::keep::{OpId, Part, Unit};
use super::names::NameOp;
use super::profile::{FreshBlock, Growth, MetadataLog, Profile, Tear};
use super::rules::BlockChange;
use super::state::State;
use super::volumes::Volume;

/// One pending effect: a name operation, a length of a file, or a version of a sector.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effect {
    /// Its id in plans, which give the running incarnation the number 0 (`Unit::for_plans`).
    pub unit: Unit,
    /// Whether it allocates a block for its sector.
    pub allocates: bool,
    /// Only set for a name operation. See [`FilePending::volume`] for the others.
    pub volume: Volume,
    /// The index of its unit in [`Pending::units`]. Like the next field, it is 0 until
    /// [`Pending::assign_indexes`] has been called.
    pub unit_index: u32,
    /// The same for its garbage unit; 0 if it has none.
    pub garbage_index: u32,
}

/// The pending versions of one sector: a range of [`FilePending::sectors`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Chain {
    pub sector: u32,
    pub from: u32,
    pub to: u32,
}

impl Chain {
    /// One chain for each sector. The versions must be sorted by sector.
    fn split<'a>(versions: impl Iterator<Item = &'a Version>) -> Vec<Chain> {
        let mut chains: Vec<Chain> = Vec::new();
        for (from, version) in (0..).zip(versions) {
            let (sector, to) = (version.sector, from + 1);
            match chains.last_mut() {
                Some(last) if last.sector == sector => last.to = to,
                _ => chains.push(Chain { sector, from, to }),
            }
        }
        chains
    }

    pub fn range(self) -> std::ops::Range<usize> {
        self.from as usize..self.to as usize
    }
}

/// The pending effects of one file.
#[derive(Debug)]
pub(super) struct FilePending {
    pub inode: u64,
    pub volume: Volume,
    pub durable_len: u64,
    /// Whether the first of `lengths` is a batch (`write_back.rs`).
    pub has_batch: bool,
    /// Whether that batch only overwrites blocks.
    pub has_batch_in_place: bool,
    /// The file's pending lengths, oldest first, including those from the middle of a write.
    pub lengths: Vec<Effect>,
    /// The details of each of `lengths`.
    pub stages: Vec<Stage>,
    /// The versions of all sectors, sorted by sector. Those of one sector are in order, the oldest
    /// first.
    pub sectors: Vec<Effect>,
    /// For each of `sectors`, its index in [`Inode::pending`].
    pub version_indexes: Vec<u32>,
    /// One for each sector that has pending versions, in order.
    pub chains: Vec<Chain>,
    /// For each of `sectors`, what the rules of a profile with a log need to know. Empty without a
    /// log.
    pub facts: Vec<SectorFacts>,
    /// The writes that made the file longer, in order.
    pub growing_writes: Vec<OpId>,
}

/// A length that a power cut may leave: the one after an operation, or one from its middle.
#[derive(Debug)]
pub(super) struct Stage {
    part: Part,
    pub len: u64,
    /// Whether the operation itself puts it into the log, so that it persists whenever the log is
    /// durable up to that operation. Other lengths enter the log only when their data is written.
    pub is_logged: bool,
    /// See [`Length::logged_by`]. Only the complete length has it.
    pub logged_by: Option<OpId>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SectorFacts {
    pub block: BlockChange,
    /// Whether some of it lies past the previous end of the file.
    pub past_old_end: bool,
}

/// The pending effects of all names and files.
#[derive(Debug)]
pub(super) struct Pending {
    /// The name operations, in order.
    pub names: Vec<Effect>,
    /// Pairs `(later, earlier)` of indexes into `names`, in order: `later` can persist only if
    /// `earlier` does.
    pub builds_on: Vec<(u32, u32)>,
    /// The files that have pending effects, by inode.
    pub files: Vec<FilePending>,
    pub volume_count: Volume,
}

impl Pending {
    pub fn of(state: &State) -> Self {
        let name_effect = |op: &NameOp| Effect {
            volume: op.change.volume,
            ..Effect::new(op.unit().for_plans(state.boot))
        };
        let file_effects = |(inode, file)| FilePending::of(inode, file, state);
        let name_ops = state.names.pending.iter();
        Pending {
            names: name_ops.map(|op| name_effect(op)).collect(),
            builds_on: state.names.builds_on(state.profile.names),
            files: state.pending_files().map(file_effects).collect(),
            volume_count: state.volume_count(),
        }
    }

    /// Every name operation, each file's latest length, and each sector's latest version.
    pub fn latest(&self) -> Vec<Unit> {
        let mut units: Vec<Unit> = self.names.iter().map(|name| name.unit).collect();
        for file in &self.files {
            units.extend(file.lengths.last().map(|length| length.unit));
            let latest = |chain: &Chain| file.sectors[chain.to as usize - 1].unit;
            units.extend(file.chains.iter().map(latest));
        }
        units
    }

    /// Every unit that can be kept, in order, with superseded versions and garbage.
    pub fn units(&self, profile: &Profile) -> Vec<Unit> {
        let mut units: Vec<Unit> = self.names.iter().map(|name| name.unit).collect();
        for file in &self.files {
            units.extend(file.lengths.iter().map(|length| length.unit));
            for version in &file.sectors {
                units.push(version.unit);
                units.extend(version.as_garbage(profile.fresh));
            }
        }
        units.sort_unstable();
        units
    }

    /// Gives each effect its indexes in `units`.
    pub fn assign_indexes(&mut self, units: &[Unit], profile: &Profile) {
        let index_of = |unit: &Unit| match units.binary_search(unit) {
            Ok(index) => index as u32,
            Err(_) => panic!("{unit:?} is pending and not among the units"),
        };
        let files = self.files.iter_mut();
        let of_files = files.flat_map(|file| file.lengths.iter_mut().chain(&mut file.sectors));
        for effect in self.names.iter_mut().chain(of_files) {
            effect.unit_index = index_of(&effect.unit);
            let garbage = effect.as_garbage(profile.fresh);
            effect.garbage_index = garbage.map_or(0, |unit| index_of(&unit));
        }
    }
}

impl FilePending {
    pub fn of(inode: u64, file: &Inode, state: &State) -> Self {
        let log = state.profile.log;
        let frees = file.frees();
        let mut growing_writes = Vec::new();
        let (mut lengths, mut stages) = (Vec::new(), Vec::new());
        for length in file.lengths.iter() {
            let op = length.unit().for_plans(state.boot).op;
            if length.grew_from < length.len {
                growing_writes.push(op);
            }
            for mut stage in length.stages(file, &frees, &state.profile) {
                let part = Part::Name;
                let for_plans = |op| Unit { op, part }.for_plans(state.boot).op;
                stage.logged_by = stage.logged_by.map(for_plans);
                let part = stage.part;
                lengths.push(Effect::new(Unit { op, part }));
                stages.push(stage);
            }
        }
        let pending: Vec<&Version> = file.pending.iter().collect();
        let mut version_indexes: Vec<u32> = (0..pending.len() as u32).collect();
        // The sort is stable: versions of one sector stay in the order of the operations.
        version_indexes.sort_by_key(|index| pending[*index as usize].sector);
        let versions = || version_indexes.iter().map(|index| pending[*index as usize]);
        let facts: Vec<SectorFacts> = match log {
            MetadataLog::None => Vec::new(),
            _ => versions()
                .map(|version| version.facts(file, &frees, log))
                .collect(),
        };
        let mut sectors = Vec::with_capacity(pending.len());
        for (index, version) in versions().enumerate() {
            let mut effect = Effect::new(version.unit().for_plans(state.boot));
            // `fresh`: the sector was a hole. `without_write`: bytes were removed or moved, as by a
            // truncation. `reserved`: the block was preallocated, so it can't show garbage.
            effect.allocates = match log {
                MetadataLog::None => version.fresh,
                _ if version.without_write || version.reserved => false,
                _ => facts[index].block == BlockChange::Added,
            };
            sectors.push(effect);
        }
        FilePending {
            inode,
            volume: file.volume,
            durable_len: file.durable().1,
            has_batch: file.batch().is_some(),
            has_batch_in_place: file.batch().is_some_and(|batch| !batch.changes),
            lengths,
            stages,
            sectors,
            chains: Chain::split(versions()),
            version_indexes,
            facts,
            growing_writes,
        }
    }

    /// The versions of one sector, oldest first.
    pub fn chain(&self, chain: Chain) -> &[Effect] {
        &self.sectors[chain.range()]
    }

    /// The operation that made a version, by its index in `sectors`.
    pub fn op(&self, index: usize) -> OpId {
        self.sectors[index].unit.op
    }

    /// The operation that made a length, by its index in `lengths`.
    pub fn length_op(&self, index: usize) -> OpId {
        self.lengths[index].unit.op
    }

    /// Where [`Inode::pending`] has the version with this index in the chain.
    pub fn version_index(&self, chain: Chain, index: usize) -> usize {
        self.version_indexes[chain.from as usize + index] as usize
    }

    /// The file's size if `lengths[length]` persists; its durable size for `None`.
    pub fn len(&self, length: Option<usize>) -> u64 {
        length.map_or(self.durable_len, |index| self.stages[index].len)
    }
}

impl Effect {
    fn new(unit: Unit) -> Self {
        Effect {
            unit,
            allocates: false,
            volume: 0,
            unit_index: 0,
            garbage_index: 0,
        }
    }

    /// The unit that keeps the block of this version without its data.
    pub fn as_garbage(&self, fresh: FreshBlock) -> Option<Unit> {
        let Unit { op, part } = self.unit;
        match part {
            Part::Sector(index) if self.allocates && fresh.shows_foreign_bytes() => {
                let part = Part::Garbage(index);
                Some(Unit { op, part })
            }
            _ => None,
        }
    }
}

impl NameOp {
    pub fn unit(&self) -> Unit {
        Unit {
            op: self.op,
            part: Part::Name,
        }
    }
}

impl Version {
    pub fn unit(&self) -> Unit {
        Unit {
            op: self.op,
            part: Part::Sector(self.index),
        }
    }

    fn facts(&self, file: &Inode, frees: &Frees, log: MetadataLog) -> SectorFacts {
        let block = block_of(self.sector);
        let index = file.lengths.partition_point(|length| length.op < self.op);
        // The length that the same operation made, if it made one.
        let made_length = index < file.lengths.len() && file.lengths[index].op == self.op;
        let length = made_length.then(|| &file.lengths[index]);
        let is_freed = length.is_some_and(|length| length.freed.contains(&block));
        let change = match (self.without_write, log) {
            // btrfs writes the block that the file ends in to a new place.
            (true, MetadataLog::File) => BlockChange::Freed,
            (true, _) if is_freed => BlockChange::Freed,
            // Mapped: the block has durable data, and no earlier pending operation freed it.
            _ if !file.was_mapped(block, self.op, frees) => BlockChange::Added,
            _ => BlockChange::InPlace,
        };
        let end = start_of(self.sector) + u64::from(self.from) + u64::from(self.len);
        SectorFacts {
            block: change,
            past_old_end: !self.without_write
                && length.is_some_and(|length| end > length.grew_from),
        }
    }
}

impl Length {
    pub fn unit(&self) -> Unit {
        Unit {
            op: self.op,
            part: Part::Size,
        }
    }

    /// The lengths that a power cut may leave of this change, the shortest first. On ext4, an
    /// append from 5000 to 10000 gives 8192 (the old block's end, logged) and 10000 (not logged).
    /// `frees`: the file's pending operations that freed blocks.
    pub fn stages(&self, file: &Inode, frees: &Frees, profile: &Profile) -> Vec<Stage> {
        let mut stages = Vec::new();
        let mut add = |part, len, is_logged| {
            stages.push(Stage {
                part,
                len,
                is_logged,
                logged_by: self.logged_by.filter(|_| part == Part::Size),
            });
        };
        // True for `set_len`, for example. A write extends the file from `grew_from` to `len`.
        let was_set_at_once = self.grew_from == self.len;
        match profile.growth {
            _ if self.undo.is_some() => add(Part::Size, self.len, /* is_logged */ false),
            // The operation freed blocks and kept the length. Without a log, its sectors are its
            // only effects.
            Growth::Free if !self.changes => (),
            Growth::Free | Growth::Journal => {
                let is_logged = profile.growth == Growth::Journal;
                // The file may end at each block boundary that the write crossed.
                for (index, len) in (0..).zip(self.partial()) {
                    add(Part::PartialSize(index), len, is_logged);
                }
                add(Part::Size, self.len, is_logged);
            }
            _ if was_set_at_once => add(Part::Size, self.len, /* is_logged */ true),
            Growth::InBlock | Growth::WithData => {
                // The block that the file ended in is written separately from the new ones. ext4
                // (`InBlock`) logs growth within that block at once, before the data is written.
                // xfs and btrfs (`WithData`) log a length only after its data.
                let old_block = (self.grew_from / BLOCK) as u32;
                let block_end = (u64::from(old_block) + 1) * BLOCK;
                let starts_in_block = !self.grew_from.is_multiple_of(BLOCK)
                    && file.was_mapped(old_block, self.op, frees);
                let is_logged = profile.growth == Growth::InBlock && starts_in_block;
                let may_tear = profile.tear == Tear::Block; // on btrfs, a write persists whole
                if starts_in_block && may_tear && block_end < self.len {
                    add(Part::PartialSize(0), block_end, is_logged);
                }
                add(Part::Size, self.len, is_logged && self.len <= block_end);
            }
        }
        stages
    }
}
