//! The supervisor: a process between this one and a program or a check, whose `reaper` kills all
//! that the command leaves behind. This is the side that talks to it.
//!
//! A program gets one for its single run. That of a job (`child`) holds the job's namespaces and
//! starts its checks one at a time: forking the search for each would cost time in proportion to
//! its memory.

mod child;
mod namespaces;
mod reaper;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, IoSlice, Read};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use afterimage_syscalls::handover;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, WaitOptions, waitpid};

use crate::listener::Listener;
use crate::lock;
use crate::recording::End;
use crate::sandbox::{SUPERVISOR_NAME, Sandbox};
use crate::sys::{checked, close_others, is_readable_before, now};
pub(super) use namespaces::Namespaces;
use reaper::Reaper;

/// How often the wait for a program asks whether to stop it.
const STOP_INTERVAL: Duration = Duration::from_millis(50);

/// A request begins with the length of its strings, and the number of arguments among them. The
/// strings end with a zero each: the working directory, the directory to mount (either may be
/// empty), the arguments, and the environment. The three standard streams are attached.
type Header = [[u8; 4]; 2];
/// The request to kill the running check.
const STOP: Header = [[0; 4]; 2];
/// An `errno`, or 0 and a wait status. There is one when the supervisor is ready, and one for each
/// check when all its processes have ended.
type Reply = [[u8; 4]; 2];
/// For so long, a program's background work may go on after its exit, as a compaction does.
const GRACE: std::time::Duration = std::time::Duration::from_secs(3);
/// A status has this bit if processes that the command has left were killed. `wait` uses only 16.
const HAS_SURVIVORS: i32 = 1 << 30;

/// The connections to all supervisors of this process.
static RUNNING: Mutex<Vec<Arc<UnixStream>>> = Mutex::new(Vec::new());

/// Ends this process in the middle of a search, after the checks that are running.
pub fn kill_checks_and_exit(status: i32) -> ! {
    // The lock is kept, so that a search which loses its checks can't end and report that.
    let running = lock(&RUNNING);
    for socket in running.iter() {
        let _ = socket.shutdown(Shutdown::Write);
    }
    // A process may be stuck in the kernel, so the wait for each hang-up has a limit.
    let limit = Timespec {
        tv_sec: 1,
        tv_nsec: 0,
    };
    for socket in running.iter() {
        let _ = poll(&mut [PollFd::new(socket, PollFlags::empty())], Some(&limit));
    }
    std::process::exit(status)
}

/// It ends, with its command, when this is dropped or this process dies.
pub(super) struct Supervisor {
    process: Pid,
    socket: Arc<UnixStream>,
    /// Its `/proc/PID/mountinfo`.
    mounts: Option<File>,
    /// Looks at the calls of a job's checks.
    listener: Option<Listener>,
}

/// A started command, with all processes that it starts. They are killed when this is dropped.
pub(super) struct Running {
    supervisor: Arc<Supervisor>,
    has_ended: bool,
}

impl Supervisor {
    fn connected(process: Pid, socket: UnixStream) -> Self {
        let socket = Arc::new(socket);
        lock(&RUNNING).push(socket.clone());
        Supervisor {
            process,
            socket,
            mounts: None,
            listener: None,
        }
    }

    /// Starts a program under a supervisor of its own. It stays in the terminal's process group.
    /// `prepare` can add what only the program's process does before its `exec`.
    #[allow(unsafe_code)] // The supervisor is forked without an exec.
    pub fn run(
        mut command: Command,
        prepare: impl FnOnce(&mut Command) -> io::Result<()>,
    ) -> io::Result<Running> {
        let (ours, theirs) = UnixStream::pair()?;
        // SAFETY: the closure only makes system calls, with buffers on its stack. The supervisor
        // uses no other inherited descriptor, and exits without dropping anything.
        unsafe {
            command.pre_exec(move || {
                rustix::thread::set_name(SUPERVISOR_NAME)?;
                let program @ 1.. = checked(libc::fork())? else {
                    return Ok(());
                };
                // Signals from the terminal are for the program only.
                libc::setpgid(0, 0);
                close_others(0, &theirs);
                let reaper = Reaper::new(&theirs, None);
                reaper::reply(&theirs, reaper.map(|it| it.supervise(program, GRACE)));
                libc::_exit(0)
            })
        };
        prepare(&mut command)?;
        Ok(Running {
            supervisor: Self::connected(Pid::from_child(&command.spawn()?), ours).into(),
            has_ended: false,
        })
    }

