//! Runs the disk work of the store under OpenRaft's log: on background threads, or, in a
//! simulation, one file operation for each step that the caller takes.
//!
//! A change returns a `Ticket`. It is durable once `Store::persisted` has reached that ticket.
//! This store's snapshots have no data: they only mark up to where OpenRaft has purged the log.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use afterimage_engine::store::{Batch, Install, Installed, Store, Tasks, Ticket};
use afterimage_engine::threads::Threads;
use afterimage_engine::{Error, Index, Result, SnapshotMeta, Step};

pub(crate) enum LogDriver {
    Threads(Threads),
    /// No threads: queued writes wait for [`crate::Stepper::step`], or for an install.
    Stepped(Box<Stepped>),
}

pub(crate) struct Stepped {
    store: Store,
    work: Mutex<Work>,
}

struct Work {
    tasks: Tasks,
    /// The ticket of the latest change.
    submitted: Ticket,
    /// The error after which nothing becomes durable any more.
    failure: Option<Error>,
}

impl LogDriver {
    pub fn without_threads(store: Store) -> Self {
        let work = Mutex::new(Work {
            tasks: store.tasks(),
            submitted: store.persisted(),
            failure: None,
        });
        LogDriver::Stepped(Box::new(Stepped { store, work }))
    }

    pub fn store(&self) -> &Store {
        match self {
            LogDriver::Threads(threads) => threads.store(),
            LogDriver::Stepped(stepped) => &stepped.store,
        }
    }

    pub fn append(&self, batch: Batch) -> Result<Ticket> {
        match self {
            LogDriver::Threads(threads) => threads.append(batch),
            LogDriver::Stepped(stepped) => stepped.submit(|store| store.submit(batch)),
        }
    }

    pub fn truncate_suffix(&self, from: Index) -> Result<Ticket> {
        match self {
            LogDriver::Threads(threads) => threads.truncate_suffix(from),
            LogDriver::Stepped(stepped) => stepped.submit(|store| store.truncate_suffix(from)),
        }
    }

    /// Tells the threads that nothing more will be submitted, so that they can end.
    pub fn finish(&self) {
        if let LogDriver::Threads(threads) = self {
            threads.finish();
        }
    }

    pub fn hint_commit(&self, index: Index) {
        match self {
            LogDriver::Threads(threads) => threads.hint_commit(index),
            LogDriver::Stepped(stepped) => stepped.store.hint_commit(index),
        }
    }

    /// Saves a snapshot without data; `false` if it is not newer than the current one. Does not
    /// wait for earlier changes: on a full disk, only the purge after the snapshot frees space.
    pub fn save(&self, meta: SnapshotMeta) -> Result<bool> {
        let no_data = Box::new(io::empty());
        match self {
            LogDriver::Threads(threads) => threads.save_snapshot(meta, no_data),
            LogDriver::Stepped(stepped) => {
                stepped.remember_failure(stepped.store.save_snapshot(meta, no_data).run())
            }
        }
    }

    /// Installs a snapshot without data, once all submitted changes are durable.
    pub fn install(&self, install: Install) -> Result<Installed> {
        match self {
            LogDriver::Threads(threads) => threads.install(install),
            LogDriver::Stepped(stepped) => stepped.remember_failure(stepped.install(install)),
        }
    }
}

impl Stepped {
    fn install(&self, install: Install) -> Result<Installed> {
        let mut work = self.work();
        work.check_not_failed()?;
        while self.store.persisted() < work.submitted {
            if work.tasks.writer.step()? == Step::Stalled {
                return Err(Error::Misuse("the disk is full, and nothing frees space"));
            }
        }
        install.finish()?.run()
    }

    /// Passes on a result. If its error ended the store, the waiting callbacks will get it, too.
    fn remember_failure<T>(&self, result: Result<T>) -> Result<T> {
        result.inspect_err(|error| {
            if self.store.is_poisoned() {
                self.work().failure.get_or_insert_with(|| error.clone());
            }
        })
    }

    /// The latest durable ticket, or the error after which nothing becomes durable.
    pub fn persisted(&self) -> Result<Ticket> {
        self.work().check_not_failed()?;
        Ok(self.store.persisted())
    }

    fn work(&self) -> MutexGuard<'_, Work> {
        // No user code runs under the lock.
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn submit(&self, submit: impl FnOnce(&Store) -> Result<Ticket>) -> Result<Ticket> {
        let mut work = self.work();
        work.check_not_failed()?;
        work.submitted = submit(&self.store)?;
        Ok(work.submitted)
    }

    pub fn has_work(&self) -> bool {
        let work = self.work();
        work.failure.is_none() && work.tasks.has_work()
    }

    /// Does at most one file operation.
    pub fn step(&self) -> Result<Step> {
        let mut work = self.work();
        work.check_not_failed()?;
        let step = work.tasks.step();
        step.inspect_err(|failure| work.failure = Some(failure.clone()))
    }
}

impl Work {
    /// As with threads: once any task has failed, all later submits, installs and steps fail.
    fn check_not_failed(&self) -> Result<()> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }
}
