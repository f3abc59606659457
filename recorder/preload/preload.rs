//! The library that recorded programs load by `LD_PRELOAD`. It wraps the libc calls that FUSE does
//! not pass on, and reports them to the recorder by `ioctl` calls on files of the mount. It also notes
//! which stacks have allocated the tasks of tokio.
//!
//! It must work in any process, before `main`. So it uses no standard library, allocates nothing,
//! and loads without a libc. The wrappers make their system calls directly.
//!
//! `build.rs` compiles it with `--cfg preload`. Without that it exports nothing: this is how Cargo
//! sees it, as the example `preload`, so that clippy and rustfmt cover it.
#![no_std]
#![cfg(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64")
))]
#![allow(unsafe_code)] // It stands in for functions of libc.
#![deny(clippy::undocumented_unsafe_blocks)]

#[path = "../src/mount/codes.rs"]
#[allow(dead_code)] // Some of the codes are used only by the recorder.
mod codes;
mod kernel;
mod libc;
mod node;
pub mod output;
#[path = "../src/source/tasks/table.rs"]
#[allow(dead_code)] // Only the recorder needs the name of the symbol.
mod table;
pub mod tasks;

use core::ffi::{c_char, c_int, c_long, c_void};

use kernel::{call, notify_recorder, syscall};
use libc::libc_result;

const AT_FDCWD: c_int = -100;

/// The path of the mount, for `sync`, which has no file on which to send its `ioctl`. The recorder
/// patches the path into the built library, over the placeholder `NO_PATH`.
#[used]
static MOUNT: [u8; codes::PATH_LEN] = {
    let mut path = [0; codes::PATH_LEN];
    let mut at = 0;
    while at < codes::NO_PATH.len() {
        path[at] = codes::NO_PATH[at];
        at += 1;
    }
    path
};

#[cfg(preload)]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo) -> ! {
    loop {}
}

/// A descriptor as the first argument of a sync that this library reports itself.
fn reported(file: c_int) -> isize {
    (codes::REPORTED as isize) << 32 | file as u32 as isize
}

#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn sync_file_range(file: c_int, offset: i64, len: i64, flags: u32) -> c_int {
    let arguments = [
        reported(file),
        offset as isize,
        len as isize,
        flags as isize,
    ];
    // SAFETY: the call accesses no memory.
    let result = unsafe { syscall(call::SYNC_FILE_RANGE, arguments) };
    if result == 0 {
        notify_recorder::<{ codes::SYNC_RANGE }, _>(file, [offset, len]);
    }
    libc_result(result) as c_int
}

#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn syncfs(file: c_int) -> c_int {
    // SAFETY: the call accesses no memory.
    let result = unsafe { syscall(call::SYNCFS, [reported(file)]) };
    if result == 0 {
        notify_recorder::<{ codes::SYNC_ALL }, _>(file, []);
    }
    libc_result(result) as c_int
}

#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn sync() {
    const O_CLOEXEC: isize = 0o2000000;
    // SAFETY: the call accesses no memory.
    unsafe { syscall(call::SYNC, [reported(0)]) };
    let mount = (&raw const MOUNT) as isize;
    // SAFETY: the call only reads the path, which ends with a zero.
    let root = unsafe { syscall(call::OPENAT, [AT_FDCWD as isize, mount, O_CLOEXEC]) };
    if root >= 0 {
        notify_recorder::<{ codes::SYNC_ALL }, _>(root as c_int, []);
        // SAFETY: the descriptor was opened above, and nobody else knows it.
        unsafe { syscall(call::CLOSE, [root]) };
    }
}

/// The recorder's listener holds a rename, and a signal may then interrupt it before it has begun.
/// Programs do not expect that, so the call is repeated here where no tracer can do so.
#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn renameat2(
    from_dir: c_int,
    from: *const c_char,
    to_dir: c_int,
    to: *const c_char,
    flags: u32,
) -> c_int {
    const EINTR: isize = 4;
    let arguments = [
        from_dir as isize,
        from as isize,
        to_dir as isize,
        to as isize,
        flags as isize,
    ];
    loop {
        // SAFETY: the kernel only reads the paths, and checks their addresses.
        let result = unsafe { syscall(call::RENAMEAT2, arguments) };
        if result != -EINTR {
            return libc_result(result) as c_int;
        }
    }
}

#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn renameat(
    from_dir: c_int,
    from: *const c_char,
    to_dir: c_int,
    to: *const c_char,
) -> c_int {
    renameat2(from_dir, from, to_dir, to, 0)
}

#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    renameat2(AT_FDCWD, from, AT_FDCWD, to, 0)
}

/// FUSE does not pass on requests to collapse or insert a range, so these go by `ioctl`.
#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn fallocate(file: c_int, mode: c_int, offset: i64, len: i64) -> c_int {
    const COLLAPSE_OR_INSERT: c_int = 0x08 | 0x20;
    if mode & COLLAPSE_OR_INSERT != 0
        && notify_recorder::<{ codes::ALLOCATE }, _>(file, [mode.into(), offset, len])
    {
        return 0;
    }
    let arguments = [file as isize, mode as isize, offset as isize, len as isize];
    // SAFETY: the call accesses no memory.
    libc_result(unsafe { syscall(call::FALLOCATE, arguments) }) as c_int
}

#[cfg_attr(preload, unsafe(no_mangle))]
pub extern "C" fn fallocate64(file: c_int, mode: c_int, offset: i64, len: i64) -> c_int {
    fallocate(file, mode, offset, len)
}

/// Writes to mapped memory make no system call, so the recorder is told of the map in advance.
///
/// # Safety
///
/// As for libc's `mmap`: with `MAP_FIXED`, it replaces what is mapped at `at`.
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn mmap(
    at: *mut c_void,
    len: usize,
    protection: c_int,
    flags: c_int,
    file: c_int,
    offset: c_long,
) -> *mut c_void {
    const MAP_SHARED: c_int = 1;
    const MAP_TYPE: c_int = 0x0f;
    const MAP_SHARED_VALIDATE: c_int = 3;
    const MAP_ANONYMOUS: c_int = 0x20;
    const F_GETFL: isize = 3;
    const O_ACCMODE: isize = 3;
    const O_RDWR: isize = 2;
    let is_shared = matches!(flags & MAP_TYPE, MAP_SHARED | MAP_SHARED_VALIDATE);
    // SAFETY: `F_GETFL` accesses no memory.
    let access = || unsafe { syscall(call::FCNTL, [file as isize, F_GETFL]) } & O_ACCMODE;
    // `protection` is ignored: `mprotect` can make the map writable later, if the file is.
    if is_shared && flags & MAP_ANONYMOUS == 0 && access() == O_RDWR {
        notify_recorder::<{ codes::MAPPED }, _>(file, []);
    }
    let arguments = [
        at as isize,
        len as isize,
        protection as isize,
        flags as isize,
        file as isize,
        offset as isize,
    ];
    // SAFETY: this is the call that the caller asked for.
    libc_result(unsafe { syscall(call::MMAP, arguments) }) as *mut c_void
}

/// # Safety
///
/// As for [`mmap`].
#[cfg_attr(preload, unsafe(no_mangle))]
pub unsafe extern "C" fn mmap64(
    at: *mut c_void,
    len: usize,
    protection: c_int,
    flags: c_int,
    file: c_int,
    offset: c_long,
) -> *mut c_void {
    // SAFETY: the two functions have the same contract.
    unsafe { mmap(at, len, protection, flags, file, offset) }
}

#[used]
#[cfg_attr(preload, unsafe(link_section = ".init_array"))]
static AT_START: extern "C" fn() = output::start;
