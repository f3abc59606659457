//! The descriptors of simulated files. Their numbers are above any that the kernel gives out.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use afterimage_disk::std_fs::{Disk, File, raw};

use super::maps::Mirrors;
use super::mount::MountState;
use super::node::Run;
use super::record_locks::{Owner, RecordLocks};
use super::status::Listing;
use super::{lock, locks};

pub(super) const NUMBERS: Range<c_int> = 0x4000_0000..0x7000_0000;

static OPEN: Mutex<BTreeMap<c_int, Arc<Description>>> = Mutex::new(BTreeMap::new());

/// An open file, which duplicated descriptors share.
pub(super) struct Description {
    pub mount: &'static MountState,
    pub disk: Disk,
    pub file: File,
    pub opened_as: PathBuf,
    pub flags: c_int,
    pub inode: u64,
    pub is_dir: bool,
    pub listing: Mutex<Listing>,
    pub has_locked: AtomicBool,
}

/// What the kernel would keep for one process of a node.
pub(super) struct ProcessState {
    /// Unique, because SQLite shares its state between files with the same device and inode.
    pub device: u32,
    pub locks: Mutex<RecordLocks>,
    /// The inode and the lock holder of each closed description that a map may still keep.
    pub closed_holders: Mutex<Vec<(u64, u64)>>,
    pub mirrors: Mutex<Mirrors>,
    /// The files and offsets of the mapped pages that the disk had no space for.
    pub refused_stores: Mutex<Vec<[u64; 2]>>,
    pub run: Option<Arc<Run>>,
}

impl Default for ProcessState {
    fn default() -> Self {
        static DEVICES: AtomicU32 = AtomicU32::new(0);
        ProcessState {
            device: DEVICES.fetch_add(1, Relaxed),
            refused_stores: Mutex::default(),
            locks: Mutex::default(),
            closed_holders: Mutex::default(),
            mirrors: Mutex::default(),
            run: Run::current(),
        }
    }
}

impl Description {
    pub fn process(&self) -> &ProcessState {
        raw::attached(&self.disk)
    }

    pub fn as_owner(&self) -> Owner {
        Owner::Description(raw::lock_holder(&self.file))
    }
}

impl Drop for Description {
    fn drop(&mut self) {
        locks::close(self);
    }
}

#[inline(always)]
pub(super) fn is_simulated(fd: c_int) -> bool {
    NUMBERS.contains(&fd)
}

pub(super) fn get(fd: c_int) -> Option<Arc<Description>> {
    is_simulated(fd).then(|| lock(&OPEN).get(&fd).cloned())?
}

pub(super) fn add(description: Arc<Description>) -> usize {
    // Numbers go round, so that a stale one does not name a file of another test.
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let mut open = lock(&OPEN);
    loop {
        let fd = NUMBERS.start + (NEXT.fetch_add(1, Relaxed) % NUMBERS.len() as u32) as c_int;
        if let std::collections::btree_map::Entry::Vacant(free) = open.entry(fd) {
            free.insert(description);
            return fd as usize;
        }
    }
}

pub(super) fn close(fd: c_int) {
    let closed = lock(&OPEN).remove(&fd);
    if let Some(open) = closed {
        // As POSIX demands, even if the process has other descriptors of the file.
        if lock(&open.process().locks).release(open.inode, Owner::Process) {
            raw::announce_release(&open.disk);
        }
    }
}
