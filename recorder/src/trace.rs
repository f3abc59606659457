//! The ptrace back end: records what a program does in an ordinary directory, without privileges.
//!
//! A seccomp filter stops the program at each system call that may matter, and `tracer` takes
//! these stops. `calls` and `transfers` decode a call, with what `/proc` shows. `effects`
//! repeats it in a tree of `capture`, which so becomes a `mirror` of the directory. `contents`
//! compares the two: a call that was missed gives an error, and never a wrong recording.

#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod calls;
mod contents;
mod effects;
mod holders;
mod listing;
mod mirror;
mod tracer;
mod transfers;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{Builder, JoinHandle};

use afterimage_syscalls::filter;
use afterimage_syscalls::seccomp::NO_SECCOMP;
use rustix::fs::{IFlags, MemfdFlags, ioctl_getflags, ioctl_setflags, memfd_create};
use rustix::process::Pid;

use crate::capture::affinity::Affinity;
use crate::capture::log::StackReader;
use crate::capture::tree::{ROOT, Tree};
use crate::capture::{Changes, Show, owner};
use crate::mount::MountPoint;
use crate::outside::Outside;
use crate::sandbox::Sandbox;
use crate::scratch::remove_tree;
use crate::sys::variable;
use crate::{lock, mount, ptrace, tmpdir};
use mirror::{Mirror, Output, identity};
use tracer::Tracer;

/// What a tracer's thread shares with the others.
#[derive(Default)]
struct Shared {
    /// The directory that is recorded, with its number.
    current: Mutex<Option<(u64, Mirror)>>,
    stack_reader: Option<StackReader>,
}

/// A temporary directory for recorded ones, of which one exists at a time.
pub struct Scratch {
    shared: Arc<Shared>,
    last_number: AtomicU64,
    library: Option<PathBuf>,
    point: MountPoint,
}

/// A recorded directory.
pub struct Dir {
    shared: Arc<Shared>,
    path: PathBuf,
    is_temporary: bool,
}

/// The thread that follows a process and all that it starts.
pub struct Tracing {
    thread: JoinHandle<io::Result<()>>,
    /// On which the process announces itself.
    socket: Option<UnixStream>,
    affinity: Option<Arc<Affinity>>,
}

impl Scratch {
    /// `stack_reader` gets the path of the new directory.
    pub fn new(stack_reader: impl FnOnce(&Path) -> Option<StackReader>) -> io::Result<Scratch> {
        let point = MountPoint::ordinary()?;
        let shared = Shared {
            current: Mutex::default(),
            stack_reader: stack_reader(&point.path()),
        };
        Ok(Scratch {
            shared: Arc::new(shared),
            last_number: AtomicU64::new(0),
            library: point.library()?,
            point,
        })
    }

    /// Makes a new directory, which is to have the files of `tree`. Write those, or any others if
    /// the tree is empty, and then call [`Dir::import`].
    pub fn put(&self, tree: Tree) -> io::Result<Dir> {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let path = self.point.path().join(number.to_string());
        fs::create_dir(&path)?;
        fs::set_permissions(&path, PermissionsExt::from_mode(0o755))?;
        // As with FUSE, no read changes a time of access. Not every filesystem has this flag.
        let dir = File::open(&path)?;
        let _ = ioctl_getflags(&dir).and_then(|old| ioctl_setflags(&dir, old | IFlags::NOATIME));
        let mut mirror = Mirror::new(tree, &path)?;
        mirror.around = Some(identity(&self.point.path().metadata()?));
        let replaced = lock(&self.shared.current).replace((number, mirror));
        assert!(replaced.is_none(), "one directory is recorded at a time");
        Ok(Dir {
            shared: self.shared.clone(),
            path,
            is_temporary: true,
        })
    }

    pub fn path(&self) -> PathBuf {
        self.point.path()
    }

    pub fn library(&self) -> Option<&Path> {
        self.library.as_deref()
    }

    /// Makes a program preload the library that keeps its output line-buffered.
    pub fn preload(&self, command: &mut Command) {
        if let Some(library) = &self.library {
            mount::preload(library, command);
        }
    }

    /// Records what the future children of a running process do. They stop at every system call,
    /// because it is too late for a filter.
    pub fn attach(&self, process: Pid, sandbox: Option<Arc<Sandbox>>) -> io::Result<Tracing> {
        let (shared, (seized, result)) = (self.shared.clone(), std::sync::mpsc::channel());
        let thread = spawn(move || {
            // The receiver waits for this. Without a tracee, `follow` returns at once.
            let _ = seized.send(seize(process));
            let mut tracer = Tracer::new(
                shared, /* has_filter */ false, /* with_reads */ false,
            );
            tracer.sandbox = sandbox;
            tracer.follow()
        })?;
        result.recv().map_err(io::Error::other)??;
        Ok(Tracing {
            thread,
            socket: None,
            affinity: None,
        })
    }
}

