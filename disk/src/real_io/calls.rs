//! The system calls that change a real file, and the paths that they name.

use std::io;
use std::path::{Path, PathBuf};

use afterimage_syscalls::changes::{Change, changes, read_real_link};
use afterimage_syscalls::filter::{OLD_CHANGES, OPENS, OUTSIDE_CHANGES};
use afterimage_syscalls::seccomp::{Only, filter, native};
use afterimage_syscalls::{Call, Caller, watch};
use libc::c_long;

pub const IS_SUPPORTED: bool = true;

/// The calls that change an open file, each with the index of that descriptor. The file may have
/// been opened before the test.
#[rustfmt::skip] // A table.
const WRITES: &[(c_long, usize)] = &[
    (libc::SYS_write, 0), (libc::SYS_writev, 0), (libc::SYS_pwrite64, 0), (libc::SYS_pwritev, 0),
    (libc::SYS_pwritev2, 0), (libc::SYS_ftruncate, 0), (libc::SYS_fallocate, 0),
    (libc::SYS_sendfile, 0), (libc::SYS_copy_file_range, 2), (libc::SYS_splice, 2),
];

const SHARED_MAP: (c_long, Only) = (libc::SYS_mmap, Only::AnyOf(3, libc::MAP_SHARED));

/// `note` gets the path of each refused change.
pub fn refuse_changes<T: Send>(
    mut note: impl FnMut(PathBuf),
    work: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    let by_path = OUTSIDE_CHANGES
        .iter()
        .chain(OLD_CHANGES)
        .map(|number| (*number, Only::Always));
    // The standard streams are for messages, wherever they lead.
    let writes = WRITES
        .iter()
        .map(|&(number, file)| (number, Only::Above(file, libc::STDERR_FILENO)));
    let held = writes
        .chain([SHARED_MAP, (libc::SYS_io_uring_setup, Only::Always)])
        .chain(OPENS.iter().copied())
        .chain(by_path);
    let answer = |caller: &Caller, call: Call| {
        // No filter sees the requests of a ring. Programs fall back, as on a kernel without io_uring.
        if call.number == libc::SYS_io_uring_setup {
            return Some(-i64::from(libc::ENOSYS));
        }
        note(
            changed(caller, call)
                .into_iter()
                .find(|path| can_hold_data(path))?,
        );
        Some(-i64::from(libc::EROFS))
    };
    watch(
        &filter(held.map(native), libc::SECCOMP_RET_USER_NOTIF),
        answer,
        work,
    )
}

fn changed(caller: &Caller, call: Call) -> Vec<PathBuf> {
    let Call { number, args } = call;
    if let Some((_, file)) = WRITES.iter().find(|(write, _)| *write == number) {
        return Vec::from_iter(open_file(caller, args[*file]));
    }
    if number == libc::SYS_mmap {
        let [_, _, protection, flags, file, _] = args;
        let stores =
            protection as i32 & libc::PROT_WRITE != 0 && flags as i32 & libc::MAP_ANONYMOUS == 0;
        return Vec::from_iter(open_file(caller, file).filter(|_| stores));
    }
    // A socket's file has no content, and a file without a name counts when it is written.
    let changes = changes(caller, call, &read_real_link).into_iter();
    let of_data =
        changes.filter(|(_, change)| number != libc::SYS_bind && *change != Change::CreateUnnamed);
    of_data.map(|(path, _)| path).collect()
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
