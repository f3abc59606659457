//! Several filesystems under one root, each on a disk of its own. A *volume* has its own journal
//! and its own free blocks, so nothing that happens on one orders or persists anything on another.
//!
//! The entry of a volume's directory belongs to that volume: a node that creates its data directory
//! does so on its own machine. Nothing moves between volumes, which `recording/disks.rs` has checked
//! before a recording is played.

use std::io;

use super::state::State;
use super::tree::Name;
use super::{OpKind, OpenFile, Process, SimFs};

/// 0 is the volume of the root directory, and `n` the one at `State::mounts[n - 1]`.
pub(crate) type Volume = u16;

impl State {
    pub fn volume_count(&self) -> Volume {
        self.mounts.len() as Volume + 1
    }

    pub fn volume_of(&self, name: &Name) -> Volume {
        if self.mounts.is_empty() {
            return 0;
        }
        let mut names = std::iter::once(name).chain(self.names.cache.above(name.dir));
        let mount = names.find_map(|name| self.mounts.iter().position(|mount| mount == name));
        mount.map_or(0, |index| index as Volume + 1)
    }

    /// The files on this volume that have unsynced changes.
    pub fn pending_inodes_on(&self, volume: Volume) -> Vec<u64> {
        let files = self.pending_files();
        let files = files.filter(|(_, file)| file.volume == volume);
        files.map(|(inode, _)| inode).collect()
    }

    /// `syncfs`.
    pub fn sync_volume(&mut self, volume: Volume) {
        if self.refuses_changes() {
            return;
        }
        for inode in self.pending_inodes_on(volume) {
            self.touch(inode).sync();
            self.after_sync(inode);
        }
        // The data is durable already.
        self.persist_only_names(
            /* dir */ None,
            |pending| pending.change.volume == volume,
        );
        self.delete_unused();
    }
}

impl SimFs {
    /// Makes these directories the volumes from 1 on. Their parents must exist, and nothing may be
    /// pending.
    pub(crate) fn mount(&self, paths: &[String]) -> io::Result<()> {
        let mut state = self.disk.state();
        for path in paths {
            let (dir, entry) = state.names.cache.parent_and_name(path)?;
            let entry = entry.into();
            state.mounts.push(Name { dir, entry });
            state.freed.add_volume();
        }
        if !paths.is_empty() {
            for inode in Vec::from_iter(state.inodes.keys().copied()) {
                state.file_mut(inode).volume = state.volume_of(&state.file(inode).name);
            }
        }
        Ok(())
    }
}

impl Process {
    /// Like [`Process::sync_all`], for one volume.
    pub(crate) fn sync_volume(&self, volume: Volume) -> io::Result<()> {
        self.operate(OpKind::SyncAll, "", None, |disk, _| {
            disk.sync_volume(volume);
            Ok(())
        })
    }

    /// Says where a file is that was just created without a name.
    pub(crate) fn place_unnamed(&self, file: &OpenFile, volume: Volume) {
        self.disk.state().file_mut(file.inode).volume = volume;
    }
}
