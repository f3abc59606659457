//! Asks the kernel which mapped pages were stored into, with the asynchronous write protection of
//! `userfaultfd` and `PAGEMAP_SCAN`, of Linux 6.7. This needs no signal, thread or privilege.

use std::fs::File;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd};
use std::sync::{Arc, Mutex};

use libc::*;

use crate::linux::lock;

const UFFD_USER_MODE_ONLY: c_int = 1;
const UFFD_API: u64 = 0xAA;
const UFFD_FEATURE_WP_ASYNC: u64 = 1 << 15;
const UFFDIO_API: c_ulong = 0xC018_AA3F;
const UFFDIO_REGISTER: c_ulong = 0xC020_AA00;
const UFFDIO_REGISTER_MODE_WP: u64 = 2;
const PAGEMAP_SCAN: c_ulong = 0xC060_6610;
const PM_SCAN_WP_MATCHING: u64 = 1;
const PM_SCAN_CHECK_WPASYNC: u64 = 2;
const PAGE_IS_WRITTEN: u64 = 2;

/// The kernel's `pm_scan_arg`.
#[derive(Default)]
#[repr(C)]
struct ScanArguments {
    size: u64,
    flags: u64,
    start: u64,
    end: u64,
    walk_end: u64,
    vec: u64,
    vec_len: u64,
    max_pages: u64,
    category_inverted: u64,
    category_mask: u64,
    category_anyof_mask: u64,
    return_mask: u64,
}

pub(super) struct DirtyBits {
    /// Both files describe the process that opened them, even in a child that it forks.
    pid: u32,
    faults: File,
    pagemap: File,
}

impl DirtyBits {
    /// `None` if the kernel is too old, or a sandbox forbids the calls.
    pub fn of_this_process() -> Option<Arc<Self>> {
        static SHARED: Mutex<Option<Arc<DirtyBits>>> = Mutex::new(None);
        let (pid, mut shared) = (std::process::id(), lock(&SHARED));
        if shared.as_ref().is_none_or(|it| it.pid != pid) {
            *shared = Self::open(pid).map(Arc::new);
        }
        shared.clone()
    }

    #[allow(clippy::disallowed_methods, reason = "it is the kernel's own file")]
    fn open(pid: u32) -> Option<Self> {
        let pagemap = File::open("/proc/self/pagemap").ok()?;
        let mut api = [UFFD_API, UFFD_FEATURE_WP_ASYNC, 0];
        // SAFETY: the new descriptor has no other owner, and `api` is a `uffdio_api`.
        unsafe {
            let fd = syscall(SYS_userfaultfd, O_CLOEXEC | UFFD_USER_MODE_ONLY) as c_int;
            let faults = (fd >= 0).then(|| File::from_raw_fd(fd))?;
            (ioctl(fd, UFFDIO_API, &raw mut api) == 0).then_some(DirtyBits {
                pid,
                faults,
                pagemap,
            })
        }
    }

    /// Each of these pages counts as dirty until its bit is first taken.
    pub fn register(&self, addresses: &Range<u64>) -> Option<()> {
        let len = addresses.end - addresses.start;
        let mut request = [addresses.start, len, UFFDIO_REGISTER_MODE_WP, 0];
        // SAFETY: `request` is a `uffdio_register`.
        let result = unsafe { ioctl(self.faults.as_raw_fd(), UFFDIO_REGISTER, &raw mut request) };
        (result == 0).then_some(())
    }

    /// Visits the dirty pages and clears their bits. `None` if some are not registered.
    pub fn take(&self, mut addresses: Range<u64>, mut visit: impl FnMut(Range<u64>)) -> Option<()> {
        let mut found = [[0_u64; 3]; 16];
        while !addresses.is_empty() {
            let mut scan = ScanArguments {
                size: size_of::<ScanArguments>() as u64,
                flags: PM_SCAN_WP_MATCHING | PM_SCAN_CHECK_WPASYNC,
                start: addresses.start,
                end: addresses.end,
                vec: found.as_mut_ptr() as u64,
                vec_len: found.len() as u64,
                category_mask: PAGE_IS_WRITTEN,
                return_mask: PAGE_IS_WRITTEN,
                ..ScanArguments::default()
            };
            // SAFETY: `found` has room for `vec_len` of the kernel's `page_region`.
            let count = unsafe { ioctl(self.pagemap.as_raw_fd(), PAGEMAP_SCAN, &raw mut scan) };
            for [start, end, _] in &found[..usize::try_from(count).ok()?] {
                visit(*start..*end);
            }
            addresses.start = scan.walk_end;
        }
        Some(())
    }
}
