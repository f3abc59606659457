//! Writes a job's crash states to real files, at a cost that follows what differs between them.
//! Each state is a new tree, into which `reuse` moves what it can from the previous one.

#![allow(clippy::disallowed_methods)] // This module works on real files.

mod reuse;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use afterimage_disk::disk::{Attributes, Entry, Kind, SimFs};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::watch::{Uses, Watch};
use crate::layout::lay_out_reusing;
use crate::recording::Rights;
use crate::scratch::remove_tree;
use reuse::{OpenDir, Reuse};

/// No more files of a state are watched: all processes of a user share a limited number of watches.
const FILES_MAX: usize = 10_000;

pub(super) struct StateDir {
    /// `None`: the system can't watch files, so none is reused.
    watch: Option<Watch>,
    /// Whether the process that ran a check goes on, with whatever it knows of the files.
    check_lives_on: bool,
    /// The directory of the latest state, and its watched files by `Entry::id`.
    dir: Option<PathBuf>,
    files: BTreeMap<u64, RealFile>,
    are_all_watched: bool,
}

struct RealFile {
    path: String,
    /// The length and the hash.
    content: (u64, u64),
    attributes: Attributes,
    status: Status,
    watch: i32,
    uses: Uses,
    /// A check that lives on has opened it in an earlier state, and need not do so again.
    is_known: bool,
}

/// What inotify may miss, such as a file that has been moved with its directory.
#[derive(Clone, Copy, PartialEq)]
struct Status {
    /// The link count first, then the inode, its device, mode, owner and flags.
    identity: [u64; 7],
    len: u64,
    modified: (i64, u32),
    accessed: (i64, u32),
}

/// What a check did with a state.
pub(super) struct Touched {
    /// The sorted ids of the files that it opened. `None`: not all were watched.
    pub opened: Option<Vec<u64>>,
    /// Whether it used any watched file or directory.
    pub anything: bool,
}

impl StateDir {
    pub fn new(check_lives_on: bool) -> Self {
        StateDir {
            watch: Watch::new(),
            check_lives_on,
            dir: None,
            files: BTreeMap::new(),
            are_all_watched: false,
        }
    }

    /// Creates `dir` with the files of `disk`, starts to watch them, and removes the previous state.
    pub fn write(
        &mut self,
        disk: &SimFs,
        entries: &[Entry],
        rights: &Rights<'_>,
        dir: &Path,
    ) -> io::Result<()> {
        // A check that lives on may have used files since its answer.
        self.collect_events();
        let old_files = std::mem::take(&mut self.files);
        let old_dir = self.dir.replace(dir.to_owned());
        let previous = old_dir.as_deref().zip(self.watch.as_mut());
        let mut reuse = previous.map(|(old_dir, watch)| Reuse {
            disk,
            watch,
            check_lives_on: self.check_lives_on,
            old_dir,
            old_files,
            open_dir: OpenDir::default(),
            taken: BTreeMap::new(),
        });
        if !reuse
            .as_mut()
            .is_some_and(|it| it.directory("", entries, dir))
        {
            fs::create_dir(dir)?;
        }
        let mut new_files = Vec::new();
        let mut after = entries;
        let mut take = |entry: &Entry, attributes: Attributes, to: &Path| {
            let Some(wanted) = Wanted::of(entry, attributes) else {
                let done = after.iter().position(|other| other == entry);
                after = &after[done.expect("they come in order") + 1..];
                return reuse
                    .as_mut()
                    .is_some_and(|it| it.directory(&entry.path, after, to));
            };
            // Otherwise the file gets its owner by its path.
            let is_owner_known = attributes.stat.is_some() || rights.owners.is_empty();
            let is_taken = is_owner_known && reuse.as_mut().is_some_and(|it| it.file(&wanted, to));
            new_files.extend((!is_taken).then_some(wanted));
            is_taken
        };
        lay_out_reusing(disk, entries.to_vec(), rights, dir, &mut take)?;
        self.files = reuse.map(|reuse| reuse.taken).unwrap_or_default();
        if let Some(old_dir) = old_dir {
            // If something still writes there, a part may remain. It is removed after the search.
            let _ = remove_tree(&old_dir);
        }
        let all = self.files.len() + new_files.len();
        // If some have to be left out, then those that are written the fastest.
        new_files.sort_by_key(|file| std::cmp::Reverse(file.content.0));
        new_files.truncate(FILES_MAX.saturating_sub(self.files.len()));
        for file in new_files {
            let path = dir.join(&file.path);
            let watch = self.watch.as_ref().and_then(|watch| watch.add_file(&path));
            if let Some((watch, status)) = watch.zip(Status::of(CWD, &path)) {
                self.files.insert(file.id, file.real(status, watch));
            }
        }
        self.are_all_watched = self.files.len() == all;
        if let Some(watch) = &mut self.watch {
            watch.forget_uses(); // They are our own.
        }
        Ok(())
    }

