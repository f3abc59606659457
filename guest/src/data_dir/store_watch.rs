//! Notices stores that change no byte. They matter only after a failed sync, when a program stores a
//! page again so that the next sync writes it.
//!
//! With a `userfaultfd` of Linux 6.7, the real kernel write-protects a page, and lifts the protection
//! by itself at the first store. A page counts as stored unless it is seen to be still protected, so
//! a correct program never loses its data.
#![allow(unsafe_code)]

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use afterimage_recorder::__private::checked;

use super::PAGE;
use crate::tracee::Tracee;

const USER_MODE_ONLY: u64 = 1;
const API_VERSION: u64 = 0xaa;
/// `UFFD_FEATURE_WP_HUGETLBFS_SHMEM` and `UFFD_FEATURE_WP_ASYNC`.
const FEATURES: u64 = 1 << 12 | 1 << 15;
const REGISTER_FOR_PROTECTION: u64 = 2;
const PROTECT: u64 = 1;
/// The bit of an entry of `/proc/ID/pagemap`.
const IS_PROTECTED: u64 = 1 << 57;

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

#[derive(Default)]
pub struct StoreWatch {
    /// The `userfaultfd` of each process that has needed one.
    handles: BTreeMap<Tracee, File>,
    pages: Vec<MappedPage>,
}

impl StoreWatch {
    pub fn has(&self, page: MappedPage) -> bool {
        self.pages.contains(&page)
    }

    /// `thread` belongs to the page's process, and is stopped at the end of a call. `map` has the
    /// addresses of the whole map, which the kernel would otherwise split.
    pub fn add(&mut self, thread: Tracee, page: MappedPage, map: &Range<u64>) -> io::Result<()> {
        let handle = match self.handles.remove(&page.process) {
            Some(handle) => handle,
            None => open_handle(thread, page.process)?,
        };
        let handle = self.handles.entry(page.process).or_insert(handle);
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

    /// Ends the watch of the pages that may have been stored into, and returns them.
    pub fn take_stored(&mut self) -> Vec<MappedPage> {
        let may_be_stored = |page: &mut MappedPage| !matches!(is_protected(*page), Ok(true));
        self.pages.extract_if(.., may_be_stored).collect()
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

fn is_protected(page: MappedPage) -> io::Result<bool> {
    let mut entry = [0; size_of::<u64>()];
    let at = page.address / PAGE as u64 * entry.len() as u64;
    File::open(page.process.caller().proc("pagemap"))?.read_exact_at(&mut entry, at)?;
    Ok(u64::from_ne_bytes(entry) & IS_PROTECTED != 0)
}
