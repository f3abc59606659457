//! Carries out a power cut on the simulated disk.
//!
//! A *pending effect* (identified by a `Unit`) is a change that is not durable yet: a name
//! operation, a file length, or a version of a sector. Its *fate* is to be kept or lost.
//! `power_cut` lists the effects (`pending.rs`), decides their fates (`resolve.rs`), and then
//! rebuilds the directories and files from those that are kept.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fates::{Chooser, Fates, Pick};
use super::hash::Paths;
use super::image::{Sector, SectorData};
use super::inode::{Inode, Length, Version};
use super::keep::{OpId, Part, Unit};
use super::operate::Draw;
use super::pending::{Chain, FilePending, Pending};
use super::profile::{FreshBlock, MetadataLog};
use super::report::{CrashReport, ReportWriter, SectorFate, ZEROED};
use super::resolve::{FileSurvivors, Survivors};
use super::state::State;
use super::tree::{Name, Node, Tree};
use crate::rng::hash;

/// The note in a report on the effects of a file that has no name left.
const NAMELESS: &str = "nameless";

impl State {
    /// Cuts the power. The report is empty unless `with_report` is true.
    pub fn power_cut(&mut self, fates: &Fates, with_report: bool) -> CrashReport {
        // After an error has made the filesystem read-only, nothing pending reaches the disk.
        let fates = if self.read_only { &Fates::Lose } else { fates };
        let pending = Pending::of(self);
        let mut chooser = Chooser::new(fates, self.profile.fresh, || pending.latest());
        let mut survivors = pending.undecided_outcome();
        pending.resolve_names(&self.profile, &mut chooser, &mut survivors);
        let names = self.names.outcome(&survivors.names);
        // The disk's hash is the XOR of the hashes of its parts. `apply` updates those of files.
        self.durable_hash ^= names.delta.non_files;
        let new_paths = names.delta.paths(|inode| self.file(inode).paths);
        for (file, survivors) in pending.files.iter().zip(&mut survivors.files) {
            survivors.has_name = self.paths_left(file.inode, &new_paths).links > 0;
        }
        pending.resolve_files(&self.profile, &mut chooser, &mut survivors);
        self.apply(&pending, &survivors, names.tree, &new_paths, with_report)
    }

    /// The paths that the file has after the power cut. `new_paths`: the files whose paths differ
    /// from the durable ones.
    fn paths_left(&self, inode: u64, new_paths: &[(u64, Paths)]) -> Paths {
        match new_paths.binary_search_by_key(&inode, |(inode, _)| *inode) {
            Ok(index) => new_paths[index].1,
            Err(_) => self.file(inode).paths,
        }
    }

    /// Makes durable the effects that `survivors` keeps, drops the others, and turns the power on
    /// again. `tree`: the directories after the cut.
    fn apply(
        &mut self,
        pending: &Pending,
        survivors: &Survivors,
        mut tree: Tree,
        new_paths: &[(u64, Paths)],
        with_report: bool,
    ) -> CrashReport {
        let mut report = ReportWriter::new(self.boot, with_report);
        let cached = self.names.cache.clone();
        for (op, kept) in self.names.pending.iter().zip(&survivors.names) {
            report.add_name_op(&cached, op, *kept);
            if *kept {
                report.add_kept_unit(op.unit());
            }
        }
        let inodes = self.affected_files(&mut tree, new_paths);

        // A newly allocated block may show the data of a freed one (see `garbage`). Blocks freed by
        // this cut are collected in a copy, so that one file's content can't depend on another's.
        let mut freed = self.freed.clone();
        // `pending.files` is a subset of `inodes`, in the same order.
        let mut outcomes = pending.files.iter().zip(&survivors.files).peekable();
        let mut earlier_names = None;
        for id in inodes {
            let of_file = outcomes.next_if(|(file, _)| file.inode == id);
            let paths = self.paths_left(id, new_paths);
            let name = if with_report {
                cached.path(&self.file(id).name)
            } else {
                String::new()
            };
            if paths.links == 0 {
                report_deleted(self.file(id), &name, &mut report);
                let file = self.file(id);
                freed.of_mut(file.volume).push_all(&file.cache);
                self.forget(id);
                continue;
            }
            let mut inode = self.inodes[&id].clone();
            let file = Arc::make_mut(&mut inode);
            if let Some((pending, survivors)) = of_file {
                let cut = FileCut {
                    state: self,
                    name: &name,
                    pending,
                    survivors,
                };
                cut.apply(file, &mut report);
            }
            let (len, freed) = (file.disk_len, freed.of_mut(file.volume));
            file.disk
                .truncate(len, |sector, data| freed.push(sector, data));
            file.restart(paths, self.name_left(&tree, id, &mut earlier_names));
            self.store_after_cut(id, inode);
        }
        self.names.replace_with(tree);
        self.freed = freed;
        let report = report.finish(&self.op_times);
        self.power_on();
        report
    }

