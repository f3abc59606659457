//! Sees some system calls of a program that has no tracer. A seccomp filter holds each of them until
//! a thread here has looked at it.
//!
//! A signal whose handler lacks `SA_RESTART` can interrupt a held call, which then fails with
//! `EINTR`. So as few calls as possible are held.

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::{Arc, LazyLock};
use std::thread::{Builder, JoinHandle};

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W};
use libc::{c_long, seccomp_notif, sock_filter};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use crate::mount::{NO_SECCOMP, handover, variable};
use crate::outside::{OPEN_CHANGES, Outside, ReadLink};
use crate::sys;
use crate::trace::{Call, Caller, OLD_CHANGES, OUTSIDE_CHANGES};

/// `AUDIT_ARCH_*`: of this processor, and of the 32-bit programs that it runs.
#[cfg(target_arch = "x86_64")]
pub const ARCHS: [u32; 2] = [0xc000_003e, 0x4000_0003];
#[cfg(not(target_arch = "x86_64"))]
pub const ARCHS: [u32; 2] = [0xc000_00b7, 0x4000_0028];
pub const IS_X86: bool = cfg!(target_arch = "x86_64");
const IS_KNOWN_PROCESSOR: bool = IS_X86 || cfg!(target_arch = "aarch64");

/// A call that is held: its architecture, its number, and a condition.
pub type Hold = (u32, u32, Only);

#[derive(Clone, Copy)]
pub enum Only {
    Always,
    /// The argument with this index has one of `OPEN_CHANGES`.
    Changing(u32),
    /// The upper half of the first argument is not this mark.
    Unmarked(u32),
}

/// The calls that show what a program changes elsewhere. The preloaded library repeats an
/// interrupted rename, and `EINTR` is a documented result of the others.
const ALWAYS: &[(c_long, Only)] = &[
    (libc::SYS_openat, Only::Changing(2)),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, Only::Changing(1)),
    (libc::SYS_openat2, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_creat, Only::Always),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rename, Only::Always),
    (libc::SYS_renameat, Only::Always),
    (libc::SYS_renameat2, Only::Always),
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

fn filter(holds: Vec<Hold>) -> Vec<sock_filter> {
    // Offsets in `struct seccomp_data`.
    const NUMBER: u32 = 0;
    const ARCH: u32 = 4;
    const ARGUMENTS: u32 = 16;
    let step = |code: u32, k, jt, jf| {
        let code = code as u16;
        sock_filter { code, jt, jf, k }
    };
    let load = |offset| step(BPF_LD | BPF_W | BPF_ABS, offset, 0, 0);
    let skip_unless = |test, value, steps| step(BPF_JMP | test | BPF_K, value, 0, steps);
    let result = |action| step(BPF_RET | BPF_K, action, 0, 0);
    let mut filter = Vec::new();
    for (arch, number, only) in holds {
        let condition = match only {
            Only::Always => Vec::new(),
            Only::Changing(index) => vec![
                load(ARGUMENTS + 8 * index),
                skip_unless(BPF_JSET, OPEN_CHANGES as u32, 1),
            ],
            Only::Unmarked(mark) => {
                vec![
                    load(ARGUMENTS + 4),
                    step(BPF_JMP | BPF_JEQ | BPF_K, mark, 1, 0),
                ]
            }
        };
        let rest = condition.len() as u8 + 1;
        filter.extend([load(ARCH), skip_unless(BPF_JEQ, arch, rest + 2)]);
        filter.extend([load(NUMBER), skip_unless(BPF_JEQ, number, rest)]);
        filter.extend(condition);
        filter.push(result(libc::SECCOMP_RET_USER_NOTIF));
    }
    filter.push(result(libc::SECCOMP_RET_ALLOW));
    filter
}

/// A filter applies to the thread that installs it, so a thread of its own tries that.
static IS_AVAILABLE: LazyLock<bool> = LazyLock::new(|| {
    let tried = Builder::new().spawn(|| sys::listen_to_calls(&filter(Vec::new())).is_ok());
    IS_KNOWN_PROCESSOR && tried.is_ok_and(|thread| thread.join().unwrap_or(false))
});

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
        let native = |(number, only): (c_long, Only)| (ARCHS[0], number as u32, only);
        other.extend(ALWAYS.iter().copied().map(native));
        if !outside.originals.is_empty() {
            let changes = OUTSIDE_CHANGES.iter().chain(OLD_CHANGES);
            other.extend(changes.map(|number| native((*number, Only::Always))));
            other.extend(BLINDING.map(|(arch, number)| (arch, number, Only::Always)));
        }
        if variable(command, NO_SECCOMP).is_none() && *IS_AVAILABLE {
            let (filter, socket) = (filter(other), socket.try_clone()?);
            let install = move || handover::send(&socket, 0, sys::listen_to_calls(&filter)?);
            // SAFETY: `install` only makes system calls, with buffers on its stack.
            unsafe { std::os::unix::process::CommandExt::pre_exec(command, install) };
        } else {
            let why = "seccomp is off or not available";
            outside.originals.warn("the program", why);
            outside.set_blind();
        }
        let answer = move |held: &seccomp_notif| {
            see(held);
            answer(&outside, held, &read_link)
        };
        let thread = Builder::new().name("afterimage-listener".into());
        let thread = Some(thread.spawn(move || listen(&ours, &answer))?);
        Ok(Listener { socket, thread })
    }

    /// Call this when the program has ended. Returns whether its calls were seen.
    pub fn end(&mut self) -> io::Result<bool> {
        let Some(thread) = self.thread.take() else {
            return Ok(false);
        };
        self.socket.shutdown(Shutdown::Write)?;
        let panicked = |_| io::Error::other("the listener panicked");
        thread.join().map_err(panicked)?
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Only `end` can report an error.
        let _ = self.end();
    }
}

/// Waits until one of the descriptors is readable or closed.
fn wait(any: &mut [PollFd<'_>]) -> io::Result<()> {
    Ok(rustix::io::retry_on_intr(|| poll(any, None)).map(drop)?)
}

fn answer(outside: &Outside, held: &seccomp_notif, read_link: ReadLink<'_>) -> Option<i64> {
    let (arch, number, args) = (held.data.arch, held.data.nr, held.data.args);
    if BLINDING.contains(&(arch, number as u32)) {
        outside.set_blind();
    }
    let number = (arch == ARCHS[0]).then_some(number.into())?;
    outside.answer(&Caller::new(held.pid), Call { number, args }, read_link)
}

fn listen(socket: &UnixStream, answer: &dyn Fn(&seccomp_notif) -> Option<i64>) -> io::Result<bool> {
    wait(&mut [PollFd::new(socket, PollFlags::IN)])?;
    let Some((_, listener)): Option<(u64, OwnedFd)> = handover::receive(socket) else {
        return Ok(false);
    };
    loop {
        let mut ready = [
            PollFd::new(&listener, PollFlags::IN),
            PollFd::new(socket, PollFlags::IN),
        ];
        wait(&mut ready)?;
        if !ready[0].revents().contains(PollFlags::IN) {
            return Ok(true);
        }
        let served = sys::held_call(&listener)
            .and_then(|held| sys::answer_call(&listener, held.id, answer(&held)));
        match served.as_ref().map_err(Errno::from_io_error) {
            // The caller was killed or interrupted meanwhile.
            Ok(()) | Err(Some(Errno::NOENT | Errno::INTR)) => (),
            Err(_) => return served.map(|()| true),
        }
    }
}
