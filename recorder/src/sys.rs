//! The real clock, and system calls that have no safe wrapper elsewhere.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::thread::UnshareFlags;

#[allow(clippy::disallowed_methods)] // Real processes take real time.
pub fn now() -> Instant {
    Instant::now()
}

/// The result of a libc call that sets `errno`.
pub fn checked<T: From<i8> + PartialEq>(result: T) -> io::Result<T> {
    if result == T::from(-1) {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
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

/// Whether no other descriptor and no memory map of any process refers to the file: only then does
/// the kernel grant a write lease. `false` where leases are not available.
pub fn is_only_user_of(file: &impl AsRawFd) -> bool {
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: no pointer is passed.
    let set = |what, to: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), what, to) == 0 };
    // Opening the file meanwhile would send `SIGIO`, which kills. `SIGURG` is ignored.
    set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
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

/// Fills `to` from `address` in the process of `thread`. Returns whether all bytes were read.
pub fn read_memory(thread: u32, address: u64, to: &mut [u8]) -> bool {
    let range = |iov_base, iov_len| libc::iovec { iov_base, iov_len };
    let ours = range(to.as_mut_ptr().cast(), to.len());
    let theirs = range(address as *mut libc::c_void, to.len());
    // SAFETY: the kernel writes only to `to`, and checks the other range itself.
    let len = unsafe { libc::process_vm_readv(thread as libc::pid_t, &ours, 1, &theirs, 1, 0) };
    usize::try_from(len) == Ok(to.len())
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

/// Installs a seccomp filter in this process, and returns the call's result. A process without
/// privileges first gives up gaining any. Does not allocate.
fn install_filter(filter: &[libc::sock_filter], flags: libc::c_ulong) -> io::Result<libc::c_long> {
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_ptr().cast_mut(),
    };
    // `SPEC_ALLOW`: older kernels otherwise slow the program down with mitigations.
    let flags = flags | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: the kernel only reads `program` and `filter`.
    let install =
        || match unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) } {
            -1 => Err(io::Error::last_os_error()),
            result => Ok(result),
        };
    match install() {
        Err(error) if error.raw_os_error() == Some(libc::EACCES) => {
            rustix::thread::set_no_new_privs(true)?;
            install()
        }
        installed => installed,
    }
}

/// Installs a seccomp filter that stops calls for a tracer. Does not allocate.
pub fn filter_calls(filter: &[libc::sock_filter]) -> io::Result<()> {
    install_filter(filter, 0).map(drop)
}

/// Installs a seccomp filter, and returns the descriptor that receives the calls which it holds.
/// Does not allocate.
pub fn listen_to_calls(filter: &[libc::sock_filter]) -> io::Result<OwnedFd> {
    let install = |flag| install_filter(filter, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | flag);
    // The first flag, of Linux 5.19, keeps signals from a call that is being recorded. The second
    // has no effect here, but shows that the kernel is 5.7 or later, and can continue a call.
    let listener = match install(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            install(libc::SECCOMP_FILTER_FLAG_TSYNC_ESRCH)
        }
        installed => installed,
    }?;
    // SAFETY: the new descriptor has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as RawFd) })
}

/// The next call that the filter of `listener` holds.
pub fn held_call(listener: &OwnedFd) -> io::Result<libc::seccomp_notif> {
    // SAFETY: the struct has only integers. The kernel wants it zeroed, and writes no more than it.
    unsafe {
        let mut call: libc::seccomp_notif = std::mem::zeroed();
        let request = libc::SECCOMP_IOCTL_NOTIF_RECV;
        match libc::ioctl(listener.as_raw_fd(), request, &raw mut call) {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(call),
        }
    }
}

/// Ends a held call with 0 or a negated error. `None` lets the kernel carry it out.
pub fn answer_call(listener: &OwnedFd, id: u64, result: Option<i64>) -> io::Result<()> {
    let mut answer = libc::seccomp_notif_resp {
        id,
        val: 0,
        error: result.unwrap_or(0) as i32,
        flags: result.map_or(libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32, |_| 0),
    };
    let request = libc::SECCOMP_IOCTL_NOTIF_SEND;
    // SAFETY: the kernel accesses only `answer`.
    match unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw mut answer) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
