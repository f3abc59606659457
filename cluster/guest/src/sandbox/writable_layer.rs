//! What programs write into a container, outside its volumes. A container engine keeps that on a disk, so
//! it lies on a simulated disk of its own, which decides what a power cut leaves.
//!
//! The real kernel carries out each call on an overlay filesystem, and the disk then gets the same change.
//! The disk has a directory for each image, with the files as programs see them. An entry of the image is
//! an *original*: it comes onto the disk, durably, just before a call first changes it or its entries.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::ops::{ControlFlow, Range};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_disk::disk::{Entry, Fates, Keep, Kind, OpenFile, Process, Profile, SimFs, Unit};
use afterimage_disk::fs::{File, FileExt, Fs, SyncMode};
use afterimage_disk::rng::hash;

use super::tree::{read_entry, read_tree};
use crate::data_dir::{MappedFile, are_small};
use crate::interface::{Container, GuestError, Layer, LayerEntry, LayerLosses};

/// One `keep=` names the effects of both disks of a node, so this disk's incarnations count from here.
const FIRST_INCARNATION: u32 = 1000;

/// The layers of all images that a machine has run. An action may run another image between two starts.
pub struct WritableLayers {
    pub disk: SimFs,
    /// The index of each is the name of its directory on the disk.
    images: Vec<Image>,
    /// By the disk's number of the file. They are durable at once.
    modes: BTreeMap<u64, u32>,
    running: Option<Running>,
    /// The disk's numbers of the files and directories that programs have synced since the last stop.
    synced: BTreeSet<u64>,
    /// A program has synced the whole filesystem since the last stop.
    has_synced_all: bool,
    /// Where a stop has found files that were synced. A program relies on those.
    pub synced_dirs: BTreeSet<PathBuf>,
}

struct Image {
    root: PathBuf,
    /// The disk's numbers of the originals, by their paths in the image.
    originals: BTreeMap<PathBuf, u64>,
}

struct Running {
    image: usize,
    process: Process,
    /// The tracer's paths of the machine's root, and of the overlay's uppermost directory.
    root: PathBuf,
    upper: PathBuf,
    /// By the device and the inode that `/proc` shows for the map.
    mapped: BTreeMap<String, MappedFile>,
}

/// The disk takes only UTF-8, so each byte becomes a character.
fn encoded(path: &Path) -> String {
    let bytes = path.as_os_str().as_bytes().iter();
    bytes.copied().map(char::from).collect()
}

fn decoded(text: &str) -> PathBuf {
    OsString::from_vec(text.chars().map(|character| character as u8).collect()).into()
}

/// The machine's path for one of the disk.
fn in_machine(on_disk: &str) -> PathBuf {
    let (_, inner) = on_disk.split_once('/').unwrap_or_default();
    Path::new("/").join(decoded(inner))
}

impl WritableLayers {
    pub fn new(seed: u64, profile: Profile) -> Self {
        WritableLayers {
            disk: SimFs::with_profile(seed, profile),
            images: Vec::new(),
            modes: BTreeMap::new(),
            running: None,
            synced: BTreeSet::new(),
            has_synced_all: false,
            synced_dirs: BTreeSet::new(),
        }
    }

    fn index_of(&self, container: &Container) -> Option<usize> {
        let mut images = self.images.iter();
        images.position(|image| image.root == container.root)
    }

    fn entries_of(&self, image: usize) -> BTreeMap<PathBuf, Entry> {
        let below_root = self.disk.entries_at(&image.to_string()).into_iter();
        let below_root = below_root.filter(|entry| entry.path.contains('/'));
        below_root
            .map(|entry| (in_machine(&entry.path), entry))
            .collect()
    }

    fn content(&self, file: u64, len: u64) -> Arc<[u8]> {
        let mut content = vec![0; len as usize];
        let ControlFlow::<!>::Continue(()) = self.disk.extents(file, 1 << 20, |offset, bytes| {
            content[offset as usize..][..bytes.len()].copy_from_slice(bytes);
            ControlFlow::Continue(())
        });
        content.into()
    }

