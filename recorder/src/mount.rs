//! A filesystem in memory, mounted through FUSE. It records what processes do to its files.
//!
//! A request of the kernel arrives in `requests`. `shared` decides when it is carried out, so that
//! the events are in order. `trees` finds the recorded directory that it is about, whose
//! files and events are in `capture`. What FUSE does not see is reported by a library that the
//! programs preload (see `codes`), or by `raw_syncs`. `sync_ranges` adds the range of a sync.
//!
//! `keeper` is a thread that accesses the mounted files for the recorder; the threads that answer
//! requests would deadlock if they did. `turns` lets one thread answer at a time, and `pieces`
//! joins the requests of one write. `aio` and `uring` read what a program submits asynchronously.

mod aio;
pub(crate) mod codes;
mod error;
mod inode;
mod ioctls;
mod keeper;
mod order;
mod pieces;
mod point;
mod processes;
mod raw_syncs;
mod requests;
mod session;
mod shared;
mod sync_ranges;
mod threads;
mod transfers;
mod trees;
mod turns;
mod uring;

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::JoinHandle;

use fuser::{Config, MountOption, SessionACL};

use crate::capture::log::StackReader;
use crate::capture::tree::{Tree, TreeError};
use crate::capture::{Changes, Show, owner};
use crate::listener::Listener;
use crate::outside::Outside;
use crate::recording::Existing;
use crate::sys::variable;
use inode::Inode;
use keeper::{Job, Keeper};
use requests::Requests;
use session::Session;
use shared::Shared;

pub use error::MountError;
pub(crate) use point::{LIBRARY, MountPoint};

/// Recorded directories, mounted side by side. The filesystem is unmounted when this is dropped,
/// and also if the process is killed.
///
/// This process must not map files of the mount, shared and writable. Unmapping them would wait for
/// the mount, and hold a lock that the mount's own threads may need.
pub struct FuseMount {
    shared: Arc<Shared>,
    session: Option<Session>,
    keeper: Option<JoinHandle<()>>,
    library: Option<PathBuf>,
    point: MountPoint,
}

/// A recorded directory. It is removed when this is dropped.
pub struct Dir {
    number: u64,
    path: PathBuf,
    shared: Arc<Shared>,
}

impl FuseMount {
    pub fn new() -> Result<FuseMount, MountError> {
        let point = MountPoint::new().map_err(MountError::Directory)?;
        let library = point.library().map_err(MountError::Directory)?;
        let shared = Arc::new(Shared::new(library.clone()));
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName("afterimage".into()),
            MountOption::DefaultPermissions,
        ];
        // The program may run as another user, if it has the right to.
        let is_root = rustix::process::geteuid().is_root();
        config.acl = if is_root {
            SessionACL::All
        } else {
            SessionACL::Owner
        };
        config.n_threads = Some(turns::THREADS);
        let requests = Requests {
            shared: shared.clone(),
        };
        let session = fuser::Session::new(requests, point.path(), &config);
        let session = session.map_err(MountError::explain)?;
        // `order` polls the FUSE device, to see whether write-backs of memory maps are queued.
        let device = session.as_fd().try_clone_to_owned()?;
        shared.order.set_device(device);
        let mut mount = FuseMount {
            shared,
            session: Some(Session::start(session)?),
            keeper: None,
            library,
            point,
        };
        mount.keeper = Some(Keeper::start(mount.shared.clone(), mount.path())?);
        Ok(mount)
    }

    /// Sets the function that samples the call stack of each recorded request. It gets the ID of
    /// the requesting thread, which is blocked in its system call, and returns [`Event::stack`](crate::recording::Event::stack). It
    /// must not use the mount. Call this once, before the first request.
    pub fn set_stack_reader(&self, take: impl Fn(u32) -> Option<u32> + Send + Sync + 'static) {
        self.set_site_reader(Box::new(move |thread| Some((take(thread)?, None))));
    }

    pub(crate) fn set_site_reader(&self, reader: StackReader) {
        let set = self.shared.stack_reader.set(reader);
        assert!(set.is_ok(), "the reader of stacks is set once");
    }

    /// The directory that contains the recorded ones.
    pub fn path(&self) -> PathBuf {
        self.point.path()
    }

    /// Makes a program preload a library that reports what no filesystem in userspace sees:
    /// `sync_file_range`, `syncfs` and `sync`. Returns whether there is such a library
    /// for this target.
    pub fn preload(&self, command: &mut Command) -> bool {
        let Some(library) = &self.library else {
            return false;
        };
        preload(library, command);
        true
    }

    pub(crate) fn library(&self) -> Option<&Path> {
        self.library.as_deref()
    }

    /// Reads the symbolic links of the recorded directories, by paths that have none above them. It
    /// does not use the mount: a process that is killed while it waits for itself never ends.
    pub(crate) fn link_reader(
        &self,
    ) -> io::Result<impl Fn(&Path) -> Option<PathBuf> + Send + use<>> {
        let (root, shared) = (self.path().canonicalize()?, self.shared.clone());
        Ok(move |path: &Path| shared.trees().read_link(path.strip_prefix(&root).ok()?))
    }

    /// Records the same three calls where the program makes them without libc, and tells `outside`
    /// what the program does there.
    pub(crate) fn listen(
        &self,
        command: &mut Command,
        outside: Arc<Outside>,
    ) -> io::Result<Listener> {
        let (shared, device) = (self.shared.clone(), raw_syncs::identify(&self.path())?.0);
        let read_link = self.link_reader()?;
        let record = move |held: &_| raw_syncs::record(&shared, device, held);
        Listener::start(command, outside, read_link, raw_syncs::holds(), record)
    }

    /// Creates a directory with these files, under a new name each time. `data` has the bytes that
    /// their extents refer to. What is done to the files from then on is recorded.
    pub fn put(&self, files: &[Existing], data: Arc<Vec<u8>>) -> Result<Dir, TreeError> {
        let tree = Tree::from_existing(files, data, owner())?;
        let number = self.shared.trees().add(tree);
        Ok(Dir {
            number,
            path: self.path().join(number.to_string()),
            shared: self.shared.clone(),
        })
    }

    /// Unmounts the filesystem. An error says that requests were not answered correctly.
    pub fn close(mut self) -> io::Result<()> {
        self.end()
    }

    fn end(&mut self) -> io::Result<()> {
        let Some(session) = self.session.take() else {
            return Ok(());
        };
        self.shared.keeper.ask(Job::Stop);
        let joined = self.keeper.take().map_or(Ok(()), JoinHandle::join);
        self.shared.turns.close();
        session.end(&self.point.path())?;
        joined.map_err(|_| io::Error::other("a thread of the mount panicked"))
    }
}

