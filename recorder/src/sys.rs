//! The real clock, and system calls that have no safe wrapper elsewhere.
#![allow(unsafe_code)]

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Instant;

use rustix::process::Pid;
use rustix::thread::UnshareFlags;

#[allow(clippy::disallowed_methods)] // Real processes take real time.
pub fn now() -> Instant {
    Instant::now()
}

/// Starts to write the file's dirty pages back, without waiting for it.
pub fn begin_write_back(file: &OwnedFd) {
    // SAFETY: the descriptor is open, and no memory is involved. An error would be one
    // of the descriptor's kind, which is a file.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Sends a request without data to the filesystem of a file, and waits for the answer.
pub fn tell(file: &impl AsRawFd, code: u32) {
    // SAFETY: the code says that there is no data, so no memory is involved. A mount that
    // has ended has nothing to be told.
    unsafe { libc::ioctl(file.as_raw_fd(), code.into()) };
}

/// Gives this thread a table of descriptors of its own. It has one descriptor from the common
/// table, and those of standard input, output and error.
pub fn own_descriptors(keep: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: the thread has just begun. It has no descriptors but this one, which others
    // go on using in their own table.
    let kept = unsafe {
        rustix::thread::unshare_unsafe(UnshareFlags::FILES)?;
        OwnedFd::from_raw_fd(keep)
    };
    close_others(3, &kept);
    Ok(kept)
}

/// Fills `to` from the memory of another thread's process. Returns whether all of it was read.
pub fn read_memory(thread: u32, address: u64, to: &mut [u8]) -> bool {
    let range = |iov_base, iov_len| libc::iovec { iov_base, iov_len };
    let ours = range(to.as_mut_ptr().cast(), to.len());
    let theirs = range(address as *mut libc::c_void, to.len());
    // SAFETY: the kernel writes only to `to`, and checks the other range itself.
    let len = unsafe { libc::process_vm_readv(thread as libc::pid_t, &ours, 1, &theirs, 1, 0) };
    usize::try_from(len) == Ok(to.len())
}

/// Asks for huge pages: getting memory in small pages costs more than filling it.
pub fn use_huge_pages(memory: &mut [MaybeUninit<u8>]) {
    const HUGE: usize = 2 << 20;
    let start = memory.as_mut_ptr();
    let skip = start.align_offset(HUGE);
    let len = memory.len().saturating_sub(skip) / HUGE * HUGE;
    if len > 0 {
        // SAFETY: the range is within memory that is borrowed, and its contents stay. A
        // kernel without huge pages refuses.
        unsafe { libc::madvise(start.add(skip).cast(), len, libc::MADV_HUGEPAGE) };
    }
}

/// Puts a supervisor between this process and the command's program: the command starts a process
/// that runs `supervise`, and the program is a child of that one. `supervise` gets the number of
/// the program's process. It may neither allocate nor panic, because other threads held locks when
/// the process was copied.
pub fn run_below(command: &mut Command, supervise: impl Fn(Pid) + Send + Sync + 'static) {
    // SAFETY: the closure does what is permitted after a fork: `fork`, and what its
    // caller promises above.
    unsafe {
        command.pre_exec(move || match libc::fork() {
            -1 => Err(io::Error::last_os_error()),
            0 => Ok(()),
            child => {
                if let Some(child) = Pid::from_raw(child) {
                    supervise(child);
                }
                libc::_exit(0)
            }
        });
    }
}

/// Closes all descriptors from a number on, except one. Does not allocate.
pub fn close_others(from: libc::c_uint, keep: &impl AsRawFd) {
    let keep = keep.as_raw_fd() as libc::c_uint;
    let close = |from: libc::c_uint, to: libc::c_uint| {
        // SAFETY: no owner of these descriptors in this table would use them again.
        from > to || unsafe { libc::syscall(libc::SYS_close_range, from, to, 0) == 0 }
    };
    if keep.checked_sub(1).is_none_or(|to| close(from, to)) && close(keep + 1, libc::c_uint::MAX) {
        return;
    }
    // Old kernels can't close a range.
    for other in (from..1 << 16).filter(|other| *other != keep) {
        // SAFETY: as above.
        unsafe { libc::close(other as libc::c_int) };
    }
}

/// A descriptor that is ready to be read when a child has ended. Does not allocate.
pub fn child_signals() -> io::Result<OwnedFd> {
    // SAFETY: the set is initialized by `sigemptyset`, and the new descriptor has no other
    // owner.
    unsafe {
        let mut signals = std::mem::zeroed();
        libc::sigemptyset(&mut signals);
        libc::sigaddset(&mut signals, libc::SIGCHLD);
        libc::sigprocmask(libc::SIG_BLOCK, &signals, std::ptr::null_mut());
        match libc::signalfd(-1, &signals, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) {
            -1 => Err(io::Error::last_os_error()),
            signals => Ok(OwnedFd::from_raw_fd(signals)),
        }
    }
}
