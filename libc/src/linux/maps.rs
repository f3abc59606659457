//! Memory maps. A mapped file has a *mirror*: a real file in memory with the same bytes, which the
//! kernel maps. Writes to the simulated file are repeated on the mirror. Stores into a shared map are
//! found before each file call and each acknowledgement, and become writes of pages.

mod dirty_bits;
mod mutexes;
mod regions;
mod watch;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use afterimage_disk::fs::{self, FileExt, SyncMode};
use afterimage_disk::std_fs::{Disk, raw};
use libc::*;
use rangemap::RangeMap;

use super::call::{Call, SHARES_MUTEX};
use super::descriptors::{Description, ProcessState};
use super::escape::{Answer, Escape, errno, errno_of, unsupported};
use super::route::{get_errno, unobserved};
use super::{lock, node};
use mutexes::SharedMutexes;
use regions::MirrorId;
pub(super) use regions::Region;
use watch::Watch;

const PAGE: u64 = 4096;

/// By the inode of the simulated file. A mirror lasts as long as its process.
#[derive(Default)]
pub(super) struct Mirrors(BTreeMap<u64, Mirror>);

struct Mirror {
    real: File,
    simulated: Arc<dyn fs::File>,
    /// Present once a map can change the mirror.
    watch: Option<Watch>,
    mutexes: SharedMutexes,
    /// By address, the lock holder of the description that was last mapped there.
    holders: RangeMap<u64, u64>,
    /// That of a write-back, for the next sync.
    error: Option<c_int>,
}

/// A file in memory, without a name.
pub(super) fn memory_file(name: &std::ffi::CStr) -> io::Result<File> {
    // SAFETY: it gets a C string, and a descriptor that it returns has no other owner.
    unsafe {
        match memfd_create(name.as_ptr(), MFD_CLOEXEC) {
            -1 => Err(io::Error::last_os_error()),
            fd => Ok(File::from_raw_fd(fd)),
        }
    }
}

impl Mirror {
    fn new(id: MirrorId, simulated: Arc<dyn fs::File>) -> io::Result<Self> {
        let (real, whole) = (memory_file(&CString::new(id.name())?)?, 0..simulated.len()?);
        real.set_len(whole.end)?;
        for range in simulated.data_ranges().unwrap_or_else(|| vec![whole]) {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            simulated.read_exact_at(&mut bytes, range.start)?;
            real.write_all_at(&bytes, range.start)?;
        }
        Ok(Mirror {
            real,
            simulated,
            watch: None,
            mutexes: SharedMutexes::default(),
            holders: RangeMap::new(),
            error: None,
        })
    }

    /// Like Linux, it counts a page as clean even if its write has failed.
    fn write_back(&mut self, process: &ProcessState, inode: u64) -> io::Result<()> {
        let Some(watch) = &mut self.watch else {
            return Ok(());
        };
        let mut first_error = None;
        watch.take_dirty(&self.real, |offset, page| {
            self.mutexes.hide_thread_ids(page, offset);
            if let Err(error) = self.simulated.write_all_at(page, offset) {
                // The disk counts its files from 0, and shows inode numbers from 1.
                lock(&process.refused_stores)
                    .extend((errno_of(&error) == ENOSPC).then_some([inode - 1, offset]));
                first_error.get_or_insert(error);
            }
        })?;
        first_error.map_or(Ok(()), Err)
    }
}

impl Mirrors {
    /// Repeats a write, which must not be empty.
    pub fn write(&mut self, inode: u64, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Some(mirror) = self.0.get_mut(&inode) {
            mirror.real.write_all_at(bytes, offset)?;
            if let Some(watch) = &mut mirror.watch {
                watch.note_write(bytes, offset);
            }
        }
        Ok(())
    }

    pub fn len(&self, inode: u64) -> Option<u64> {
        Some(self.0.get(&inode)?.real.metadata().ok()?.len())
    }
}

/// The bytes of a sync that has no range.
pub(super) const WHOLE_FILE: Range<u64> = 0..u64::MAX;

