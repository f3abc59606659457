//! The real clock, helpers for child processes, and system calls that have no safe wrapper elsewhere.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

pub use afterimage_syscalls::sys::{checked, read_memory};
use memmap2::Mmap;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::thread::UnshareFlags;

#[allow(clippy::disallowed_methods)] // Real processes take real time.
pub fn now() -> Instant {
    Instant::now()
}

/// Maps a binary that a running process has mapped too. Drop the map before that process goes on:
/// if the file is truncated meanwhile, reading it raises SIGBUS.
#[allow(clippy::disallowed_methods)] // It reads real programs, not the engine's files.
pub fn map_binary(path: &Path) -> Option<Mmap> {
    let file = File::open(path).ok()?;
    // SAFETY: nobody may change a binary in place while it is in use. Its own process relies on that.
    unsafe { Mmap::map(&file) }.ok()
}

/// The value that `command` will see for an environment variable. `None` if unset or empty.
pub fn variable(command: &Command, name: &str) -> Option<OsString> {
    let value = match command.get_envs().find(|(key, _)| *key == name) {
        Some((_, value)) => value.map(OsString::from),
        None => std::env::var_os(name),
    };
    value.filter(|value| !value.is_empty())
}

/// Starts a shell that outlives this process. Its input ends when this process does.
pub fn start_watcher(script: &str, args: &[PathBuf]) -> io::Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", script, "afterimage-watcher"])
        .args(args)
        .current_dir("/")
        // Signals from the terminal must not reach the shell.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

pub fn is_readable_before(file: impl AsFd, deadline: Instant) -> io::Result<bool> {
    loop {
        let left = Timespec::try_from(deadline.saturating_duration_since(now())).ok();
        match poll(&mut [PollFd::new(&file, PollFlags::IN)], left.as_ref()) {
            Err(rustix::io::Errno::INTR) => (),
            ready => return Ok(ready? > 0),
        }
    }
}

/// Starts to write the file's dirty pages back, without waiting for it.
pub fn begin_write_back(file: &OwnedFd) {
    // SAFETY: the descriptor is open, and no pointer is passed.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// `false` where leases are not available.
pub fn is_only_user_of(file: &impl AsRawFd) -> bool {
    has_other_users(file) == Some(false)
}

/// Whether another descriptor or a memory map of any process refers to the file: the kernel then
/// grants no write lease. `None` where leases are not available.
pub fn has_other_users(file: &impl AsRawFd) -> Option<bool> {
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: no pointer is passed.
    let set = |what, to: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), what, to) == 0 };
    // Opening the file meanwhile would send `SIGIO`, which kills. `SIGURG` is ignored.
    if set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
    {
        return Some(false);
    }
    (io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock).then_some(true)
}

/// Sends an `ioctl` without data (see `mount/codes.rs`) to the mount, and waits for the reply.
pub fn send_ioctl(file: &impl AsRawFd, code: u32) {
    // SAFETY: the argument is null, so no memory is accessed. The result is ignored, because a
    // mount that has ended needs no notification.
    unsafe { libc::ioctl(file.as_raw_fd(), code.into(), 0usize) };
}

/// Gives the calling thread a private descriptor table. Only `keep` and the three standard streams
/// stay open in it. Returns this thread's copy of `keep`.
///
/// # Safety
///
/// `keep` must be open, and another thread must own it. From now on, this thread must neither use
/// nor drop a descriptor that another thread opened, and no other thread one that this one opens.
pub unsafe fn unshare_descriptors(keep: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: by the contract, nothing owns a descriptor of the private table. The other threads
    // keep theirs, and their `keep`, in the shared one.
    unsafe {
        rustix::thread::unshare_unsafe(UnshareFlags::FILES)?;
        let kept = OwnedFd::from_raw_fd(keep);
        close_others(3, &kept);
        Ok(kept)
    }
}

/// Asks for huge pages, because faulting in small pages costs more than filling them.
pub fn use_huge_pages(memory: &mut [MaybeUninit<u8>]) {
    const HUGE: usize = 2 << 20;
    let start = memory.as_mut_ptr();
    let skip = start.align_offset(HUGE);
    let len = memory.len().saturating_sub(skip) / HUGE * HUGE;
    if len > 0 {
        // SAFETY: the range is within `memory`, and the advice does not change its contents. A
        // kernel without huge pages returns an error, which is harmless.
        unsafe { libc::madvise(start.add(skip).cast(), len, libc::MADV_HUGEPAGE) };
    }
}

/// Closes all descriptors numbered `from` or higher, except `keep`. Does not allocate.
///
/// # Safety
///
/// No owner of these descriptors may use or drop them afterwards.
pub unsafe fn close_others(from: libc::c_uint, keep: &impl AsRawFd) {
    let keep = keep.as_raw_fd() as libc::c_uint;
    let close = |from: libc::c_uint, to: libc::c_uint| {
        // SAFETY: by the contract, no owner uses these descriptors again.
        from > to || unsafe { libc::syscall(libc::SYS_close_range, from, to, 0) == 0 }
    };
    let closed_below = keep == 0 || close(from, keep - 1);
    if closed_below && close(keep + 1, libc::c_uint::MAX) {
        return;
    }
    // Old kernels can't close a range.
    for other in (from..1 << 16).filter(|other| *other != keep) {
        // SAFETY: as above.
        unsafe { libc::close(other as libc::c_int) };
    }
}
