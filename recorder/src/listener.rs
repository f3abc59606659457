//! Records `sync`, `syncfs` and `sync_file_range` where a program makes the system call itself, as
//! Go, rustix and static programs do. Neither FUSE nor the preloaded library sees those.
//!
//! A seccomp filter holds each such call until a thread here has recorded it. The library's own
//! calls pass: a signal can interrupt a call that is held, and these calls never fail so otherwise.

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use fuser::INodeNo;
use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, seccomp_notif, sock_filter};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::io::Errno;

use super::codes::REPORTED;
use super::handover;
use super::shared::Shared;
use super::turns::Turns;
use crate::capture::log::Caller;
use crate::sys;

#[derive(Clone, Copy)]
enum Call {
    Sync,
    Syncfs,
    SyncFileRange,
}

/// `AUDIT_ARCH_*`: of this processor, and of the 32-bit programs that it runs.
#[cfg(target_arch = "x86_64")]
const ARCHS: [u32; 2] = [0xc000_003e, 0x4000_0003];
#[cfg(not(target_arch = "x86_64"))]
const ARCHS: [u32; 2] = [0xc000_00b7, 0x4000_0028];
const IS_X86: bool = cfg!(target_arch = "x86_64");
const IS_KNOWN_PROCESSOR: bool = IS_X86 || cfg!(target_arch = "aarch64");

/// The calls that are held, by architecture and number.
const CALLS: [(u32, u32, Call); 5] = [
    (ARCHS[0], if IS_X86 { 162 } else { 81 }, Call::Sync),
    (ARCHS[0], if IS_X86 { 306 } else { 267 }, Call::Syncfs),
    (ARCHS[0], if IS_X86 { 277 } else { 84 }, Call::SyncFileRange),
    (ARCHS[1], 36, Call::Sync),
    (ARCHS[1], if IS_X86 { 344 } else { 373 }, Call::Syncfs),
];

fn filter() -> Vec<sock_filter> {
    // Offsets in `struct seccomp_data`. The last is the upper half of the first argument.
    const NUMBER: u32 = 0;
    const ARCH: u32 = 4;
    const MARK: u32 = 20;
    let step = |code: u32, k, jf| {
        let code = code as u16;
        sock_filter { code, jt: 0, jf, k }
    };
    let load = |offset| step(BPF_LD | BPF_W | BPF_ABS, offset, 0);
    let skip_unless = |value, steps| step(BPF_JMP | BPF_JEQ | BPF_K, value, steps);
    let result = |action| step(BPF_RET | BPF_K, action, 0);
    let holds = CALLS.into_iter().flat_map(|(arch, number, _)| {
        [
            load(ARCH),
            skip_unless(arch, 6),
            load(NUMBER),
            skip_unless(number, 4),
            load(MARK),
            skip_unless(REPORTED, 1),
            result(libc::SECCOMP_RET_ALLOW),
            result(libc::SECCOMP_RET_USER_NOTIF),
        ]
    });
    holds.chain([result(libc::SECCOMP_RET_ALLOW)]).collect()
}

/// The thread that records the calls of one program and its descendants.
pub struct RawSyncs {
    /// The program sends the filter's listener here. Shutting it down ends the thread.
    socket: UnixStream,
    /// Returns whether there was a filter.
    thread: Option<JoinHandle<io::Result<bool>>>,
}

impl RawSyncs {
    #[allow(unsafe_code)] // The filter is installed between fork and exec.
    pub fn start(shared: Arc<Shared>, mount: &Path, command: &mut Command) -> io::Result<Self> {
        let (socket, ours) = UnixStream::pair()?;
        let device = identify(mount)?.0;
        if IS_KNOWN_PROCESSOR && super::variable(command, super::NO_SECCOMP).is_none() {
            let (filter, socket) = (filter(), socket.try_clone()?);
            let install = move || match sys::listen_to_calls(&filter) {
                Ok(listener) => handover::send(&socket, 0, listener),
                // The program runs without it, and the recording gets a note.
                Err(_) => Ok(()),
            };
            // SAFETY: `install` only makes system calls, with buffers on its stack.
            unsafe { std::os::unix::process::CommandExt::pre_exec(command, install) };
        }
        let thread = Builder::new().name("afterimage-syncs".into());
        let thread = Some(thread.spawn(move || listen(&shared, device, &ours))?);
        Ok(RawSyncs { socket, thread })
    }

    /// Call this when the program has ended. Returns whether its calls were seen.
    pub fn end(&mut self) -> io::Result<bool> {
        let Some(thread) = self.thread.take() else {
            return Ok(false);
        };
        self.socket.shutdown(Shutdown::Write)?;
        let panicked = |_| io::Error::other("a thread of the mount panicked");
        thread.join().map_err(panicked)?
    }
}

impl Drop for RawSyncs {
    fn drop(&mut self) {
        // Only `end` can report an error.
        let _ = self.end();
    }
}

/// Waits until one of the descriptors is readable or closed.
fn wait(any: &mut [PollFd<'_>]) -> io::Result<()> {
    Ok(rustix::io::retry_on_intr(|| poll(any, None)).map(drop)?)
}

fn listen(shared: &Shared, device: Device, socket: &UnixStream) -> io::Result<bool> {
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
        let served = sys::held_call(&listener).and_then(|held| {
            record(shared, device, &held);
            sys::continue_call(&listener, held.id)
        });
        match served.as_ref().map_err(Errno::from_io_error) {
            // The caller was killed or interrupted meanwhile.
            Ok(()) | Err(Some(Errno::NOENT | Errno::INTR)) => (),
            Err(_) => return served.map(|()| true),
        }
    }
}

type Device = (u32, u32);

/// The device and the inode number, from the kernel's cache: this makes no FUSE request.
fn identify(path: &Path) -> io::Result<(Device, INodeNo)> {
    let stat = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::INO)?;
    let device = (stat.stx_dev_major, stat.stx_dev_minor);
    Ok((device, INodeNo(stat.stx_ino)))
}

fn record(shared: &Shared, device: Device, held: &seccomp_notif) {
    let (thread, [file, offset, len, ..]) = (held.pid, held.data.args);
    let is_held = |(arch, number, _): &_| (*arch, *number) == (held.data.arch, held.data.nr as u32);
    let Some((_, _, call)) = CALLS.into_iter().find(is_held) else {
        return;
    };
    let ino = match call {
        Call::Sync => INodeNo::ROOT,
        _ => match identify(format!("/proc/{thread}/fd/{}", file as i32).as_ref()) {
            Ok((on, ino)) if on == device => ino,
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let note = format!("a syncfs or sync_file_range is not seen: {error}");
                return shared.trees().note_in_all(&note);
            }
            // It is about another filesystem, or will fail.
            _ => return,
        },
    };
    let stack = shared.stack_reader.get().and_then(|read| read(thread));
    // This thread answers no requests, so none has to stand in for it.
    let process = shared.processes.name(thread, &Turns::default());
    let caller = Caller::new(thread, stack, process);
    shared.flush_memory_maps();
    let mut trees = shared.trees();
    trees.caller = caller;
    match call {
        Call::Sync | Call::Syncfs => trees.sync_all(ino),
        // It is an error only for what is not a regular file, where the call does nothing.
        Call::SyncFileRange => drop(trees.sync_range(ino, offset, len)),
    }
}
