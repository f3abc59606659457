//! System calls that have no safe wrapper elsewhere.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::io;

/// The result of a libc call that sets `errno`.
pub fn checked<T: From<i8> + PartialEq>(result: T) -> io::Result<T> {
    if result == T::from(-1) {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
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
