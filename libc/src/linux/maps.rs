//! Memory maps. A mapped file has a *mirror*: a real file in memory with the same bytes, which the
//! kernel maps. Writes to the simulated file are repeated on the mirror. Stores into a shared map are
//! found by comparison before each file call and each acknowledgement, and become writes of pages.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::{FileExt as _, MetadataExt};
use std::sync::Arc;

use afterimage_disk::__private::raw;
use afterimage_disk::fs::{self, FileExt, SyncMode};
use afterimage_disk::std_fs::Disk;
use libc::*;

use super::call::Call;
use super::descriptors::{Description, ProcessState};
use super::escape::{Answer, Escape, errno, errno_of, unsupported};
use super::route::{get_errno, unobserved};
use super::task::Task;
use super::{lock, node};

const PAGE: usize = 4096;
const MIRROR_NAME: &std::ffi::CStr = c"afterimage-mirror";

/// By the inode of the simulated file. A mirror lasts as long as its process.
#[derive(Default)]
pub(super) struct Mirrors(BTreeMap<u64, Mirror>);

struct Mirror {
    real: File,
    simulated: Arc<dyn fs::File>,
    /// What the simulated file has, once a map can change the mirror.
    clean: Option<Vec<u8>>,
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
    fn of(simulated: Arc<dyn fs::File>) -> io::Result<Self> {
        let mut bytes = vec![0; simulated.len()? as usize];
        simulated.read_exact_at(&mut bytes, 0)?;
        let real = memory_file(MIRROR_NAME)?;
        real.write_all_at(&bytes, 0)?;
        Ok(Mirror {
            real,
            simulated,
            clean: None,
            error: None,
        })
    }

    fn bytes(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.real.metadata()?.len() as usize];
        self.real.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// Like Linux, it counts a page as clean even if its write has failed.
    fn write_back(&mut self, inode: u64, process: &ProcessState) -> io::Result<()> {
        let Some(clean) = &self.clean else {
            return Ok(());
        };
        let (now, mut result) = (self.bytes()?, Ok(()));
        let pages = now.chunks(PAGE).zip(clean.chunks(PAGE));
        for (at, (page, _)) in (0..)
            .step_by(PAGE)
            .zip(pages)
            .filter(|(_, it)| it.0 != it.1)
        {
            process.note_write(inode, at..at + page.len() as u64);
            result = result.and(self.simulated.write_all_at(&without_thread_ids(page), at));
        }
        self.clean = Some(now);
        result
    }
}

/// A locked `pthread_mutex_t` that processes share, as in LMDB's lock file, has the real ID of its
/// holder, which differs in each run. On the disk it is held by another process.
fn without_thread_ids(page: &[u8]) -> Vec<u8> {
    const PROCESS_SHARED: u32 = 128;
    const OTHER: u32 = 1;
    let mut page = page.to_vec();
    for at in (0..page.len().saturating_sub(39)).step_by(8) {
        let words = page[at..].as_chunks_mut::<4>().0;
        let [futex, _, owner, users, kind] =
            [0, 1, 2, 3, 4].map(|it| u32::from_ne_bytes(words[it]));
        let is_robust = futex & FUTEX_TID_MASK == owner;
        if (users, kind & !0x3FF, kind & PROCESS_SHARED) == (1, 0, PROCESS_SHARED)
            && (is_robust || matches!(futex, 1 | 2))
            && (OTHER + 1..=FUTEX_TID_MASK).contains(&owner)
            && Task(owner as pid_t).cpu_time().is_some()
        {
            words[2] = OTHER.to_ne_bytes();
            if is_robust {
                words[0] = (futex & !FUTEX_TID_MASK | OTHER).to_ne_bytes();
                // Its links in the holder's list of such mutexes.
                words[6..10].fill([0; 4]);
            }
        }
    }
    page
}

impl Mirrors {
    /// Repeats a write.
    pub fn write(&mut self, inode: u64, bytes: &[u8], offset: u64) -> io::Result<()> {
        let Some(mirror) = self.0.get_mut(&inode).filter(|_| !bytes.is_empty()) else {
            return Ok(());
        };
        if let Some(clean) = &mut mirror.clean {
            let range = offset as usize..offset as usize + bytes.len();
            clean.resize(clean.len().max(range.end), 0);
            clean[range].copy_from_slice(bytes);
        }
        mirror.real.write_all_at(bytes, offset)
    }

    pub fn len(&self, inode: u64) -> Option<u64> {
        Some(self.0.get(&inode)?.real.metadata().ok()?.len())
    }

    pub fn take_error(&mut self, inode: u64) -> Answer<()> {
        let error = self.0.get_mut(&inode).and_then(|it| it.error.take());
        error.map_or(Ok(()), errno)
    }
}