    /// The uppermost directory of the overlay with which a start begins.
    pub fn for_start(&self, container: &Container) -> Layer {
        let mut layer = Layer::new();
        let Some(image) = self.index_of(container) else {
            return layer;
        };
        let (entries, originals) = (self.entries_of(image), &self.images[image].originals);
        let is_original = |path: &Path| {
            path.parent().is_none()
                || (entries.get(path)).is_some_and(|entry| originals.get(path) == Some(&entry.id))
        };
        let mut first_paths = BTreeMap::<u64, &PathBuf>::new();
        for (path, Entry { id, kind, .. }) in &entries {
            let mode = self.modes.get(id).copied().unwrap_or_default();
            let entry = match (kind, first_paths.entry(*id)) {
                (Kind::Dir, _) => LayerEntry::Dir {
                    mode,
                    is_opaque: !is_original(path),
                },
                (Kind::Symlink { target }, _) => LayerEntry::Link(decoded(target)),
                (Kind::Socket | Kind::Fifo, _) => LayerEntry::Socket,
                (Kind::File { .. }, Slot::Occupied(first)) => {
                    LayerEntry::HardLink(first.get().to_path_buf())
                }
                (Kind::File { len, .. }, Slot::Vacant(first)) => {
                    first.insert(path);
                    let bytes = self.content(*id, *len);
                    LayerEntry::File { mode, bytes }
                }
            };
            layer.insert(path.clone(), entry);
        }
        for path in originals.keys() {
            if !entries.contains_key(path) && path.parent().is_some_and(is_original) {
                layer.insert(path.clone(), LayerEntry::Removed);
            }
        }
        layer
    }

    pub fn start(
        &mut self,
        container: &Container,
        root: PathBuf,
        upper: PathBuf,
    ) -> io::Result<()> {
        let process = self.disk.process();
        let image = self.index_of(container).unwrap_or(self.images.len());
        if image == self.images.len() {
            process.create_dir(Path::new(&image.to_string()))?;
            self.disk.persist_entry(&image.to_string())?;
            self.images.push(Image {
                root: container.root.clone(),
                originals: BTreeMap::new(),
            });
        }
        self.running = Some(Running {
            image,
            process,
            root,
            upper,
            mapped: BTreeMap::new(),
        });
        Ok(())
    }

    /// Call this when no program runs any more. Returns the real files, which must be those of the disk.
    pub fn stop(&mut self) -> Result<Layer, GuestError> {
        self.write_back_maps(None)?;
        let real = read_tree(&self.running().upper, Path::new("/"))?;
        let mut entries = self.entries_of(self.running().image);
        self.collect_synced_dirs(&entries);
        let mut differing = None;
        for (path, entry) in &real {
            let on_disk = entries.remove(path);
            let is_same = match (entry, on_disk.as_ref().map(|entry| (entry.id, &entry.kind))) {
                (LayerEntry::Removed, found) => found.is_none(),
                // A change of its mode or its times has copied it from the image.
                (_, None) => self.add_original(path, entry).map(|()| true)?,
                (LayerEntry::File { bytes, .. }, Some((id, Kind::File { len, .. }))) => {
                    *bytes == self.content(id, *len)
                }
                (LayerEntry::Dir { .. }, Some((_, Kind::Dir)))
                | (LayerEntry::Link(_), Some((_, Kind::Symlink { .. })))
                | (LayerEntry::Socket, Some((_, Kind::Socket))) => true,
                _ => false,
            };
            if !is_same {
                differing = Some(path);
            }
            if let (LayerEntry::File { mode, .. } | LayerEntry::Dir { mode, .. }, Some(on_disk)) =
                (entry, on_disk)
            {
                self.modes.insert(on_disk.id, *mode);
            }
        }
        let originals = &self.images[self.running().image].originals;
        let is_missing =
            |(path, entry): &(&PathBuf, &Entry)| originals.get(*path) != Some(&entry.id);
        let missing = entries.iter().find(is_missing).map(|(path, _)| path);
        self.running = None;
        match differing.or(missing) {
            Some(path) => Err(GuestError::Diverged(format!(
                "{path:?} of the container was changed in a way that is not simulated"
            ))),
            None => Ok(real),
        }
    }

