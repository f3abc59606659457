//! What a supervisor does while its command runs. As a *subreaper* it inherits the command's
//! orphans, even daemons, and kills them at the end. This runs after a fork, and must not allocate.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ffi::c_int;
use std::io::{self, PipeWriter, Write};
use std::mem::{MaybeUninit, zeroed};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use afterimage_syscalls::sys::{kill_unheld, open_unheld};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::RawDir;
use rustix::net::{SendFlags, send};
use rustix::process::{Pid, WaitOptions, getpid, wait};

use super::{HAS_SURVIVORS, Reply};
use crate::sys::{checked, now};

pub struct Reaper<'a> {
    socket: &'a UnixStream,
    signals: OwnedFd,
    /// Gets the number of each `SIGINT` and `SIGTERM`.
    interrupt: Option<PipeWriter>,
}

impl<'a> Reaper<'a> {
    pub fn new(socket: &'a UnixStream, interrupt: Option<PipeWriter>) -> io::Result<Self> {
        rustix::process::set_child_subreaper(Some(getpid()))?;
        Ok(Reaper {
            socket,
            signals: signals()?,
            interrupt,
        })
    }

    pub fn next_signal(&self) -> Option<c_int> {
        let mut signal = [0; size_of::<libc::signalfd_siginfo>()];
        rustix::io::read(&self.signals, &mut signal).ok()?;
        Some(c_int::from_ne_bytes(*signal.first_chunk()?))
    }

    fn forward_signals(&self) {
        while let Some(signal) = self.next_signal() {
            if let Some(mut pipe) = self.interrupt.as_ref().filter(|_| signal != libc::SIGCHLD) {
                // If nobody reads it, the search has ended.
                let _ = pipe.write(&signal.to_ne_bytes());
            }
        }
    }

    /// Waits for a child, and for at most `grace` for the processes that it leaves. Then it kills those.
    /// Returns the child's wait status; that of a kill if the other end of the socket has ended, or asks to
    /// stop it.
    pub fn supervise(&self, command: c_int, grace: Duration) -> i32 {
        let mut ended = None;
        let status = loop {
            // Reap other children at once, too: a command that waits until a daemon's pid is gone
            // must not find a zombie.
            let has_children = loop {
                match wait(WaitOptions::NOHANG) {
                    Ok(Some((child, status))) if child.as_raw_pid() == command => {
                        ended = Some((status.as_raw(), now() + grace));
                    }
                    Ok(Some(_)) => (),
                    still_running => break still_running.is_ok(),
                }
            };
            let left = ended.map(|(_, deadline)| deadline.saturating_duration_since(now()));
            match ended {
                Some((status, _)) if !has_children => break status,
                Some((status, _)) if left == Some(Duration::ZERO) => break status | HAS_SURVIVORS,
                _ => (),
            }
            let mut ready = [
                PollFd::new(&self.signals, PollFlags::IN),
                PollFd::new(self.socket, PollFlags::IN),
            ];
            let timeout = left.and_then(|left| Timespec::try_from(left).ok());
            // If the wait is interrupted, the loop starts again.
            let _ = poll(&mut ready, timeout.as_ref());
            if !ready[1].revents().is_empty() {
                // All at once, so that no process of a pipeline reacts to the end of another.
                // While the child is not reaped, a group of this number is its own.
                if ended.is_none() {
                    let _ = kill_unheld(-command, libc::SIGKILL);
                }
                break libc::SIGKILL;
            }
            self.forward_signals();
        };
        self.forward_signals();
        kill_all();
        status
    }
}

pub fn reply(socket: &UnixStream, status: io::Result<i32>) {
    let reply: Reply = match status {
        Ok(status) => [0, status],
        Err(error) => [error.raw_os_error().unwrap_or(libc::EIO), 0],
    }
    .map(i32::to_ne_bytes);
    // If the search has ended, the next read says so.
    let _ = send(socket, reply.as_flattened(), SendFlags::NOSIGNAL);
}

/// Blocks `SIGCHLD`, `SIGINT` and `SIGTERM`, and returns a descriptor from which they can be read.
fn signals() -> io::Result<OwnedFd> {
    // SAFETY: the set is initialized by `sigemptyset`, and the new descriptor has no other owner.
    unsafe {
        let mut signals = zeroed();
        libc::sigemptyset(&mut signals);
        for signal in [libc::SIGCHLD, libc::SIGINT, libc::SIGTERM] {
            libc::sigaddset(&mut signals, signal);
        }
        libc::sigprocmask(libc::SIG_BLOCK, &signals, std::ptr::null_mut());
        let flags = libc::SFD_CLOEXEC | libc::SFD_NONBLOCK;
        checked(libc::signalfd(-1, &signals, flags)).map(|file| OwnedFd::from_raw_fd(file))
    }
}

/// Kills all children until there are none. Their children then become children of this process.
/// Those that this process may not kill, as after `sudo`, are left.
fn kill_all() {
    while !matches!(wait(WaitOptions::NOHANG), Err(rustix::io::Errno::CHILD)) {
        let mut has_killed = false;
        let kill =
            |child: Pid| has_killed |= kill_unheld(child.as_raw_pid(), libc::SIGKILL).is_ok();
        if each_child(getpid(), kill).is_err() || !has_killed || wait(WaitOptions::empty()).is_err()
        {
            return;
        }
    }
}

pub fn each_child(of: Pid, mut visit: impl FnMut(Pid)) -> io::Result<()> {
    let proc = open_unheld(libc::AT_FDCWD, c"/proc")?;
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut all = RawDir::new(&proc, &mut buffer);
    while let Some(Ok(entry)) = all.next() {
        let number = entry.file_name().to_bytes();
        if let Some(process) = parse(number).and_then(Pid::from_raw)
            && parent(&proc, number) == Some(of)
        {
            visit(process);
        }
    }
    Ok(())
}

/// The parent of a process, from its `stat`: `12 (name) S 11 ...`.
fn parent(proc: impl AsFd, number: &[u8]) -> Option<Pid> {
    let mut path = [0u8; 32];
    path.get_mut(..number.len())?.copy_from_slice(number);
    path.get_mut(number.len()..number.len() + 5)?
        .copy_from_slice(b"/stat");
    let path = std::ffi::CStr::from_bytes_until_nul(&path).ok()?;
    let stat = open_unheld(proc.as_fd().as_raw_fd(), path).ok()?;
    let mut text = [0u8; 512];
    let len = rustix::io::read(&stat, &mut text).ok()?;
    // The name may contain any character, but there is no bracket after it.
    let end = text[..len].iter().rposition(|byte| *byte == b')')?;
    let mut fields = text[end..len].split(|byte| *byte == b' ');
    Pid::from_raw(parse(fields.nth(2)?)?)
}

fn parse(digits: &[u8]) -> Option<i32> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}
