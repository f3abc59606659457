//! What a simulator gives a machine, and what it gets back.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;

use afterimage_disk::disk::{Keep, SyncTarget};

use crate::objects::{ObjectId, Packet};

/// The properties of a machine that outlast its restarts.
#[derive(Debug, Clone)]
pub struct Setup {
    pub host_name: String,
    pub address: Ipv4Addr,
    /// All machines of the network, for `/etc/hosts`. Spaces separate the names of one.
    pub hosts: Vec<(String, Ipv4Addr)>,
    /// The absolute path at which programs find the simulated disk. It need not exist on the host.
    pub data_dir: PathBuf,
    /// Absolute paths of the host that stay readable, although they may be below `/tmp` or another
    /// private directory. The rest of the host is readable anyway.
    pub visible: Vec<PathBuf>,
    /// The paths and the contents of read-only files below `/run`.
    pub files: Vec<(PathBuf, &'static str)>,
    /// What may be started beside the machine's program, and sees the same files.
    pub jobs: Vec<Program>,
    /// The number of processors that programs see, from 1 to 64.
    pub cpus: u32,
    pub seed: u64,
    /// Whether each system call gives an [`Event::Call`].
    pub traces_calls: bool,
}

#[derive(Debug, Clone)]
pub struct Program {
    /// Absolute.
    pub executable: PathBuf,
    /// The first argument is the program's name.
    pub args: Vec<String>,
    /// The whole environment.
    pub env: Vec<(String, String)>,
    pub working_dir: PathBuf,
    /// The files that it sees in place of the host's. A job has those of the machine's program.
    pub container: Option<Arc<Container>>,
}

/// An image, and how it is run. All paths in the machine are absolute, and lead through no links.
#[derive(Debug, PartialEq, Eq)]
pub struct Container {
    /// The directory of the host that has the unpacked image.
    pub root: PathBuf,
    /// What lies over the image.
    pub files: Layer,
    /// Where the host has some of those files, by their paths in the machine.
    pub sources: BTreeMap<PathBuf, PathBuf>,
    /// Further paths of the simulated disk's directories, each with the directory's name.
    pub volumes: Vec<(PathBuf, PathBuf)>,
    pub user: u32,
    pub group: u32,
}

impl Container {
    /// Pairs of a path in the machine and the same on the host. The first that fits counts.
    pub fn host_paths(&self) -> Vec<(PathBuf, PathBuf)> {
        let sources = self.sources.clone().into_iter().rev();
        sources.chain([("/".into(), self.root.clone())]).collect()
    }

    pub fn on_host(&self, path: &Path) -> PathBuf {
        let translate = |(inner, outer): (PathBuf, PathBuf)| {
            let rest = path.strip_prefix(inner).ok()?;
            Some(outer.iter().chain(rest).collect())
        };
        let found = self.host_paths().into_iter().find_map(translate);
        found.unwrap_or_else(|| path.to_owned())
    }
}

/// Changes of a filesystem, by absolute path.
pub type Layer = BTreeMap<PathBuf, LayerEntry>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LayerEntry {
    Dir {
        mode: u32,
        /// It hides the entries that lower layers have there.
        is_opaque: bool,
    },
    File {
        mode: u32,
        bytes: Arc<[u8]>,
    },
    Link(PathBuf),
    /// Another name of the file at this earlier path.
    HardLink(PathBuf),
    Socket,
    Removed,
}

/// What a power cut has done to the files of containers, outside their volumes.
pub struct LayerLosses {
    /// The effects that have survived, as a plan names them.
    pub kept: Keep,
    /// The paths that have lost a change.
    pub paths: BTreeSet<PathBuf>,
}

/// The faults that are in force during one call of `Machine::run`.
pub struct Conditions<'a> {
    /// No thread runs, but the machine's TCP does.
    pub is_paused: bool,
    /// How far the wall clock is ahead.
    pub clock_ahead_ms: i64,
    /// Draws how many microseconds a change of the disk takes. The argument is true for a sync.
    pub disk_us: &'a mut dyn FnMut(bool) -> u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stream {
    Stdout,
    Stderr,
    /// What any process writes to [`ASSERTIONS_PATH`].
    Assertions,
    /// Both standard streams of the job with this number.
    Job(u64),
    /// What a real `.jsonl` beside [`ASSERTIONS_PATH`] has. Its lines may come after the program's end.
    AssertionFile,
}

