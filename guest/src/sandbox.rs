//! The namespaces in which a machine's programs run. They have no network interface, and can write
//! only to filesystems in memory. The kernel removes it all when the tracer ends.

mod child;
mod proc_dir;
mod root;

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use afterimage_recorder::__private::{RECORDING, seize};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use crate::interface::{GuestError, Program, Setup};
use crate::tracee::{Stop, Tracee};
use crate::tracer_thread::TracerThread;
use child::Step;
pub use proc_dir::numbers_in;

/// The user and group of all programs and files, whoever runs the simulation. Some servers refuse root.
pub const NOBODY: u32 = 65534;

/// Process 1, which stays stopped. A program in its place would be immune to signals.
struct Init(Tracee);

impl Drop for Init {
    fn drop(&mut self) {
        self.0.signal_process(libc::SIGKILL);
        self.0.reap();
    }
}

/// All other processes must be reaped before this is dropped.
pub struct Sandbox {
    root: File,
    own_devices: Vec<u64>,
    /// Without symbolic links.
    pub data_dir: PathBuf,
    steps: Vec<Step>,
    socket: UnixStream,
    init: Init,
    _thread: Rc<TracerThread>,
}

impl Sandbox {
    pub fn new(
        setup: &Setup,
        program: &Program,
        process_id: u64,
        filter: Vec<libc::sock_filter>,
    ) -> Result<Sandbox, GuestError> {
        let thread = TracerThread::current()?;
        let (mut steps, data_dir) = root::steps(setup, program)?;
        // This step needs the host's `/proc`, so it comes before the root changes.
        steps.insert(
            1,
            Step::SkipIds {
                last: process_id - 1,
                text: (process_id - 1).to_string(),
            },
        );
        steps.extend([Step::Fork, Step::Enter(child::text(&program.working_dir)?)]);
        steps.extend([Step::Confine(filter), Step::execute(program)?]);
        let (mut socket, theirs) = UnixStream::pair()?;
        let process = child::start(&steps, theirs).map_err(|cause| GuestError::Namespaces {
            step: "create them".to_owned(),
            cause,
        })?;
        let init = Init(Tracee(process.as_raw_pid()));
        let is_ready = child::read_report(&mut socket)?;
        is_ready.map_err(|(index, cause)| steps[index].error(cause))?;
        seize(process, RECORDING).map_err(GuestError::Ptrace)?;
        let mut sandbox = Sandbox {
            root: File::open(format!("/proc/{}/root", init.0.0))?,
            own_devices: Vec::new(),
            data_dir,
            steps,
            socket,
            init,
            _thread: thread,
        };
        for dir in ["/", "/proc", "/tmp", "/dev/shm"]
            .map(Path::new)
            .into_iter()
            .chain([&*sandbox.data_dir])
        {
            let device = sandbox.on_host(dir).metadata()?.dev();
            sandbox.own_devices.push(device);
        }
        Ok(sandbox)
    }

    /// Starts the program, and returns it at [`Stop::Executed`].
    pub fn launch(&mut self) -> Result<Tracee, GuestError> {
        self.socket.write_all(&[1])?;
        let mut tracee = self.init.0;
        loop {
            match tracee.wait()? {
                Stop::Cloned { .. } => tracee = Tracee(tracee.event_message()?),
                Stop::Executed => return Ok(tracee),
                Stop::Exiting | Stop::Gone => break,
                Stop::Signal(signal) => tracee.resume(signal)?,
                _ => tracee.resume(0)?,
            }
        }
        if tracee != self.init.0 {
            tracee.reap();
        }
        self.socket.set_nonblocking(true)?;
        Err(match child::read_report(&mut self.socket) {
            Ok(Err((index, cause))) => self.steps[index].error(cause),
            _ => io::Error::other("it was killed while it started").into(),
        })
    }

    /// The tracer's path for an absolute path of the machine, which must have no symbolic links.
    pub fn on_host(&self, path: &Path) -> PathBuf {
        let relative = path.strip_prefix("/").unwrap_or(path);
        Path::new(&format!("/proc/{}/root", self.init.0.0)).join(relative)
    }

    /// Looks a directory up as a program would.
    pub fn open_dir(&self, path: &Path) -> rustix::io::Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        loop {
            match openat2(
                &self.root,
                path,
                flags,
                Mode::empty(),
                ResolveFlags::IN_ROOT,
            ) {
                // Any rename or mount on the host can disturb the lookup of `..`.
                Err(Errno::AGAIN | Errno::INTR) => {}
                result => return result,
            }
        }
    }

    pub fn is_own_device(&self, device: u64) -> bool {
        self.own_devices.contains(&device)
    }
}