/// Syncs these bytes of a file with `sync`. Fails once after a store could not be written back.
pub(super) fn syncing(
    process: &ProcessState,
    inode: u64,
    bytes: &Range<u64>,
    sync: impl FnOnce() -> io::Result<()>,
) -> Answer<()> {
    let error = match lock(&process.mirrors).0.get_mut(&inode) {
        Some(Mirror {
            watch: Some(watch), ..
        }) if watch.is_unwatched(bytes) => {
            return Err(Escape::UnwatchedStores.into());
        }
        mirror => mirror.and_then(|mirror| mirror.error.take()),
    };
    // Without the lock, because a scheduler may run other threads during a sync.
    let result = error.map_or_else(|| Ok(sync()?), errno);
    if let Some(Mirror {
        watch: Some(watch), ..
    }) = lock(&process.mirrors).0.get_mut(&inode)
    {
        watch.note_sync(bytes, result.is_err());
    }
    result
}

/// Passes on the result of a call that may have changed the file's length, even if it has failed.
pub(super) fn resizing(open: &Description, result: io::Result<()>) -> io::Result<()> {
    if let Some(mirror) = lock(&open.process().mirrors).0.get_mut(&open.inode) {
        let len = mirror.simulated.len()?;
        mirror.real.set_len(len)?;
        mirror.mutexes.0.split_off(&len);
        if let Some(watch) = &mut mirror.watch {
            watch.note_len(len);
        }
    }
    result
}

pub(super) fn map(call: &Call, open: &Description) -> Answer {
    let (access, flags) = (call.int(2), call.int(3));
    let (is_shared, mode) = (flags & MAP_SHARED != 0, open.flags & O_ACCMODE);
    if mode == O_WRONLY || is_shared && access & PROT_WRITE != 0 && mode != O_RDWR {
        return errno(EACCES);
    }
    let Some(simulated) = raw::contents(&open.file) else {
        return errno(ENODEV);
    };
    let id = MirrorId {
        device: open.process().device,
        inode: open.inode,
    };
    let mut mirrors = lock(&open.process().mirrors);
    let mirror = match mirrors.0.entry(open.inode) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(free) => free.insert(Mirror::new(id, simulated)?),
    };
    // The present protection does not matter, since `mprotect` can change it.
    let can_change_file = is_shared && mode == O_RDWR;
    if can_change_file && mirror.watch.is_none() {
        mirror.watch = Some(Watch::new(id, &mirror.real)?);
    }
    // With a description of its own, the map has the caller's rights and merges with no neighbour.
    let path = format!("/proc/self/fd/{}", mirror.real.as_raw_fd());
    let file = File::options()
        .read(true)
        .write(can_change_file)
        .open(path)?;
    let (at, len, offset) = (
        call.size(0) as *mut c_void,
        call.size(1),
        call.size(5) as u64,
    );
    // SAFETY: it is the caller's own call, on a file with the same bytes.
    let start = match unsafe { mmap(at, len, access, flags, file.as_raw_fd(), offset as off_t) } {
        MAP_FAILED => return errno(get_errno()),
        address => address as u64,
    };
    let addresses = start..start + (len as u64).next_multiple_of(PAGE);
    mirror
        .holders
        .insert(addresses.clone(), raw::lock_holder(&open.file));
    if let Some(watch) = mirror.watch.as_mut().filter(|_| can_change_file) {
        watch.add(Region {
            mirror: id,
            addresses,
            offset,
            access,
            is_shared,
        });
    }
    Ok(start as usize)
}

/// Whether a map of the description with this lock holder remains. A map that `mremap` has moved
/// counts for each description that has mapped the file.
pub(super) fn is_mapped_by(process: &ProcessState, inode: u64, holder: u64) -> bool {
    let (mirrors, device) = (lock(&process.mirrors), process.device);
    let Some(Mirror { holders, .. }) = mirrors.0.get(&inode) else {
        return false;
    };
    let is_its = |region: &Region| {
        holders
            .get(&region.addresses.start)
            .is_none_or(|it| *it == holder)
    };
    holders.iter().any(|it| *it.1 == holder)
        && unobserved(|| Region::of(MirrorId { device, inode }))
            .is_ok_and(|all| all.iter().any(is_its))
}

