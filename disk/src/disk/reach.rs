//! Which files a power cut can leave: whether given ones are possible, and a hash of each possible
//! content. The litmus tests compare this with what real filesystems left.
//!
//! This file enumerates the outcomes for metadata: the names, each file's length, and the
//! *frontier*, which is the point up to which the filesystem's journal (its *log*) is durable.
//! `reach_file.rs` then works out the contents. *Pending* means not yet durable.

use std::collections::{BTreeMap, BTreeSet};

use super::SimFs;
use super::fates::Fates;
use super::hash::{entry_hash, file_share};
use super::image::block_of;
use super::keep::OpId;
use super::pending::{FilePending, Pending};
use super::profile::{MetadataLog, Profile, Tear};
use super::reach_file::{SizedFile, combined};
use super::rules::{BlockChange, Decided, Frontier};
use super::state::State;

impl SimFs {
    /// Whether a power cut at this moment may leave exactly these files, by their paths. Paths in
    /// `ignored` may exist or not. Directories do not count. Random bytes in new sectors are not
    /// considered.
    pub fn can_leave(&self, files: &BTreeMap<String, Vec<u8>>, ignored: &[&str]) -> bool {
        if let Some(only) = self.cut_if_read_only() {
            return only.can_leave(files, ignored);
        }
        let state = self.disk.state();
        let cut = PowerCut::of(&state, ignored);
        cut.metadata_outcomes()
            .any(|metadata| cut.can_leave(&metadata, files))
    }

    /// A hash of each distinct content that a power cut at this moment may leave, without the files
    /// in `ignored`. `None` if there are more than `limit`. Where a file may show bytes of
    /// deleted files, only those of the latest deletions are tried.
    pub fn outcomes(&self, ignored: &[&str], limit: usize) -> Option<BTreeSet<u64>> {
        if let Some(only) = self.cut_if_read_only() {
            return only.outcomes(ignored, limit);
        }
        let state = self.disk.state();
        let cut = PowerCut::of(&state, ignored);
        let mut hashes = BTreeSet::new();
        for metadata in cut.metadata_outcomes() {
            hashes.extend(cut.content_hashes(&metadata, limit)?);
            if hashes.len() > limit {
                return None;
            }
        }
        Some(hashes)
    }

    /// A read-only disk has only one outcome, because nothing that is pending can persist.
    fn cut_if_read_only(&self) -> Option<SimFs> {
        let loses_all = self.disk.state().read_only;
        let copy = loses_all.then(|| self.fork())?;
        copy.power_cut_unreported(&Fates::Lose);
        Some(copy)
    }
}

/// A power cut at one moment, of which all outcomes are considered.
struct PowerCut<'a> {
    state: &'a State,
    profile: Profile,
    pending: Pending,
    ignored: &'a [&'a str],
}

/// One outcome for the names and the log. What the files contain is still open.
struct Metadata {
    /// Which of the pending name operations persist.
    names: Vec<bool>,
    frontier: Frontier,
}

impl<'a> PowerCut<'a> {
    fn of(state: &'a State, ignored: &'a [&'a str]) -> Self {
        assert!(state.mounts.is_empty(), "only one journal is considered");
        assert!(!state.has_written_back, "batches are not considered");
        PowerCut {
            state,
            profile: state.profile,
            pending: Pending::of(state),
            ignored,
        }
    }

    fn metadata_outcomes(&self) -> Box<dyn Iterator<Item = Metadata> + '_> {
        match self.profile.log {
            MetadataLog::None | MetadataLog::File => {
                Box::new(self.name_subsets().map(|names| Metadata {
                    names,
                    frontier: Frontier::default(),
                }))
            }
            MetadataLog::Whole => Box::new(self.frontiers().into_iter().map(|frontier| {
                let names = self.pending.names.iter();
                Metadata {
                    names: names.map(|name| frontier.keeps(name.unit.op)).collect(),
                    frontier,
                }
            })),
        }
    }