    /// Starts the supervisor of a job. If the job `is_traced`, its tracer has to show the calls of its
    /// checks to the sandbox: a process can't have the listener's tracer too.
    #[allow(clippy::disallowed_methods)] // About a process, not a file of our own.
    pub fn start(
        namespaces: Option<&Namespaces>,
        sandbox: Option<&Arc<Sandbox>>,
        is_traced: bool,
    ) -> io::Result<Arc<Self>> {
        let (ours, theirs) = UnixStream::pair()?;
        let listened = sandbox.filter(|_| !is_traced);
        let filter = listened.map(|sandbox| Listener::filter_for_job(sandbox));
        let confinement = child::Confinement {
            namespaces,
            rules: sandbox.map(|sandbox| sandbox.rules()),
            filter: filter.as_deref(),
        };
        let process = child::fork(theirs, confinement)?;
        let mut supervisor = Self::connected(process, ours);
        supervisor.reply()?;
        if let Some(sandbox) = listened {
            let sent = &mut [PollFd::new(&supervisor.socket, PollFlags::IN)];
            rustix::io::retry_on_intr(|| poll(sent, None))?;
            let refused = || io::Error::other("its seccomp filter was refused");
            let (_, calls) = handover::receive(&supervisor.socket).ok_or_else(refused)?;
            let inner = supervisor.inner_process()?;
            supervisor.listener = Some(Listener::of_job(calls, inner, sandbox.clone())?);
        }
        supervisor.mounts = File::open(format!("/proc/{}/mountinfo", process.as_raw_pid())).ok();
        Ok(Arc::new(supervisor))
    }

    /// Whether anything was mounted or unmounted for the checks since this was last asked.
    pub fn have_mounts_changed(&self) -> bool {
        self.mounts.as_ref().is_none_or(|mounts| {
            let changed = &mut [PollFd::new(mounts, PollFlags::PRI)];
            poll(changed, Some(&Timespec::default())) != Ok(0)
        })
    }

    /// The ancestor of all processes of the checks.
    pub fn process(&self) -> Pid {
        self.process
    }

    /// The process that starts the checks.
    pub fn inner_process(&self) -> io::Result<Option<Pid>> {
        let mut inner = None;
        reaper::each_child(self.process, |child| inner = Some(child))?;
        Ok(inner)
    }