pub(super) fn write_back(process: &ProcessState) {
    for (inode, mirror) in &mut lock(&process.mirrors).0 {
        if let Err(error) = mirror.write_back(process, *inode) {
            mirror.error = Some(errno_of(&error));
        }
    }
}

pub(super) fn write_back_of_node() {
    if let Some(disk) = node::disk() {
        unobserved(|| write_back(raw::attached(&disk)));
    }
}

pub(super) fn refused_stores(disk: &Disk) -> Vec<[u64; 2]> {
    lock(&raw::attached::<ProcessState>(disk).refused_stores).clone()
}

/// The memory that a call names by its first two arguments.
pub(super) fn addresses(call: &Call) -> Range<u64> {
    call.size(0) as u64..call.size(0).saturating_add(call.size(1)) as u64
}

/// A call on memory, whose `addresses` overlap these regions.
pub(super) fn carry_out(call: &Call, regions: &[Region], disk: &Disk) -> Answer {
    let process: &ProcessState = raw::attached(disk);
    if regions.iter().any(|it| it.mirror.device != process.device) {
        return Err(Escape::FinishedRun.into());
    }
    let parts = (regions.iter().filter(|it| it.can_change_file()))
        .map(|it| (it.mirror.inode, it.bytes_at(&addresses(call))));
    match call.number() {
        libc::SYS_msync => sync(call, process, parts),
        libc::SYS_madvise => punch_holes(call, &mut lock(&process.mirrors), parts),
        SHARES_MUTEX => {
            // SAFETY: this call has an initialized mutex there.
            let [.., kind] = unsafe { call.get::<[u32; mutexes::KIND + 1]>(0) }?;
            for (inode, bytes) in parts {
                (lock(&process.mirrors).0.entry(inode))
                    .and_modify(|it| _ = it.mutexes.0.insert(bytes.start, kind));
            }
            Ok(0)
        }
        _ => unsupported("an `mremap` that duplicates a map"),
    }
}

/// `MADV_REMOVE`. The simulated file gets zeros in place of the pages that the mirror has lost.
fn punch_holes(
    call: &Call,
    mirrors: &mut Mirrors,
    parts: impl Iterator<Item = (u64, Range<u64>)>,
) -> Answer {
    // SAFETY: it is the caller's own call.
    let result = match unsafe { madvise(call.size(0) as *mut c_void, call.size(1), MADV_REMOVE) } {
        0 => Ok(0),
        _ => errno(get_errno()),
    };
    // A call that fails may have punched a part of its range.
    for (inode, bytes) in parts {
        let mirror = mirrors.0.get_mut(&inode).expect("it is mapped");
        let watch = mirror.watch.as_mut().expect("its map can change it");
        for (offset, len) in watch.take_punched(&mirror.real, &bytes)? {
            if let Err(error) = mirror.simulated.write_all_at(&vec![0; len], offset) {
                mirror.error = Some(errno_of(&error));
            }
        }
    }
    result
}

/// `parts` are the inodes that the call covers, each with a range of bytes.
fn sync(
    call: &Call,
    process: &ProcessState,
    parts: impl Iterator<Item = (u64, Range<u64>)>,
) -> Answer {
    // The kernel checks the arguments, and syncs any real file in the range.
    // SAFETY: it is the caller's own call.
    let result = match unsafe { msync(call.size(0) as *mut c_void, call.size(1), call.int(2)) } {
        0 => Ok(0),
        // Linux reports a gap in the range after it has synced the rest.
        _ if get_errno() == ENOMEM && addresses(call).end <= u64::MAX - PAGE => errno(ENOMEM),
        _ => return errno(get_errno()),
    };
    // `MS_ASYNC` does nothing on Linux.
    if call.int(2) & MS_SYNC != 0 {
        for (inode, bytes) in parts {
            let file = lock(&process.mirrors).0[&inode].simulated.clone();
            syncing(process, inode, &bytes, || {
                file.sync_pages(SyncMode::Data, bytes.clone())
            })?;
        }
    }
    result
}
