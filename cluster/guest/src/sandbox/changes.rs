//! Keeps what programs have written outside the simulated disk, for the next start.
//!
//! | files | after a kill | after a power cut |
//! |---|---|---|
//! | `/tmp` and `/dev/shm` of a machine without an image | kept | empty |
//! | a container's, with its `/tmp` | kept | what the layer's own disk keeps |
//! | a container's `/dev/shm` | empty, because Docker mounts a new one at each start | empty |
//! | System V shared memory without an image | kept | gone |
//! | a container's | gone, because Docker makes a new IPC namespace at each start | gone |

use std::collections::BTreeSet;
use std::mem;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use afterimage_disk::disk::Profile;

use super::child::HELD;
use super::tree::read_tree;
use super::writable_layer::WritableLayers;
use super::{Sandbox, Segments};
use crate::data_dir::own_path;
use crate::interface::{Container, GuestError, Layer, LayerEntry};

const TEMPORARY_DIRS: [&str; 2] = ["/tmp", "/dev/shm"];

pub struct Changes {
    pub layers: WritableLayers,
    /// Present once a program without an image has asked for a segment.
    pub segments: Option<Segments>,
    /// The temporary directories of the latest start. A descriptor keeps its filesystem in memory, so the
    /// files are read only if another start needs them.
    temporary: Vec<(&'static Path, OwnedFd)>,
    /// Where there have been files: the outermost new directory, or else a directory of the image.
    pub dirs: BTreeSet<PathBuf>,
}

impl Changes {
    pub fn new(seed: u64, profile: Profile) -> Self {
        Changes {
            layers: WritableLayers::new(seed, profile),
            segments: None,
            temporary: Vec::new(),
            dirs: BTreeSet::new(),
        }
    }

    /// The files with which a start begins.
    pub fn for_start(&mut self, container: Option<&Container>) -> Result<Layer, GuestError> {
        if let Some(container) = container {
            return Ok(self.layers.for_start(container));
        }
        let mut files = Layer::new();
        for (dir, held) in mem::take(&mut self.temporary) {
            files.extend(read_tree(&own_path(&held), dir)?);
        }
        Ok(files)
    }

    /// Call this before a program runs.
    pub fn start(&mut self, sandbox: &Sandbox) -> Result<(), GuestError> {
        if let Some(container) = &sandbox.container {
            let upper = sandbox.init.0.caller().descriptor(HELD as u64 + 1);
            let root = sandbox.on_host(Path::new("/"));
            return Ok(self.layers.start(container, root, upper)?);
        }
        for dir in TEMPORARY_DIRS.map(Path::new) {
            if dir != sandbox.data_dir {
                self.temporary.push((dir, sandbox.open_dir(dir)?));
            }
        }
        Ok(())
    }

    /// Call this when no program runs any more.
    pub fn stop(&mut self, sandbox: &Sandbox) -> Result<(), GuestError> {
        let Some(container) = &sandbox.container else {
            return Ok(());
        };
        for (path, entry) in &self.layers.stop()? {
            if let (LayerEntry::File { .. }, Some(parent)) = (entry, path.parent()) {
                let is_old = |dir: &&Path| {
                    let found = container.on_host(dir).symlink_metadata();
                    found.is_ok_and(|it| it.is_dir())
                };
                let inwards = Vec::from_iter(parent.ancestors()).into_iter().rev();
                let mut new = inwards.skip_while(is_old);
                self.dirs.insert(new.next().unwrap_or(parent).to_owned());
            }
        }
        Ok(())
    }

    /// Drops what is only in the machine's memory. No program may run.
    pub fn clear_memory(&mut self) {
        self.temporary.clear();
        self.segments = None;
    }
}