    /// A sync of a directory counts for the new files in it, whose names may be the data.
    fn collect_synced_dirs(&mut self, entries: &BTreeMap<PathBuf, Entry>) {
        let image = self.running().image;
        let root = self.process().id(Path::new(&image.to_string())).ok();
        for (path, entry) in entries {
            let (Kind::File { .. }, Some(dir)) = (&entry.kind, path.parent()) else {
                continue;
            };
            let dir_id = entries.get(dir).map(|dir| dir.id).or(root);
            let is_new = self.images[image].originals.get(path) != Some(&entry.id);
            if self.has_synced_all
                || self.synced.contains(&entry.id)
                || is_new && dir_id.is_some_and(|id| self.synced.contains(&id))
            {
                self.synced_dirs.insert(dir.to_owned());
            }
        }
        self.synced.clear();
        self.has_synced_all = false;
    }

    pub fn forget_syncs(&mut self) {
        self.synced.clear();
        self.has_synced_all = false;
        self.synced_dirs.clear();
    }

    /// No program may run.
    pub fn cut_power(&mut self, fates: &Fates) -> LayerLosses {
        let fates = match fates {
            Fates::Explicit(keep) => {
                Fates::Explicit(Keep::from_iter(keep.units().filter_map(|mut unit| {
                    unit.op.boot = unit.op.boot.checked_sub(FIRST_INCARNATION)?;
                    Some(unit)
                })))
            }
            Fates::Random(seed) => Fates::Random(hash(&[*seed, FIRST_INCARNATION.into()])),
            Fates::Lose | Fates::KeepAll => fates.clone(),
        };
        let report = self.disk.power_cut(&fates);
        let for_plans = |mut unit: Unit| {
            unit.op.boot += FIRST_INCARNATION;
            unit
        };
        let lost = report.fates.iter().filter(|row| !row.kept);
        LayerLosses {
            kept: report.keep.units().map(for_plans).collect(),
            paths: lost.map(|row| in_machine(&row.path)).collect(),
        }
    }
}

/// The changes of the container that runs. Each path is absolute, and leads through no link.
impl WritableLayers {
    fn running(&self) -> &Running {
        self.running.as_ref().expect("a container runs")
    }

    pub fn process(&self) -> &Process {
        &self.running().process
    }

    pub fn on_disk(&self, path: &Path) -> PathBuf {
        format!("{}{}", self.running().image, encoded(path)).into()
    }

