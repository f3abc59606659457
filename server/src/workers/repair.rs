//! Waits for the end of a server's threads. If they have met damage, it closes the node and opens it
//! again, which sets the damage aside (`docs/internals/repair.md`). Connections and queued calls stay. It does
//! the same for a joiner that has learned that it is a founder, for a correction, and for a state that
//! was outvoted.

use std::sync::Arc;

use afterimage_engine::{Error as StoreError, Job};
use tracing::warn;

use super::identity::{correct, restore_if_deleted, store_founders};
use super::open::{Parts, open};
use super::{Thread, Workers, outvoted};
use crate::compare::Trust;
use crate::core::Core;
use crate::{Error, lock, rt};

/// The threads of one open of the node.
pub struct Running {
    pub(super) workers: Arc<Workers>,
    pub(super) threads: Vec<Thread<()>>,
}

impl Running {
    /// Returns once the server has stopped, and its directory is free.
    pub async fn join(mut self) -> Result<(), Error> {
        loop {
            let mut errors = Vec::new();
            for thread in self.threads {
                errors.extend(thread.join().await.err());
            }
            // One thread has met the cause, and the others perhaps its consequences.
            let cause = errors.into_iter().min_by_key(|error| match error {
                Error::Stopped => 3,
                Error::Store(error) if error.is_damage() => 1,
                Error::Store(StoreError::Poisoned) => 2,
                _ => 0,
            });
            let workers = Arc::into_inner(self.workers).expect("the threads have ended");
            // On a thread, because closing files and dropping the state machine may take long.
            let closed = Thread::spawn("raft-close", close(workers, cause))?;
            let Some(parts) = closed.join().await? else {
                return Ok(());
            };
            self = open(parts).await?;
        }
    }
}

/// `None`: the server was shut down.
async fn close(workers: Workers, cause: Option<Error>) -> Result<Option<Parts>, Error> {
    if matches!(cause, Some(Error::Store(_))) {
        restore_if_deleted(&workers.shared).await;
    }
    let comparisons = workers.shared.comparisons.clone();
    comparisons.abandon_hashing();
    let trust = comparisons.trust();
    if trust.is_outvoted() {
        outvoted::mark(&workers.shared).await?;
    }
    let damage = match cause {
        _ if matches!(trust, Trust::OutvotedAgain(_)) => {
            let why = std::io::Error::other(comparisons.alarm().unwrap_or_default());
            return Err(Error::Machine(Arc::new(why)));
        }
        None if trust.is_outvoted() && !workers.shared.stop.is_cancelled() => {
            return into_parts(workers, StoreError::Misuse("the state machine is lent")).map(Some);
        }
        Some(Error::Store(error)) if error.is_damage() => error,
        Some(cause) => return Err(cause),
        None if !workers.shared.stop.is_cancelled() => {
            match workers.shared.cluster.corrections.pending() {
                Some(correction) => correct(&workers, correction).await?,
                None => store_founders(&workers.shared).await?,
            }
            let has_state = StoreError::Misuse("a joiner has a state, but no snapshot");
            return into_parts(workers, has_state).map(Some);
        }
        None => {
            let committed = workers.core.compute(commit_machine).await;
            return committed.ok_or(Error::Panicked)?.map(|()| None);
        }
    };
    let Workers { shared, core, .. } = &workers;
    let has_other_copy = core.compute(|core| core.has_other_copy()).await;
    if !has_other_copy.ok_or(Error::Panicked)? || shared.stop.is_cancelled() {
        return Err(damage.into());
    }
    let node = shared.config.id.0;
    warn!(
        node,
        "the directory is damaged, and is opened again to repair it: {damage}"
    );
    drop(lock(&workers.due.save).take());
    let job = core.compute(|core| core.prepare_repair(&damage, lock(&workers.loan).take()));
    if let Err(error) = run(job.await.ok_or(Error::Panicked)?).await {
        warn!(
            node,
            "not all of the state in memory is saved before the repair: {error}"
        );
    }
    into_parts(workers, damage).map(Some)
}

/// Closes the node. `error` stops the server if its state machine can't be used again.
fn into_parts(workers: Workers, error: StoreError) -> Result<Parts, Error> {
    let core: Core = workers.core.into_inner().ok_or(Error::Panicked)?;
    let (machine, links) = core.into_parts().ok_or(error.clone())?;
    machine.check()?;
    workers.queues.0.park_all();
    let starting = lock(&workers.starting).take();
    Ok(Parts {
        shared: workers.shared,
        needs_snapshot: machine.has_state.then_some(error),
        machine: machine.into_user(),
        links,
        queues: workers.queues,
        restored: starting.and_then(|starting| starting.restored),
    })
}

/// Spares a state machine with its own files any replay after a clean stop.
fn commit_machine(core: &mut Core) -> Result<(), Error> {
    let node = &mut core.node;
    if node.machine().is_commit_due(1)
        && let Some(checkpoint) = node.checkpoint()
    {
        node.machine_mut().commit(checkpoint);
    }
    node.machine().check()
}

async fn run<T: Send + 'static>(mut job: Job<T>) -> T {
    loop {
        match rt::blocking(move || job.step().ok_or(job)).await {
            Ok(result) => return result,
            Err(unfinished) => job = unfinished,
        }
    }
}
