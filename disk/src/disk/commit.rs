//! Simulates the side effects of a sync: the changes that become durable besides the file's data.
//!
//! The *log* here is the filesystem's journal. If all files share one, as on ext4, committing it
//! also persists earlier names and lengths of other files. With `Tear::Journal` (`data=journal`),
//! it holds their data, too. A change is *pending* until it is durable.
//! It is *logged* if it has an entry in the log, which becomes durable when the log is written.

use afterimage_fs::SyncMode;

use super::OpKind;
use super::inode::Length;
use super::keep::OpId;
use super::names::NameOp;
use super::pending::{FilePending, Stage};
use super::profile::{MetadataLog, NameOrder, Tear};
use super::range_sync::PartialSync;
use super::rules::BlockChange;
use super::state::State;
use super::volumes::Volume;

/// How much of the log a sync writes. Always `Nothing` without [`MetadataLog::Whole`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Commit {
    /// None of it: the log has no entry for the file.
    Nothing,
    /// Everything up to an operation on the file.
    Until(OpId),
    /// All of it, because writing the data added entries.
    All,
}

impl State {
    /// How much of the log a sync of the file, or of a `part` of it, will write. Must be called
    /// before the sync.
    pub fn commit_of_sync(&self, inode: u64, mode: SyncMode, part: Option<&PartialSync>) -> Commit {
        let profile = self.profile;
        if profile.log != MetadataLog::Whole {
            return Commit::Nothing;
        }
        let file = self.file(inode);
        if profile.tear == Tear::Journal && file.has_pending() {
            return Commit::All;
        }
        let pending = FilePending::of(inode, file, self);
        // Writing the data adds log entries if it allocates blocks or sets a length not yet logged.
        // `stages` are the pending lengths, including those from the middle of a write.
        let frees = file.frees();
        let stages = |length: &Length| length.stages(file, &frees, &profile);
        let adds_length = match part {
            None => (pending.stages.iter().enumerate())
                .any(|(index, stage)| !stage.is_logged && pending.needs_log(index)),
            Some(part) => part.length.is_some_and(|(index, len)| {
                let stages = stages(&file.lengths[index]);
                pending.needs_log(index)
                    && !stages
                        .iter()
                        .any(|stage| stage.is_logged && stage.len >= len)
            }),
        };
        let is_synced = |sector| part.is_none_or(|part| part.sectors.contains(&sector));
        let chains = pending
            .chains
            .iter()
            .filter(|chain| is_synced(chain.sector));
        let mut versions = chains.flat_map(|chain| &pending.facts[chain.range()]);
        if adds_length || versions.any(|facts| facts.block == BlockChange::Added) {
            return Commit::All;
        }
        // Otherwise the log is written up to the last entry that the file needs.
        let is_logged = |length: &&Length| stages(length).iter().any(|stage| stage.is_logged);
        let mut last = file.lengths.iter().rfind(is_logged).map(|length| length.op);
        // The log also has the time of the file's last change. A data sync does not need it.
        let needs_times = mode == SyncMode::All;
        if needs_times {
            last = last.max(file.pending.iter().map(|version| version.op).max());
            last = last.max(file.batch().map(|batch| batch.op));
        }
        let needs_renames = needs_times || profile.data_sync_persists_rename;
        for name_op in &self.names.pending {
            let names_this_file = name_op.change.binds_file(inode);
            if names_this_file && (needs_renames || name_op.change.kind == OpKind::Create) {
                last = last.max(Some(name_op.op));
            }
        }
        last.map_or(Commit::Nothing, Commit::Until)
    }

