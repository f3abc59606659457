//! Sees some system calls of a program that has no tracer. A seccomp filter holds each of them until
//! a thread here has looked at it.

mod restarter;
#[cfg(test)]
mod tests;

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use afterimage_syscalls::filter::{
    ATTRIBUTE_IOCTLS, HIDING, LOCKS, OLD_CHANGES, OPENS, OUTSIDE_CHANGES,
};
use afterimage_syscalls::seccomp::{self, ARCHS, Hold, IS_X86, NO_SECCOMP, Only, filter, native};
use afterimage_syscalls::{Call, Caller, handover, serve_call};
use libc::{SECCOMP_RET_USER_NOTIF, c_long, seccomp_notif, sock_filter};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::Pid;

use crate::inputs::LOOKUPS;
use crate::outside::Outside;
use crate::sandbox::Sandbox;
use crate::sys::variable;
use restarter::Restarter;

/// The calls that show what a program changes elsewhere. The last three would fail under a
/// `Restarter`: a process has only one tracer.
const ALWAYS: &[(c_long, Only)] = &[
    HIDING,
    (libc::SYS_openat2, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_creat, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rename, Only::Always),
    (libc::SYS_renameat, Only::Always),
    (libc::SYS_renameat2, Only::Always),
    (libc::SYS_ptrace, Only::Is(0, libc::PTRACE_TRACEME as _)),
    (libc::SYS_ptrace, Only::Is(0, libc::PTRACE_ATTACH as _)),
    (libc::SYS_ptrace, Only::Is(0, libc::PTRACE_SEIZE as _)),
];

/// The calls that are answered for a recorded directory.
const STATFS: &[(c_long, Only)] = &[
    (libc::SYS_statfs, Only::Always),
    (libc::SYS_fstatfs, Only::Always),
];

/// The calls after which a program may change files unseen: `io_uring_setup`, and the `mmap2` and
/// `brk` with which a 32-bit program starts.
const BLINDING: [(u32, u32); 3] = [
    (ARCHS[0], libc::SYS_io_uring_setup as u32),
    (ARCHS[1], 192),
    (ARCHS[1], 45),
];

/// The thread that looks at the calls of one program and its descendants.
pub struct Listener {
    /// The program sends the filter's listener here. Shutting it down ends the thread.
    socket: UnixStream,
    /// Returns whether there was a filter.
    thread: Option<JoinHandle<io::Result<bool>>>,
}

impl Listener {
    /// Holds the calls that `outside` needs, and the `other` ones, which go to `see` before they run.
    #[allow(unsafe_code)] // The filter is installed between fork and exec.
    pub fn start(
        command: &mut Command,
        outside: Arc<Outside>,
        read_link: impl Fn(&std::path::Path) -> Option<std::path::PathBuf> + Send + 'static,
        mut other: Vec<Hold>,
        see: impl Fn(&seccomp_notif) + Send + 'static,
    ) -> io::Result<Self> {
        let (socket, ours) = UnixStream::pair()?;
        let calls = [ALWAYS, STATFS, OPENS, LOCKS].concat();
        other.extend(calls.into_iter().map(native));
        other.extend(other_changes());
        if outside.sandbox.is_some() {
            other.extend(contacts());
        }
        if outside.may_refuse() {
            other.extend(BLINDING.map(|(arch, number)| (arch, number, Only::Always)));
        }
        let is_wanted = outside.sandbox.is_some() || variable(command, NO_SECCOMP).is_none();
        if is_wanted && seccomp::can_listen().is_ok() {
            let filter = if outside.accepts_risks() {
                filter(other.clone(), SECCOMP_RET_USER_NOTIF)
            } else {
                seccomp::guarding_filter(other.clone())
            };
            let socket = socket.try_clone()?;
            let install = move || {
                let process = rustix::process::getpid().as_raw_pid() as u64;
                handover::send(&socket, process, seccomp::listen_to_calls(&filter)?)?;
                // This call is held, so the program starts only when it is followed.
                Ok(rustix::io::retry_on_intr(|| {
                    rustix::fs::fstatfs(&socket).map(drop)
                })?)
            };
            // SAFETY: `install` only makes system calls, with buffers on its stack.
            unsafe { std::os::unix::process::CommandExt::pre_exec(command, install) };
        } else {
            if !outside.accepts_risks() {
                outside.originals.require_none()?;
            }
            outside.set_blind();
            outside.admit_all_users()?;
        }
        let answer = move |held: &seccomp_notif| {
            see(held);
            let caller = Caller::new(held.pid);
            let result = outside.answer(&caller, Call::held(held), &read_link);
            if result.is_none() && BLINDING.contains(&(held.data.arch, held.data.nr as u32)) {
                outside.set_blind();
            }
            result
        };
        let receive_and_listen = move || {
            wait(&mut [PollFd::new(&ours, PollFlags::IN)])?;
            let Some((process, listener)) = handover::receive(&ours) else {
                return Ok(false);
            };
            let restarter = start_restarter(Pid::from_raw(process as i32), other);
            listen(&ours, &listener, restarter, &answer)
        };
        Listener::spawn(socket, receive_and_listen)
    }

