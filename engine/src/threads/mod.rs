//! Runs a [`Store`] in production. The rest of the engine starts no thread and reads no clock.
//! [`Threads`] adds a *log thread*, which writes batches, and a *background thread*, which
//! preallocates segments (log files) and deletes obsolete ones.
//!
//! **Group commit.** [`Threads::append`] only submits a batch, and returns a *ticket* to wait for.
//! All batches submitted during one sync are written together, with the next sync. So many callers
//! share one fdatasync, and a single caller does not wait for others.
//!
//! **Which thread writes.** The first caller that waits writes on its own thread, because waking
//! another thread, and being woken by it, costs up to half as much as a sync. The log thread
//! writes the batches that no caller waits for. [`Threads::queue`] does not wake it.
//!
//! **What is durable.** When [`Threads::wait`] returns `Ok`, the ticket's batch and all before it
//! were synced and survive a power cut. When it fails, the batch may or may not survive: only
//! opening the store again shows that. A failed write or sync is never retried (see
//! [`Error::Poisoned`]).
//!
//! **I/O errors** are handled by these rules.
//!
//! - *If an error affects what is acknowledged*, all waiting callers fail at once, and so does
//!   [`Threads::close`]. Such errors are a failed write or sync of the log or the hard state, and
//!   a failure between a snapshot's rename and the sync of its new name, no matter on which
//!   thread. All callers get the first error.
//! - *If no acknowledgement depends on the work* (preallocating a segment, deleting a file, writing
//!   the commit hint), an error stops nothing. The work is retried after a pause. The error is
//!   reported as [`Event::PutOff`](crate::Event::PutOff) and counted in [`Stats`].
//! - *If a call has failed without changing anything*, only that call returns the error: for
//!   example, a snapshot that can't be written.
//! - *If there is no space, or no file descriptor left*, the log waits and does not fail.
//!
//! **Monitoring.** A [`Meter`] between the store and its host counts and times the calls. With
//! the feature `tracing`, `Tracer` turns the engine's decisions into spans and events. Both wrap
//! a [`Host`](crate::Host). A host that is not wrapped has no extra cost.
//!
//! ```no_run
//! use std::{path::Path, sync::Arc};
//! use afterimage_engine::store::{Batch, Options, Store};
//! use afterimage_engine::threads::{SystemEnv, Threads};
//! use afterimage_engine::{Entry, Host, fs::OsFs};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let host = Host { fs: Arc::new(OsFs), env: Arc::new(SystemEnv::unobserved()?) };
//! let (store, report) = Store::open(host, Path::new("log"), Options::default()).run()?;
//! let threads = Threads::start(store)?;
//! let entry = Entry::command(report.last_index.next(), report.hard_state.term, *b"hello");
//! let ticket = threads.append(Batch::from(vec![entry]))?;
//! threads.wait(ticket)?; // durable from here on
//! threads.close()?;
//! # Ok(())
//! # }
//! ```

mod background;
mod env;
mod histogram;
mod meter;
mod shared;
#[cfg(feature = "tracing")]
mod tracer;
mod write_group;

use std::io;
use std::sync::{Arc, Weak};

use crate::entry::{Entry, SnapshotMeta};
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::store::{Batch, Install, Installed, SnapshotSource, Store, Ticket};
use crate::sync::{self, JoinHandle};

use background::background_thread;
pub use env::SystemEnv;
pub use histogram::{BUCKETS, Latencies};
pub use meter::{Meter, Stats};
use shared::{PanicGuard, Shared, wait, wait_for_ticket};
#[cfg(feature = "tracing")]
pub use tracer::Tracer;
use write_group::{log_thread, write_group};

/// How much may be submitted but not durable yet, in bytes. [`Threads::append`] waits while there
/// is more, so that a slow disk does not fill the memory.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// The limit that `append_unsynced` uses instead. It is lower, so that entries are still in the
/// processor's cache when they are written.
const UNWRITTEN_BYTES_MAX: usize = 2 << 20;
/// The background thread is woken after this many bytes of data. Waking it for every batch would
/// cost the log thread more than the work is worth.
const WAKE_EVERY_BYTES: usize = 1 << 20;

/// A store with the threads that write it to the disk.
#[derive(Debug)]
pub struct Threads {
    store: Store,
    shared: Arc<Shared>,
    /// The log thread and the background thread, until closed.
    handles: Vec<JoinHandle<()>>,
}

