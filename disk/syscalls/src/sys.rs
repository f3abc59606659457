//! System calls that have no safe wrapper elsewhere.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ffi::CStr;
use std::io;
use std::net::IpAddr;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

/// The result of a libc call that sets `errno`.
pub fn checked<T: From<i8> + PartialEq>(result: T) -> io::Result<T> {
    if result == T::from(-1) {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
}

/// A `kill` that no filter holds, so that it also works when the filter's listener has died. The
/// kernel ignores the upper half of the argument, which has the mark. Does not allocate.
pub fn kill_unheld(process: libc::pid_t, signal: libc::c_int) -> io::Result<()> {
    let marked = u64::from(crate::filter::UNHELD) << 32 | u64::from(process as u32);
    // SAFETY: no pointer is passed.
    checked(unsafe { libc::syscall(libc::SYS_kill, marked, signal) }).map(drop)
}

/// The same for opening a file to read it. `dir` is a descriptor or `AT_FDCWD`.
pub fn open_unheld(dir: RawFd, path: &CStr) -> io::Result<OwnedFd> {
    let marked = u64::from(crate::filter::UNHELD) << 32 | u64::from(dir as u32);
    let flags = libc::O_RDONLY | libc::O_CLOEXEC;
    // SAFETY: the kernel only reads the C string, and the new descriptor has no other owner.
    unsafe {
        let file = checked(libc::syscall(
            libc::SYS_openat,
            marked,
            path.as_ptr(),
            flags,
        ))?;
        Ok(OwnedFd::from_raw_fd(file as RawFd))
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

/// The process group of a process. rustix's `getpgid` can't return that of a kernel thread, which is 0.
pub fn group_of(process: u32) -> Option<u32> {
    // SAFETY: no pointer is passed.
    u32::try_from(unsafe { libc::getpgid(process as libc::pid_t) }).ok()
}

/// The addresses of this machine's network interfaces.
pub fn interface_addresses() -> io::Result<Vec<IpAddr>> {
    let mut first = std::ptr::null_mut();
    // SAFETY: libc makes a valid list, which is read only before it is freed. Each address is null,
    // or has the type that its family says.
    unsafe {
        checked(libc::getifaddrs(&mut first))?;
        let interfaces = std::iter::successors(first.as_ref(), |last| last.ifa_next.as_ref());
        let addresses = Vec::from_iter(interfaces.filter_map(|interface| {
            let address = interface.ifa_addr;
            match i32::from(address.as_ref()?.sa_family) {
                libc::AF_INET => {
                    let ip = (*address.cast::<libc::sockaddr_in>()).sin_addr;
                    Some(IpAddr::from(ip.s_addr.to_ne_bytes()))
                }
                libc::AF_INET6 => {
                    let ip = (*address.cast::<libc::sockaddr_in6>()).sin6_addr;
                    Some(IpAddr::from(ip.s6_addr))
                }
                _ => None,
            }
        }));
        libc::freeifaddrs(first);
        Ok(addresses)
    }
}
