//! A state machine with its own files, and the adapter through which the engine calls it.

use std::cell::{Cell, RefCell};
use std::io::{self, Read};
use std::sync::{Arc, OnceLock};

use tokio_util::sync::CancellationToken;

use super::{Fallible, read_piece};
use crate::{Error, Index, SnapshotSource, StateMachine};

/// A [`StateMachine`] that keeps its data on disk, for [`Server::start_durable`](crate::Server::start_durable).
///
/// Only `commit` has to sync: the log has the commands since then. After a crash the data should be
/// as of the last commit. If it has later commands too, the server clears it and builds it anew.
///
/// Any error stops the server with [`Error::Machine`], and the call that met it gets no answer. So a
/// bad command must get an answer that says so, and no error.
pub trait DiskMachine: Send + 'static {
    /// Returns the index that the last `apply` in the data was given, and the checkpoint of the last
    /// `commit`. They are 0 and empty if there was no such call since `reset`, or ever.
    fn applied(&mut self) -> io::Result<(Index, Vec<u8>)>;
    /// Applies a committed command, and stores `index` atomically with its effect.
    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>>;
    /// Answers a read from all that was applied.
    fn query(&self, request: &[u8]) -> io::Result<Vec<u8>>;
    /// Stores the checkpoint, which has the clients' sessions and last answers. It must not become
    /// durable before the earlier changes.
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()>;
    /// Returns a frozen view of all that was applied, without the index and the checkpoint. Another
    /// thread reads it while later commands are applied.
    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>>;
    /// Removes the checkpoint, and with it or after it the index and all data. A `commit` with an
    /// empty checkpoint follows.
    fn reset(&mut self) -> io::Result<()>;
    /// After `reset`, takes the next piece of a snapshot.
    fn restore(&mut self, piece: &[u8]) -> io::Result<()>;
    /// Ends the loading of a snapshot.
    fn restored(&mut self) -> io::Result<()>;
    /// Like `snapshot`, for [`Config::compare_every`](crate::Config::compare_every). Equal states
    /// must give equal bytes, which are only hashed. A snapshot may be read at the same time. An
    /// error of this one raises an alarm, and does not stop the server.
    fn canonical_snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        self.snapshot()
    }
}

/// The engine's calls can't fail. So the first error is kept here, where it blocks all later calls
/// and stops the server.
#[derive(Clone)]
struct Fuse {
    error: Arc<OnceLock<Error>>,
    stop: CancellationToken,
}

impl Fuse {
    fn run<T>(&self, call: impl FnOnce() -> io::Result<T>) -> Result<T, Error> {
        if let Some(error) = self.error.get() {
            return Err(error.clone());
        }
        call().map_err(|error| {
            let first = self.error.get_or_init(|| Error::Machine(Arc::new(error)));
            self.stop.cancel();
            first.clone()
        })
    }
}

pub struct OnDisk {
    user: RefCell<Box<dyn DiskMachine>>,
    /// Its data does not count. It is removed only once the cluster has something to replace it.
    is_outdated: Cell<bool>,
    /// The commands since the last commit. A snapshot counts as infinitely many: a checkpoint from
    /// before it is useless.
    pub(super) uncommitted: Cell<u64>,
    /// The error is that of `apply`, and not that of a snapshot which was read meanwhile.
    pub(super) has_apply_failed: Cell<bool>,
    fuse: Fuse,
}

impl OnDisk {
    pub fn new(user: impl DiskMachine, stop: CancellationToken) -> Self {
        OnDisk {
            user: RefCell::new(Box::new(user)),
            is_outdated: Cell::new(true),
            uncommitted: Cell::new(0),
            has_apply_failed: Cell::new(false),
            fuse: Fuse {
                error: Arc::default(),
                stop,
            },
        }
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        self.fuse.run(|| Ok(()))
    }

    pub(super) fn applied(&self) -> Result<(Index, Vec<u8>), Error> {
        self.fuse.run(|| self.user.borrow_mut().applied())
    }

    pub(super) fn keep_data(&self) {
        self.is_outdated.set(false);
    }

    /// `None` after an error, which [`OnDisk::check`] returns.
    pub(super) fn call<T>(
        &self,
        call: impl FnOnce(&mut dyn DiskMachine) -> io::Result<T>,
    ) -> Option<T> {
        let user = &mut **self.user.borrow_mut();
        let call = || {
            if self.is_outdated.get() {
                user.reset()?;
                // Or a kill could bring back the old data, with a checkpoint that looks valid.
                user.commit(&[])?;
                // Only now: the server outlasts a panic during a query.
                self.is_outdated.set(false);
            }
            call(user)
        };
        self.fuse.run(call).ok()
    }
}

impl StateMachine for OnDisk {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        self.uncommitted.update(|count| count.saturating_add(1));
        self.call(|user| {
            user.apply(index, command)
                .inspect_err(|_| self.has_apply_failed.set(true))
        })
        .unwrap_or_default()
    }

    fn query(&self, request: &[u8]) -> Vec<u8> {
        self.call(|user| user.query(request)).unwrap_or_default()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.uncommitted.set(u64::MAX);
        let frozen = self.call(|user| user.snapshot());
        let (mut frozen, fuse) = (
            frozen.unwrap_or_else(|| Box::new(io::empty())),
            self.fuse.clone(),
        );
        Box::new(Fallible(move |out: &mut Vec<u8>, max| {
            fuse.run(|| read_piece(&mut frozen, out, max))
                .map_err(io::Error::other)
        }))
    }

    fn canonical_snapshot(&self) -> Box<dyn SnapshotSource> {
        // Its errors bypass the fuse, and end only the comparison.
        let mut frozen = self.call(|user| Ok(user.canonical_snapshot()));
        Box::new(Fallible(move |out: &mut Vec<u8>, max| match &mut frozen {
            Some(Ok(frozen)) => read_piece(frozen, out, max),
            Some(Err(error)) => Err(io::Error::other(error.to_string())),
            None => Err(io::Error::other("the state machine has failed")),
        }))
    }

    fn reset(&mut self) {
        self.is_outdated.set(true);
        self.uncommitted.set(0);
    }

    fn restore(&mut self, piece: &[u8]) {
        self.call(|user| user.restore(piece));
    }

    fn restored(&mut self) -> Result<(), String> {
        self.uncommitted.set(u64::MAX);
        self.call(|user| user.restored());
        self.check().map_err(|error| error.to_string())
    }
}
