//! The namespaces in which a machine's programs run. They have no network interface, and can write
//! only to filesystems in memory. The kernel removes it all when the tracer ends.

mod assertion_files;
mod changes;
mod child;
mod proc_dir;
mod root;
mod segments;
mod system_files;
mod tree;
mod writable_layer;

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use afterimage_recorder::ptrace::{RECORDING, seize};
use rustix::fs::{Mode, OFlags, ResolveFlags, Stat, openat2};
use rustix::io::Errno;

use crate::interface::{Container, GuestError, Program, Setup};
use crate::tracee::{Stop, Tracee};
use crate::tracer_thread::TracerThread;
pub use assertion_files::{AssertionFiles, is_for_assertions};
pub use changes::Changes;
use child::Step;
pub use proc_dir::numbers_in;
pub use segments::Segments;
pub use system_files::CGROUP_DIR;
pub use writable_layer::WritableLayers;

/// The user and group of all programs and files, whoever runs the simulation. Some servers refuse root.
pub const NOBODY: u32 = 65534;

/// Process 1, which only starts programs. A program in its place would be immune to signals.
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
    /// The first is that of the root.
    own_devices: Vec<u64>,
    pub cgroup_device: u64,
    pub container: Option<Arc<Container>>,
    /// When its first file was made, by the host's clock, in seconds and nanoseconds.
    created: (i64, i64),
    /// Without symbolic links.
    pub data_dir: PathBuf,
    steps: Vec<Step>,
    /// The index of the first step of the program, and then that of each job.
    starts: Vec<usize>,
    socket: UnixStream,
    init: Init,
    _thread: Rc<TracerThread>,
}

impl Sandbox {
    pub fn new(
        setup: &Setup,
        program: &Program,
        changes: &mut Changes,
        process_id: u64,
        filter: &[libc::sock_filter],
    ) -> Result<Sandbox, GuestError> {
        let thread = TracerThread::current()?;
        let files = changes.for_start(program.container.as_deref())?;
        let (mut steps, data_dir) = root::steps(setup, program, &files)?;
        let segments = (changes.segments.as_ref()).filter(|_| program.container.is_none());
        if segments.is_some() {
            // Their user namespace has its IDs already.
            steps.retain(|step| !matches!(step, Step::MapIds(..)));
        }
        // This step needs the host's `/proc`, so it comes before the root changes.
        steps.insert(
            1,
            Step::SkipIds {
                last: process_id - 1,
                text: (process_id - 1).to_string(),
            },
        );
        steps.push(Step::AwaitTracer);
        for (path, name) in program.container.iter().flat_map(|it| &it.volumes) {
            steps.push(Step::Bind {
                from: child::text(data_dir.join(name))?,
                to: child::text(path)?,
            });
        }
        steps.push(Step::Serve);
        let mut starts = Vec::new();
        for program in [program].into_iter().chain(&setup.jobs) {
            starts.push(steps.len());
            steps.push(Step::Enter(child::text(&program.working_dir)?));
            steps.extend([Step::Confine(filter.to_vec()), Step::execute(program)?]);
        }
        let (mut socket, theirs) = UnixStream::pair()?;
        let process =
            child::start(&steps, theirs, segments).map_err(|cause| GuestError::Namespaces {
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
            cgroup_device: 0,
            container: program.container.clone(),
            created: (0, 0),
            data_dir,
            steps,
            starts,
            socket,
            init,
            _thread: thread,
        };
        let tmp = program.container.is_none().then_some("/tmp");
        let dirs = ["/", "/proc", "/dev/shm", CGROUP_DIR]
            .into_iter()
            .chain(tmp);
        for dir in dirs.map(Path::new).chain([&*sandbox.data_dir]) {
            let device = sandbox.on_host(dir).metadata()?.dev();
            sandbox.own_devices.push(device);
        }
        sandbox.cgroup_device = sandbox.on_host(Path::new(CGROUP_DIR)).metadata()?.dev();
        let first = sandbox.on_host(Path::new("/proc")).metadata()?;
        sandbox.created = (first.mtime(), first.mtime_nsec());
        Ok(sandbox)
    }

    /// Starts the program, or later the job with this index, and returns it at [`Stop::Executed`].
    pub fn launch(&mut self, job: Option<usize>) -> Result<Tracee, GuestError> {
        let mut tracee = self.init.0;
        match job {
            None => self.socket.write_all(&[1])?,
            // Process 1 has stayed at its latest fork.
            Some(_) => tracee.resume(0)?,
        }
        let start = self.starts[job.map_or(0, |index| index + 1)];
        self.socket.write_all(&start.to_ne_bytes())?;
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
        self.open_path(path, OFlags::DIRECTORY)
    }

    fn open_path(&self, path: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        let flags = flags | OFlags::PATH | OFlags::CLOEXEC;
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

    /// Which of a container's volumes has this path, which has no symbolic links.
    pub fn volume_of(&self, path: &Path) -> Option<usize> {
        let mut volumes = self.container.as_ref()?.volumes.iter();
        volumes.position(|(volume, _)| path.starts_with(volume))
    }

    /// The path on the simulated disk, for one of the machine that has no symbolic links.
    pub fn on_disk(&self, path: &Path) -> io::Result<PathBuf> {
        let volume = (self.container.as_ref()).zip(self.volume_of(path));
        let (mount, dir) = match volume.map(|(container, index)| &container.volumes[index]) {
            Some((mount, dir)) => (mount, &**dir),
            None => (&self.data_dir, Path::new("")),
        };
        let rest = path.strip_prefix(mount).map_err(io::Error::other)?;
        Ok(dir.iter().chain(rest).collect())
    }

    /// Whether the file was last changed before the machine's start, and so is one of its image.
    pub fn is_older(&self, file: &Stat) -> bool {
        (file.st_mtime, file.st_mtime_nsec.cast_signed()) < self.created
    }

    /// Whether a directory with this device is in a container's writable layer.
    pub fn is_layer_device(&self, device: u64) -> bool {
        self.container.is_some() && self.own_devices[0] == device
    }

    pub fn is_own_device(&self, device: u64) -> bool {
        self.own_devices.contains(&device)
    }
}
