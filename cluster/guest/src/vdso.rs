//! The simulated clock, which programs read without a stop, through a vDSO of our own.
#![allow(unsafe_code)]

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{io, ptr};

use crate::tracee::Tracee;

/// Where a machine has the file with the code and the clock.
pub const PATH: &str = "/dev/.clock";
/// A bit for the ID of each clock that shows the date. All others show the monotonic time.
pub const WALL_CLOCKS: u32 = 1 << libc::CLOCK_REALTIME
    | 1 << libc::CLOCK_REALTIME_COARSE
    | 1 << libc::CLOCK_REALTIME_ALARM
    | 1 << libc::CLOCK_TAI;

/// The distance from the vDSO to memory that the tracer may use for the calls that it injects.
pub const SCRATCH_OFFSET: u64 = PAGE as u64 + 1024;

const PAGE: usize = 4096;
const READ_NS: u64 = 25;
/// A thread that only reads the clock must give way to the others at some point.
const FREE_READS: u64 = 1000;

std::arch::global_asm!(
    include_str!("vdso.s"),
    clock_gettime = const libc::SYS_clock_gettime,
    gettimeofday = const libc::SYS_gettimeofday,
    time = const libc::SYS_time,
    getcpu = const libc::SYS_getcpu,
    wall_clocks = const WALL_CLOCKS,
    read_ns = const READ_NS,
);

// SAFETY: `vdso.s` defines this symbol, with one page of constant bytes.
unsafe extern "C" {
    safe static afterimage_vdso: [u8; PAGE];
}

#[repr(C)]
struct ClockPage {
    now_ns: AtomicU64,
    free_reads: AtomicU64,
    wall_offset_ns: AtomicU64,
}

pub struct SharedClock(*mut ClockPage);

impl SharedClock {
    /// `file` is the empty file at [`PATH`].
    pub fn new(file: &File) -> io::Result<SharedClock> {
        file.write_all_at(&afterimage_vdso, 0)?;
        file.set_len(2 * PAGE as u64)?;
        let (access, file) = (libc::PROT_READ | libc::PROT_WRITE, file.as_raw_fd());
        // SAFETY: the kernel chooses an unused address.
        match unsafe {
            libc::mmap(
                ptr::null_mut(),
                PAGE,
                access,
                libc::MAP_SHARED,
                file,
                PAGE as i64,
            )
        } {
            libc::MAP_FAILED => Err(io::Error::last_os_error()),
            page => Ok(SharedClock(page.cast())),
        }
    }

    fn page(&self) -> &ClockPage {
        // SAFETY: the page is mapped until the drop, and any bytes are valid atomics.
        unsafe { &*self.0 }
    }

    /// `now_ns` is the monotonic time, which the wall clock is ahead of by the offset.
    pub fn set(&self, now_ns: u64, wall_offset_ns: u64) {
        self.page().now_ns.store(now_ns, Relaxed);
        self.page().free_reads.store(FREE_READS, Relaxed);
        self.page().wall_offset_ns.store(wall_offset_ns, Relaxed);
    }

    pub fn now_ns(&self) -> u64 {
        self.page().now_ns.load(Relaxed)
    }
}

impl Drop for SharedClock {
    fn drop(&mut self) {
        // SAFETY: no reference to the page outlives `self`.
        unsafe { libc::munmap(self.0.cast(), PAGE) };
    }
}

/// Maps the vDSO into a program that has not begun yet, and returns its address.
pub fn map_into(tracee: Tracee, stack: u64) -> io::Result<u64> {
    let path = stack - 64;
    tracee
        .memory()
        .write(path, format!("{PATH}\0").as_bytes())?;
    let file = tracee.inject(libc::SYS_open, [path, libc::O_RDWR as u64, 0, 0, 0, 0])?;
    let access = (libc::PROT_READ | libc::PROT_WRITE | libc::PROT_EXEC) as u64;
    let args = [0, 2 * PAGE as u64, access, libc::MAP_SHARED as u64, file, 0];
    let address = tracee.inject(libc::SYS_mmap, args)?;
    tracee.inject(libc::SYS_close, [file, 0, 0, 0, 0, 0])?;
    Ok(address)
}
