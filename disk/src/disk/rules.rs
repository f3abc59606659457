//! Limits what a power cut can leave of a file's sectors on filesystems like ext4, xfs and btrfs.
//! In this file, the *log* is the filesystem's journal.
//!
//! The log has the changes of names, lengths and blocks, and becomes durable in order. Data is
//! mostly written separately, but some must be durable before the log refers to it. `resolve.rs`
//! passes any choice of sector versions to `adjust_levels`, which makes it a possible one.
//!
//! The pending versions of one sector are a *chain*, and a version is known by its index among
//! those of all sectors. A *level* says what a sector has after the power cut: 0 is its durable
//! content, n is the n-th version of its chain. *As of* an operation means right after it.

use super::image::{SECTORS, block_of};
use super::inode::{Frees, Inode};
use super::keep::OpId;
use super::pending::{Chain, FilePending};
use super::profile::{FreshBlock, Growth, Profile, Tear};

/// The most blocks that are marked as written together: those of one request to the disk.
const RUN_BLOCKS_MAX: u32 = 256;

/// What a pending version of a sector does to its block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockChange {
    /// Overwrites the block in place.
    InPlace,
    /// Writes to a new block: one that has no durable data yet.
    Added,
    /// Frees the block, or exchanges it for another. This is an entry of the log.
    Freed,
}

/// How far the log is durable. An operation between `last_kept` and `first_lost` is neither kept
/// nor lost. If it frees a block, that does not persist. If it is a write, it may persist: the log
/// gets its new blocks and its length only later, when the data is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Frontier {
    /// The last operation that is in the durable log.
    pub last_kept: Option<OpId>,
    /// The first operation that is known to be lost.
    pub first_lost: Option<OpId>,
    /// Only if the log also has the data: the last block of the write `last_kept` that is in the
    /// log. `None`: the write is complete.
    pub last_block: Option<u32>,
}

impl Frontier {
    pub fn keeps(self, op: OpId) -> bool {
        self.last_kept.is_some_and(|last| op <= last)
    }

    /// If the log also has the data: whether it has this sector of the operation.
    fn keeps_sector(self, op: OpId, sector: u32) -> bool {
        let is_cut_off = self.last_kept == Some(op)
            && self.last_block.is_some_and(|last| block_of(sector) > last);
        self.keeps(op) && !is_cut_off
    }

    pub fn loses(self, op: OpId) -> bool {
        self.first_lost.is_some_and(|first| op >= first)
    }

    /// Makes the log durable at least up to `op`. Only for use before `last_block` is set.
    pub fn extend_to(&mut self, op: OpId) {
        self.last_kept = self.last_kept.max(Some(op));
    }
}

/// What is already decided about a file when its sectors are chosen.
#[derive(Debug, Clone, Copy)]
pub(super) struct Decided {
    pub frontier: Frontier,
    /// The operation that made the length that the file gets. `None`: the durable length.
    pub length_op: Option<OpId>,
}

impl Inode {
    /// Whether the operation could overwrite the block in place: it is a part of the file on the
    /// disk, and no earlier operation had freed it.
    pub fn was_mapped(&self, block: u32, op: OpId, frees: &Frees) -> bool {
        let mut durable = self.disk.range(block * SECTORS..(block + 1) * SECTORS);
        let mut earlier = frees.iter().take_while(|(by, _)| *by < op);
        durable.next().is_some() && !earlier.any(|(_, freed)| freed.contains(&block))
    }
}

impl FilePending {
    /// Turns the levels, one for each of `chains` (sorted by sector), into possible ones: raises
    /// those that are too low, and lowers those that the log does not permit.
    pub fn adjust_levels(&self, profile: &Profile, decided: Decided, levels: &mut [usize]) {
        let frontier = decided.frontier;
        if profile.tear == Tear::Journal {
            // The log has all the data, too. So the log alone decides, whatever was chosen.
            for (chain, level) in self.chains.iter().zip(levels) {
                let is_kept =
                    |version: &usize| frontier.keeps_sector(self.op(*version), chain.sector);
                *level = chain.range().take_while(is_kept).count();
            }
            return;
        }
        for (chain, level) in self.chains.iter().zip(&mut *levels) {
            let (lowest, highest) = self.bounds(profile, decided, *chain);
            *level = (*level).clamp(lowest, highest);
        }
        match profile.tear {
            // ext4 and xfs overwrite blocks in place.
            Tear::Block => {
                self.mark_runs_written(frontier, levels);
                self.fill_blocks_from_start(levels);
            }
            // btrfs writes to a new place, and makes a whole write visible at once.
            Tear::Write => self.complete_writes(levels),
            Tear::Sector | Tear::Journal => (),
        }
    }

    /// The lowest and the highest level that the log and the length permit.
    fn bounds(&self, profile: &Profile, decided: Decided, chain: Chain) -> (usize, usize) {
        let frontier = decided.frontier;
        let (mut lowest, mut highest) = (0, chain.range().len());
        for (level, version) in (1..).zip(chain.range()) {
            let op = self.op(version);
            let facts = self.facts[version];
            let is_impossible = match facts.block {
                BlockChange::InPlace => false,
                BlockChange::Added => frontier.loses(op),
                BlockChange::Freed => !frontier.keeps(op),
            };
            if is_impossible {
                highest = highest.min(level - 1);
            }
            // xfs and btrfs log a longer length only when the write that caused it has completed.
            // So with the length, its bytes past the old end and its new blocks are durable, too.
            // `WithData` and `Hidden` both select these two filesystems.
            let length_includes_op = decided.length_op.is_some_and(|length_op| length_op >= op);
            let came_with_length = facts.past_old_end && profile.growth == Growth::WithData;
            let came_with_blocks = facts.block == BlockChange::Added
                && profile.fresh == FreshBlock::Hidden
                && self.growing_writes.binary_search(&op).is_ok();
            let is_required = match facts.block {
                BlockChange::Freed => frontier.keeps(op),
                _ => length_includes_op && (came_with_length || came_with_blocks),
            };
            if is_required {
                lowest = level;
            }
        }
        // If the bounds conflict, the upper one wins: a change that the log lost can't persist.
        (lowest.min(highest), highest)
    }

