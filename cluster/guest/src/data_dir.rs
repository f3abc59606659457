//! The data directory: real files in memory, which mirror the page cache of the simulated disk.
//!
//! Programs read and map the real files. The simulated disk gets each change first, and may fail it.
//! The two are compared when the machine stops, so a missed call is an error and never a verdict.

mod maps;
mod store_watch;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::ops::{ControlFlow, Range};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt as _, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

use afterimage_disk::disk::{Kind, OpenFile, Process, SimFs, is_injected};
use afterimage_disk::fs::File as _;
use afterimage_disk::recording::Rights;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::interface::GuestError;
pub use maps::{MappedFile, are_small};
pub use store_watch::MappedPage;
use store_watch::{StoreWatch, WatchEnd};

pub const PAGE: usize = 4096;
/// The inode number of the root, as in ext4. The simulated disk counts from 0.
const FIRST_INODE: u64 = 2;
pub const WHOLE_FILE: Range<u64> = 0..u64::MAX;

/// The pages of a file that are not all zeros, by offset.
type Pages = BTreeMap<u64, Vec<u8>>;

/// The pages that a failed sync has marked as clean, and that a program may have stored again with the same
/// bytes, unseen. These are their offsets, by the disk's number of the file.
pub type UnwatchedPages = BTreeMap<u64, BTreeSet<u64>>;

/// What the simulated disk does not keep, by its number of the file. It is durable at once.
#[derive(Default)]
pub struct FileAttributes {
    modes: BTreeMap<u64, u32>,
    pub modified_ns: BTreeMap<u64, u64>,
    /// As of the latest stop. A power cut ends the doubt.
    pub unwatched: UnwatchedPages,
}

impl FileAttributes {
    pub fn mode(&self, file: u64) -> u32 {
        self.modes.get(&file).copied().unwrap_or(0o700)
    }

    pub fn set_mode(&mut self, file: u64, mode: u32) {
        self.modes.insert(file, mode & 0o777);
    }
}

/// An open file description of a file on a simulated disk.
pub struct DataFile {
    pub file: Rc<OpenFile>,
    /// The file is in a container's writable layer, and not in the data directory.
    pub is_in_layer: bool,
    /// The real description never has `O_DIRECT`, because its file is in memory.
    pub is_direct: Cell<bool>,
    /// Requests in flight share one copy of the descriptor, so that the tracer does not run out.
    pub copy: RefCell<Weak<File>>,
}

impl DataFile {
    pub fn new(file: OpenFile, flags: i32) -> Rc<DataFile> {
        Rc::new(DataFile {
            file: Rc::new(file),
            is_in_layer: false,
            is_direct: Cell::new(flags & libc::O_DIRECT != 0),
            copy: RefCell::default(),
        })
    }

    pub fn in_layer(file: OpenFile) -> Rc<DataFile> {
        Rc::new(DataFile {
            file: Rc::new(file),
            is_in_layer: true,
            is_direct: Cell::new(false),
            copy: RefCell::default(),
        })
    }
}

pub struct DataDir {
    pub disk: SimFs,
    pub process: Process,
    pub device: u64,
    /// The tracer's path of the real files.
    root: PathBuf,
    /// The simulated disk's number for each real inode.
    pub ids: BTreeMap<u64, u64>,
    /// By real inode.
    pub mapped: BTreeMap<u64, MappedFile>,
    pub watch: StoreWatch,
    pub unwatched: UnwatchedPages,
}

impl DataDir {
    /// Fills the empty directory `root` from the disk.
    pub fn new(disk: &SimFs, root: PathBuf, attributes: &FileAttributes) -> io::Result<DataDir> {
        let (process, entries) = (disk.process(), disk.entries());
        let mode = |id| attributes.mode(id);
        let modes = entries
            .iter()
            .map(|it| (it.path.as_str().into(), mode(it.id)))
            .collect();
        afterimage_recorder::lay_out(
            disk,
            &Rights {
                modes,
                owners: &BTreeMap::new(),
            },
            &root,
        )?;
        let root_id = process.id(Path::new("."))?;
        fs::set_permissions(&root, Permissions::from_mode(mode(root_id)))?;
        let mut ids = BTreeMap::from([(root.metadata()?.ino(), root_id)]);
        for entry in entries {
            ids.insert(root.join(entry.path).symlink_metadata()?.ino(), entry.id);
        }
        let device = root.metadata()?.dev();
        Ok(DataDir {
            disk: disk.clone(),
            process,
            device,
            root,
            ids,
            mapped: BTreeMap::new(),
            watch: StoreWatch::default(),
            unwatched: attributes.unwatched.clone(),
        })
    }