    /// The files that the cut may change, sorted. Also drops the lost directories from `tree`.
    fn affected_files(&self, tree: &mut Tree, new_paths: &[(u64, Paths)]) -> Vec<u64> {
        let mut inodes: Vec<u64> = new_paths.iter().map(|(inode, _)| *inode).collect();
        for (_, node) in self.names.pending_bindings() {
            inodes.extend(node.file());
            // If a directory is lost, all that is in it is lost.
            if let Some(dir) = node.dir().filter(|dir| tree.dir_path(*dir).is_none()) {
                tree.drop_dir(dir, &mut |file| inodes.push(file));
            }
        }
        inodes.extend(&self.touched);
        inodes.extend(&self.nameless);
        inodes.sort_unstable();
        inodes.dedup();
        inodes
    }

    /// A name that the file has on the disk now: its latest one, if that persisted.
    /// `earlier` keeps what one pass over the pending operations has found, for the next file.
    fn name_left(
        &self,
        tree: &Tree,
        inode: u64,
        earlier: &mut Option<BTreeMap<u64, Name>>,
    ) -> Name {
        let file_at = |name: &Name| tree.get(name.dir, &name.entry).and_then(Node::file);
        let latest = &self.file(inode).name;
        if file_at(latest) == Some(inode) {
            return latest.clone();
        }
        let earlier = earlier.get_or_insert_with(|| {
            let mut names = BTreeMap::new();
            for (name, _) in self.names.pending_bindings() {
                if let Some(file) = file_at(name) {
                    names.entry(file).or_insert_with(|| name.clone());
                }
            }
            names
        });
        let earlier = earlier.get(&inode).cloned();
        // Otherwise the name is a hard link that no pending operation mentions.
        let name = earlier.or_else(|| tree.name_of(inode));
        name.expect("a file with a path has a name")
    }

    /// What a newly allocated sector shows if this write to it is lost.
    pub fn garbage(&self, file: &Inode, version: &Version) -> Sector {
        let freed = self.freed.of(file.volume);
        let OpId { boot, n } = version.op;
        let draw = hash(&[
            self.seed,
            Draw::Garbage as u64,
            u64::from(boot),
            u64::from(n),
            u64::from(version.index),
        ]);
        Some(if self.profile.fresh == FreshBlock::Garbage {
            freed.garbage(version.sector, draw)
        } else {
            let stale = freed.stale(version.sector, draw);
            stale.unwrap_or_else(SectorData::zeros)
        })
    }
}

/// Applies a power cut to one file that keeps a name.
struct FileCut<'a> {
    state: &'a State,
    /// The latest name of the file.
    name: &'a str,
    pending: &'a FilePending,
    survivors: &'a FileSurvivors,
}

