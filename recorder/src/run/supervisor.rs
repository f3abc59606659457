//! The supervisor: a process between the recorder and the program. It makes sure that no process of
//! the program outlives the recording.
//!
//! The supervisor is a *subreaper*: orphaned descendants of the program, even daemons, become its
//! children. When the program or the recorder has ended, it kills them all. It is forked from the
//! recorder without an exec, so its code must not allocate: see [`sys::run_supervised`].

use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, Mode, OFlags, RawDir, openat};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};

use crate::recording::End;
use crate::sys;

/// How often the recorder checks whether it was told to stop.
const STOP_INTERVAL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 50_000_000,
};

/// A started program.
pub struct Supervised {
    supervisor: Child,
    /// Connected to the supervisor, which sends the program's wait status on it. Closing this end
    /// tells the supervisor to kill the program.
    socket: UnixStream,
}

impl Supervised {
    #[allow(unsafe_code)] // The supervisor is forked without an exec.
    /// `prepare` can add what only the program's process does before its `exec`.
    pub fn start(
        mut command: Command,
        prepare: impl FnOnce(&mut Command) -> io::Result<()>,
    ) -> io::Result<Supervised> {
        let (socket, theirs) = UnixStream::pair()?;
        let theirs = OwnedFd::from(theirs);
        // SAFETY: `supervise` only makes system calls, with buffers on its stack. It runs in a
        // process of its own, which exits right after it without dropping anything.
        unsafe { sys::run_supervised(&mut command, move |program| supervise(program, &theirs)) };
        prepare(&mut command)?;
        let supervisor = command.spawn()?;
        Ok(Supervised { supervisor, socket })
    }

    /// Waits until the program has ended, and everything that it started is killed. This happens at
    /// once when `stop` returns true.
    pub fn wait(mut self, stop: &dyn Fn() -> bool) -> io::Result<End> {
        loop {
            let ready = poll(
                &mut [PollFd::new(&self.socket, PollFlags::IN)],
                Some(&STOP_INTERVAL),
            );
            if stop() {
                self.socket.shutdown(std::net::Shutdown::Write)?;
                self.supervisor.wait()?;
                return Ok(End::Stopped);
            }
            match ready {
                Ok(0) | Err(rustix::io::Errno::INTR) => (),
                Ok(_) => break,
                Err(error) => return Err(error.into()),
            }
        }
        let mut status = [0; 4];
        let killed = |_| io::Error::other("the program's supervisor was killed");
        self.socket.read_exact(&mut status).map_err(killed)?;
        self.supervisor.wait()?;
        let status = i32::from_ne_bytes(status);
        Ok(if libc::WIFSIGNALED(status) {
            End::Signal(libc::WTERMSIG(status))
        } else {
            End::Exit(libc::WEXITSTATUS(status))
        })
    }
}

/// Runs in the supervisor, which can't report errors: an error ends it.
///
/// # Safety
///
/// It closes all descriptors but `socket`, so the process must exit when it returns.
#[allow(unsafe_code)]
unsafe fn supervise(program: Pid, socket: &OwnedFd) {
    // Signals from the terminal are for the program only.
    let _ = rustix::process::setpgid(None, None);
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
    // SAFETY: what the fork inherited, such as the recorder's end, is not used in this process.
    unsafe { sys::close_others(0, socket) };
    let Ok(signals) = sys::child_signals() else {
        return;
    };
    let status = wait_for(program, &signals, socket);
    kill_all();
    if let Some(status) = status {
        let _ = rustix::io::write(socket, &status.to_ne_bytes());
    }
}

/// The program's wait status; `None` if the recorder has ended, or asks to stop the program.
fn wait_for(program: Pid, signals: &OwnedFd, socket: &OwnedFd) -> Option<i32> {
    loop {
        // Reap other children at once, too: a program that checks whether a daemon's pid is still
        // alive must not find a zombie.
        while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG) {
            if child == program {
                return Some(status.as_raw());
            }
        }
        let mut ready = [
            PollFd::new(signals, PollFlags::IN),
            PollFd::new(socket, PollFlags::IN),
        ];
        // If the wait is interrupted, the loop starts again.
        let _ = poll(&mut ready, None);
        if !ready[1].revents().is_empty() {
            return None;
        }
        let _ = rustix::io::read(signals, &mut [0u8; 256]);
    }
}

/// Kills all children until there are none. Their children then become children of this process.
/// Those that this process may not kill, as after `sudo`, are left.
pub(crate) fn kill_all() {
    while !matches!(wait(WaitOptions::NOHANG), Err(rustix::io::Errno::CHILD)) {
        if kill_children() != Some(true) || wait(WaitOptions::empty()).is_err() {
            return;
        }
    }
}

/// Sends `SIGKILL` to each direct child, and returns whether any got it. `None`: `/proc` can't be
/// opened.
fn kill_children() -> Option<bool> {
    let mut has_killed = false;
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let proc = openat(CWD, c"/proc", flags, Mode::empty()).ok()?;
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut all = RawDir::new(&proc, &mut buffer);
    while let Some(Ok(entry)) = all.next() {
        let number = entry.file_name().to_bytes();
        if let Some(process) = parse(number).and_then(Pid::from_raw)
            && parent(proc.as_fd(), number) == Some(getpid())
        {
            has_killed |= kill_process(process, Signal::KILL).is_ok();
        }
    }
    Some(has_killed)
}

/// A child of the process, if it has any.
pub(crate) fn child_of(process: Pid) -> io::Result<Option<Pid>> {
    let proc = openat(
        CWD,
        c"/proc",
        OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    let mut names = std::fs::read_dir("/proc")?.filter_map(|entry| Some(entry.ok()?.file_name()));
    Ok(names.find_map(|name| {
        let number = name.as_encoded_bytes();
        Pid::from_raw(parse(number)?).filter(|_| parent(&proc, number) == Some(process))
    }))
}

/// The parent of a process, from its `stat`: `12 (name) S 11 ...`.
fn parent(proc: impl AsFd, number: &[u8]) -> Option<Pid> {
    let mut path = [0u8; 32];
    path.get_mut(..number.len())?.copy_from_slice(number);
    path.get_mut(number.len()..number.len() + 5)?
        .copy_from_slice(b"/stat");
    let path = std::ffi::CStr::from_bytes_until_nul(&path).ok()?;
    let stat = openat(proc, path, OFlags::RDONLY, Mode::empty()).ok()?;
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
