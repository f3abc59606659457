//! Keeps what programs have written outside the simulated disk, for the next start.
//!
//! | files | after a kill | after a power cut |
//! |---|---|---|
//! | `/tmp` and `/dev/shm` of a machine without an image | kept | empty |
//! | a container's, with its `/tmp` | kept | what is synced |
//! | a container's `/dev/shm` | empty, because Docker mounts a new one at each start | empty |

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use super::Sandbox;
use super::child::HELD;
use super::tree::read_tree;
use super::writable_layer::{WritableLayer, WriteBack};
use crate::data_dir::own_path;
use crate::interface::{Container, GuestError, Layer, LayerEntry};

const TEMPORARY_DIRS: [&str; 2] = ["/tmp", "/dev/shm"];

#[derive(Default)]
pub struct Changes {
    /// By the root of the image over which each lies. An action may run another image between two starts.
    layers: BTreeMap<PathBuf, WritableLayer>,
    /// The temporary directories of the latest start. A descriptor keeps its filesystem in memory, so the
    /// files are read only if another start needs them.
    temporary: Vec<(&'static Path, OwnedFd)>,
    /// Where there have been files: the outermost new directory, or else a directory of the image.
    pub dirs: BTreeSet<PathBuf>,
}

impl Changes {
    pub fn layer_of(&mut self, container: &Container) -> &mut WritableLayer {
        self.layers.entry(container.root.clone()).or_default()
    }

    /// The files with which a start begins.
    pub fn for_start(&mut self, container: Option<&Container>) -> Result<Layer, GuestError> {
        if let Some(container) = container {
            return Ok(self.layer_of(container).cached.clone());
        }
        let mut files = Layer::new();
        for (dir, held) in mem::take(&mut self.temporary) {
            files.extend(read_tree(&own_path(&held), dir, &mut |file| file.read())?);
        }
        Ok(files)
    }

    /// Call this before a program runs.
    pub fn start(&mut self, sandbox: &Sandbox) -> Result<(), GuestError> {
        if let Some(container) = &sandbox.container {
            let upper = sandbox.init.0.caller().descriptor(HELD as u64 + 1);
            return Ok(self.layer_of(container).start(upper)?);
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
        let layer = self.layers.entry(container.root.clone()).or_default();
        layer.stop()?;
        for (path, entry) in &layer.cached {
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

    /// No program may run.
    pub fn discard(&mut self) {
        self.layers.clear();
        self.temporary.clear();
    }

    pub fn write_back(&mut self, which: WriteBack) -> Result<(), GuestError> {
        let mut layers = self.layers.values_mut();
        layers.try_for_each(|layer| layer.write_back(which))
    }

    /// No program may run. Returns the paths of containers that have lost a change.
    pub fn cut_power(&mut self) -> BTreeSet<PathBuf> {
        self.temporary.clear();
        let layers = self.layers.values_mut();
        layers.flat_map(WritableLayer::cut_power).collect()
    }
}