    fn real(&self, path: &Path) -> PathBuf {
        (self.running().root).join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Puts the real entry at this path onto the disk, unless the disk has it, and returns its number.
    fn create(&mut self, path: &Path, entry: &LayerEntry) -> io::Result<u64> {
        let (process, on_disk) = (self.process(), self.on_disk(path));
        let mode = match entry {
            LayerEntry::Dir { mode, .. } => process.create_dir(&on_disk).map(|()| *mode)?,
            LayerEntry::File { mode, bytes } => {
                let file = process.create_file(&on_disk)?;
                file.write_all_at(bytes, 0).map(|()| *mode)?
            }
            LayerEntry::Link(target) => process.symlink(&encoded(target), &on_disk).map(|()| 0)?,
            _ => process.create_socket(&on_disk).map(|()| 0)?,
        };
        let id = process.id(&on_disk)?;
        self.modes.insert(id, mode);
        Ok(id)
    }

    fn add_original(&mut self, path: &Path, entry: &LayerEntry) -> io::Result<()> {
        let id = self.create(path, entry)?;
        self.disk
            .persist_entry(&self.on_disk(path).to_string_lossy())?;
        let image = self.running().image;
        self.images[image].originals.insert(path.to_owned(), id);
        Ok(())
    }

    /// Call this before the real call that may change or remove this existing entry.
    pub fn prepare(&mut self, path: &Path) -> Result<(), GuestError> {
        let real = self.real(path);
        if let Ok(id) = self.process().id(&self.on_disk(path)) {
            // A power cut may bring back a file that has no name at the stop.
            self.modes
                .insert(id, real.symlink_metadata()?.mode() & 0o1777);
            return Ok(());
        }
        self.prepare_parent(path)?;
        Ok(self.add_original(path, &read_entry(&real, path)?)?)
    }

    pub fn prepare_parent(&mut self, path: &Path) -> Result<(), GuestError> {
        match path.parent() {
            Some(dir) if self.process().id(&self.on_disk(dir)).is_err() => self.prepare(dir),
            _ => Ok(()),
        }
    }

    /// Call this after the real call that has created this entry.
    pub fn follow_creation(&mut self, path: &Path) -> Result<(), GuestError> {
        self.prepare_parent(path)?;
        self.create(path, &read_entry(&self.real(path), path)?)?;
        Ok(())
    }

    pub fn open(&self, path: &Path) -> io::Result<OpenFile> {
        self.process().open_file(&self.on_disk(path))
    }

    /// Syncs what a read-only descriptor leads to, if the disk has it. `path` is that of `/proc`.
    pub fn sync_found(
        &mut self,
        path: &Path,
        status: &std::fs::Metadata,
        mode: SyncMode,
    ) -> io::Result<()> {
        let is_same = |path: &PathBuf| {
            let found = self.real(path).symlink_metadata();
            found.is_ok_and(|found| (found.dev(), found.ino()) == (status.dev(), status.ino()))
        };
        // The name under which a file was opened may be gone, while another hard link is left.
        let path = Some(path.to_owned()).filter(is_same).or_else(|| {
            self.entries_of(self.running().image)
                .into_keys()
                .find(is_same)
        });
        match path.filter(|path| self.process().id(&self.on_disk(path)).is_ok()) {
            Some(dir) if status.is_dir() => {
                let dir = self.on_disk(&dir);
                self.synced.insert(self.process().id(&dir)?);
                self.process().sync_dir(&dir)
            }
            Some(path) => self.sync(&self.open(&path)?, mode, None),
            None => Ok(()),
        }
    }

    /// `bytes` is `None` for the whole file.
    pub fn sync(
        &mut self,
        file: &OpenFile,
        mode: SyncMode,
        bytes: Option<Range<u64>>,
    ) -> io::Result<()> {
        self.write_back_maps(Some(file.id()))?;
        self.synced.insert(file.id());
        bytes.map_or_else(|| file.sync(mode), |bytes| file.sync_pages(mode, bytes))
    }

    pub fn sync_all(&mut self) -> io::Result<()> {
        self.write_back_maps(None)?;
        self.has_synced_all = true;
        self.disk.sync_all();
        Ok(())
    }

    /// `name` is the device and the inode that `/proc` shows for the map.
    pub fn add_map(&mut self, name: String, mut new: MappedFile) -> io::Result<()> {
        let mapped = &mut self.running.as_mut().expect("a container runs").mapped;
        // The tracer's descriptor would keep a deleted file in memory.
        let is_deleted = |_: &String, mapped: &mut MappedFile| {
            mapped.real.metadata().is_ok_and(|real| real.nlink() == 0)
        };
        for (_, mut deleted) in mapped.extract_if(.., is_deleted) {
            deleted.write_back(&self.disk)?;
        }
        new.was_writable |= mapped.get(&name).is_some_and(|old| old.was_writable);
        mapped.insert(name, new);
        Ok(())
    }

    pub fn sync_map(&mut self, name: &str, bytes: Range<u64>) -> io::Result<()> {
        let mapped = (self.running.as_ref()).and_then(|running| running.mapped.get(name));
        match mapped.map(|mapped| mapped.file.clone()) {
            Some(file) => self.sync(&file, SyncMode::Data, Some(bytes)),
            None => Ok(()),
        }
    }

    /// Keeps the disk up to date between syncs. Returns false if the maps are too large for that.
    pub fn write_back_small_maps(&mut self) -> io::Result<bool> {
        let Some(Running { mapped, .. }) = &mut self.running else {
            return Ok(true);
        };
        let is_small = are_small(mapped.values())?;
        for mapped in (mapped.values_mut()).filter(|mapped| is_small && mapped.was_writable) {
            mapped.write_back(&self.disk)?;
        }
        Ok(is_small)
    }

    /// Writes the stores into the maps of one file, or of all, to the disk.
    pub fn write_back_maps(&mut self, only: Option<u64>) -> io::Result<()> {
        let all = (self.running.iter_mut()).flat_map(|running| running.mapped.values_mut());
        all.filter(|mapped| only.is_none_or(|id| id == mapped.file.id()))
            .try_for_each(|mapped| mapped.write_back(&self.disk))
    }
}