    /// The filter for the supervisor of a job, whose checks inherit it.
    pub fn filter_for_job(sandbox: &Sandbox) -> Vec<sock_filter> {
        seccomp::guarding_filter(holds_of_job(sandbox))
    }

    /// Serves that filter. `supervisor` has installed it, and has not started a check yet.
    pub fn of_job(
        listener: OwnedFd,
        supervisor: Option<Pid>,
        sandbox: Arc<Sandbox>,
    ) -> io::Result<Self> {
        let (socket, ours) = UnixStream::pair()?;
        let restarter = start_restarter(supervisor, holds_of_job(&sandbox));
        seccomp::wake_in_turn(&listener);
        let answer =
            move |held: &seccomp_notif| sandbox.answer(&Caller::new(held.pid), Call::held(held));
        Listener::spawn(socket, move || listen(&ours, &listener, restarter, &answer))
    }

    fn spawn(
        socket: UnixStream,
        listen: impl FnOnce() -> io::Result<bool> + Send + 'static,
    ) -> io::Result<Self> {
        let thread = Builder::new().name("afterimage-listener".into());
        let thread = Some(thread.spawn(listen)?);
        Ok(Listener { socket, thread })
    }

    /// Call this when the program has ended. Returns whether its calls were seen.
    pub fn end(&mut self) -> io::Result<bool> {
        let Some(thread) = self.thread.take() else {
            return Ok(false);
        };
        self.socket.shutdown(Shutdown::Write)?;
        join(thread)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Only `end` can report an error.
        let _ = self.end();
    }
}

/// Calls `closure` in the sandbox, with the threads and processes that it starts. Landlock would stay
/// on a thread pool that the closure starts and the whole process shares, so only the filter applies.
pub fn call_in_sandbox<T: Send>(
    sandbox: &Arc<Sandbox>,
    closure: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    let own = sandbox.clone();
    let answer = move |caller: &Caller, call| own.answer(caller, call);
    sandbox
        .closures
        .watch(&Listener::filter_for_job(sandbox), answer, closure)
}

/// The changes that need no open file.
fn other_changes() -> impl Iterator<Item = Hold> {
    let changes = OUTSIDE_CHANGES.iter().chain(OLD_CHANGES);
    let changes = changes.map(|number| (*number, Only::Always));
    let ioctls = ATTRIBUTE_IOCTLS.map(|request| (libc::SYS_ioctl, Only::Is(1, request)));
    changes.chain(ioctls).map(native)
}

fn contacts() -> impl Iterator<Item = Hold> {
    afterimage_syscalls::filter::CONTACTS
        .iter()
        .copied()
        .map(native)
}

fn holds_of_job(sandbox: &Sandbox) -> Vec<Hold> {
    let lookups = LOOKUPS
        .iter()
        .filter(|_| sandbox.followed_inputs().is_some());
    let opens = ALWAYS
        .iter()
        .chain(OPENS)
        .chain(lookups)
        .chain(&[(libc::SYS_io_uring_setup, Only::Always)])
        .copied()
        .map(native);
    opens.chain(other_changes()).chain(contacts()).collect()
}

fn start_restarter(program: Option<Pid>, holds: Vec<Hold>) -> Option<Restarter> {
    // FUSE has to work where ptrace is refused.
    let warn = |error| tracing::warn!(%error, "signals may interrupt file operations");
    let program = program.filter(|_| IS_X86)?;
    Restarter::start(program, holds).map_err(warn).ok()
}

fn join<T>(thread: JoinHandle<io::Result<T>>) -> io::Result<T> {
    let panicked = |_| io::Error::other("the listener panicked");
    thread.join().map_err(panicked)?
}

/// Waits until one of the descriptors is readable or closed.
fn wait(any: &mut [PollFd<'_>]) -> io::Result<()> {
    Ok(rustix::io::retry_on_intr(|| poll(any, None)).map(drop)?)
}

fn listen(
    socket: &UnixStream,
    listener: &OwnedFd,
    mut restarter: Option<Restarter>,
    answer: &dyn Fn(&seccomp_notif) -> Option<i64>,
) -> io::Result<bool> {
    let mut detach = || restarter.take().map_or(Ok(()), Restarter::end);
    loop {
        let mut ready = [
            PollFd::new(listener, PollFlags::IN),
            PollFd::new(socket, PollFlags::IN),
        ];
        wait(&mut ready)?;
        if !ready[0].revents().contains(PollFlags::IN) {
            return detach().map(|()| true);
        }
        serve_call(listener, |held| {
            if c_long::from(held.data.nr) == libc::SYS_ptrace {
                detach()?;
            }
            Ok(answer(held))
        })?;
    }
}
