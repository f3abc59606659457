//! Which node is calling, and what a new thread inherits.

use std::cell::{Cell, RefCell};

use afterimage_disk::__private::raw::{NODE_DISK, try_current};
use afterimage_disk::std_fs::Disk;

use super::escape::Escape;
use super::mount::{self, MountState};

thread_local! {
    /// Whether a node has started this thread.
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
    /// That node's disk, if the mount allows threads.
    static INHERITED: RefCell<Option<Disk>> = const { RefCell::new(None) };
}

/// Whether the caller is code under test.
pub(super) fn is_running() -> bool {
    #[cfg(feature = "turmoil")]
    if super::turmoil::is_host() {
        return true;
    }
    IS_WORKER.get() || NODE_DISK.get().is_some() || try_current().is_some()
}

/// Fails if this thread may not use the mount's files.
pub(super) fn admit(mount: &MountState) -> Result<(), Escape> {
    let is_unordered = IS_WORKER.get() && !mount.allows_threads();
    if !mount.is_active() {
        Err(Escape::Unmounted)
    // Whoever gives a thread a disk through `std_fs` vouches for its order.
    } else if (is_unordered || !mount.is_own()) && try_current().is_none() {
        Err(Escape::Thread)
    } else {
        Ok(())
    }
}

pub(super) fn disk() -> Option<Disk> {
    try_current()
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
    is_worker: bool,
    disk: Option<Disk>,
}

impl Inheritance {
    pub fn of_this_thread() -> Option<Self> {
        let mount = mount::own()?;
        Some(Inheritance {
            mount,
            is_worker: is_running(),
            disk: mount.allows_threads().then(disk).flatten(),
        })
    }

    pub fn accept(self) {
        self.mount.adopt();
        IS_WORKER.set(self.is_worker);
        INHERITED.set(self.disk);
    }
}