/// Each `open` of this file, or of another `.jsonl` beside it, begins a stream of its own, so that the
/// lines of processes do not mix.
pub const ASSERTIONS_PATH: &str = "/run/afterimage/assertions.jsonl";

#[derive(Debug)]
pub enum Event {
    Sent(Packet),
    /// A printed line, without its end.
    Line(Stream, String),
    /// The first process has ended by itself, and the others were killed.
    Exited(ExitStatus),
    /// The job with this number has ended, and was not killed by the simulator.
    JobEnded(u64, ExitStatus),
    /// Another process, with this name, has died of a signal that stands for a crash.
    Crashed(String, ExitStatus),
    /// The process with this name has caught the signal of a bad access, division or instruction, and has
    /// ended before the handler returned.
    CaughtCrash(String, i32),
    /// The beginning of a `writev` to descriptor 2, wherever that leads. glibc reports corrupt memory so.
    Diagnostic(String),
    /// The named call or feature is not simulated, and the program got an error. A machine reports
    /// each name once.
    Refused(String),
    /// A sync has saved mapped pages of an earlier, failed sync, which the program may not have stored again.
    UnwatchedStores,
    /// The writable maps are too large to be followed between syncs. A machine reports that once.
    LargeMaps,
    /// A system call and its result, as text.
    Call(String),
}

#[derive(Debug, Clone)]
pub struct Core {
    pub path: PathBuf,
    /// The executable, or why the file could not be written.
    pub program: Result<PathBuf, String>,
    /// Where a debugger finds the libraries of an image.
    pub root: Option<PathBuf>,
    /// `None` if the process still runs.
    pub end: Option<ExitStatus>,
}

/// Where a program has made an operation of the disk, as hashes of stacks. They are the same in each run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Site {
    pub own: u64,
    /// The call that has started or woken a thread for this work, if the thread may be of tokio's pool.
    pub requester: Option<u64>,
}

/// A call that tells whether a reply has preceded a sync.
#[derive(Debug)]
pub enum Activity {
    /// An `fsync` or an `fdatasync` begins or ends.
    Sync { target: SyncTarget, site: Site },
    /// The program has read data of another machine.
    Receive { socket: ObjectId },
    Send {
        socket: ObjectId,
        to: Ipv4Addr,
        /// The hash of the stack, as in [`Site::own`].
        stack: Option<u64>,
    },
}

/// Why a machine can't go on. None of these is a verdict on the program.
#[derive(Debug, thiserror::Error)]
pub enum GuestError {
    #[error(
        "this system forbids the namespaces that isolate a node: cannot {step}: {cause}. Linux 5.12 \
         is needed. On Ubuntu, run `sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0`; \
         elsewhere, make `user.max_user_namespaces` positive; in Docker, add `--security-opt \
         seccomp=unconfined --security-opt apparmor=unconfined`"
    )]
    Namespaces { step: String, cause: io::Error },
    #[error(
        "ptrace is refused: {0}. It needs kernel.yama.ptrace_scope of 0 or 1, and no debugger or \
         other tracer around this command"
    )]
    Ptrace(io::Error),
    #[error("cannot {step}: {cause}")]
    Start { step: String, cause: io::Error },
    #[error("{0}")]
    Unsupported(String),
    #[error("the simulated disk and the real files differ: {0}")]
    Diverged(String),
    #[error("the run was interrupted")]
    Interrupted,
    #[error("the program can't be followed: {0}")]
    Io(#[from] io::Error),
}

impl From<rustix::io::Errno> for GuestError {
    fn from(errno: rustix::io::Errno) -> Self {
        GuestError::Io(errno.into())
    }
}
