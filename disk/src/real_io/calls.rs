//! The system calls that change or use a real file, and the paths that they name.

use std::io;
use std::path::{Path, PathBuf};

use afterimage_syscalls::changes::{Change, changes, read_real_link, resolve};
use afterimage_syscalls::filter::{OLD_CHANGES, OPENS, OUTSIDE_CHANGES};
use afterimage_syscalls::seccomp::{Only, filter, native};
use afterimage_syscalls::{Call, Caller, HERE, watch};
use libc::c_long;

use super::{FileAccess, LISTED};

/// The calls that change an open file, each with the index of that descriptor. The file may have
/// been opened before the test.
#[rustfmt::skip] // A table.
const WRITES: &[(c_long, usize)] = &[
    (libc::SYS_write, 0), (libc::SYS_writev, 0), (libc::SYS_pwrite64, 0), (libc::SYS_pwritev, 0),
    (libc::SYS_pwritev2, 0), (libc::SYS_ftruncate, 0), (libc::SYS_fallocate, 0),
    (libc::SYS_sendfile, 0), (libc::SYS_copy_file_range, 2), (libc::SYS_splice, 2),
];

/// The calls that use the descriptor in their first argument.
const READS: &[(c_long, Only)] = &[
    // glibc's allocator reads one byte of a setting while it holds a lock that we may need.
    (libc::SYS_read, Only::Above(2, 1)),
    (libc::SYS_readv, Only::Always),
    (libc::SYS_pread64, Only::Always),
    (libc::SYS_preadv, Only::Always),
    (libc::SYS_preadv2, Only::Always),
    (libc::SYS_getdents64, Only::Always),
];

/// The calls that take a directory and a name.
const LOOKUPS: &[c_long] = &[
    libc::SYS_statx,
    libc::SYS_newfstatat,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    libc::SYS_readlinkat,
];

/// The calls that take only a name.
#[cfg(target_arch = "x86_64")]
const OLD_LOOKUPS: &[c_long] = &[
    libc::SYS_stat,
    libc::SYS_lstat,
    libc::SYS_access,
    libc::SYS_readlink,
];
#[cfg(not(target_arch = "x86_64"))]
const OLD_LOOKUPS: &[c_long] = &[];

const FILE_MAP: (c_long, Only) = (libc::SYS_mmap, Only::NoneOf(3, libc::MAP_ANONYMOUS));

pub fn watch_paths<T: Send>(
    access: FileAccess,
    mut note: impl FnMut(PathBuf),
    work: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    let filter = filter(
        held(access).into_iter().map(native),
        libc::SECCOMP_RET_USER_NOTIF,
    );
    let see = |caller: &Caller, call: Call| {
        let paths = match access {
            FileAccess::Change => changed(caller, call),
            FileAccess::Use => Vec::from_iter(used(caller, call)),
        };
        paths
            .into_iter()
            .filter(|path| can_hold_data(path))
            .for_each(&mut note);
        None
    };
    watch(&filter, see, work)
}

fn held(access: FileAccess) -> Vec<(c_long, Only)> {
    let always = |calls: &[&[c_long]]| {
        let calls = calls.concat().into_iter();
        calls.map(|number| (number, Only::Always))
    };
    let mut held = vec![FILE_MAP];
    match access {
        FileAccess::Change => {
            held.extend(OPENS);
            held.extend(always(&[OUTSIDE_CHANGES, OLD_CHANGES]));
            // The standard streams are for messages, wherever they lead.
            let to_file = |&(number, file)| (number, Only::Above(file, libc::STDERR_FILENO));
            held.extend(WRITES.iter().map(to_file));
        }
        FileAccess::Use => {
            held.extend(READS);
            held.extend(always(&[LOOKUPS, OLD_LOOKUPS]));
        }
    }
    held
}

fn changed(caller: &Caller, call: Call) -> Vec<PathBuf> {
    let Call { number, args } = call;
    if let Some((_, file)) = WRITES.iter().find(|(write, _)| *write == number) {
        return Vec::from_iter(open_file(caller, args[*file]));
    }
    if number == libc::SYS_mmap {
        let [_, _, protection, flags, file, _] = args;
        let stores =
            protection as i32 & libc::PROT_WRITE != 0 && flags as i32 & libc::MAP_SHARED != 0;
        return Vec::from_iter(open_file(caller, file).filter(|_| stores));
    }
    // A socket's file has no content, and a file without a name counts when it is written.
    let changes = changes(caller, call, &read_real_link).into_iter();
    let of_data =
        changes.filter(|(_, change)| number != libc::SYS_bind && *change != Change::CreateUnnamed);
    of_data.map(|(path, _)| path).collect()
}

fn used(caller: &Caller, call: Call) -> Option<PathBuf> {
    let (dir, name) = match (call.number, call.args) {
        (libc::SYS_mmap, [.., file, _]) => return open_file(caller, file),
        (libc::SYS_getdents64, [dir, ..]) => return Some(open_file(caller, dir)?.join(LISTED)),
        (number, [dir, name, ..]) if LOOKUPS.contains(&number) => (dir, name),
        (number, [name, ..]) if OLD_LOOKUPS.contains(&number) => (HERE, name),
        (_, [file, ..]) => return open_file(caller, file),
    };
    // Without a name, the call asks about an open file, as a logger does about its own.
    let name = caller
        .string(name)
        .filter(|name| !name.as_os_str().is_empty())?;
    let path = caller.resolve(caller.descriptor(dir), &name);
    resolve(caller, &path, /* follows */ true, &read_real_link)
}

fn open_file(caller: &Caller, descriptor: u64) -> Option<PathBuf> {
    caller.descriptor(descriptor).read_link().ok()
}

/// Pipes and sockets have no absolute path.
fn can_hold_data(path: &Path) -> bool {
    let is_special = ["/dev", "/proc", "/sys"]
        .iter()
        .any(|dir| path.starts_with(dir));
    let is_in_memory = path.as_os_str().as_encoded_bytes().starts_with(b"/memfd:");
    path.is_absolute() && !is_in_memory && (!is_special || path.starts_with("/dev/shm"))
}
