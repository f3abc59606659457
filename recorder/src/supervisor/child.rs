//! The supervisor of a job's checks. It is forked from a process with threads and never calls
//! `exec`, so nothing after the fork may allocate, lock or panic.
//!
//! There are two processes, because only a child enters a new PID namespace. The inner one is that
//! namespace's first process, and serves the requests. Without one it is a subreaper: in both cases
//! orphans, even daemons, become its children. The outer one passes `SIGINT` and `SIGTERM` on to
//! the search, so that a check can stop it with `kill $PPID`.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ffi::{CStr, c_char, c_int};
use std::io::{self, IoSliceMut, Read};
use std::mem::{MaybeUninit, zeroed};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::ptr::null_mut;

use rustix::fs::{Mode, OFlags, RawDir, open};
use rustix::io::Errno;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, WaitOptions, chdir, getpid, kill_process, wait};

use super::reaper::{Reaper, reply};
use super::{Header, Namespaces, STOP};
use crate::sys::checked;
use crate::{handover, seccomp};

/// The size of a request's strings. By default, Linux passes no more to a program.
pub const STRINGS_LEN_MAX: usize = 2 << 20;
const STRINGS_MAX: usize = 1 << 16;

/// Memory for one request, allocated before the fork.
struct Buffers {
    strings: Vec<u8>,
    /// The arguments, a null pointer, the environment, and another one. It never grows.
    pointers: Vec<*mut c_char>,
}

/// Starts a supervisor that is connected to `socket`, and returns its outer process.
///
/// With a `filter`, its first reply is followed by the filter's listener, or by an error.
pub fn fork(
    socket: UnixStream,
    namespaces: Option<&Namespaces>,
    filter: Option<&[libc::sock_filter]>,
) -> io::Result<Pid> {
    let mut buffers = Buffers {
        strings: vec![0; STRINGS_LEN_MAX],
        pointers: Vec::with_capacity(STRINGS_MAX),
    };
    let search = getpid();
    // SAFETY: the sets are initialized before they are read. The child has all signals blocked, so
    // it runs no inherited handler. It only makes system calls, and exits without dropping anything.
    unsafe {
        let (mut all, mut before) = (zeroed(), zeroed());
        libc::sigfillset(&mut all);
        libc::pthread_sigmask(libc::SIG_SETMASK, &all, &mut before);
        let forked = checked(libc::fork());
        if let Ok(0) = forked {
            if let Err(error) = outer(&socket, namespaces, filter, &mut buffers, search) {
                reply(&socket, Err(error));
            }
            libc::_exit(0);
        }
        libc::pthread_sigmask(libc::SIG_SETMASK, &before, null_mut());
        Ok(Pid::from_raw_unchecked(forked?))
    }
}

/// # Safety
///
/// It closes descriptors that others own, so the process must exit when it returns.
unsafe fn outer(
    socket: &UnixStream,
    namespaces: Option<&Namespaces>,
    filter: Option<&[libc::sock_filter]>,
    buffers: &mut Buffers,
    search: Pid,
) -> io::Result<()> {
    // Signals from the terminal are for the search only.
    rustix::process::setpgid(None, None)?;
    rustix::thread::set_name(c"check-parent")?;
    // SAFETY: by the contract, no owner of a descriptor runs again. `signal` gets no pointer.
    unsafe {
        close_private_files(socket)?;
        // If it is ignored, children leave no status.
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
    }
    let null = open(c"/dev/null", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())?;
    set_streams([&null; 3])?;
    namespaces.map_or(Ok(()), Namespaces::enter)?;
    let (mut interrupts, interrupt) = io::pipe()?;
    // SAFETY: this process has one thread, and the child is bound by the same rules.
    if checked(unsafe { libc::fork() })? == 0 {
        namespaces.map_or(Ok(()), Namespaces::set_up)?;
        let inner = Inner {
            socket,
            namespaces,
            reaper: Reaper::new(socket, Some(interrupt))?,
            null,
        };
        reply(socket, Ok(0));
        match filter.map(seccomp::listen_to_calls) {
            Some(Ok(listener)) => handover::send(socket, /* number */ 0, listener)?,
            Some(Err(error)) => reply(socket, Err(error)),
            None => (),
        }
        while inner.serve(buffers).is_some() {}
        return Ok(());
    }
    drop(interrupt);
    // SAFETY: `socket` is not used again. The search must see a hang-up if the inner process dies.
    unsafe { libc::close(socket.as_raw_fd()) };
    let mut number = [0; 4];
    while interrupts.read_exact(&mut number).is_ok() {
        // The pid of a search that has ended may belong to another process.
        if rustix::process::getppid() == Some(search)
            && let Some(signal) = Signal::from_named_raw(c_int::from_ne_bytes(number))
        {
            let _ = kill_process(search, signal);
        }
    }
    let _ = wait(WaitOptions::empty());
    Ok(())
}

struct Inner<'a> {
    socket: &'a UnixStream,
    namespaces: Option<&'a Namespaces>,
    reaper: Reaper<'a>,
    null: OwnedFd,
}

