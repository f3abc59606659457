//! System calls, made without libc.

use core::arch::asm;
use core::ffi::c_int;

#[cfg(target_arch = "x86_64")]
pub mod call {
    pub const IOCTL: isize = 16;
    pub const MMAP: isize = 9;
    pub const OPENAT: isize = 257;
    pub const CLOSE: isize = 3;
    pub const SYNC: isize = 162;
    pub const SYNCFS: isize = 306;
    pub const SYNC_FILE_RANGE: isize = 277;
    pub const FALLOCATE: isize = 285;
    pub const FCNTL: isize = 72;
    pub const DUP: isize = 32;
    pub const DUP3: isize = 292;
    pub const GETPID: isize = 39;
    pub const STATX: isize = 332;
    pub const RENAMEAT2: isize = 316;
}

#[cfg(target_arch = "aarch64")]
pub mod call {
    pub const IOCTL: isize = 29;
    pub const MMAP: isize = 222;
    pub const OPENAT: isize = 56;
    pub const CLOSE: isize = 57;
    pub const SYNC: isize = 81;
    pub const SYNCFS: isize = 267;
    pub const SYNC_FILE_RANGE: isize = 84;
    pub const FALLOCATE: isize = 47;
    pub const FCNTL: isize = 25;
    pub const DUP: isize = 23;
    pub const DUP3: isize = 24;
    pub const GETPID: isize = 172;
    pub const STATX: isize = 291;
    pub const RENAMEAT2: isize = 276;
}

/// Returns the kernel's result, in which an error is its negated number.
///
/// # Safety
///
/// The call must be sound with these arguments: it may access and map any memory.
pub unsafe fn syscall<const N: usize>(number: isize, arguments: [isize; N]) -> isize {
    let a: [isize; 6] = core::array::from_fn(|at| arguments.get(at).copied().unwrap_or(0));
    let result;
    #[cfg(target_arch = "x86_64")]
    // SAFETY: this is the kernel's calling convention, and the caller vouches for the call.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") a[0], in("rsi") a[1], in("rdx") a[2],
            in("r10") a[3], in("r8") a[4], in("r9") a[5],
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: this is the kernel's calling convention, and the caller vouches for the call.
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

/// Sends an `ioctl` to the recorder. Returns whether it succeeded: it fails outside the mount.
pub fn notify_recorder<const CODE: u32, const N: usize>(file: c_int, words: [i64; N]) -> bool {
    const {
        assert!(
            (CODE >> 16 & 0x3fff) as usize == N * 8,
            "the size in the code"
        );
    };
    let arguments = [file as isize, CODE as isize, words.as_ptr() as isize];
    // SAFETY: by its code, the request only reads, and no more than `words`.
    unsafe { syscall(call::IOCTL, arguments) == 0 }
}
