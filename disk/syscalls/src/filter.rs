//! The system calls that the tracer looks at, and the seccomp filter that stops a program only at
//! those.

use libc::{c_int, c_long, sock_filter};

use super::Call;
use crate::seccomp::{self, Only};

/// The flags with which `open` may change a file.
pub const OPEN_CHANGES: c_int = libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC;

/// Newer than the `libc` crate, and the same on all processors.
pub const SYS_FCHMODAT2: c_long = 452;
pub const SYS_SETXATTRAT: c_long = 463;
pub const SYS_REMOVEXATTRAT: c_long = 466;
pub const SYS_FILE_SETATTR: c_long = 469;

/// `FS_IOC_SETFLAGS` and `FS_IOC_FSSETXATTR`, which `chattr` calls on a file that is open for reading.
pub const ATTRIBUTE_IOCTLS: [c_int; 2] = [0x4008_6602, 0x401c_5820];

#[rustfmt::skip] // A table.
const CHANGES: &[c_long] = &[
    libc::SYS_write, libc::SYS_pwrite64, libc::SYS_writev, libc::SYS_pwritev, libc::SYS_pwritev2,
    libc::SYS_copy_file_range, libc::SYS_splice, libc::SYS_sendfile, libc::SYS_ftruncate,
    libc::SYS_fallocate, libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_sync_file_range,
    libc::SYS_syncfs, libc::SYS_sync, libc::SYS_msync, libc::SYS_ioctl,
    libc::SYS_io_uring_setup, libc::SYS_io_setup, libc::SYS_statfs, libc::SYS_fstatfs,
];

/// Those that need no descriptor which is open for writing.
#[rustfmt::skip]
pub const OUTSIDE_CHANGES: &[c_long] = &[
    libc::SYS_truncate, libc::SYS_openat2, libc::SYS_renameat, libc::SYS_renameat2, libc::SYS_linkat,
    libc::SYS_symlinkat, libc::SYS_mkdirat, libc::SYS_mknodat, libc::SYS_unlinkat, libc::SYS_fchmod,
    libc::SYS_fchmodat, SYS_FCHMODAT2, libc::SYS_fchown, libc::SYS_fchownat, libc::SYS_utimensat,
    libc::SYS_setxattr, libc::SYS_lsetxattr, libc::SYS_fsetxattr, SYS_SETXATTRAT, libc::SYS_bind,
    libc::SYS_removexattr, libc::SYS_lremovexattr, libc::SYS_fremovexattr, SYS_REMOVEXATTRAT,
    SYS_FILE_SETATTR,
    // The new user needs access to the scratch directories.
    libc::SYS_setuid, libc::SYS_setreuid, libc::SYS_setresuid, libc::SYS_setfsuid,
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

pub const OPENS: &[(c_long, Only)] = &[
    (libc::SYS_openat, Only::AnyOf(2, OPEN_CHANGES)),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, Only::AnyOf(1, OPEN_CHANGES)),
];

/// See [`Call::hides_process`].
pub const HIDING: (c_long, Only) = (libc::SYS_prctl, Only::Is(0, libc::PR_SET_DUMPABLE));

pub const LOCKS: &[(c_long, Only)] = &[
    (
        libc::SYS_flock,
        Only::AnyOf(1, libc::LOCK_SH | libc::LOCK_EX),
    ),
    (libc::SYS_fcntl, Only::Is(1, libc::F_SETLK)),
    (libc::SYS_fcntl, Only::Is(1, libc::F_SETLKW)),
    (libc::SYS_fcntl, Only::Is(1, libc::F_OFD_SETLK)),
    (libc::SYS_fcntl, Only::Is(1, libc::F_OFD_SETLKW)),
];

/// A flag of `sendmsg` that Linux ignores. A process that has just installed a filter passes the
/// filter's listener on with it, because nobody could answer that call yet.
pub const UNHELD_SEND: c_int = libc::MSG_SYN;
/// The mark of [`crate::sys::kill_unheld`] and [`crate::sys::open_unheld`].
pub const UNHELD: u32 = 0x6b69_6c6c;

/// The calls that reach a socket, a process or a System V object. `send` is a `sendto` without an address. The address
/// of a `sendmsg` is in memory, where a filter can't look.
pub const CONTACTS: &[(c_long, Only)] = &[
    (libc::SYS_connect, Only::Always),
    (libc::SYS_listen, Only::Always),
    (libc::SYS_sendto, Only::Above(5, 0)),
    (libc::SYS_sendmsg, Only::NoneOf(2, UNHELD_SEND)),
    (libc::SYS_sendmmsg, Only::Always),
    (libc::SYS_kill, Only::Unmarked(UNHELD)),
    (libc::SYS_tkill, Only::Always),
    (libc::SYS_tgkill, Only::Always),
    (libc::SYS_rt_sigqueueinfo, Only::Always),
    (libc::SYS_rt_tgsigqueueinfo, Only::Always),
    (libc::SYS_pidfd_open, Only::Always),
    (libc::SYS_pidfd_send_signal, Only::Always),
    (libc::SYS_shmat, Only::Always),
    (libc::SYS_shmctl, Only::Always),
    (libc::SYS_semget, Only::Always),
    (libc::SYS_semctl, Only::Always),
    (libc::SYS_msgget, Only::Always),
    (libc::SYS_msgctl, Only::Always),
];

const MAPS: &[(c_long, Only)] = &[
    (libc::SYS_mmap, Only::AnyOf(3, libc::MAP_SHARED)),
    (libc::SYS_mprotect, Only::AnyOf(2, libc::PROT_WRITE)),
    (libc::SYS_pkey_mprotect, Only::AnyOf(2, libc::PROT_WRITE)),
];

fn calls(with_reads: bool) -> impl Iterator<Item = (c_long, Only)> {
    let reads = if with_reads { READS } else { &[] };
    let always = [CHANGES, OUTSIDE_CHANGES, OLD_CHANGES, reads].into_iter();
    let always = always.flatten().map(|number| (*number, Only::Always));
    always.chain(
        [OPENS, MAPS, LOCKS, CONTACTS, &[HIDING]]
            .into_iter()
            .flatten()
            .copied(),
    )
}

/// What the filter decides, for a process that has none.
pub fn matters(call: Call, with_reads: bool) -> bool {
    calls(with_reads).any(|(number, only)| number == call.number && only.matches(call.args))
}

pub fn program(with_reads: bool) -> Vec<sock_filter> {
    let holds = calls(with_reads).map(seccomp::native);
    seccomp::filter(holds, libc::SECCOMP_RET_TRACE)
}