    /// The next state is written in full.
    pub fn forget_files(&mut self) {
        self.files.clear();
    }

    /// After `write`: also watches the directories. Returns whether all of them are watched.
    pub fn watch_directories(&self, entries: &[Entry]) -> bool {
        let watched = self.watch.as_ref().zip(self.dir.as_ref());
        watched.is_some_and(|(watch, dir)| watch.add_directories(dir, entries))
    }

    /// To be called after the check. `None` if that is not known.
    pub fn touched(&mut self) -> Option<Touched> {
        let anything = self.collect_events()?;
        let files = self.files.iter();
        let opened = files.filter(|(_, file)| file.uses.opened || file.is_known);
        let opened = opened.map(|(id, _)| *id).collect();
        Some(Touched {
            opened: self.are_all_watched.then_some(opened),
            anything,
        })
    }

    /// Returns whether there were any. If some were lost, all files are given up.
    fn collect_events(&mut self) -> Option<bool> {
        let Some(uses) = self.watch.as_mut()?.uses() else {
            self.files.clear();
            return None;
        };
        if !uses.is_empty() {
            for file in self.files.values_mut() {
                file.uses = uses.get(&file.watch).copied().unwrap_or_default();
            }
        }
        Some(!uses.is_empty())
    }
}

impl Drop for StateDir {
    fn drop(&mut self) {
        if let Some(dir) = &self.dir {
            // As in `write`.
            let _ = remove_tree(dir);
        }
    }
}

/// A file of the state that is being written.
#[derive(Clone)]
struct Wanted {
    id: u64,
    path: String,
    content: (u64, u64),
    attributes: Attributes,
}

impl Wanted {
    /// `None` unless it is a regular file.
    fn of(entry: &Entry, attributes: Attributes) -> Option<Wanted> {
        let Kind::File { len, hash } = entry.kind else {
            return None;
        };
        Some(Wanted {
            id: entry.id,
            path: entry.path.clone(),
            content: (len, hash),
            attributes,
        })
    }

    fn real(self, status: Status, watch: i32) -> RealFile {
        RealFile {
            path: self.path,
            content: self.content,
            attributes: self.attributes,
            status,
            watch,
            uses: Uses::default(),
            is_known: false,
        }
    }
}

impl Status {
    fn of(dir: impl AsFd, path: &Path) -> Option<Status> {
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
        let of = statx(dir, path, flags, StatxFlags::BASIC_STATS).ok()?;
        Some(Status {
            identity: [
                of.stx_nlink.into(),
                of.stx_ino,
                rustix::fs::makedev(of.stx_dev_major, of.stx_dev_minor),
                of.stx_mode.into(),
                of.stx_uid.into(),
                of.stx_gid.into(),
                of.stx_attributes.bits(),
            ],
            len: of.stx_size,
            modified: (of.stx_mtime.tv_sec, of.stx_mtime.tv_nsec),
            accessed: (of.stx_atime.tv_sec, of.stx_atime.tv_nsec),
        })
    }
}

#[cfg(test)]
mod tests;