    /// Starts a check in a process group of its own, which Ctrl-C does not reach: an interrupted
    /// check would look like a failed one. While it runs, `mount` is at the program's path.
    pub fn spawn(
        self: &Arc<Self>,
        command: &Command,
        streams: [BorrowedFd<'_>; 3],
        mount: Option<&Path>,
    ) -> io::Result<Running> {
        self.send(&request(command, mount)?, &streams)?;
        Ok(Running {
            supervisor: self.clone(),
            has_ended: false,
        })
    }

    fn send(&self, mut bytes: &[u8], mut files: &[BorrowedFd<'_>]) -> io::Result<()> {
        while !bytes.is_empty() {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !files.is_empty() {
                control.push(SendAncillaryMessage::ScmRights(files));
            }
            let data = [IoSlice::new(bytes)];
            match sendmsg(&self.socket, &data, &mut control, SendFlags::NOSIGNAL) {
                Ok(len) => (bytes, files) = (&bytes[len..], &[]),
                Err(Errno::INTR) => (),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Also returns whether processes that the command has left were killed.
    fn reply(&self) -> io::Result<(ExitStatus, bool)> {
        let mut reply = Reply::default();
        let killed = |_| io::Error::other("the supervisor was killed");
        let read = (&*self.socket).read_exact(reply.as_flattened_mut());
        read.map_err(killed)?;
        match reply.map(i32::from_ne_bytes) {
            [0, status] => Ok((
                ExitStatus::from_raw(status & !HAS_SURVIVORS),
                status & HAS_SURVIVORS != 0,
            )),
            [errno, _] => Err(io::Error::from_raw_os_error(errno)),
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        // Both fail only if the supervisor has ended already.
        let _ = self.socket.shutdown(Shutdown::Write);
        let _ = rustix::io::retry_on_intr(|| waitpid(Some(self.process), WaitOptions::empty()));
        lock(&RUNNING).retain(|socket| !Arc::ptr_eq(socket, &self.socket));
    }
}

impl Running {
    /// Waits for the status of the first process, and kills the rest. `None`: it did not end in
    /// time. An error may also mean that it could not be started.
    pub fn finish(mut self, deadline: Instant) -> io::Result<Option<ExitStatus>> {
        if !is_readable_before(&self.supervisor.socket, deadline)? {
            return self.kill().map(|_| None);
        }
        self.status().map(|(status, _)| Some(status))
    }

    /// Like `finish`, but waits until `stop` returns true. Calls `on_survivors` if processes that
    /// the first has left were killed.
    pub fn wait(self, stop: &dyn Fn() -> bool, on_survivors: impl FnOnce()) -> io::Result<End> {
        loop {
            let has_ended = is_readable_before(&self.supervisor.socket, now() + STOP_INTERVAL)?;
            if stop() {
                return Ok(End::Stopped);
            }
            if has_ended {
                let (status, has_survivors) = self.status()?;
                if has_survivors {
                    on_survivors();
                }
                let exit = End::Exit(libc::WEXITSTATUS(status.into_raw()));
                return Ok(status.signal().map_or(exit, End::Signal));
            }
        }
    }

    fn status(mut self) -> io::Result<(ExitStatus, bool)> {
        self.has_ended = true;
        self.supervisor.reply()
    }

    fn kill(&mut self) -> io::Result<ExitStatus> {
        self.has_ended = true;
        self.supervisor.send(STOP.as_flattened(), &[])?;
        self.supervisor.reply().map(|(status, _)| status)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.has_ended {
            // Only `finish` can report an error.
            let _ = self.kill();
        }
    }
}

fn request(command: &Command, mount: Option<&Path>) -> io::Result<Vec<u8>> {
    let changed: BTreeMap<&OsStr, Option<&OsStr>> = command.get_envs().collect();
    let inherited: Vec<(OsString, OsString)> = std::env::vars_os().collect();
    let inherited = inherited.iter().map(|(name, value)| (&**name, &**value));
    let variables = inherited
        .filter(|(name, _)| !changed.contains_key(name))
        .chain(
            changed
                .iter()
                .filter_map(|(name, to)| Some((*name, (*to)?))),
        );
    let dirs = [command.get_current_dir(), mount];
    let dirs = dirs.map(|dir| dir.map_or(OsStr::new(""), Path::as_os_str));
    let words = dirs.into_iter().chain([command.get_program()]);
    let mut request = vec![0; size_of::<Header>()];
    for word in words.chain(command.get_args()) {
        // `Command` has replaced any word with a zero byte.
        request.extend_from_slice(word.as_bytes());
        request.push(0);
    }
    for (name, value) in variables {
        for part in [name.as_bytes(), b"=", value.as_bytes(), b"\0"] {
            request.extend_from_slice(part);
        }
    }
    let len = request.len() - size_of::<Header>();
    if len > child::STRINGS_LEN_MAX {
        return Err(Errno::TOOBIG.into());
    }
    let header: Header = [len, 1 + command.get_args().len()].map(|n| (n as u32).to_ne_bytes());
    request[..size_of::<Header>()].copy_from_slice(header.as_flattened());
    Ok(request)
}
