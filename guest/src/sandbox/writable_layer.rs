//! What programs write into a container, outside its volumes. A container engine keeps that on a disk, so
//! a power cut loses what is not synced.
//!
//! The real kernel carries out the calls on these files, so the simulated disk does not see them. The
//! model is that of ext4, with whole files as its unit:
//!
//! | event | becomes durable |
//! |---|---|
//! | a sync of a directory | all directory entries and truncations, because the journal is committed |
//! | a sync of a file, or a synchronous write to it | the same, and the content of that file |
//! | `sync` | everything |
//! | a round of the flusher | the journal, and the files that are old enough or have replaced others |

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::Metadata;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, mem};

use super::tree::{FoundFile, read_tree};
use crate::interface::{GuestError, Layer, LayerEntry};

/// The rounds are 5 s apart, so a change is 30 to 35 s old at the seventh.
const DIRTY_ROUNDS_MAX: u32 = 7;

/// Which files are written along with the journal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteBack {
    None,
    Inode(u64),
    /// A round of the flusher.
    Aged,
    All,
}

/// How a program has just got access to a file.
#[derive(Clone, Copy, Default)]
pub struct WriteAccess {
    /// `O_TRUNC` on a file that had content.
    pub truncates: bool,
    /// The file is renamed over another.
    pub replaces: bool,
}

#[derive(Clone)]
struct FileState {
    durable: Arc<[u8]>,
    /// The rounds of the flusher that have found other content.
    dirty_rounds: u32,
    /// The journal does not have that yet.
    is_truncated: bool,
    is_replacement: bool,
}

impl FileState {
    fn synced(bytes: Arc<[u8]>) -> Self {
        FileState {
            durable: bytes,
            dirty_rounds: 0,
            is_truncated: false,
            is_replacement: false,
        }
    }

    /// Returns the durable content. `cached` reads the present one.
    fn write_back(
        &mut self,
        inode: u64,
        which: WriteBack,
        cached: impl FnOnce() -> Result<Arc<[u8]>, GuestError>,
    ) -> Result<Arc<[u8]>, GuestError> {
        if mem::take(&mut self.is_truncated) {
            self.durable = Arc::default();
        }
        let is_chosen = match which {
            WriteBack::None => false,
            WriteBack::Inode(chosen) => inode == chosen,
            WriteBack::Aged | WriteBack::All => true,
        };
        if is_chosen {
            let cached = cached()?;
            self.dirty_rounds += 1;
            let is_young = self.dirty_rounds < DIRTY_ROUNDS_MAX && !self.is_replacement;
            if which != WriteBack::Aged || !is_young || cached == self.durable {
                *self = FileState::synced(cached);
            }
        }
        Ok(self.durable.clone())
    }
}

#[derive(Default)]
pub struct WritableLayer {
    /// What programs saw at the latest stop.
    pub cached: Layer,
    /// What a power cut leaves.
    durable: Layer,
    /// By real inode, of the present start or else of the latest.
    files: BTreeMap<u64, FileState>,
    /// The real inodes of the files of `cached`.
    inodes: BTreeMap<PathBuf, u64>,
    /// The tracer's path of the real files, while the container runs.
    upper: Option<PathBuf>,
}

/// A file changes only after an `open`, which is followed. So it is unchanged when it is first seen.
fn state_of<'a>(
    files: &'a mut BTreeMap<u64, FileState>,
    file: &FoundFile,
) -> Result<&'a mut FileState, GuestError> {
    Ok(match files.entry(file.status.ino()) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(new) => new.insert(FileState::synced(file.read()?)),
    })
}

impl WritableLayer {
    /// `upper` has been filled from `cached`, and so has new inodes.
    pub fn start(&mut self, upper: PathBuf) -> io::Result<()> {
        self.upper = Some(upper);
        let earlier = mem::take(&mut self.files);
        for (path, entry) in &self.cached {
            if let LayerEntry::File { bytes, .. } = entry
                && let Some((_, status)) = self.find(path)?
            {
                let known = self.inodes.get(path).and_then(|inode| earlier.get(inode));
                let state = known.map_or_else(|| FileState::synced(bytes.clone()), Clone::clone);
                self.files.insert(status.ino(), state);
            }
        }
        Ok(())
    }

    /// Call this when no program runs any more.
    pub fn stop(&mut self) -> Result<(), GuestError> {
        let upper = self.upper.take().expect("the container has run");
        self.inodes.clear();
        self.cached = read_tree(&upper, Path::new("/"), &mut |file| {
            state_of(&mut self.files, &file)?;
            self.inodes.insert(file.path.to_owned(), file.status.ino());
            file.read()
        })?;
        Ok(())
    }

    /// The real path and the status of what the layer has at this path, which has no links.
    fn find(&self, path: &Path) -> io::Result<Option<(PathBuf, Metadata)>> {
        let (Some(upper), Ok(inner)) = (&self.upper, path.strip_prefix("/")) else {
            return Ok(None);
        };
        // The dot leads through the link in `/proc`.
        let real = upper.join(".").join(inner);
        match real.symlink_metadata() {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
                ) =>
            {
                Ok(None)
            }
            status => Ok(Some((real, status?))),
        }
    }

    /// Call this before the program can write through that access. `path` has no links.
    pub fn follow(&mut self, path: &Path, access: WriteAccess) -> Result<(), GuestError> {
        let Some((real, status)) = &self.find(path)?.filter(|(_, status)| status.is_file()) else {
            return Ok(());
        };
        let state = state_of(&mut self.files, &FoundFile { path, real, status })?;
        // The `open` may have failed.
        let is_truncated = access.truncates && status.len() == 0;
        state.is_truncated |= is_truncated;
        state.is_replacement |= is_truncated || access.replaces;
        Ok(())
    }

    pub fn has_inode(&self, inode: u64) -> bool {
        self.files.contains_key(&inode)
    }

    /// Syncs a file or a directory. `path` has no links.
    pub fn sync(&mut self, path: &Path) -> Result<(), GuestError> {
        match self.find(path)? {
            Some((_, status)) => self.write_back(WriteBack::Inode(status.ino())),
            None => Ok(()),
        }
    }

    /// Commits the journal, and writes some files.
    pub fn write_back(&mut self, which: WriteBack) -> Result<(), GuestError> {
        if let Some(upper) = &self.upper {
            self.durable = read_tree(upper, Path::new("/"), &mut |file| {
                let state = state_of(&mut self.files, &file)?;
                state.write_back(file.status.ino(), which, || file.read())
            })?;
            return Ok(());
        }
        self.durable = self.cached.clone();
        for (path, inode) in &self.inodes {
            if let (Some(LayerEntry::File { bytes, .. }), Some(state)) =
                (self.durable.get_mut(path), self.files.get_mut(inode))
            {
                *bytes = state.write_back(*inode, which, || Ok(bytes.clone()))?;
            }
        }
        Ok(())
    }

    /// The container must be stopped. Returns the paths that have lost a change.
    pub fn cut_power(&mut self) -> Vec<PathBuf> {
        let cached = mem::replace(&mut self.cached, self.durable.clone());
        self.files.clear();
        self.inodes.clear();
        let returned = self
            .durable
            .keys()
            .filter(|path| !cached.contains_key(*path));
        let changed = cached
            .iter()
            .filter(|(path, entry)| self.durable.get(*path) != Some(entry));
        changed
            .map(|(path, _)| path)
            .chain(returned)
            .cloned()
            .collect()
    }
}
