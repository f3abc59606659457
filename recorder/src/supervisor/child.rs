//! The supervisor of a job's checks. It is forked from a process with threads and never calls
//! `exec`, so nothing after the fork may allocate, lock or panic.
//!
//! There are two processes, because only a child enters a new PID namespace. The inner one is that
//! namespace's first process, and serves the requests. Without one it is a subreaper: in both cases
//! orphans, even daemons, become its children. The outer one passes `SIGINT` and `SIGTERM` on to
//! the search, so that a check can stop it with `kill $PPID`.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::io::{self, IoSliceMut, Read};
use std::mem::{MaybeUninit, zeroed};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicI32, Ordering};

use afterimage_syscalls::{handover, seccomp};
use rustix::fs::{Mode, OFlags, RawDir, open};
use rustix::io::Errno;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, WaitOptions, chdir, getpid, kill_process, wait, waitpid};

use super::reaper::{Reaper, reply};
use super::{Header, Namespaces, STOP};
use crate::sandbox::{Rules, Ruleset, SUPERVISOR_NAME};
use crate::sys::checked;

/// The size of a request's strings. By default, Linux passes no more to a program.
pub const STRINGS_LEN_MAX: usize = 2 << 20;
const STRINGS_MAX: usize = 1 << 16;
/// The stack of a check before its `exec`. For a script without `#!`, libc copies the arguments to it.
const STACK_LEN: usize = 1 << 20;

/// What keeps the checks of a job from the rest of the system.
#[derive(Clone, Copy)]
pub struct Confinement<'a> {
    pub namespaces: Option<&'a Namespaces>,
    /// They apply only to the checks, because a process under Landlock can't mount.
    pub rules: Option<&'a Rules>,
    pub filter: Option<&'a [libc::sock_filter]>,
}

/// Memory for one request, allocated before the fork.
struct Buffers {
    strings: Vec<u8>,
    /// The arguments, a null pointer, the environment, and another one. It never grows.
    pointers: Vec<*mut c_char>,
    /// The type has the alignment of a stack.
    stack: Vec<u128>,
}

/// Starts a supervisor that is connected to `socket`, and returns its outer process.
///
/// With a filter, its first reply is followed by the filter's listener, or by an error.
pub fn fork(socket: UnixStream, confinement: Confinement<'_>) -> io::Result<Pid> {
    let mut buffers = Buffers {
        strings: vec![0; STRINGS_LEN_MAX],
        pointers: Vec::with_capacity(STRINGS_MAX),
        stack: vec![0; STACK_LEN / size_of::<u128>()],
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
            if let Err(error) = outer(&socket, confinement, &mut buffers, search) {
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
    confinement: Confinement<'_>,
    buffers: &mut Buffers,
    search: Pid,
) -> io::Result<()> {
    let namespaces = confinement.namespaces;
    // Signals from the terminal are for the search only.
    rustix::process::setpgid(None, None)?;
    rustix::thread::set_name(SUPERVISOR_NAME)?;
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
            ruleset: confinement.rules.map(Rules::ruleset).transpose()?,
            reaper: Reaper::new(socket, Some(interrupt))?,
            null,
        };
        reply(socket, Ok(0));
        match confinement.filter.map(seccomp::listen_to_calls) {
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
    ruleset: Option<Ruleset>,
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
            let launch = Launch {
                arguments,
                environment,
                ruleset: self.ruleset.as_ref(),
                errno: AtomicI32::new(0),
            };
            self.run(dir, mount, streams, &launch, &mut buffers.stack)
        });
        reply(self.socket, status);
        Some(())
    }

    fn run(
        &self,
        dir: &CStr,
        mount: &CStr,
        streams: [OwnedFd; 3],
        launch: &Launch<'_>,
        stack: &mut [u128],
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
        let check = unsafe { launch.spawn(stack) };
        // The search must see the end of a pipe when the check closes it.
        drop(streams);
        let closed = set_streams([&self.null; 3]);
        closed.and(check.map(|check| {
            self.reaper
                .supervise(check, /* grace */ std::time::Duration::ZERO)
        }))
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

/// A check that is about to start.
struct Launch<'a> {
    arguments: &'a [*mut c_char],
    environment: &'a [*mut c_char],
    ruleset: Option<&'a Ruleset>,
    /// Why it could not be started, or 0.
    errno: AtomicI32,
}

impl Launch<'_> {
    /// Starts the check without copying this process's page tables, as `posix_spawn` does. That
    /// function has no step in which the child could enter the sandbox.
    ///
    /// # Safety
    ///
    /// Both lists must point to C strings, and end with a null pointer. There must be an argument.
    unsafe fn spawn(&self, stack: &mut [u128]) -> io::Result<c_int> {
        extern "C" fn child(launch: *mut c_void) -> c_int {
            // SAFETY: `spawn` passes itself, and is suspended until this process execs or ends.
            let launch = unsafe { &*launch.cast::<Launch<'_>>() };
            // SAFETY: the contract is that of `spawn`.
            let error = unsafe { launch.exec() };
            let errno = error.raw_os_error().unwrap_or(libc::EIO);
            launch.errno.store(errno, Ordering::Relaxed);
            1
        }
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
        let top = stack.as_mut_ptr_range().end.cast();
        let launch = std::ptr::from_ref(self).cast_mut().cast();
        // SAFETY: the child has a stack of its own, and writes to no other memory than `errno`.
        let check = checked(unsafe { libc::clone(child, top, flags, launch) })?;
        match self.errno.load(Ordering::Relaxed) {
            0 => Ok(check),
            errno => {
                waitpid(Pid::from_raw(check), WaitOptions::empty())?;
                Err(io::Error::from_raw_os_error(errno))
            }
        }
    }

    /// Returns only if it fails.
    ///
    /// # Safety
    ///
    /// As for `spawn`.
    unsafe fn exec(&self) -> io::Error {
        let entered = rustix::process::setpgid(None, None).map_err(io::Error::from);
        if let Err(error) = entered.and_then(|()| self.ruleset.map_or(Ok(()), Ruleset::enforce)) {
            return error;
        }
        let [arguments, environment] = [self.arguments, self.environment].map(<[_]>::as_ptr);
        // SAFETY: the lists are valid by the contract, and the set is initialized before it is read.
        // None of these functions allocates.
        unsafe {
            let mut none = zeroed();
            libc::sigemptyset(&mut none);
            libc::signal(libc::SIGPIPE, libc::SIG_DFL); // Rust programs ignore it.
            libc::sigprocmask(libc::SIG_SETMASK, &none, null_mut());
            libc::execvpe(*arguments, arguments.cast(), environment.cast());
        }
        io::Error::last_os_error()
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