impl FileCut<'_> {
    fn apply(&self, file: &mut Inode, report: &mut ReportWriter) {
        self.report_lengths(file, report);
        let undo = file.undo().filter(|_| self.survivors.length.is_none());
        let undone = undo.map(|undo| undo.disk.clone());
        file.disk_len = self.pending.len(self.survivors.length);
        self.apply_frees(file);
        let versions = file.pending.take();
        let mut fates = Vec::with_capacity(versions.len());
        for (chain, pick) in self.pending.chains.iter().zip(&self.survivors.picks) {
            let note = self.apply_pick(file, *chain, *pick, &versions, report);
            for index in 0..chain.range().len() {
                let version = &versions[self.pending.version_index(*chain, index)];
                let kept = matches!(pick, Some(Pick::Version(latest)) if index <= *latest);
                let note = if kept { "" } else { note };
                fates.push(SectorFate {
                    version,
                    kept,
                    note,
                });
            }
        }
        if let Some(disk) = undone {
            file.disk = disk;
        }
        if fates.iter().any(|fate| fate.kept) && fates.iter().any(|fate| !fate.kept) {
            report.add_torn_file(self.name);
        }
        report.add_sectors(self.name, fates);
    }

    /// Decides which blocks stay *reserved* (by `fallocate`). A truncation, say, drops blocks from
    /// `reserved` at once, and lists them in its pending `Length`. They leave `reserved_on_disk`
    /// only if that length persists. If it is lost, the file gets them back.
    fn apply_frees(&self, file: &mut Inode) {
        let persists = |length: &Length| match self.chosen_length() {
            Some((chosen, _)) => self.unit_of(length).op <= chosen.op,
            None => false,
        };
        let mut durable = file.lengths.take();
        let lost = durable.split_off(durable.partition_point(persists));
        file.free_reserved(&durable);
        // Without a journal, blocks may be free although the truncation that freed them was lost.
        let has_log = self.state.profile.log != MetadataLog::None;
        if has_log && lost.iter().any(|length| !length.freed.is_empty()) {
            file.reserved.clone_from(&file.reserved_on_disk);
        }
    }

    /// Gives a sector its content. `chain`: its pending versions, of which `pick` chooses one.
    /// `pick` is `None` past the end of the file. Returns the report's note for the lost versions.
    fn apply_pick(
        &self,
        file: &mut Inode,
        chain: Chain,
        pick: Option<Pick>,
        versions: &[Version],
        report: &mut ReportWriter,
    ) -> &'static str {
        let version = |index| &versions[self.pending.version_index(chain, index)];
        let content = match pick {
            Some(Pick::Version(index)) => {
                report.add_kept_unit(version(index).unit());
                version(index).data.clone()
            }
            Some(Pick::Garbage(index)) => {
                let lost = version(index);
                let part = Part::Garbage(lost.index);
                report.add_kept_unit(Unit { op: lost.op, part });
                self.state.garbage(file, lost)
            }
            Some(Pick::Durable) | None => file.disk.get(chain.sector).cloned(),
        };
        let note = match pick {
            None => "past the end",
            Some(Pick::Garbage(_)) => "garbage",
            _ if content.as_ref().is_none_or(|data| data.is_zero()) => ZEROED,
            _ => "",
        };
        file.disk.set(chain.sector, content);
        note
    }

    /// The pending length that the file gets, and its number of bytes.
    fn chosen_length(&self) -> Option<(Unit, u64)> {
        let (pending, index) = (self.pending, self.survivors.length?);
        Some((pending.lengths[index].unit, pending.stages[index].len))
    }

    /// The unit of a length, numbered like that of `chosen_length`. Earlier units compare as less.
    fn unit_of(&self, length: &Length) -> Unit {
        length.unit().for_plans(self.state.boot)
    }

    fn report_lengths(&self, file: &Inode, report: &mut ReportWriter) {
        let chosen = self.chosen_length();
        let mut before = file.durable().1;
        for length in file.lengths.iter() {
            let complete = self.unit_of(length);
            let (kept, note) = match chosen {
                // The file got a length from the middle of this write.
                Some((unit, len)) if unit.op == complete.op && unit.part != Part::Size => {
                    (false, format!("at {len}"))
                }
                Some((unit, _)) => (unit >= complete, String::new()),
                None => (false, String::new()),
            };
            report.add_length(length.op, self.name, before, length.len, kept, &note);
            before = length.len;
        }
        if let Some((unit, _)) = chosen {
            report.add_kept_unit(unit);
        }
    }
}

/// Reports all pending effects of a file as lost, because it has no name left.
fn report_deleted(file: &Inode, name: &str, report: &mut ReportWriter) {
    let mut before = file.durable().1;
    for length in file.lengths.iter() {
        report.add_length(length.op, name, before, length.len, false, NAMELESS);
        before = length.len;
    }
    let fates = file.pending.iter().map(|version| SectorFate {
        version,
        kept: false,
        note: NAMELESS,
    });
    report.add_sectors(name, fates.collect());
}