impl Threads {
    /// Starts the threads of a store that was just opened. The store has one writer, one
    /// preallocator and one cleaner, and from now on the threads use them. The first batch waits
    /// until a segment is prepared. That takes as long as writing and syncing
    /// [`segment_bytes`](crate::store::Options) once.
    ///
    /// Fails if the system can't create a thread.
    pub fn start(store: Store) -> io::Result<Threads> {
        let mut threads = Threads {
            shared: Arc::new(Shared::default()),
            handles: Vec::new(),
            store,
        };
        // If the store is poisoned, it tells `shared`, which fails all waiting callers.
        let watcher: Weak<Shared> = Arc::downgrade(&threads.shared);
        threads.store.watch(watcher);
        {
            let mut state = threads.shared.lock();
            state.persisted = threads.store.persisted();
            state.submitted = state.persisted;
            state.sync_asked = state.persisted;
            state.background_is_due = true;
            state.failure = threads.store.is_poisoned().then_some(Error::Poisoned);
        }
        // The order matters. If the second spawn fails, dropping `threads` joins the first thread.
        // A log thread alone would wait forever for the background thread to provide the writer.
        threads.spawn("afterimage-background", background_thread)?;
        threads.spawn("afterimage-log", log_thread)?;
        Ok(threads)
    }

    fn spawn(&mut self, name: &str, work: fn(&Shared, &Store) -> Result<()>) -> io::Result<()> {
        let (shared, store) = (self.shared.clone(), self.store.clone());
        self.handles.push(sync::spawn(name, move || {
            let guard = PanicGuard(&shared);
            guard.disarm(work(&shared, &store));
        })?);
        Ok(())
    }

    /// The store, for reading. Batches that are submitted to it directly are written only when
    /// something else wakes the log thread.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Submits a batch. Readers see it at once, but it is durable only when [`Threads::wait`] has
    /// returned. Blocks while too much data is in flight. Batches keep the order of the calls.
    ///
    /// Fails with `Misuse` if the batch does not fit the log, or with the error that stopped the
    /// threads.
    pub fn append(&self, batch: Batch) -> Result<Ticket> {
        let ticket = self.queue(batch)?;
        self.shared.log_has_work.notify_one();
        Ok(ticket)
    }

    /// Like [`Threads::append`], for callers that will soon call [`Threads::wait`]. It wakes no
    /// thread, so the batch may stay unwritten until a caller waits.
    pub fn queue(&self, batch: Batch) -> Result<Ticket> {
        let bytes = Entry::bytes_of(&batch.entries);
        let needs_sync = true;
        self.submit(bytes, needs_sync, |store| store.submit(batch))
    }

    /// Submits entries that no caller waits for. They are written soon. They are synced with the
    /// next batch that is passed to [`Threads::append`], by [`Threads::sync`], by a
    /// [`Threads::wait`] for this ticket or a later one, by [`Threads::close`], or when there are
    /// more of them than [`unsynced_bytes`](crate::store::Options). This is meant for loading a
    /// log in bulk. For what a crash leaves, see [`Store::submit_unsynced`].
    ///
    /// Blocks and fails like [`Threads::append`].
    pub fn append_unsynced(&self, entries: Vec<Entry>) -> Result<Ticket> {
        let bytes = Entry::bytes_of(&entries);
        let needs_sync = false;
        let ticket = self.submit(bytes, needs_sync, |store| store.submit_unsynced(entries))?;
        self.shared.log_has_work.notify_one();
        Ok(ticket)
    }

    /// Blocks until everything that was submitted is durable.
    ///
    /// Fails like [`Threads::wait`].
    pub fn sync(&self) -> Result<()> {
        let submitted = self.shared.lock().submitted;
        self.wait(submitted)
    }

    /// Drops the suffix from `from` on. This is durable when [`Threads::wait`] has returned.
    pub fn truncate_suffix(&self, from: Index) -> Result<Ticket> {
        let (bytes, needs_sync) = (0, true);
        let ticket = self.submit(bytes, needs_sync, |store| store.truncate_suffix(from))?;
        self.shared.log_has_work.notify_one();
        Ok(ticket)
    }

    fn submit(
        &self,
        bytes: usize,
        needs_sync: bool,
        submit: impl FnOnce(&Store) -> Result<Ticket>,
    ) -> Result<Ticket> {
        let mut state = self.shared.lock();
        let limit = if needs_sync {
            IN_FLIGHT_BYTES_MAX
        } else {
            UNWRITTEN_BYTES_MAX
        };
        while state.failure.is_none() && state.in_flight_bytes > limit {
            // Perhaps no caller waits for the queued batches, so the log thread must write them.
            self.shared.log_has_work.notify_one();
            state.waiting_for_room += 1;
            state = wait(&self.shared.has_room, state);
            state.waiting_for_room -= 1;
        }
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        // Under the lock, so that tickets enter the queue in order.
        let ticket = submit(&self.store)?;
        state.submitted = ticket;
        if needs_sync {
            state.sync_asked = ticket;
        }
        state.in_flight.push_back((ticket, bytes));
        state.in_flight_bytes += bytes;
        state.bytes_since_wake += bytes;
        if state.bytes_since_wake >= WAKE_EVERY_BYTES {
            state.wake_background(&self.shared);
        }
        Ok(ticket)
    }

