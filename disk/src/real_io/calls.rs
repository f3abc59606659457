//! The system calls that change a real file or reach another program, and the rules for them.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_syscalls::changes::{Change, HiddenPath, changes, keeps_nothing, read_real_link};
use afterimage_syscalls::contacts::{self, Contacts, Denial};
use afterimage_syscalls::filter::{CONTACTS, HIDING, OLD_CHANGES, OPENS, OUTSIDE_CHANGES};
use afterimage_syscalls::seccomp::{Only, guarding_filter, native};
use afterimage_syscalls::{Call, Caller};
use libc::{c_long, sock_filter};

use super::{Lookups, RealIoError};
use crate::interposer::{INTERPOSER, Interposer, PathFilter};

mod copies;

pub use afterimage_syscalls::Watcher;
pub use copies::{CopyGuard, Entrance};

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

/// What `Path::exists`, `is_file` and `metadata` call. The path is the second argument.
const LOOKUPS: &[(c_long, Only)] = &[
    (libc::SYS_statx, Only::NoneOf(2, libc::AT_EMPTY_PATH)),
    (libc::SYS_newfstatat, Only::NoneOf(3, libc::AT_EMPTY_PATH)),
];

/// Fails with the first refused change.
pub fn refuse_changes<T: Send>(
    watcher: &Watcher,
    lookups: Option<&Lookups>,
    work: impl FnOnce() -> T + Send,
) -> Result<T, RealIoError> {
    if copies::is_in_guarded_copy() {
        return Ok(work());
    }
    let rules = Arc::new(Rules::of_this_thread());
    let own_rules = rules.clone();
    // A mount answers the lookups of simulated files itself.
    let lookups = lookups.filter(|_| rules.mount.is_none()).cloned();
    let held = held_calls(if lookups.is_some() { LOOKUPS } else { &[] });
    let answer = move |caller: &Caller, call: Call| {
        if !LOOKUPS.iter().any(|(number, _)| *number == call.number) || call.is_foreign() {
            return own_rules.answer(caller, call);
        }
        // A name below an open directory comes from a listing of real files, such as a test's input.
        if let Some((lookups, path)) = lookups.as_ref().zip(caller.string(call.args[1]))
            && call.args[0] as i32 == libc::AT_FDCWD
        {
            lookups.add(&path);
        }
        None
    };
    let result = watcher.watch(&held, answer, work).map_err(unprotected)?;
    rules.take_refusal().map_or(Ok(result), Err)
}

fn unprotected(error: io::Error) -> RealIoError {
    match error.kind() {
        io::ErrorKind::ResourceBusy => RealIoError::BelowListener,
        _ => RealIoError::Unprotected(error),
    }
}

fn held_calls(more: &[(c_long, Only)]) -> Vec<sock_filter> {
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
        .chain(OPENS.iter().chain(CONTACTS).chain(more).copied())
        .chain(by_path);
    guarding_filter(held.map(native))
}

/// Decides the calls of one run.
struct Rules {
    /// With its exemptions.
    mount: Option<(&'static Interposer, PathFilter)>,
    contacts: Contacts,
    first_refusal: Mutex<Option<RealIoError>>,
}

impl Rules {
    fn of_this_thread() -> Self {
        let rules = Rules {
            mount: INTERPOSER
                .get()
                .map(|mount| (mount, (mount.allowed_paths)())),
            contacts: Contacts::default(),
            first_refusal: Mutex::default(),
        };
        rules.unobserved(&mut contacts::note_foreign_objects);
        rules
    }

    fn unobserved(&self, work: &mut dyn FnMut()) {
        match &self.mount {
            Some((mount, _)) => (mount.unobserved)(work),
            None => work(),
        }
    }

    fn first_refusal(&self) -> MutexGuard<'_, Option<RealIoError>> {
        self.first_refusal
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn take_refusal(&self) -> Option<RealIoError> {
        self.first_refusal().take()
    }

    /// The result of a call that must not run.
    fn answer(&self, caller: &Caller, call: Call) -> Option<i64> {
        if call.hides_process() {
            return Some(0);
        }
        // No filter sees the requests of a ring. Programs fall back, as on a kernel without io_uring.
        if call.number == libc::SYS_io_uring_setup {
            return Some(-i64::from(libc::ENOSYS));
        }
        let mut result = None;
        self.unobserved(&mut || {
            result = if Contacts::concern(call) {
                self.answer_contact(caller, call)
            } else {
                let allowed = self.mount.as_ref().map(|(_, allowed)| allowed);
                refusal(caller, call, allowed).map(|why| self.refuse(why, libc::EROFS))
            };
        });
        result
    }

    fn answer_contact(&self, caller: &Caller, call: Call) -> Option<i64> {
        self.contacts.note(caller);
        self.contacts.answer_signal(caller, call).or_else(|| {
            let checked = (self.contacts).check_server(caller, call, &read_real_link, &|_| false);
            Some(match checked.err()? {
                Denial::Fails(errno) => -i64::from(errno),
                Denial::Refused(address) => {
                    self.refuse(RealIoError::Server(address), contacts::REFUSED)
                }
            })
        })
    }

    fn refuse(&self, why: RealIoError, errno: i32) -> i64 {
        self.first_refusal().get_or_insert(why);
        -i64::from(errno)
    }
}

/// `allowed`: the exemptions of the mount, if there is one.
fn refusal(caller: &Caller, call: Call, allowed: Option<&PathFilter>) -> Option<RealIoError> {
    if call.is_foreign() {
        return Some(RealIoError::Foreign);
    }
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
    let is_refused = |(path, change): &(PathBuf, Change)| {
        // Pipes and sockets have no absolute path.
        path.is_absolute()
            && !keeps_nothing(path, *change)
            && !allowed.is_some_and(|allows| allows(path))
    };
    let (path, _) = changes.into_iter().find(is_refused)?;
    Some(RealIoError::Refused(path))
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
    // A file without a name counts when it is written.
    let mut changes = changes(caller, call, &read_real_link)?;
    changes.retain(|(_, change)| *change != Change::CreateUnnamed);
    Ok(changes)
}

fn open_file(caller: &Caller, descriptor: u64) -> Option<(PathBuf, Change)> {
    let path = caller.descriptor(descriptor).read_link().ok()?;
    Some((path, Change::Modify))
}
