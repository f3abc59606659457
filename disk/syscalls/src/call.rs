//! A system call, in one form for all the calls that do the same.

use libc::{c_long, seccomp_notif};

use crate::filter::{HIDING, SYS_SETXATTRAT};
use crate::seccomp::{ARCHS, X32};

pub const HERE: u64 = libc::AT_FDCWD as u64;
pub const NO_FOLLOW: u64 = libc::AT_SYMLINK_NOFOLLOW as u64;

/// A system call as it was made.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub number: c_long,
    pub args: [u64; 6],
}

impl Call {
    /// Stands for the number of each call of a 32-bit program, which nothing here decodes.
    const FOREIGN: c_long = -1;

    /// The call that a listener holds.
    pub fn held(held: &seccomp_notif) -> Call {
        let is_native = held.data.arch == ARCHS[0] && (held.data.nr as u32) < X32;
        Call {
            number: if is_native {
                held.data.nr.into()
            } else {
                Call::FOREIGN
            },
            args: held.data.args,
        }
    }

    pub fn is_foreign(self) -> bool {
        self.number == Call::FOREIGN
    }

    /// Whether it would keep other processes from the caller's memory, and so from the paths in its calls.
    /// Programs that hold keys do that. Such a call is answered with success, and not carried out.
    pub fn hides_process(self) -> bool {
        let (number, only) = HIDING;
        self.number == number && only.matches(self.args) && self.args[1] == 0
    }
}

/// Replaces older calls by newer ones that do the same and more.
pub fn in_modern_form(call: Call) -> Call {
    let [a, b, c, d, ..] = call.args;
    let (number, args) = match call.number {
        libc::SYS_renameat => (libc::SYS_renameat2, [a, b, c, d, 0, 0]),
        libc::SYS_setxattr => (SYS_SETXATTRAT, [HERE, a, 0, b, 0, 0]),
        libc::SYS_lsetxattr => (SYS_SETXATTRAT, [HERE, a, NO_FOLLOW, b, 0, 0]),
        #[cfg(target_arch = "x86_64")]
        number => return from_before_at(number, [a, b, c]).unwrap_or(call),
        #[cfg(not(target_arch = "x86_64"))]
        _ => return call,
    };
    Call { number, args }
}

/// The calls without a directory argument, which newer processors lack.
#[cfg(target_arch = "x86_64")]
fn from_before_at(number: i64, [a, b, c]: [u64; 3]) -> Option<Call> {
    const CREATE: u64 = (libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC) as u64;
    const DIRECTORY: u64 = libc::AT_REMOVEDIR as u64;
    let (number, args) = match number {
        libc::SYS_open => (libc::SYS_openat, [HERE, a, b, c, 0, 0]),
        libc::SYS_creat => (libc::SYS_openat, [HERE, a, CREATE, b, 0, 0]),
        libc::SYS_rename => (libc::SYS_renameat2, [HERE, a, HERE, b, 0, 0]),
        libc::SYS_link => (libc::SYS_linkat, [HERE, a, HERE, b, 0, 0]),
        libc::SYS_symlink => (libc::SYS_symlinkat, [a, HERE, b, 0, 0, 0]),
        libc::SYS_mkdir => (libc::SYS_mkdirat, [HERE, a, b, 0, 0, 0]),
        libc::SYS_mknod => (libc::SYS_mknodat, [HERE, a, b, c, 0, 0]),
        libc::SYS_unlink => (libc::SYS_unlinkat, [HERE, a, 0, 0, 0, 0]),
        libc::SYS_rmdir => (libc::SYS_unlinkat, [HERE, a, DIRECTORY, 0, 0, 0]),
        libc::SYS_chmod => (libc::SYS_fchmodat, [HERE, a, b, 0, 0, 0]),
        libc::SYS_chown => (libc::SYS_fchownat, [HERE, a, b, c, 0, 0]),
        libc::SYS_lchown => (libc::SYS_fchownat, [HERE, a, b, c, NO_FOLLOW, 0]),
        libc::SYS_utime | libc::SYS_utimes => (libc::SYS_futimesat, [HERE, a, b, 0, 0, 0]),
        _ => return None,
    };
    Some(Call { number, args })
}
