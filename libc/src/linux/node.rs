//! Which node is calling, and what a new thread inherits.

use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use afterimage_disk::std_fs::Disk;
use afterimage_disk::std_fs::raw::{NODE_DISK, try_current};

use super::call::Call;
use super::escape::Escape;
use super::mount::{self, MountState};
use super::task::Task;
use super::threads;
use super::turns::{self, Busy};

/// A node that has run for this long beside a held call is taken to poll for that call.
pub(super) const POLLING_CPU_TIME: Duration = Duration::from_millis(100);

thread_local! {
    /// For a thread that a node has started: the node's own thread.
    static NODE: Cell<Option<Task>> = const { Cell::new(None) };
    /// That node's disk, if the mount allows threads.
    static INHERITED: RefCell<Option<Disk>> = const { RefCell::new(None) };
    static RUN: RefCell<Option<Arc<Run>>> = const { RefCell::new(None) };
}

/// One run of a simulator. Nothing checks its disks once it has ended.
#[derive(Default)]
pub(super) struct Run {
    has_ended: AtomicBool,
}

impl Run {
    pub fn current() -> Option<Arc<Run>> {
        RUN.try_with(|run| run.borrow().clone()).ok()?
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Relaxed)
    }
}

/// Holds the enclosing run, and ends the present one when it is dropped.
pub(super) struct RunGuard(Option<Arc<Run>>);

impl RunGuard {
    pub fn begin() -> Self {
        RunGuard(RUN.replace(Some(Arc::default())))
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        if let Some(run) = RUN.replace(self.0.take()) {
            run.has_ended.store(true, Relaxed);
        }
    }
}

/// Whether a node has started this thread, and no scheduler orders it.
pub(super) fn is_worker() -> bool {
    NODE.get().is_some()
}

/// Whether the caller is code under test.
pub(super) fn is_running() -> bool {
    #[cfg(feature = "turmoil")]
    if super::turmoil::is_host() {
        return true;
    }
    is_worker() || NODE_DISK.get().is_some() || try_current().is_some() || threads::disk().is_some()
}

/// Fails if this thread may not use the mount's files. Holds a worker until its node waits. Keep the result
/// until the call ends. `flags`: those of the call's open file.
pub(super) fn admit(mount: &MountState, call: &Call, flags: c_int) -> Result<Option<Busy>, Escape> {
    let is_unordered = is_worker() && !mount.allows_threads();
    if !mount.is_active() {
        return Err(Escape::Unmounted);
    }
    // Whoever gives a thread a disk through `std_fs` vouches for its order.
    if (is_unordered || !mount.is_own()) && try_current().is_none() {
        return Err(Escape::Thread);
    }
    if let Some(node) = NODE.get()
        && !turns::take(call.is_sync() || flags & libc::O_DSYNC != 0 && call.writes())
    {
        await_pause(node);
    }
    // The holder of a file lock needs further turns to release it.
    let may_await_lock = matches!(call.number(), libc::SYS_flock | libc::SYS_fcntl);
    Ok(Busy::begin().filter(|_| !may_await_lock))
}

/// Otherwise a sync that comes after its answer would mostly come before the acknowledgement.
fn await_pause(node: Task) {
    let (began, run) = (node.cpu_time(), Run::current());
    let polls = || (node.cpu_time().zip(began)).is_none_or(|(now, it)| now > it + POLLING_CPU_TIME);
    while node.is_running() && !polls() && !run.as_ref().is_some_and(|run| run.has_ended()) {
        std::thread::yield_now();
    }
}

pub(super) fn disk() -> Option<Disk> {
    try_current()
        .or_else(|| threads::disk().cloned())
        .or_else(|| NODE_DISK.get()?())
        .or_else(host_disk)
        .or_else(|| INHERITED.try_with(|disk| disk.borrow().clone()).ok()?)
}

#[cfg(feature = "turmoil")]
pub(super) use super::turmoil::host_disk;

#[cfg(not(feature = "turmoil"))]
pub(super) fn host_disk() -> Option<Disk> {
    None
}

/// What a thread passes on to one that it starts.
pub(super) struct Inheritance {
    mount: &'static MountState,
    node: Option<Task>,
    disk: Option<Disk>,
    run: Option<Arc<Run>>,
    starting: Option<Busy>,
}

impl Inheritance {
    pub fn of_this_thread() -> Option<Self> {
        let mount = mount::own()?;
        Some(Inheritance {
            mount,
            node: NODE.get().or_else(|| is_running().then(Task::current)),
            disk: mount.allows_threads().then(disk).flatten(),
            run: Run::current(),
            starting: Busy::begin(),
        })
    }

    pub fn accept(self) {
        self.mount.adopt();
        NODE.set(self.node);
        INHERITED.set(self.disk);
        RUN.set(self.run);
        if let Some(starting) = self.starting {
            starting.join();
        }
    }
}
