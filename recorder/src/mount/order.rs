//! Makes sure that a write to a memory map (a *store*) is recorded before later FUSE requests.
//!
//! The kernel reports a store only when it writes the page back, up to half a minute later. On a
//! real disk, the page may be written at once. So before `shared.rs` records a request:
//!
//! 1. `must_wait` starts the write-back of all mapped files, which queues write requests.
//! 2. If the kernel's queue is not empty, `defer` sets the current request aside.
//! 3. `settle` carries it out once the queue is empty.
//!
//! Blocking until the write-back ends would deadlock: the same thread has to answer it.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use afterimage_syscalls::handover;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{lock, sys};

pub type Action = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub struct Order {
    /// The device from which the kernel's requests are read.
    device: OnceLock<OwnedFd>,
    /// Receives the descriptors of mapped files from the *keeper*, a helper thread that opens them.
    /// A socket is needed for that, because the keeper has a private descriptor table.
    arriving: OnceLock<UnixDatagram>,
    state: Mutex<State>,
    /// The opposite of `is_idle`. It spares each request the lock while no file is mapped.
    is_busy: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The mapped files, by inode number.
    mapped: BTreeMap<u64, OwnedFd>,
    /// The number of descriptors that were sent to `arriving`, and not yet received.
    expected: usize,
    /// The deferred requests, oldest first.
    waiting: VecDeque<Action>,
}

impl Order {
    pub fn set_device(&self, device: OwnedFd) {
        // Each mount has one device, which is set once.
        let _ = self.device.set(device);
    }

    pub fn receive_from(&self, socket: UnixDatagram) {
        // Each mount has one socket, which is set once.
        let _ = self.arriving.set(socket);
    }

    /// Whether no file is mapped, and no request waits for one.
    pub fn is_idle(&self) -> bool {
        !self.is_busy.load(Ordering::Acquire)
    }

    pub fn is_waiting(&self) -> bool {
        !lock(&self.state).waiting.is_empty()
    }

    pub fn is_mapped(&self, ino: u64) -> bool {
        lock(&self.state).mapped.contains_key(&ino)
    }

    /// Starts the write-back, and returns whether the current request must be deferred.
    pub fn must_wait(&self) -> bool {
        if self.is_idle() {
            return false;
        }
        self.begin_write_back();
        self.is_waiting() || self.has_requests()
    }

    /// Starts the write-back of all mapped files. When this returns, its requests are in the queue.
    pub fn begin_write_back(&self) {
        let mut state = lock(&self.state);
        while state.expected > 0
            && let Some((ino, file)) = self.arriving.get().and_then(handover::receive)
        {
            state.expected -= 1;
            state.mapped.insert(ino, file);
        }
        state.mapped.values().for_each(sys::begin_write_back);
    }

    /// Carries out a request later, after the others that wait.
    pub fn defer(&self, action: Action) {
        lock(&self.state).waiting.push_back(action);
    }

    /// Call after each request. Runs the deferred requests while the kernel's queue is empty.
    pub fn settle(&self) {
        if self.is_idle() {
            return;
        }
        while self.is_waiting() && !self.has_requests() {
            self.run_next_deferred();
        }
    }

    /// Runs all deferred requests, even if the queue is not empty: it may never be. Called for the
    /// keeper's `BARRIER`, an `ioctl` that arrives after all write-backs that were queued before.
    pub fn run_all_deferred(&self) {
        while self.run_next_deferred() {}
    }

    fn run_next_deferred(&self) -> bool {
        // The lock is released first: the action may need it.
        let next = lock(&self.state).waiting.pop_front();
        let Some(action) = next else {
            return false;
        };
        action();
        true
    }

    /// Whether the kernel has requests that were not read yet.
    fn has_requests(&self) -> bool {
        let Some(device) = self.device.get() else {
            return false;
        };
        let mut device = [PollFd::new(device, PollFlags::IN)];
        let now = Timespec::default();
        poll(&mut device, Some(&now)).is_ok_and(|ready| ready > 0)
    }

    /// Call after sending a descriptor to `arriving`.
    pub fn expect_mapped(&self) {
        lock(&self.state).expected += 1;
        self.is_busy.store(true, Ordering::Release);
    }

    /// To be called when the file can't be mapped any more. The thread that answers requests must
    /// not close the returned file: on some kernels, that makes a new request.
    pub fn remove_mapped(&self, ino: u64) -> Option<OwnedFd> {
        let mut state = lock(&self.state);
        let file = state.mapped.remove(&ino);
        let is_idle = state.mapped.is_empty() && state.expected == 0 && state.waiting.is_empty();
        self.is_busy.store(!is_idle, Ordering::Release);
        file
    }
}