    /// The subsets of the name operations that may persist.
    fn name_subsets(&self) -> impl Iterator<Item = Vec<bool>> + '_ {
        let mut needs = vec![Vec::new(); self.pending.names.len()];
        for (later, earlier) in &self.pending.builds_on {
            needs[*later as usize].push(*earlier as usize);
        }
        let mut next = Some(vec![false; needs.len()]);
        std::iter::from_fn(move || {
            let current = next.take()?;
            // Counts in binary, one digit for each operation, and skips the subsets that lack a
            // needed one. If the second of two operations needs the first: 00, 10, 11.
            let can_add = |op: &usize| !current[*op] && needs[*op].iter().all(|op| current[*op]);
            if let Some(op) = (0..current.len()).rfind(can_add) {
                let following = next.insert(current.clone());
                following[op] = true;
                following[op + 1..].fill(false);
            }
            Some(current)
        })
    }

    /// Every place at which the durable log may end, if all files share one. Its entries are the
    /// name operations, the freeing of blocks, the lengths that do not wait for their data
    /// (`is_logged`), and on ext4 with `data=journal` all writes.
    fn frontiers(&self) -> Vec<Frontier> {
        let log_has_data = self.profile.tear == Tear::Journal;
        let mut logged_ops: BTreeSet<OpId> =
            self.pending.names.iter().map(|name| name.unit.op).collect();
        let mut written_blocks: BTreeSet<(OpId, u32)> = BTreeSet::new();
        for file in &self.pending.files {
            for (length, stage) in file.lengths.iter().zip(&file.stages) {
                if stage.is_logged {
                    logged_ops.insert(length.unit.op);
                }
            }
            // A *chain* is the pending versions of one sector.
            for chain in &file.chains {
                for version in chain.range() {
                    let is_freed = file.facts[version].block == BlockChange::Freed;
                    if is_freed || log_has_data {
                        logged_ops.insert(file.op(version));
                    }
                    // The log may end inside a write, after any block, but not inside a freeing.
                    if !is_freed && log_has_data {
                        written_blocks.insert((file.op(version), block_of(chain.sector)));
                    }
                }
            }
        }
        // `None`: the log ends before the first of them.
        let mut ends = vec![None];
        ends.extend(logged_ops.into_iter().map(Some));
        let mut frontiers = Vec::new();
        for (index, last_kept) in ends.iter().enumerate() {
            let complete = Frontier {
                last_kept: *last_kept,
                first_lost: ends.get(index + 1).copied().flatten(),
                last_block: None,
            };
            frontiers.push(complete);
            let blocks = written_blocks
                .iter()
                .filter(|(op, _)| Some(*op) == *last_kept);
            frontiers.extend(blocks.map(|(_, block)| Frontier {
                last_block: Some(*block),
                ..complete
            }));
        }
        frontiers
    }

    /// The files that are left, each with its names, without ignored names.
    fn files(&self, metadata: &Metadata) -> BTreeMap<u64, Vec<String>> {
        let names = self.state.names.outcome(&metadata.names).tree.files();
        let mut files: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for (name, inode) in names {
            if !self.ignored.contains(&&*name) {
                files.entry(inode).or_default().push(name);
            }
        }
        files
    }

    fn can_leave(&self, metadata: &Metadata, wanted: &BTreeMap<String, Vec<u8>>) -> bool {
        let files = self.files(metadata);
        let is_ignored = |name: &&String| self.ignored.contains(&name.as_str());
        let wanted_count = wanted.keys().filter(|name| !is_ignored(name)).count();
        if files.values().map(Vec::len).sum::<usize>() != wanted_count {
            return false;
        }
        files.iter().all(|(inode, names)| {
            let Some(bytes) = wanted.get(&names[0]) else {
                return false;
            };
            // The names are hard links to one file, so they must have the same bytes.
            names.iter().all(|name| wanted.get(name) == Some(bytes))
                && self
                    .sized_files(metadata, *inode)
                    .iter()
                    .any(|file| file.can_contain(bytes))
        })
    }

    /// A hash for each combination of the files' contents.
    fn content_hashes(&self, metadata: &Metadata, limit: usize) -> Option<BTreeSet<u64>> {
        let mut hashes = BTreeSet::from([0]);
        for (inode, names) in self.files(metadata) {
            let paths = names.iter().fold(0, |all, name| all ^ entry_hash(name));
            let mut of_file = BTreeSet::new();
            for file in self.sized_files(metadata, inode) {
                let contents = file.content_hashes(limit)?.into_iter();
                of_file.extend(contents.map(|content| file_share(paths, file.len, content)));
            }
            hashes = combined(&hashes, &of_file, limit)?;
        }
        Some(hashes)
    }

    /// The file with each length that it may have.
    fn sized_files(&self, metadata: &Metadata, inode: u64) -> Vec<SizedFile<'_>> {
        let file = &*self.state.inodes[&inode];
        let with_length = |pending, len| SizedFile {
            file,
            pending,
            profile: &self.profile,
            freed: self.state.freed.of(file.volume),
            len,
        };
        let mut files = self.pending.files.iter();
        let Some(pending) = files.find(|file| file.inode == inode) else {
            return vec![with_length(None, file.disk_len)];
        };
        // A length is an index into `pending.lengths`, or `None` for the durable one. `None` is the
        // oldest, and compares lowest. The file can't have an older length than the durable log.
        let last_logged = pending.last_logged_length(&self.profile, metadata.frontier);
        let mut sized = Vec::new();
        for length in std::iter::once(None).chain((0..pending.lengths.len()).map(Some)) {
            if length < last_logged {
                continue;
            }
            // A newer length is impossible if it is an entry that the durable log lacks, or if its
            // operation is not before the first lost entry.
            if self.profile.log == MetadataLog::Whole
                && length > last_logged
                && let Some(index) = length
                && (pending.stages[index].is_logged
                    || metadata.frontier.loses(pending.length_op(index)))
            {
                continue;
            }
            let decided = Decided {
                frontier: match self.profile.log {
                    MetadataLog::File => pending.frontier_at(length),
                    MetadataLog::None | MetadataLog::Whole => metadata.frontier,
                },
                length_op: length.map(|index| pending.length_op(index)),
            };
            sized.push(with_length(Some((pending, decided)), pending.len(length)));
        }
        sized
    }
}

impl FilePending {
    /// The frontier if each file has its own log. `length` is the index of the pending length that
    /// persists (`None`: none does). The next logged length is lost, with everything after it.
    fn frontier_at(&self, length: Option<usize>) -> Frontier {
        let next = length.map_or(0, |index| index + 1);
        let lost = (next..self.lengths.len()).find(|index| self.stages[*index].is_logged);
        Frontier {
            last_kept: length.map(|index| self.length_op(index)),
            first_lost: lost.map(|index| self.length_op(index)),
            last_block: None,
        }
    }
}
