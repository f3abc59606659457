//! The *keeper* is a helper thread that accesses the FUSE mount as a client, for the jobs in `Job`.
//! The thread that answers FUSE requests can't do that: it would wait for its own answer.
//!
//! The keeper has a private descriptor table. If the recorder is killed while the keeper waits for
//! an answer, the other threads end and their table is closed. That closes the FUSE connection,
//! which ends the wait. With a shared table, the keeper would hold the connection open and hang.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use afterimage_syscalls::handover;
use fuser::INodeNo;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::codes::BARRIER;
use super::inode::Inode;
use super::shared::Shared;
use crate::{sys, tmpdir};

/// After this time without a job, the keeper does its periodic checks: see the end of `run`.
const IDLE_TIMEOUT: Duration = Duration::from_millis(20);

/// How other threads reach the keeper.
#[derive(Default)]
pub struct Keeper {
    jobs: OnceLock<Sender<Job>>,
    thread_id: AtomicU32,
}

pub enum Job {
    /// Opens a file that may now be memory-mapped. `order.rs` gets the descriptor, to start the
    /// write-back of stores to the map. `then` answers the FUSE request that caused the job.
    Map {
        ino: u64,
        then: Answer,
    },
    /// Makes the kernel reload a file after a `fallocate` that bypassed it. `then`: as above.
    Reload {
        ino: u64,
        then: Answer,
    },
    /// Answers when all earlier requests are carried out.
    Barrier(Sender<()>),
    /// Calls `rmdir` on a discarded recording's directory, so that the kernel frees its cache.
    Remove(u64),
    Stop,
}

pub type Answer = Box<dyn FnOnce() + Send>;

/// The mount, as this thread uses it.
struct Mounted {
    path: PathBuf,
    root: File,
    /// The socket to which the descriptors of mapped files are sent.
    descriptors: OwnedFd,
}

impl Keeper {
    #[allow(unsafe_code)] // The thread gets a descriptor table of its own.
    pub fn start(shared: Arc<Shared>, mount: PathBuf) -> io::Result<JoinHandle<()>> {
        let (jobs, new_jobs) = channel();
        let (ready, started) = channel();
        let (theirs, ours) = UnixDatagram::pair()?;
        shared.order.receive_from(ours);
        // Each mount has one keeper, which is started once.
        let _ = shared.keeper.jobs.set(jobs);
        let socket = theirs.as_raw_fd();
        let keeper = Builder::new()
            .name("afterimage-keeper".into())
            .spawn(move || {
                let id = rustix::thread::gettid().as_raw_nonzero().get();
                shared.keeper.thread_id.store(id as u32, Ordering::Release);
                // SAFETY: `theirs` stays open until `ready` has a message. This thread uses only the
                // descriptors in `Mounted` and those that it opens, and passes them on only through
                // `handover`. Jobs that use others are deferred to an answering thread. `Mount`
                // joins this thread before it drops `shared`, whose descriptors are not closed here.
                let socket = unsafe { sys::unshare_descriptors(socket) };
                // The thread that starts the keeper waits for this message.
                match socket.and_then(|socket| Mounted::new(mount, socket)) {
                    Ok(mounted) => {
                        let _ = ready.send(Ok(()));
                        run(&shared, &mounted, &new_jobs);
                    }
                    Err(error) => drop(ready.send(Err(error))),
                }
            })?;
        // `theirs` must stay open until the keeper has its own copy of the descriptor.
        let started = started.recv().map_err(io::Error::other).flatten();
        match started {
            Ok(()) => Ok(keeper),
            Err(error) => {
                // The thread is ending, and must not be the last owner of `shared`.
                let _ = keeper.join();
                Err(error)
            }
        }
    }

    pub fn ask(&self, job: Job) {
        if let Some(jobs) = self.jobs.get() {
            // If the thread has ended, the mount is about to end.
            let _ = jobs.send(job);
        }
    }

    /// Whether `caller` is the keeper's thread id.
    pub fn is(&self, caller: u32) -> bool {
        self.thread_id.load(Ordering::Acquire) == caller
    }
}

impl Mounted {
    #[allow(clippy::disallowed_methods)] // The root of the mount.
    fn new(path: PathBuf, descriptors: OwnedFd) -> io::Result<Mounted> {
        let root = File::open(&path)?;
        Ok(Mounted {
            path,
            root,
            descriptors,
        })
    }

    /// Defers `then`, and sends `BARRIER`, which makes the answering thread run all deferred work.
    /// The keeper can't answer by itself: its descriptor table lacks the FUSE connection.
    fn answer(&self, shared: &Shared, then: Answer) {
        shared.order.defer(then);
        sys::send_ioctl(&self.root, BARRIER);
    }

    /// The path of a file of the mount, whatever its names are.
    fn file(&self, ino: u64) -> PathBuf {
        self.path.join(Inode::name_of_node(ino))
    }
}

fn run(shared: &Shared, mount: &Mounted, jobs: &Receiver<Job>) {
    let mut blocking_call = 0;
    loop {
        match jobs.recv_timeout(IDLE_TIMEOUT) {
            Ok(Job::Map { ino, then }) => {
                if let Err(error) = open_mapped(shared, mount, ino) {
                    let note = crate::capture::notes::Note::LateMap;
                    shared
                        .trees()
                        .note(INodeNo(ino), format!("{note}: {error}"));
                }
                mount.answer(shared, then);
            }
            Ok(Job::Reload { ino, then }) => {
                // The kernel drops its cache when it sees that the length has changed.
                let (flags, mask) = (AtFlags::STATX_FORCE_SYNC, StatxFlags::SIZE);
                let _ = statx(CWD, mount.file(ino), flags, mask);
                mount.answer(shared, then);
            }
            Ok(Job::Barrier(answer)) => {
                sys::send_ioctl(&mount.root, BARRIER);
                // It does no harm if the caller no longer waits.
                let _ = answer.send(());
            }
            Ok(Job::Remove(dir)) => {
                // If the kernel has nothing cached of the directory, there is nothing to free.
                let dir = mount.path.join(dir.to_string());
                let _ = [dir.with_extension(tmpdir::EXTENSION), dir].map(std::fs::remove_dir);
            }
            Ok(Job::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                // A standby takes over if the answering thread is still in the same blocking call.
                blocking_call = shared.turns.replace_if_stuck(blocking_call);
                // Ends the pinning to one processor if few requests came.
                shared.affinity.tick();
                if shared.order.is_waiting() {
                    // Deferred requests run when a handler ends and the kernel's queue is empty.
                    // Force them: the queue may stay busy, or the last request had no handler.
                    sys::send_ioctl(&mount.root, BARRIER);
                }
            }
        }
    }
}

#[allow(clippy::disallowed_methods)] // A file of the mount.
fn open_mapped(shared: &Shared, mount: &Mounted, ino: u64) -> io::Result<()> {
    if shared.order.is_mapped(ino) {
        return Ok(());
    }
    let file = File::open(mount.file(ino))?;
    handover::send(&mount.descriptors, ino, &file)?;
    shared.order.expect_mapped();
    Ok(())
}