/// Makes a program load this library before all others.
pub(crate) fn preload(library: &Path, command: &mut Command) {
    let mut all = library.as_os_str().to_owned();
    if let Some(others) = variable(command, "LD_PRELOAD") {
        all.push(":");
        all.push(others);
    }
    command.env("LD_PRELOAD", all);
    // AddressSanitizer insists on being the first library, but that is not necessary here.
    let mut sanitizer = variable(command, "ASAN_OPTIONS").unwrap_or_default();
    sanitizer.push(":verify_asan_link_order=0");
    command.env("ASAN_OPTIONS", sanitizer);
}

impl Drop for FuseMount {
    fn drop(&mut self) {
        // Only `close` can report an error.
        let _ = self.end();
    }
}

impl Dir {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns what was done so far. Call this when the processes that use the directory have
    /// ended. The directory can't be used after that.
    pub fn take(&self) -> Changes {
        self.shared.flush_memory_maps();
        let tree = self.shared.trees().remove(self.number);
        tree.map(Tree::into_changes).unwrap_or_default()
    }

    /// Gives access to the files and the log. Stores to memory maps are recorded first.
    pub(crate) fn with_tree<T>(&self, access: impl FnOnce(&mut Tree) -> T) -> T {
        self.shared.flush_memory_maps();
        let mut trees = self.shared.trees();
        access(trees.get(self.number).expect("the directory is not taken"))
    }

    /// Whether the fault hook has decided to kill the program.
    pub(crate) fn is_killed(&self) -> bool {
        let trees = self.shared.trees();
        trees
            .peek(self.number)
            .is_some_and(|tree| tree.faults.is_killed)
    }

    /// Opens the file that stands for a program's output: each line that is written to it
    /// becomes an event. `show` gets the output, too, to show it to the user.
    #[allow(clippy::disallowed_methods)] // A file of the mount.
    pub(crate) fn output(&self, show: Option<Show>) -> io::Result<File> {
        self.shared.trees().show = show;
        let name = Inode::name_of_output(self.number);
        File::options()
            .write(true)
            .open(self.path.with_file_name(name))
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        drop(self.shared.trees().remove(self.number));
        self.shared.keeper.ask(Job::Remove(self.number));
    }
}
