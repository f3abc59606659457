//! The system calls that change a real file, and the paths that they name.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use afterimage_syscalls::changes::{Change, HiddenPath, changes, read_real_link};
use afterimage_syscalls::filter::{HIDING, OLD_CHANGES, OPENS, OUTSIDE_CHANGES};
use afterimage_syscalls::seccomp::{Only, filter, native};
use afterimage_syscalls::{Call, Caller};
use libc::c_long;

use super::RealIoError;
use crate::interposer::{INTERPOSER, PathFilter};

pub use afterimage_syscalls::Watcher;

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

/// Fails with the first refused change.
pub fn refuse_changes<T: Send>(
    watcher: &Watcher,
    work: impl FnOnce() -> T + Send,
) -> Result<T, RealIoError> {
    let by_path = OUTSIDE_CHANGES
        .iter()
        .chain(OLD_CHANGES)
        .map(|number| (*number, Only::Always));
    // The standard streams are for messages, wherever they lead.
    let writes = WRITES
        .iter()
        .map(|&(number, file)| (number, Only::Above(file, libc::STDERR_FILENO)));
    let held = writes
        .chain([SHARED_MAP, HIDING, (libc::SYS_io_uring_setup, Only::Always)])
        .chain(OPENS.iter().copied())
        .chain(by_path);
    let first = Arc::new(Mutex::new(None));
    let refusals = first.clone();
    let mount = INTERPOSER
        .get()
        .map(|mount| (mount.unobserved, (mount.allowed_paths)()));
    let answer = move |caller: &Caller, call: Call| {
        if call.hides_process() {
            return Some(0);
        }
        // No filter sees the requests of a ring. Programs fall back, as on a kernel without io_uring.
        if call.number == libc::SYS_io_uring_setup {
            return Some(-i64::from(libc::ENOSYS));
        }
        let mut refused = None;
        match &mount {
            Some((unobserved, allowed)) => {
                unobserved(&mut || refused = refusal(caller, call, Some(allowed)));
            }
            None => refused = refusal(caller, call, None),
        }
        let refused = refused?;
        (refusals.lock().unwrap_or_else(PoisonError::into_inner)).get_or_insert(refused);
        Some(-i64::from(libc::EROFS))
    };
    let filter = filter(held.map(native), libc::SECCOMP_RET_USER_NOTIF);
    let result = watcher
        .watch(&filter, answer, work)
        .map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy => RealIoError::BelowListener,
            _ => RealIoError::Unprotected(error),
        })?;
    let first = first.lock().unwrap_or_else(PoisonError::into_inner).take();
    first.map_or(Ok(result), Err)
}

/// `allowed`: the exemptions of the mount, if there is one.
fn refusal(caller: &Caller, call: Call, allowed: Option<&PathFilter>) -> Option<RealIoError> {
    let Ok(changes) = changed(caller, call) else {
        return Some(RealIoError::Hidden);
    };
    // Without a mount, even such a call shows that a store's paths do not lead to the simulated disk.
    let fails_anyway = |(path, change): &(PathBuf, Change)| match change {
        Change::Create => path.symlink_metadata().is_ok(),
        Change::Remove => path.symlink_metadata().is_err(),
        _ => false,
    };
    if allowed.is_some() && changes.iter().any(fails_anyway) {
        return None;
    }
    let mut paths = changes.into_iter().map(|(path, _)| path);
    let path =
        paths.find(|path| can_hold_data(path) && !allowed.is_some_and(|allows| allows(path)));
    path.map(RealIoError::Refused)
}

fn changed(caller: &Caller, call: Call) -> Result<Vec<(PathBuf, Change)>, HiddenPath> {
    let Call { number, args } = call;
    if let Some((_, file)) = WRITES.iter().find(|(write, _)| *write == number) {
        return Ok(Vec::from_iter(open_file(caller, args[*file])));
    }
    if number == libc::SYS_mmap {
        let [_, _, protection, flags, file, _] = args;
        let stores =
            protection as i32 & libc::PROT_WRITE != 0 && flags as i32 & libc::MAP_ANONYMOUS == 0;
        return Ok(Vec::from_iter(open_file(caller, file).filter(|_| stores)));
    }
    // A socket's file has no content, and a file without a name counts when it is written.
    if number == libc::SYS_bind {
        return Ok(Vec::new());
    }
    let mut changes = changes(caller, call, &read_real_link)?;
    changes.retain(|(_, change)| *change != Change::CreateUnnamed);
    Ok(changes)
}

fn open_file(caller: &Caller, descriptor: u64) -> Option<(PathBuf, Change)> {
    let path = caller.descriptor(descriptor).read_link().ok()?;
    Some((path, Change::Modify))
}

/// Pipes and sockets have no absolute path.
fn can_hold_data(path: &Path) -> bool {
    let is_special = ["/dev", "/proc", "/sys"]
        .iter()
        .any(|dir| path.starts_with(dir));
    let is_in_memory = path.as_os_str().as_encoded_bytes().starts_with(b"/memfd:");
    path.is_absolute() && !is_in_memory && (!is_special || path.starts_with("/dev/shm"))
}
