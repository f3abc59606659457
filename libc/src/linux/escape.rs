//! How a simulated call fails: with an errno, or as an *escape*, which also fails the test.

use std::io::{self, ErrorKind};

use afterimage_disk::interposer::report_escape;
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::recording::{Origin, Stacks};
use libc::*;

use super::mount::MountState;
use super::{node, threads};

pub(super) type Answer<T = usize> = Result<T, Refusal>;

pub(super) enum Refusal {
    Errno(c_int),
    Escape(Escape),
}

pub(super) enum Escape {
    Thread,
    FinishedRun,
    NoNode,
    Unmounted,
    RealWrite,
    UnwatchedStores,
    Unsupported(String),
}

pub(super) fn errno<T>(errno: c_int) -> Answer<T> {
    Err(Refusal::Errno(errno))
}

pub(super) fn unsupported<T>(what: &str) -> Answer<T> {
    Err(Escape::Unsupported(what.to_owned()).into())
}

impl From<Escape> for Refusal {
    fn from(escape: Escape) -> Self {
        Refusal::Escape(escape)
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        match errno_of(&error) {
            ENOSYS => Escape::Unsupported(error.to_string()).into(),
            errno => Refusal::Errno(errno),
        }
    }
}

pub(super) fn errno_of(error: &io::Error) -> c_int {
    match error.kind() {
        _ if let Some(errno) = error.raw_os_error() => errno,
        ErrorKind::NotFound => ENOENT,
        ErrorKind::AlreadyExists => EEXIST,
        ErrorKind::IsADirectory => EISDIR,
        ErrorKind::NotADirectory => ENOTDIR,
        ErrorKind::DirectoryNotEmpty => ENOTEMPTY,
        ErrorKind::InvalidInput => EINVAL,
        ErrorKind::InvalidFilename => ENAMETOOLONG,
        ErrorKind::PermissionDenied => EPERM,
        ErrorKind::ResourceBusy => EBUSY,
        ErrorKind::WouldBlock => EWOULDBLOCK,
        ErrorKind::FileTooLarge => EFBIG,
        ErrorKind::StorageFull => ENOSPC,
        ErrorKind::ReadOnlyFilesystem => EROFS,
        ErrorKind::Unsupported => ENOSYS,
        // An injected error, an unreadable sector, or a process that has died.
        _ => EIO,
    }
}

const RECORD: &str = "record the real program with `afterimage_recorder::Test`";

impl Escape {
    /// `call` is the function with its file.
    pub fn report(&self, mount: &MountState, call: &str) {
        let mut stacks = Stacks::default();
        stacks.capture();
        let frames = stacks.frames().concat();
        let place = Origin(&frames)
            .place()
            .map_or(String::new(), |place| format!(" at {place}"));
        let text = safe_for_logs(&format!("not simulated: {call}{place}: {}", self.reason()));
        threads::end_with(&text);
        report_escape(&text);
        if node::is_worker() {
            mount.add_escape_of_worker(&text);
        }
        mount.add_escape(text);
    }

    fn reason(&self) -> String {
        match self {
            Escape::Thread => format!(
                "the simulation does not order this thread. For `Explore`, call \
                 `Mount::schedule_threads`. The other simulators have no scheduler: call \
                 `Mount::allow_threads` if a node starts the thread and waits for its work, or else \
                 {RECORD}"
            ),
            Escape::FinishedRun => {
                "this disk belongs to a run that has ended, so a thread or a file \
                has outlived it. Create each runtime, pool and file within the run. For `Explore`, \
                `Mount::schedule_threads` ends all threads with their run"
                    .into()
            }
            Escape::NoNode => "no node that can crash is running. Make the call in a closure of \
                `Explore`, a method of a `Member`, a task of a madsim node, or a `HostDisk::host`"
                .into(),
            Escape::Unmounted => {
                "the `Mount` was dropped. Keep it: `let _mount = mount(..)`".into()
            }
            Escape::RealWrite => "a node writes to the real disk, where no crash loses anything. \
                Move the file below the mount, or exempt it with `Mount::allow_real`"
                .into(),
            Escape::UnwatchedStores => "mapped pages are synced again after a failed sync, and it can't \
                be seen whether they were stored again, so this says nothing about the store. Keep the \
                map until the sync, and run on Linux 6.7 or later where `userfaultfd` is permitted. Or \
                inject no errors into syncs"
                .into(),
            Escape::Unsupported(what) => {
                format!("the simulated disk does not support {what}. Avoid it, or {RECORD}")
            }
        }
    }
}
