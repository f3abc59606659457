//! One run of a node's program, from its first use of the disk until it is killed. Its [`Fs`]
//! passes every operation through the [`Machine`], which injects faults and records them.

use std::ffi::OsString;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use afterimage_disk::disk::OpKind;
use afterimage_disk::std_fs;
use afterimage_fs::{File, Fs, Inode, Lock, SyncMode};
use madsim::runtime::{Handle, NodeHandle};

use super::current_node;
use super::machine::{End, Machine};

#[derive(Clone)]
pub(super) struct Process {
    pub fs: Arc<dyn Fs>,
    /// The same disk for `std_fs`, which keeps the process's file locks in it.
    pub std: std_fs::Disk,
    pub began: Duration,
    /// madsim's handle of the node, which is tied to this run of it.
    node: NodeHandle,
}

impl Process {
    pub fn start(machine: Arc<Machine>, number: u64, inner: Arc<dyn Fs>) -> Self {
        let node = Handle::current().get_node(machine.node);
        let began = machine.time.elapsed();
        if !machine.is_supervisor() {
            let watch = ExitWatch(machine.clone(), number);
            madsim::task::spawn(async move {
                let _watch = watch;
                std::future::pending::<()>().await;
            });
        }
        let fs: Arc<dyn Fs> = Arc::new(Observed {
            machine,
            process: number,
            inner,
        });
        Process {
            std: fs.clone().into(),
            fs,
            began,
            node: node.expect("nodes are never removed"),
        }
    }

    /// Whether the node was restarted since this process began.
    pub fn is_replaced(&self) -> bool {
        let latest = Handle::current().get_node(self.node.id());
        latest.is_none_or(|latest| addresses(&latest) != addresses(&self.node))
    }
}

/// What tells two runs of a node apart. madsim can't compare handles, and its only other evidence
/// is to spawn a task and count them all, which changes the schedule.
#[allow(unsafe_code)]
fn addresses(node: &NodeHandle) -> [*const (); 2] {
    const { assert!(size_of::<NodeHandle>() == size_of::<[*const (); 2]>()) };
    // SAFETY: a handle is two `Arc`s, of the task queue and of the node's run, so all its bytes are
    // initialized. The pointers are only compared.
    unsafe { std::mem::transmute_copy(node) }
}

/// Dropped with the tasks of the process with this number. madsim tells no plugin of an exit.
struct ExitWatch(Arc<Machine>, u64);

impl Drop for ExitWatch {
    fn drop(&mut self) {
        let ExitWatch(machine, process) = self;
        let is_running = || machine.state().is_current(*process);
        // A paused task is dropped by its killer, who holds the lock that `notice_restart` needs.
        if is_running() && current_node() == Some(machine.node) {
            machine.notice_restart();
            if is_running() {
                machine.end_process(End::Exit);
            }
        }
    }
}

/// A filesystem or a file of a process.
struct Observed<T> {
    machine: Arc<Machine>,
    process: u64,
    inner: T,
}

impl<T> Observed<T> {
    fn operate<R>(&self, kind: OpKind, operation: impl FnOnce(&T) -> R) -> R {
        // The destructors of a restarted node's tasks must not save anything. See `ExitWatch` for why
        // only the node's own tasks may ask.
        if !self.machine.is_supervisor() && current_node() == Some(self.machine.node) {
            self.machine.notice_restart();
        }
        self.machine
            .operate(self.process, kind, || operation(&self.inner))
    }

    fn file(&self, inner: Box<dyn File>) -> Box<dyn File> {
        Box::new(Observed {
            machine: self.machine.clone(),
            process: self.process,
            inner,
        })
    }
}

impl<T> fmt::Debug for Observed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} of node {}", self.process, self.machine.node)
    }
}

impl Fs for Observed<Arc<dyn Fs>> {
    fn inode(&self, path: &Path) -> Option<Inode> {
        self.inner.inode(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.file(self.operate(OpKind::Open, |fs| fs.open(path))?))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.file(self.operate(OpKind::Create, |fs| fs.create_new(path))?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.operate(OpKind::Rename, |fs| fs.rename(from, to))
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.operate(OpKind::Unlink, |fs| fs.unlink(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.operate(OpKind::List, |fs| fs.list(dir))
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.operate(OpKind::CreateDir, |fs| fs.create_dir(dir))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.operate(OpKind::RemoveDir, |fs| fs.remove_dir(dir))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.operate(OpKind::Link, |fs| fs.link(from, to))
    }

    fn create_symlink(&self, target: &str, path: &Path) -> io::Result<()> {
        self.operate(OpKind::Symlink, |fs| fs.create_symlink(target, path))
    }

    fn symlink_target(&self, path: &Path) -> Option<String> {
        self.inner.symlink_target(path)
    }

    fn free_space(&self, dir: &Path) -> Option<u64> {
        self.machine.expire_faults();
        self.inner.free_space(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.operate(OpKind::SyncDir, |fs| fs.sync_dir(dir))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.operate(OpKind::Lock, |fs| fs.lock(path))
    }
}

impl File for Observed<Box<dyn File>> {
    fn inode(&self) -> Option<Inode> {
        self.inner.inode()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.operate(OpKind::Read, |file| file.read_at(buf, offset))
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.operate(OpKind::Write, |file| file.write_at(buf, offset))
    }

    fn len(&self) -> io::Result<u64> {
        self.operate(OpKind::Len, |file| file.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.operate(OpKind::SetLen, |file| file.set_len(len))
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.operate(OpKind::Allocate, |file| file.allocate(offset, len))
    }

    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        self.operate(OpKind::Sync, |file| file.sync(mode))
    }

    fn sync_pages(&self, mode: SyncMode, bytes: Range<u64>) -> io::Result<()> {
        self.operate(OpKind::Sync, |file| file.sync_pages(mode, bytes))
    }

    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        self.inner.data_ranges()
    }
}