impl Inner<'_> {
    /// Handles one request. `None`: the search has ended.
    fn serve(&self, buffers: &mut Buffers) -> Option<()> {
        let mut header = Header::default();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let data = &mut [IoSliceMut::new(header.as_flattened_mut())];
        let flags = RecvFlags::WAITALL | RecvFlags::CMSG_CLOEXEC;
        if recvmsg(self.socket, data, &mut control, flags).ok()?.bytes < size_of::<Header>() {
            return None;
        }
        // The reaper has seen this request already, or the check had ended by itself.
        if header == STOP {
            return Some(());
        }
        let [len, arguments] = header.map(|number| u32::from_ne_bytes(number) as usize);
        let strings = buffers.strings.get_mut(..len)?;
        { self.socket }.read_exact(strings).ok()?;
        let RecvAncillaryMessage::ScmRights(mut files) = control.drain().next()? else {
            return None;
        };
        let streams = [files.next()?, files.next()?, files.next()?];
        let strings = strings.split_inclusive(|byte| *byte == 0);
        let mut strings = strings.map_while(|string| CStr::from_bytes_with_nul(string).ok());
        let (dir, mount) = (strings.next()?, strings.next()?);
        let status = list(strings, arguments, &mut buffers.pointers).and_then(|()| {
            let (arguments, environment) = buffers.pointers.split_at(arguments + 1);
            self.run(dir, mount, streams, [arguments, environment])
        });
        reply(self.socket, status);
        Some(())
    }

    fn run(
        &self,
        dir: &CStr,
        mount: &CStr,
        streams: [OwnedFd; 3],
        [arguments, environment]: [&[*mut c_char]; 2],
    ) -> io::Result<i32> {
        let namespaces = self.namespaces;
        namespaces.map_or(Ok(()), Namespaces::renew_network)?;
        let _mounted = match namespaces {
            Some(namespaces) if !mount.is_empty() => Some(namespaces.mount(mount)?),
            _ => None,
        };
        if !dir.is_empty() {
            chdir(dir)?;
        }
        // No check has sent these.
        while self.reaper.next_signal().is_some() {}
        set_streams(streams.each_ref())?;
        // SAFETY: `list` has made both lists.
        let check = unsafe { spawn(arguments, environment) };
        // The search must see the end of a pipe when the check closes it.
        drop(streams);
        let closed = set_streams([&self.null; 3]);
        closed.and(check.map(|check| self.reaper.supervise(check)))
    }
}

/// Fills [`Buffers::pointers`].
fn list<'a>(
    mut strings: impl Iterator<Item = &'a CStr>,
    arguments: usize,
    pointers: &mut Vec<*mut c_char>,
) -> io::Result<()> {
    pointers.clear();
    for count in [arguments, usize::MAX] {
        let list = strings.by_ref().take(count);
        for pointer in list.map(|it| it.as_ptr().cast_mut()).chain([null_mut()]) {
            if pointers.len() == pointers.capacity() {
                return Err(Errno::TOOBIG.into());
            }
            pointers.push(pointer);
        }
    }
    Ok(())
}

/// Starts a program as `Command` does, without copying this process's page tables.
///
/// # Safety
///
/// Both lists must point to C strings, and end with a null pointer. There must be an argument.
unsafe fn spawn(arguments: &[*mut c_char], environment: &[*mut c_char]) -> io::Result<c_int> {
    let flags =
        libc::POSIX_SPAWN_SETPGROUP | libc::POSIX_SPAWN_SETSIGMASK | libc::POSIX_SPAWN_SETSIGDEF;
    let (arguments, environment) = (arguments.as_ptr(), environment.as_ptr());
    let mut check = 0;
    // SAFETY: the lists are valid by the contract, and the rest is initialized before it is read.
    // Without file actions, none of these functions allocates.
    let errno = unsafe {
        let (mut how, mut signals) = (zeroed(), zeroed());
        libc::posix_spawnattr_init(&mut how);
        libc::posix_spawnattr_setflags(&mut how, flags as _);
        libc::sigemptyset(&mut signals);
        libc::posix_spawnattr_setsigmask(&mut how, &signals);
        libc::sigaddset(&mut signals, libc::SIGPIPE); // Rust programs ignore it.
        libc::posix_spawnattr_setsigdefault(&mut how, &signals);
        let (program, actions) = (*arguments, std::ptr::null());
        libc::posix_spawnp(&mut check, program, actions, &how, arguments, environment)
    };
    match errno {
        0 => Ok(check),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

fn set_streams(files: [&OwnedFd; 3]) -> io::Result<()> {
    for (stream, file) in (0..).zip(files) {
        // SAFETY: nothing in this process uses the standard streams.
        checked(unsafe { libc::dup2(file.as_raw_fd(), stream) })?;
    }
    Ok(())
}

/// Closes what an `exec` would close, except `keep`. The others came from the user's shell, as in
/// `3>log`, and the checks inherit them.
///
/// # Safety
///
/// No owner of these descriptors may use or drop them afterwards.
unsafe fn close_private_files(keep: &UnixStream) -> io::Result<()> {
    let dir = open(c"/proc/self/fd", OFlags::DIRECTORY, Mode::empty())?;
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut all = RawDir::new(&dir, &mut buffer);
    while let Some(entry) = all.next() {
        let Ok(Ok(file)) = entry?.file_name().to_str().map(str::parse::<c_int>) else {
            continue;
        };
        // SAFETY: no pointer is passed, and by the contract the descriptor is not used again.
        unsafe {
            let is_private = libc::fcntl(file, libc::F_GETFD) == libc::FD_CLOEXEC;
            if is_private && file > 2 && file != keep.as_raw_fd() {
                libc::close(file);
            }
        }
    }
    Ok(())
}