    /// The tracer's path for a path on the disk.
    pub fn real(&self, path: &Path) -> PathBuf {
        self.root.join(path)
    }

    /// Notes a file that exists on both sides, and returns its number.
    pub fn register(&mut self, path: &Path) -> io::Result<u64> {
        let id = self.process.id(path)?;
        self.ids
            .insert(self.real(path).symlink_metadata()?.ino(), id);
        Ok(id)
    }

    /// The simulated disk's number of the real file with this device and inode.
    pub fn id(&self, device: u64, inode: u64) -> Option<u64> {
        self.ids
            .get(&inode)
            .copied()
            .filter(|_| device == self.device)
    }

    /// The inode number that programs see. The real files get new ones at each start.
    pub fn shown_inode(&self, device: u64, inode: u64) -> u64 {
        self.id(device, inode).map_or(inode, |id| FIRST_INODE + id)
    }

    /// Remembers a mode for the next start. A power cut may bring back a file that has lost its name.
    pub fn keep_mode(&self, path: &Path, attributes: &mut FileAttributes) -> io::Result<()> {
        if let Ok(id) = self.process.id(path) {
            attributes
                .modes
                .insert(id, self.real(path).symlink_metadata()?.mode() & 0o777);
        }
        Ok(())
    }

    /// Writes to the simulated disk, and then to the real file. The inner result is the disk's.
    pub fn write(
        &self,
        file: &OpenFile,
        real: &File,
        bytes: &[u8],
        offset: u64,
        is_direct: bool,
    ) -> io::Result<io::Result<usize>> {
        let end = offset + bytes.len() as u64;
        // Only a direct write can fail halfway, and Linux extends a file only after it has succeeded.
        let may_tear = is_direct && file.cached_len().is_some_and(|len| end <= len);
        let written = if may_tear {
            file.write_at(bytes, offset)
        } else {
            file.write_buffered(bytes, offset)
        };
        match written {
            Ok(count) => real.write_all_at(&bytes[..count], offset)?,
            Err(_) if may_tear => self.refresh(file, &own_path(real), offset..end)?,
            Err(_) => {}
        }
        Ok(written)
    }

    /// Makes these bytes of the real file, and its length, what a fault has left on the simulated disk.
    pub fn refresh(&self, file: &OpenFile, real: &Path, bytes: Range<u64>) -> io::Result<()> {
        let real = open_whatever_the_mode(real)?;
        let len = file
            .cached_len()
            .ok_or_else(|| io::Error::other("the disk has closed a file"))?;
        if bytes.is_empty() {
            return real.set_len(len);
        }
        let simulated = simulated_pages(&self.disk, file.id());
        for (offset, page) in changes(&real_pages(&real)?, &simulated, &BTreeSet::new()) {
            let within = |at: u64| at.saturating_sub(offset).min(PAGE as u64) as usize;
            real.write_all_at(
                &page[within(bytes.start)..within(bytes.end)],
                offset.max(bytes.start),
            )?;
        }
        real.set_len(len)
    }