/// Passes on the result of a call that may have changed the file's length, even if it has failed.
pub(super) fn resizing(open: &Description, result: io::Result<()>) -> io::Result<()> {
    if let Some(mirror) = lock(&open.process().mirrors).0.get_mut(&open.inode) {
        let len = mirror.simulated.len()?;
        mirror.real.set_len(len)?;
        if let Some(clean) = &mut mirror.clean {
            clean.resize(len as usize, 0);
        }
    }
    result
}

#[allow(clippy::disallowed_methods, reason = "a mirror is a real file")]
pub(super) fn map(call: &Call, open: &Description) -> Answer {
    let (access, flags) = (call.int(2), call.int(3));
    let writes = access & PROT_WRITE != 0 && flags & MAP_SHARED != 0;
    let Some(simulated) = raw::contents(&open.file) else {
        return errno(ENODEV);
    };
    if open.flags & O_ACCMODE == O_WRONLY || writes && open.flags & O_ACCMODE != O_RDWR {
        return errno(EACCES);
    }
    let mut mirrors = lock(&open.process().mirrors);
    let mirror = match mirrors.0.entry(open.inode) {
        std::collections::btree_map::Entry::Occupied(known) => known.into_mut(),
        std::collections::btree_map::Entry::Vacant(free) => free.insert(Mirror::of(simulated)?),
    };
    if writes && mirror.clean.is_none() {
        mirror.clean = Some(mirror.bytes()?);
    }
    // Through a descriptor that only reads, `mprotect` can't make an unwatched map writable.
    let file = match mirror.clean {
        Some(_) => mirror.real.try_clone()?,
        None => File::open(format!("/proc/self/fd/{}", mirror.real.as_raw_fd()))?,
    };
    let (at, len, offset) = (call.size(0), call.size(1), call.size(5) as off_t);
    // SAFETY: it is the caller's own call, on a file with the same bytes.
    match unsafe {
        mmap(
            at as *mut c_void,
            len,
            access,
            flags,
            file.as_raw_fd(),
            offset,
        )
    } {
        MAP_FAILED => errno(get_errno()),
        address => Ok(address as usize),
    }
}

pub(super) fn write_back(process: &ProcessState) {
    for (inode, mirror) in &mut lock(&process.mirrors).0 {
        if let Err(error) = mirror.write_back(*inode, process) {
            mirror.error = Some(errno_of(&error));
        }
    }
}

pub(super) fn write_back_of_node() {
    if let Some(disk) = node::disk() {
        unobserved(|| write_back(raw::attached(&disk)));
    }
}

/// The place in a mirror that is mapped at an address.
pub(super) struct Region {
    mirror_inode: u64,
    offset: u64,
}

impl Region {
    /// The kernel is asked, because no hook sees `munmap` and `mremap`.
    #[allow(clippy::disallowed_methods, reason = "it is the kernel's own file")]
    pub fn at(address: usize) -> Option<Self> {
        let maps = std::fs::read("/proc/self/maps").ok()?;
        let (maps, name) = (
            String::from_utf8_lossy(&maps),
            MIRROR_NAME.to_string_lossy(),
        );
        maps.lines()
            .filter(|it| it.contains(&*name))
            .find_map(|line| {
                let mut fields = line.split_whitespace();
                let number = |text| u64::from_str_radix(text, 16).ok();
                let (start, end) = fields.next()?.split_once('-')?;
                let within = (address as u64).checked_sub(number(start)?)?;
                ((address as u64) < number(end)?).then_some(Region {
                    offset: number(fields.nth(1)?)? + within,
                    mirror_inode: fields.nth(1)?.parse().ok()?,
                })
            })
    }
}

pub(super) fn sync(call: &Call, region: &Region, disk: &Disk) -> Answer {
    if !call.size(0).is_multiple_of(PAGE) {
        return errno(EINVAL);
    } else if call.int(2) & MS_SYNC == 0 || call.size(1) == 0 {
        // `MS_ASYNC` does nothing on Linux.
        return Ok(0);
    }
    let process: &ProcessState = raw::attached(disk);
    let is_mapped = |(_, it): &(&u64, &Mirror)| {
        (it.real.metadata()).is_ok_and(|real| real.ino() == region.mirror_inode)
    };
    let found = (lock(&process.mirrors).0.iter().find(is_mapped))
        .map(|(inode, mirror)| (*inode, mirror.simulated.clone()));
    let (inode, file) = found.ok_or(Escape::FinishedRun)?;
    let synced = region.offset..region.offset + call.size(1).next_multiple_of(PAGE) as u64;
    // Linux syncs only the range. A sync of the whole file would hide the loss of the other writes.
    if (process.unsynced(inode)).is_some_and(|it| it.start < synced.start || it.end > synced.end) {
        return unsupported("an `msync` that leaves other changes of its file unsynced");
    }
    process.begin_sync(inode)?;
    file.sync(SyncMode::Data)?;
    Ok(0)
}
