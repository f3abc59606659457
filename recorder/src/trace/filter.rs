//! The system calls that the tracer looks at, and the seccomp filter that stops a program only at
//! those.

use libc::{BPF_ABS, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W};
use libc::{c_int, c_long, sock_filter};

use super::ptrace::{AUDIT_ARCH, Call, X32};
use crate::outside::OPEN_CHANGES;

/// Newer than the `libc` crate, and the same on all processors.
pub const SYS_FCHMODAT2: c_long = 452;
pub const SYS_SETXATTRAT: c_long = 463;

#[rustfmt::skip] // A table.
const CHANGES: &[c_long] = &[
    libc::SYS_write, libc::SYS_pwrite64, libc::SYS_writev, libc::SYS_pwritev, libc::SYS_pwritev2,
    libc::SYS_copy_file_range, libc::SYS_splice, libc::SYS_sendfile, libc::SYS_ftruncate,
    libc::SYS_fallocate, libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_sync_file_range,
    libc::SYS_syncfs, libc::SYS_sync, libc::SYS_msync, libc::SYS_bind, libc::SYS_ioctl,
    libc::SYS_io_uring_setup, libc::SYS_io_setup, libc::SYS_statfs, libc::SYS_fstatfs,
];

/// Those that need no descriptor which is open for writing.
#[rustfmt::skip]
pub const OUTSIDE_CHANGES: &[c_long] = &[
    libc::SYS_truncate, libc::SYS_openat2, libc::SYS_renameat, libc::SYS_renameat2, libc::SYS_linkat,
    libc::SYS_symlinkat, libc::SYS_mkdirat, libc::SYS_mknodat, libc::SYS_unlinkat, libc::SYS_fchmod,
    libc::SYS_fchmodat, SYS_FCHMODAT2, libc::SYS_fchown, libc::SYS_fchownat, libc::SYS_utimensat,
    libc::SYS_setxattr, libc::SYS_lsetxattr, libc::SYS_fsetxattr, SYS_SETXATTRAT,
];

#[cfg(target_arch = "x86_64")]
#[rustfmt::skip]
pub const OLD_CHANGES: &[c_long] = &[
    libc::SYS_creat, libc::SYS_rename, libc::SYS_link, libc::SYS_symlink, libc::SYS_mkdir,
    libc::SYS_mknod, libc::SYS_unlink, libc::SYS_rmdir, libc::SYS_chmod, libc::SYS_chown,
    libc::SYS_lchown, libc::SYS_utime, libc::SYS_utimes, libc::SYS_futimesat,
];
#[cfg(not(target_arch = "x86_64"))]
pub const OLD_CHANGES: &[c_long] = &[];

#[rustfmt::skip]
const READS: &[c_long] =
    &[libc::SYS_read, libc::SYS_pread64, libc::SYS_readv, libc::SYS_preadv, libc::SYS_preadv2];

/// Calls that matter only if the argument with this index has one of these bits.
const WITH_FLAGS: &[(c_long, usize, c_int)] = &[
    (libc::SYS_openat, 2, OPEN_CHANGES),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, 1, OPEN_CHANGES),
    (libc::SYS_mmap, 3, libc::MAP_SHARED),
    (libc::SYS_mprotect, 2, libc::PROT_WRITE),
    (libc::SYS_pkey_mprotect, 2, libc::PROT_WRITE),
];

fn always(with_reads: bool) -> impl Iterator<Item = c_long> {
    let reads = if with_reads { READS } else { &[] };
    [CHANGES, OUTSIDE_CHANGES, OLD_CHANGES, reads]
        .into_iter()
        .flatten()
        .copied()
}

/// What the filter decides, for a process that has none.
pub fn matters(call: Call, with_reads: bool) -> bool {
    let has_flags = |&(number, index, bits): &(c_long, usize, c_int)| {
        number == call.number && call.args[index] as c_int & bits != 0
    };
    always(with_reads).any(|number| number == call.number) || WITH_FLAGS.iter().any(has_flags)
}

pub fn program(with_reads: bool) -> Vec<sock_filter> {
    // Offsets in `struct seccomp_data`.
    const NUMBER: u32 = 0;
    const ARCH: u32 = 4;
    const ARGUMENTS: u32 = 16;
    let step = |code: u32, k, jt, jf| {
        let code = code as u16;
        sock_filter { code, jt, jf, k }
    };
    let load = |offset| step(BPF_LD | BPF_W | BPF_ABS, offset, 0, 0);
    let skip_unless = |test, value, steps| step(BPF_JMP | test | BPF_K, value, 0, steps);
    let stop = step(BPF_RET | BPF_K, libc::SECCOMP_RET_TRACE, 0, 0);
    let allow = step(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW, 0, 0);
    // The tracer must learn of a program whose calls have other numbers.
    let skip_if_native = step(BPF_JMP | BPF_JEQ | BPF_K, AUDIT_ARCH, 1, 0);
    let mut program = vec![load(ARCH), skip_if_native, stop];
    program.extend([load(NUMBER), skip_unless(BPF_JGE, X32, 1), stop]);
    for number in always(with_reads) {
        program.extend([skip_unless(BPF_JEQ, number as u32, 1), stop]);
    }
    for &(number, index, bits) in WITH_FLAGS {
        program.extend([
            skip_unless(BPF_JEQ, number as u32, 4),
            load(ARGUMENTS + 8 * index as u32),
            skip_unless(BPF_JSET, bits as u32, 1),
            stop,
            allow,
        ]);
    }
    program.push(allow);
    program
}
