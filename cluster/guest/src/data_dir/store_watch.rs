//! Notices stores that change no byte. They matter only after a failed sync, when a program stores a
//! page again so that the next sync writes it.
//!
//! With a `userfaultfd` of Linux 6.7, the real kernel write-protects a page, and lifts the protection
//! by itself at the first store. The protection goes with the map, so after a `munmap` nothing tells
//! whether a page was stored.
#![allow(unsafe_code)]

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use afterimage_syscalls::sys::checked;

use super::PAGE;
use crate::tracee::Tracee;

const USER_MODE_ONLY: u64 = 1;
const API_VERSION: u64 = 0xaa;
/// `UFFD_FEATURE_WP_HUGETLBFS_SHMEM` and `UFFD_FEATURE_WP_ASYNC`.
const FEATURES: u64 = 1 << 12 | 1 << 15;
const REGISTER_FOR_PROTECTION: u64 = 2;
const PROTECT: u64 = 1;
/// The bits of an entry of `/proc/ID/pagemap`.
const IS_PROTECTED: u64 = 1 << 57;
const IS_PRESENT: u64 = 1 << 63;

/// The number of an `ioctl` of `userfaultfd`.
#[derive(Clone, Copy)]
enum Request {
    Register = 0,
    WriteProtect = 6,
    Api = 0x3f,
}

/// A page of a file, and where a process has mapped it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MappedPage {
    pub process: Tracee,
    pub address: u64,
    pub inode: u64,
    pub offset: u64,
}

/// Why the watch of a page has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WatchEnd {
    Stored,
    /// The page may have been stored or not.
    Lost,
}

#[derive(Default)]
pub struct StoreWatch {
    /// The `userfaultfd` of each process that has mapped a file through a writable descriptor.
    handles: BTreeMap<Tracee, File>,
    pages: Vec<MappedPage>,
}

impl StoreWatch {
    pub fn has(&self, page: MappedPage) -> bool {
        self.pages.contains(&page)
    }

    pub fn can_watch(&self, process: Tracee) -> bool {
        self.handles.contains_key(&process)
    }

    /// `thread` belongs to the process, and is new or stopped at the end of a call. No such stop may be
    /// at hand when a sync fails, so this comes with the map.
    pub fn prepare(&mut self, thread: Tracee, process: Tracee) {
        // The real kernel may be too old for a watch, or forbid it. Then `add` fails.
        if !self.can_watch(process)
            && let Ok(handle) = open_handle(thread, process)
        {
            self.handles.insert(process, handle);
        }
    }

    /// `map` has the addresses of the whole map, which the kernel would otherwise split.
    pub fn add(&mut self, page: MappedPage, map: &Range<u64>) -> io::Result<()> {
        let handle = (self.handles.get(&page.process)).ok_or(io::ErrorKind::Unsupported)?;
        let map_len = map.end - map.start;
        control(
            handle,
            Request::Register,
            [map.start, map_len, REGISTER_FOR_PROTECTION, 0],
        )?;
        control(
            handle,
            Request::WriteProtect,
            [page.address, PAGE as u64, PROTECT],
        )?;
        self.pages.push(page);
        Ok(())
    }

    /// Ends the watch of the pages that are no longer protected, and returns them.
    pub fn take_ended(&mut self) -> Vec<(MappedPage, WatchEnd)> {
        let mut ended = Vec::new();
        self.pages.retain(|page| {
            // A page that can't be looked at has lost its watch.
            let end = end_of_watch(*page).unwrap_or(Some(WatchEnd::Lost));
            ended.extend(end.map(|end| (*page, end)));
            end.is_none()
        });
        ended
    }

    /// A new map has taken these addresses.
    pub fn forget_range(&mut self, process: Tracee, addresses: Range<u64>) {
        (self.pages).retain(|page| page.process != process || !addresses.contains(&page.address));
    }

    pub fn forget(&mut self, process: Tracee) {
        self.handles.remove(&process);
        self.pages.retain(|page| page.process != process);
    }
}

/// Only a process itself can create a `userfaultfd` for its memory.
fn open_handle(thread: Tracee, process: Tracee) -> io::Result<File> {
    let descriptor = thread.inject(libc::SYS_userfaultfd, [USER_MODE_ONLY, 0, 0, 0, 0, 0])?;
    let handle = process.copy_descriptor(descriptor as i32);
    thread.inject(libc::SYS_close, [descriptor, 0, 0, 0, 0, 0])?;
    let handle = File::from(handle?);
    control(&handle, Request::Api, [API_VERSION, FEATURES, 0])?;
    Ok(handle)
}

fn control<const N: usize>(handle: &File, request: Request, mut words: [u64; N]) -> io::Result<()> {
    const READS_AND_WRITES: u64 = 3 << 30;
    let size = size_of_val(&words) as u64;
    let number = READS_AND_WRITES | size << 16 | API_VERSION << 8 | request as u64;
    // SAFETY: the number has the size of `words`, and the kernel accesses no more of our memory.
    checked(unsafe { libc::ioctl(handle.as_raw_fd(), number as _, words.as_mut_ptr()) }).map(drop)
}

fn end_of_watch(page: MappedPage) -> io::Result<Option<WatchEnd>> {
    let mut entry = [0; size_of::<u64>()];
    let at = page.address / PAGE as u64 * entry.len() as u64;
    File::open(page.process.caller().proc("pagemap"))?.read_exact_at(&mut entry, at)?;
    let entry = u64::from_ne_bytes(entry);
    if entry & IS_PROTECTED != 0 {
        return Ok(None);
    }
    // Other memory may have taken the place of the map.
    let maps = page.process.caller().shared_maps(page.address, 1);
    let is_mapped = (maps.iter().flatten())
        .any(|map| map.file.ends_with(&format!(" {}", page.inode)) && map.offset == page.offset);
    Ok(Some(if is_mapped && entry & IS_PRESENT != 0 {
        WatchEnd::Stored
    } else {
        WatchEnd::Lost
    }))
}