    /// Blocks until the batch of this ticket is durable, with all before it. If no other thread
    /// is writing, this one writes it. If the disk is full, this blocks until there is space
    /// again.
    ///
    /// Fails with the error that stopped the threads. Then opening the store again shows what is
    /// durable.
    pub fn wait(&self, ticket: Ticket) -> Result<()> {
        let mut state = self.shared.lock();
        if ticket > state.submitted {
            return Err(Error::Misuse("unknown ticket"));
        }
        loop {
            if state.persisted >= ticket {
                return Ok(());
            }
            if let Some(failure) = &state.failure {
                return Err(failure.clone());
            }
            // No batch from this ticket on asks for a sync, so submit an empty one that does.
            if state.sync_asked < ticket {
                state.ask_for_sync(&self.store)?;
            }
            // The thread that takes the writer writes. On a full disk only the log thread retries.
            if !state.is_stalled
                && let Some(writer) = state.idle_writer.take()
            {
                drop(state);
                // Puts the writer back and updates `persisted`, or sets `failure`.
                write_group(&self.shared, &self.store, writer, Some(ticket));
                state = self.shared.lock();
            } else {
                state = wait_for_ticket(state, ticket);
            }
        }
    }

    /// Tells the store that the log is committed up to `index`, see [`Store::hint_commit`]. The
    /// background thread writes the hint when it next looks for work.
    pub fn hint_commit(&self, index: Index) {
        self.store.hint_commit(index);
        if self.store.hint_writer().has_work() {
            self.shared.lock().wake_background(&self.shared);
        }
    }

    /// Saves a snapshot on the caller's thread while appends continue; it is durable on return, and
    /// the entries that it covers may be purged. Returns `false` if the current one is at least as
    /// new. Blocks while another snapshot is being published. See [`Store::save_snapshot`].
    pub fn save_snapshot(
        &self,
        meta: SnapshotMeta,
        source: Box<dyn SnapshotSource>,
    ) -> Result<bool> {
        let _wake = WakeBackground(&self.shared);
        sync::run(self.store.save_snapshot(meta, source))
    }

    /// Finishes installing a leader's snapshot, on the caller's thread. Give all pieces to
    /// `Install::push` before, with `done` false: this call marks the end. It first waits until all
    /// submitted batches are durable, because the log's content decides whether the log is kept.
    /// Nothing may be submitted meanwhile. Durable on return. See [`Store::install`].
    pub fn install(&self, install: Install) -> Result<Installed> {
        self.sync()?;
        let _wake = WakeBackground(&self.shared);
        sync::run(install.finish()?)
    }

    /// Ends the threads once everything that was submitted is durable. If one of them panicked,
    /// the panic continues here.
    ///
    /// Fails with the error that stopped them earlier. If writing is stalled, usually by a full
    /// disk, fails with that error: the last batches are then not durable.
    pub fn close(mut self) -> Result<()> {
        for result in self.end() {
            if let Err(panic) = result {
                std::panic::resume_unwind(panic);
            }
        }
        match &self.shared.lock().failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }

    /// Tells the threads that nothing more will be submitted. They end as described at
    /// [`Threads::close`], which waits for that. Callers that wait for a full disk get an error.
    pub fn finish(&self) {
        {
            let mut state = self.shared.lock();
            state.is_closing = true;
            if state.sync_asked < state.submitted
                && let Err(failure) = state.ask_for_sync(&self.store)
            {
                state.failure.get_or_insert(failure);
            }
        }
        self.shared.log_has_work.notify_all();
        self.shared.background_has_work.notify_all();
    }

    fn end(&mut self) -> Vec<std::thread::Result<()>> {
        self.finish();
        self.handles.drain(..).map(JoinHandle::join).collect()
    }
}

/// Ends the threads as [`Threads::close`] does, but can't report an error.
impl Drop for Threads {
    fn drop(&mut self) {
        self.end();
    }
}

/// Wakes the background thread when a save or an install has ended, even by a panic. There may be
/// files to delete: segments that the snapshot covers, or an unfinished snapshot.
struct WakeBackground<'a>(&'a Shared);

impl Drop for WakeBackground<'_> {
    fn drop(&mut self) {
        self.0.lock().wake_background(self.0);
    }
}
