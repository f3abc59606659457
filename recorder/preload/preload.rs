//! The library that recorded programs load by `LD_PRELOAD`. It wraps the libc calls that FUSE does
//! not pass on, and reports them to the recorder by `ioctl` calls on files of the mount.
//!
//! It must work in any process, before `main`. So it uses no standard library, allocates nothing,
//! and needs only symbols that every libc has. The wrappers make their system calls directly.
#![no_std]
#![allow(non_camel_case_types)]

#[path = "../src/mount/codes.rs"]
#[allow(dead_code)] // Some of the codes are used only by the recorder.
mod codes;

use core::arch::asm;
use core::ffi::{c_int, c_long, c_void};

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

unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
    fn setvbuf(file: *mut c_void, buffer: *mut u8, mode: c_int, size: usize) -> c_int;
    static stdout: *mut c_void;
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo) -> ! {
    loop {}
}

#[cfg(target_arch = "x86_64")]
mod call {
    pub const IOCTL: isize = 16;
    pub const MMAP: isize = 9;
    pub const OPENAT: isize = 257;
    pub const CLOSE: isize = 3;
    pub const SYNC: isize = 162;
    pub const SYNCFS: isize = 306;
    pub const SYNC_FILE_RANGE: isize = 277;
    pub const FALLOCATE: isize = 285;
    pub const FCNTL: isize = 72;
}

#[cfg(target_arch = "aarch64")]
mod call {
    pub const IOCTL: isize = 29;
    pub const MMAP: isize = 222;
    pub const OPENAT: isize = 56;
    pub const CLOSE: isize = 57;
    pub const SYNC: isize = 81;
    pub const SYNCFS: isize = 267;
    pub const SYNC_FILE_RANGE: isize = 84;
    pub const FALLOCATE: isize = 47;
    pub const FCNTL: isize = 25;
}

#[cfg(target_arch = "x86_64")]
unsafe fn syscall_6(number: isize, a: [isize; 6]) -> isize {
    let result;
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") a[0], in("rsi") a[1], in("rdx") a[2], in("r10") a[3], in("r8") a[4], in("r9") a[5],
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
    }
    result
}

#[cfg(target_arch = "aarch64")]
unsafe fn syscall_6(number: isize, a: [isize; 6]) -> isize {
    let result;
    unsafe {
        asm!(
            "svc 0",
            in("x8") number,
            inlateout("x0") a[0] => result,
            in("x1") a[1], in("x2") a[2], in("x3") a[3], in("x4") a[4], in("x5") a[5],
            options(nostack),
        );
    }
    result
}

unsafe fn syscall<const N: usize>(number: isize, arguments: [isize; N]) -> isize {
    let mut all = [0; 6];
    let mut at = 0;
    while at < N {
        all[at] = arguments[at];
        at += 1;
    }
    unsafe { syscall_6(number, all) }
}

/// The kernel returns an error as its negated number. libc returns -1, and sets `errno`.
unsafe fn libc_result(result: isize) -> isize {
    if (-4095..0).contains(&result) {
        unsafe { *__errno_location() = -result as c_int };
        return -1;
    }
    result
}

/// Sends an `ioctl` to the recorder. Returns whether it succeeded: it fails outside the mount.
unsafe fn notify_recorder<const N: usize>(file: c_int, code: u32, words: [i64; N]) -> bool {
    unsafe {
        syscall(
            call::IOCTL,
            [file as isize, code as isize, words.as_ptr() as isize],
        ) == 0
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn sync_file_range(file: c_int, offset: i64, len: i64, flags: u32) -> c_int {
    unsafe {
        let (offset, len) = (offset as isize, len as isize);
        let a = [file as isize, offset, len, flags as isize];
        let result = syscall(call::SYNC_FILE_RANGE, a);
        if result == 0 {
            notify_recorder(file, codes::SYNC_RANGE, [offset as i64, len as i64]);
        }
        libc_result(result) as c_int
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn syncfs(file: c_int) -> c_int {
    unsafe {
        let result = syscall(call::SYNCFS, [file as isize]);
        if result == 0 {
            notify_recorder(file, codes::SYNC_ALL, []);
        }
        libc_result(result) as c_int
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn sync() {
    const AT_FDCWD: isize = -100;
    const O_CLOEXEC: isize = 0o2000000;
    unsafe {
        syscall(call::SYNC, []);
        let mount = (&raw const MOUNT) as isize;
        let root = syscall(call::OPENAT, [AT_FDCWD, mount, O_CLOEXEC]);
        if root >= 0 {
            notify_recorder(root as c_int, codes::SYNC_ALL, []);
            syscall(call::CLOSE, [root]);
        }
    }
}

/// FUSE does not pass on requests to collapse or insert a range, so these go by `ioctl`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fallocate(file: c_int, mode: c_int, offset: i64, len: i64) -> c_int {
    const COLLAPSE_OR_INSERT: c_int = 0x08 | 0x20;
    unsafe {
        let words = [mode as i64, offset, len];
        if mode & COLLAPSE_OR_INSERT != 0 && notify_recorder(file, codes::ALLOCATE, words) {
            return 0;
        }
        let a = [file as isize, mode as isize, offset as isize, len as isize];
        libc_result(syscall(call::FALLOCATE, a)) as c_int
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn fallocate64(file: c_int, mode: c_int, offset: i64, len: i64) -> c_int {
    unsafe { fallocate(file, mode, offset, len) }
}

/// Writes to mapped memory make no system call, so the recorder is told of the map in advance.
#[unsafe(no_mangle)]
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
    let shared = matches!(flags & MAP_TYPE, MAP_SHARED | MAP_SHARED_VALIDATE);
    unsafe {
        // `protection` is ignored: `mprotect` can make the map writable later, if the file is.
        if shared
            && flags & MAP_ANONYMOUS == 0
            && syscall(call::FCNTL, [file as isize, F_GETFL]) & O_ACCMODE == O_RDWR
        {
            notify_recorder(file, codes::MAPPED, []);
        }
        let a = [
            at as isize,
            len as isize,
            protection as isize,
            flags as isize,
            file as isize,
            offset as isize,
        ];
        libc_result(syscall(call::MMAP, a)) as *mut c_void
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn mmap64(
    at: *mut c_void,
    len: usize,
    protection: c_int,
    flags: c_int,
    file: c_int,
    offset: c_long,
) -> *mut c_void {
    unsafe { mmap(at, len, protection, flags, file, offset) }
}

/// Makes a recorded stdout line-buffered, so that each line is recorded when it is printed.
extern "C" fn print_by_the_line() {
    const LINE_BUFFERED: c_int = 1;
    unsafe {
        let is_stdout_recorded = notify_recorder(1, codes::IS_OUTPUT, []);
        if is_stdout_recorded {
            setvbuf(stdout, core::ptr::null_mut(), LINE_BUFFERED, 0);
        }
    }
}

#[used]
#[unsafe(link_section = ".init_array")]
static AT_START: extern "C" fn() = print_by_the_line;
