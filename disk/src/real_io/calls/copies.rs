//! Guards a copy of the test, which repeats the test's earlier lines and then forks a process for each run.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::{env, io, thread};

use afterimage_syscalls::privileges::give_up_the_machine;
use afterimage_syscalls::seccomp::{can_listen, listen_to_calls};
use afterimage_syscalls::{Call, Caller, handover, serve};
use libc::sock_filter;

use super::{Rules, held_calls, unprotected};
use crate::real_io::RealIoError;

const MARK: &str = "AFTERIMAGE_GUARDED_COPY";

/// Linux allows only one listener, so the copy's own stands in for that of an earlier test in it.
pub(super) fn is_in_guarded_copy() -> bool {
    let is_busy = |error: io::Error| error.kind() == io::ErrorKind::ResourceBusy;
    env::var_os(MARK).is_some() && can_listen().is_err_and(is_busy)
}

/// Answers the calls of one copy, and of all that it starts.
pub struct CopyGuard(Arc<Phases>);

struct Phases {
    /// They also permit temporary files of the copy's own.
    earlier_lines: Rules,
    forks: Rules,
    is_forking: AtomicBool,
}

/// Puts a new process below its [`CopyGuard`].
pub struct Entrance {
    filter: Vec<sock_filter>,
    socket: UnixStream,
}

impl Entrance {
    /// Call this between fork and exec. Does not allocate.
    pub fn enter(&self) -> io::Result<()> {
        give_up_the_machine()?;
        let listener = listen_to_calls(&self.filter)?;
        handover::send(&self.socket, std::process::id().into(), listener)
    }
}

impl CopyGuard {
    /// A thread serves until the last of the processes has ended. `None` if the guard of another copy
    /// covers this process, and so all that it starts.
    pub fn for_command(command: &mut Command) -> Result<Option<(Self, Entrance)>, RealIoError> {
        if is_in_guarded_copy() {
            return Ok(None);
        }
        can_listen().map_err(unprotected)?;
        let (ours, socket) = UnixStream::pair().map_err(RealIoError::Unprotected)?;
        let mut earlier_lines = Rules::of_this_thread();
        if let Some((mount, exempts)) = earlier_lines.mount.take() {
            let own = OwnTempFiles::new();
            let allows = move |path: &Path| exempts(path) || own.claim(path);
            earlier_lines.mount = Some((mount, Box::new(allows)));
        }
        let phases = Arc::new(Phases {
            earlier_lines,
            forks: Rules::of_this_thread(),
            is_forking: AtomicBool::new(false),
        });
        let own_phases = phases.clone();
        let served = thread::Builder::new().spawn(move || {
            let (copy, listener) = handover::await_file(&ours)?;
            serve(&listener, None, &move |caller, call| {
                own_phases.answer(copy, caller, call)
            })
        });
        served.map_err(RealIoError::Unprotected)?;
        command.env(MARK, "1");
        let filter = held_calls(&[]);
        Ok(Some((CopyGuard(phases), Entrance { filter, socket })))
    }

    /// Ends the earlier lines, and returns their first refusal.
    pub fn begin_forks(&self) -> Option<RealIoError> {
        self.0.is_forking.store(true, Ordering::SeqCst);
        self.0.earlier_lines.take_refusal()
    }

    /// The first refusal in a fork since the last call.
    pub fn take_refusal(&self) -> Option<RealIoError> {
        self.0.forks.take_refusal()
    }
}

impl Phases {
    fn answer(&self, copy: u64, caller: &Caller, call: Call) -> Option<i64> {
        // At its end, the copy removes its temporary files.
        let mut is_fork = self.is_forking.load(Ordering::SeqCst);
        let as_own_thread = format!("/proc/{copy}/task/{}", caller.thread);
        (self.forks).unobserved(&mut || is_fork = is_fork && !Path::new(&as_own_thread).exists());
        let rules = if is_fork {
            &self.forks
        } else {
            &self.earlier_lines
        };
        rules.answer(caller, call)
    }
}

/// The entries of the temporary directory that were not there before the copy first touched them.
struct OwnTempFiles {
    dir: PathBuf,
    names: Mutex<BTreeSet<OsString>>,
}

impl OwnTempFiles {
    fn new() -> Self {
        let dir = env::temp_dir();
        OwnTempFiles {
            dir: dir.canonicalize().unwrap_or(dir),
            names: Mutex::default(),
        }
    }

    /// Whether the path is in such an entry.
    fn claim(&self, path: &Path) -> bool {
        let Some(name) = path
            .strip_prefix(&self.dir)
            .ok()
            .and_then(|rest| rest.iter().next())
        else {
            return false;
        };
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if self.dir.join(name).symlink_metadata().is_err() {
            names.insert(name.to_owned());
        }
        names.contains(name)
    }
}