    /// New blocks start as *unwritten* extents, which read as zeros. Each run of adjacent changed
    /// blocks is marked as written at once. Finds these runs, and adjusts each.
    fn mark_runs_written(&self, frontier: Frontier, levels: &mut [usize]) {
        let mut from = 0;
        while from < self.chains.len() {
            let first_block = block_of(self.chains[from].sector);
            let continues_run = |index: usize| {
                let block = block_of(self.chains[index].sector);
                let previous = block_of(self.chains[index - 1].sector);
                block <= previous + 1 && block < first_block + RUN_BLOCKS_MAX
            };
            let mut to = from + 1;
            while to < self.chains.len() && continues_run(to) {
                to += 1;
            }
            self.mark_run_written(from..to, frontier, levels);
            from = to;
        }
    }

    /// A new block that shows data proves that the run was marked after the block's first write.
    /// `as_of` is the latest such write. Every new block has at least what was written until then.
    /// For example, write 1 adds block 0, and write 2 adds block 1. If block 1 shows data, so must
    /// block 0. If only block 0 was chosen, block 1 stays without data.
    fn mark_run_written(
        &self,
        run: std::ops::Range<usize>,
        frontier: Frontier,
        levels: &mut [usize],
    ) {
        let mut as_of = None;
        let (mut block, mut first_write) = (None, None);
        for index in run.clone() {
            let chain = self.chains[index];
            if block != Some(block_of(chain.sector)) {
                block = Some(block_of(chain.sector));
                first_write = self.first_write(block_of(chain.sector), frontier);
            }
            let mut kept = chain.range().take(levels[index]);
            // What was written before the block was freed does not count.
            let is_new =
                |version: usize| self.adds_block(version) && Some(self.op(version)) >= first_write;
            if first_write.is_some() && kept.any(is_new) {
                as_of = as_of.max(first_write);
            }
        }
        let Some(as_of) = as_of else { return };
        for index in run {
            for (level, version) in (1..).zip(self.chains[index].range()) {
                if self.adds_block(version) && self.op(version) <= as_of {
                    levels[index] = levels[index].max(level);
                }
            }
        }
    }

    /// The first write to this new block, after the block that it replaces was freed.
    fn first_write(&self, block: u32, frontier: Frontier) -> Option<OpId> {
        let is_before = |chain: &Chain| block_of(chain.sector) < block;
        let from_block = self.chains[self.chains.partition_point(is_before)..].iter();
        let chains = from_block.take_while(|chain| block_of(chain.sector) == block);
        let first = |chain: &Chain| {
            let freed = chain
                .range()
                .rfind(|version| self.frees_block(*version) && frontier.keeps(self.op(*version)));
            let from = freed.map_or(chain.range().start, |version| version + 1);
            let mut later = from..chain.range().end;
            let added = later.find(|version| self.adds_block(*version));
            added.map(|version| self.op(version))
        };
        chains.filter_map(first).min()
    }

    /// A block is written from its start: the sectors before one that was written are at least as
    /// new.
    fn fill_blocks_from_start(&self, levels: &mut [usize]) {
        let mut block = None;
        let mut as_of = None; // the newest operation that a later sector of this block shows
        for (chain, level) in self.chains.iter().zip(levels).rev() {
            if block != Some(block_of(chain.sector)) {
                block = Some(block_of(chain.sector));
                as_of = None;
            }
            *level = (*level).max(self.level_as_of(*chain, as_of));
            as_of = as_of.max(self.level_op(*chain, *level));
        }
    }

    /// The operation that made the version at this level.
    fn level_op(&self, chain: Chain, level: usize) -> Option<OpId> {
        let index = level.checked_sub(1)?;
        Some(self.chain(chain)[index].unit.op)
    }

    fn adds_block(&self, version: usize) -> bool {
        self.facts[version].block == BlockChange::Added
    }

    fn frees_block(&self, version: usize) -> bool {
        self.facts[version].block == BlockChange::Freed
    }

    /// The sector's level if it is written back right after `op`. Skips versions that free it.
    fn level_as_of(&self, chain: Chain, op: Option<OpId>) -> usize {
        let Some(op) = op else { return 0 };
        let is_written = |version: &usize| !self.frees_block(*version) && self.op(*version) <= op;
        let last = chain.range().rfind(is_written);
        last.map_or(0, |version| version - chain.range().start + 1)
    }

    /// If one sector of a write persists, all of them do.
    fn complete_writes(&self, levels: &mut [usize]) {
        let kept = self.chains.iter().zip(&*levels);
        let mut ops: Vec<OpId> = kept
            .filter_map(|(chain, level)| self.level_op(*chain, *level))
            .collect();
        ops.sort_unstable();
        for (chain, level) in self.chains.iter().zip(levels) {
            let persists = |version: &usize| ops.binary_search(&self.op(*version)).is_ok();
            if let Some(version) = chain.range().rfind(persists) {
                *level = (*level).max(version - chain.range().start + 1);
            }
        }
    }
}