    /// Applies the side effects of a sync, after the file itself was synced. `commit` comes from
    /// [`State::commit_of_sync`].
    pub fn commit(&mut self, commit: Commit, inode: u64) {
        // If a sync does not even persist the file's name (`posix-worst`), it has no side effects.
        if !self.profile.sync_persists_name {
            return;
        }
        let volume = self.file(inode).volume;
        match (self.profile.log, commit) {
            (MetadataLog::Whole, Commit::Nothing) => (),
            (MetadataLog::Whole, Commit::All) if self.profile.tear == Tear::Journal => {
                self.sync_volume(volume);
            }
            (MetadataLog::Whole, Commit::All) => self.write_log(volume, |_| true),
            (MetadataLog::Whole, Commit::Until(last)) => {
                let last = self.end_of_commit(volume, last);
                self.write_log(volume, |op| op <= last);
            }
            (MetadataLog::None | MetadataLog::File, _) if self.names.pending.is_empty() => (),
            (MetadataLog::None | MetadataLog::File, _) => {
                // No shared log: persist the file's names, and the creation of its directories.
                let above = self.names.cache.with_ancestors(self.file(inode).name.dir);
                self.persist_names(None, |NameOp { change, .. }| {
                    change.binds_file(inode) || change.creates(&above)
                });
            }
        }
        self.delete_unused();
    }

    /// Makes the chosen names durable, and what must persist with them. `dir`: the directory that
    /// is being synced, if any. Without a shared log, a file that was moved into it gets its new
    /// name durably, while the removal of its old name may stay pending.
    pub fn persist_names(&mut self, dir: Option<u64>, mut chosen: impl FnMut(&NameOp) -> bool) {
        if self.profile.log != MetadataLog::Whole {
            return self.persist_only_names(dir, chosen);
        }
        for volume in 0..self.volume_count() {
            let pending = self.names.pending.iter();
            let pending = pending.filter(|op| op.change.volume == volume && chosen(op));
            if let Some(last) = pending.map(|op| op.op).max() {
                self.write_log_until(volume, last);
            }
        }
    }

    /// Commits the shared log at least up to the operation `last`.
    pub fn write_log_until(&mut self, volume: Volume, last: OpId) {
        let last = self.end_of_commit(volume, last);
        match self.profile.tear {
            Tear::Journal => self.write_log_with_data(volume, last),
            _ => self.write_log(volume, |op| op <= last),
        }
    }

    /// Like `persist_names`, without the lengths and data that a commit of the log would persist.
    pub fn persist_only_names(&mut self, dir: Option<u64>, chosen: impl FnMut(&NameOp) -> bool) {
        self.persist_names_in_order(self.profile.names, dir, chosen);
    }

    /// `order` decides which earlier operations become durable with the chosen ones.
    pub fn persist_names_in_order(
        &mut self,
        order: NameOrder,
        dir: Option<u64>,
        chosen: impl FnMut(&NameOp) -> bool,
    ) {
        let durable = self.names.sync(order, dir, chosen);
        self.update_paths(durable.delta);
        for pending in &durable.ops {
            self.no_longer_pending(&pending.change);
        }
    }

    /// Commits a log that also holds data, up to the operation `last`.
    fn write_log_with_data(&mut self, volume: Volume, last: OpId) {
        self.persist_only_names(None, |pending| {
            pending.change.volume == volume && pending.op <= last
        });
        for inode in self.pending_inodes_on(volume) {
            self.touch(inode).sync_until(last);
            self.after_sync(inode);
        }
    }

    /// Makes the operations in the log durable for which `written` returns true.
    fn write_log(&mut self, volume: Volume, written: impl Fn(OpId) -> bool) {
        self.persist_only_names(None, |pending| {
            pending.change.volume == volume && written(pending.op)
        });
        for inode in self.pending_inodes_on(volume) {
            if let Some((index, len)) = self.logged_len(inode, &written) {
                self.touch(inode).persist_len(index, len);
                self.after_sync(inode);
            }
        }
    }

    /// The last length of the file that the written part of the log has: its index in
    /// [`Inode::lengths`](super::inode::Inode::lengths), and its number of bytes.
    fn logged_len(&self, inode: u64, written: impl Fn(OpId) -> bool) -> Option<(usize, u64)> {
        let file = self.file(inode);
        let frees = file.frees();
        let mut newest_first = (0..file.lengths.len()).rev();
        newest_first.find_map(|index| {
            let length = &file.lengths[index];
            if !written(length.op) {
                return None;
            }
            let stages = length.stages(file, &frees, &self.profile);
            let is_written =
                |stage: &&Stage| stage.is_logged || stage.logged_by.is_some_and(&written);
            let logged = stages.iter().rfind(is_written)?;
            Some((index, logged.len))
        })
    }
}