    /// Call this when no program runs any more.
    pub fn close(&mut self, attributes: &mut FileAttributes) -> Result<(), GuestError> {
        attributes.unwatched = self.unwatched.clone();
        let mut real = BTreeMap::new();
        self.list(Path::new(""), &mut real)?;
        self.keep_mode(Path::new("."), attributes)?;
        for metadata in real.values() {
            attributes.modes.extend(
                self.ids
                    .get(&metadata.ino())
                    .map(|id| (*id, metadata.mode() & 0o777)),
            );
        }
        let has_lost_stores = match self.write_back(None) {
            // The interrupted operation has reached only the simulated disk.
            _ if self.disk.crash_fired() => return Ok(()),
            // The stores are lost, as after a failed write-back of the kernel.
            Err(error) if is_injected(&error) => true,
            result => result.map(|()| false)?,
        };
        let has_stores = |inode| {
            self.mapped
                .get(&inode)
                .is_some_and(|mapped| mapped.was_writable)
        };
        for entry in self.disk.entries() {
            let path = self.root.join(&entry.path);
            let is_same = match (real.remove(Path::new(&entry.path)), entry.kind) {
                (Some(real), _) if has_lost_stores && has_stores(real.ino()) => true,
                (Some(real), Kind::Dir) => real.is_dir(),
                (Some(real), Kind::Socket) => real.file_type().is_socket(),
                (Some(real), Kind::File { len, .. }) if real.is_file() && real.len() == len => {
                    real_pages(&open_whatever_the_mode(&path)?)?
                        == simulated_pages(&self.disk, entry.id)
                }
                (Some(_), Kind::Symlink { target }) => fs::read_link(path)? == Path::new(&target),
                _ => false,
            };
            if !is_same {
                return Err(GuestError::Diverged(format!(
                    "{:?} was changed in a way that is not simulated",
                    entry.path
                )));
            }
        }
        match real.pop_first() {
            Some((path, _)) => Err(GuestError::Diverged(format!("{path:?} is not on the disk"))),
            None => Ok(()),
        }
    }

    fn list(&self, dir: &Path, all: &mut BTreeMap<PathBuf, Metadata>) -> io::Result<()> {
        for entry in fs::read_dir(self.real(dir))? {
            let entry = entry?;
            let (path, metadata) = (dir.join(entry.file_name()), entry.metadata()?);
            if metadata.is_dir() {
                self.list(&path, all)?;
            }
            all.insert(path, metadata);
        }
        Ok(())
    }
}

fn simulated_pages(disk: &SimFs, file: u64) -> Pages {
    const SECTOR: usize = 512;
    let mut pages = Pages::new();
    let ControlFlow::<!>::Continue(()) = disk.extents(file, SECTOR, |offset, bytes| {
        let within = offset as usize % PAGE;
        let page = pages
            .entry(offset - within as u64)
            .or_insert_with(|| vec![0; PAGE]);
        page[within..][..bytes.len()].copy_from_slice(bytes);
        ControlFlow::Continue(())
    });
    pages.retain(|_, page| **page != [0; PAGE]);
    pages
}

/// The path of a descriptor of the tracer.
pub fn own_path(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// A program may write through a descriptor of a file that is read-only by now.
pub fn open_whatever_the_mode(path: &Path) -> io::Result<File> {
    let permissions = path.metadata()?.permissions();
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    let file = File::options().read(true).write(true).open(path);
    fs::set_permissions(path, permissions)?;
    file
}

fn real_pages(file: &File) -> io::Result<Pages> {
    let (mut pages, mut end) = (Pages::new(), 0);
    loop {
        let start = match seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return Ok(pages),
            start => start?,
        };
        end = seek(file, SeekFrom::Hole(start))?;
        for offset in (start..end).step_by(PAGE) {
            let mut page = vec![0; PAGE];
            file.read_exact_at(&mut page[..PAGE.min((end - offset) as usize)], offset)?;
            if *page != [0; PAGE] {
                pages.insert(offset, page);
            }
        }
    }
}

/// The writes that turn `old` into `new`, and those of the `dirty` pages.
fn changes<'a>(old: &Pages, new: &'a Pages, dirty: &BTreeSet<u64>) -> Vec<(u64, &'a [u8])> {
    let offsets = BTreeSet::from_iter(old.keys().chain(new.keys()).chain(dirty).copied());
    let changed = offsets
        .into_iter()
        .filter(|at| dirty.contains(at) || old.get(at) != new.get(at));
    changed
        .map(|at| (at, new.get(&at).map_or(&[0; PAGE][..], Vec::as_slice)))
        .collect()
}