impl Dir {
    /// A directory of the user, which keeps its files. The program prints to `terminal`.
    pub fn of_user(path: &Path, terminal: u64) -> io::Result<Dir> {
        let mut mirror = Mirror::new(Tree::new(owner()), path)?;
        mirror.is_users = true;
        mirror.output = Output::Terminal(terminal);
        mirror.foreign = fs::metadata("/proc/self/fd/2").ok().as_ref().map(identity);
        let shared = Shared {
            current: Mutex::new(Some((1, mirror))),
            stack_reader: None,
        };
        Ok(Dir {
            shared: Arc::new(shared),
            path: path.to_owned(),
            is_temporary: false,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn with_mirror<T>(&self, access: impl FnOnce(&mut Mirror) -> T) -> T {
        let mut current = lock(&self.shared.current);
        access(&mut current.as_mut().expect("the directory is not taken").1)
    }

    pub fn with_tree<T>(&self, access: impl FnOnce(&mut Tree) -> T) -> T {
        self.with_mirror(|mirror| access(&mut mirror.tree))
    }

    /// From now on, `outside` sees the traced calls first.
    pub fn watch(&self, outside: Arc<Outside>) {
        self.with_mirror(|mirror| mirror.outside = Some(outside));
    }

    /// Reads the files that were put into the directory without a tracer.
    pub fn import(&self) -> io::Result<()> {
        self.with_mirror(|mirror| mirror.import(ROOT, &self.path))
    }

    pub fn add_tmpdir(&self) -> io::Result<()> {
        let path = self.path.with_extension(tmpdir::EXTENSION);
        fs::create_dir(&path)?;
        fs::set_permissions(&path, PermissionsExt::from_mode(tmpdir::MODE))?;
        self.with_mirror(|mirror| mirror.adopt(ROOT, tmpdir::NAME.as_ref(), &path).map(drop))
    }

    /// Makes the file that stands for a program's output: each line that is written to it becomes
    /// an event. `show` gets the output, too.
    pub fn output(&self, show: Option<Show>) -> io::Result<File> {
        let file = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
        let (identity, theirs) = (identity(&file.metadata()?), file.try_clone()?);
        self.with_mirror(|mirror| {
            mirror.output = Output::Recorded {
                file,
                identity,
                show,
            }
        });
        Ok(theirs)
    }

    /// Makes `command` wait for a tracer before its `exec`, and starts that tracer.
    pub fn trace(&self, command: &mut Command) -> io::Result<Tracing> {
        let with_reads = self.with_tree(|tree| tree.faults.with_reads);
        // Without privileges, a filter keeps the user's own program from gaining any.
        let wants_filter = self.is_temporary && variable(command, NO_SECCOMP).is_none();
        let (mut ours, theirs) = UnixStream::pair()?;
        let socket = Some(ours.try_clone()?);
        ptrace::wait_for_tracer(
            command,
            theirs,
            wants_filter.then(|| filter::program(with_reads)),
        );
        let affinity: Option<Arc<Affinity>> = self.is_temporary.then(Arc::default);
        let (shared, pinning) = (self.shared.clone(), affinity.clone());
        let thread = spawn(move || {
            let mut hello = ptrace::Hello::default();
            if ours.read_exact(hello.as_flattened_mut()).is_err() {
                return Ok(()); // The process could not be started, which its starter reports.
            }
            let [process, has_filter] = hello.map(i32::from_ne_bytes);
            tracing::debug!(process, has_filter, "tracing");
            let seized = Pid::from_raw(process).map_or(Ok(()), seize);
            ours.write_all(&[seized.is_ok().into()]).and(seized)?;
            let mut tracer = Tracer::new(shared, has_filter != 0, with_reads);
            tracer.affinity = pinning;
            tracer.follow()
        })?;
        Ok(Tracing {
            thread,
            socket,
            affinity,
        })
    }

    /// Compares the recording with the directory. Call this when the program has ended.
    pub fn verify(&self) -> io::Result<()> {
        self.with_mirror(Mirror::verify)
    }

    /// Returns what was done. The directory can't be used after that.
    pub fn take(&self) -> Changes {
        let taken = lock(&self.shared.current).take();
        taken.map_or_else(Default::default, |(_, mirror)| mirror.tree.into_changes())
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        lock(&self.shared.current).take();
        if self.is_temporary {
            // What remains is removed with the `Scratch`.
            let _ = remove_tree(&self.path);
            let _ = remove_tree(&self.path.with_extension(tmpdir::EXTENSION));
        }
    }
}

impl Tracing {
    /// To be called at regular intervals while the program runs.
    pub fn tick(&self) {
        if let Some(affinity) = &self.affinity {
            affinity.tick();
        }
    }

    /// Waits until all traced processes have ended.
    pub fn end(self) -> io::Result<()> {
        if let Some(socket) = self.socket {
            socket.shutdown(Shutdown::Read)?;
        }
        let panicked = |_| io::Error::other("the tracer panicked");
        self.thread.join().map_err(panicked)?
    }
}

/// The tracer has a thread of its own: only the thread that has seized a process may follow it, and
/// it must not wait for other children of this process.
fn spawn(
    trace: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<JoinHandle<io::Result<()>>> {
    Builder::new().name("afterimage-tracer".into()).spawn(trace)
}

fn seize(process: Pid) -> io::Result<()> {
    ptrace::seize(process, ptrace::RECORDING).map_err(|error| {
        io::Error::other(format!(
            "ptrace is refused: {error}. It needs Linux 5.3, kernel.yama.ptrace_scope of 0 or 1, and \
             no debugger or other tracer around this command"
        ))
    })
}
