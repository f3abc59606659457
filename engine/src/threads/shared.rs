//! The state and condition variables shared by the log thread, the background thread and the
//! callers of [`Threads`](super::Threads). A *ticket* is the sequence number of a submitted batch;
//! a *group* is the batches that are written together.

use std::collections::VecDeque;
use std::sync::{Arc, PoisonError};

use crate::error::{Error, Result};
use crate::shared::Watcher;
use crate::store::{Batch, Store, Ticket, Writer};
use crate::sync::{self, Condvar, Mutex, MutexGuard};

#[derive(Debug, Default)]
pub(super) struct Shared {
    pub state: Mutex<State>,
    /// The log thread has work, or must end.
    pub log_has_work: Condvar,
    /// The background thread may have work, or must end.
    pub background_has_work: Condvar,
    /// Less data is in flight, or there was a failure.
    pub has_room: Condvar,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The last ticket that was given out.
    pub submitted: Ticket,
    /// The last ticket whose batch asks for a sync. To wait for a later one, `ask_for_sync` first.
    pub sync_asked: Ticket,
    /// The last ticket whose batch is durable.
    pub persisted: Ticket,
    /// The store's writer, while no thread uses it. The thread that takes it writes the next group,
    /// and puts it back. `None` also until the first segment is prepared.
    pub idle_writer: Option<Writer>,
    /// There was no space for the group that the writer holds. Only the log thread tries again.
    pub is_stalled: bool,
    /// Callers that wait for a ticket while another thread writes. Each can be woken by itself.
    pub waiting: Vec<(Ticket, Arc<Condvar>)>,
    /// How many callers wait on `has_room`.
    pub waiting_for_room: usize,
    /// The size in bytes of each batch that is not written yet, or not synced if it asks for that.
    pub in_flight: VecDeque<(Ticket, usize)>,
    pub in_flight_bytes: usize,
    /// Bytes submitted since the background thread was woken. Waking it for each batch is costly.
    pub bytes_since_wake: usize,
    /// The newest segment's generation after the last group. If it changes, a segment was begun,
    /// and the background thread must prepare the next one.
    pub generation: u64,
    pub background_is_due: bool,
    pub is_closing: bool,
    /// Why nothing more becomes durable.
    pub failure: Option<Error>,
}

impl Shared {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        sync::lock(&self.state)
    }

    pub fn fail(&self, failure: Error) {
        let mut state = self.lock();
        // The first failure is the cause.
        state.failure.get_or_insert(failure);
        for (_, waiting) in state.waiting.drain(..) {
            waiting.notify_one();
        }
        self.has_room.notify_all();
        self.log_has_work.notify_all();
        self.background_has_work.notify_all();
    }
}

/// When the store is poisoned, all waiting callers fail, no matter whose work has failed.
impl Watcher for Shared {
    fn poisoned(&self, cause: &Error) {
        self.fail(cause.clone());
    }
}

impl State {
    /// Submits an empty batch. Its sync makes everything durable that is unsynced.
    pub fn ask_for_sync(&mut self, store: &Store) -> Result<()> {
        self.submitted = store.submit(Batch::default())?;
        self.sync_asked = self.submitted;
        Ok(())
    }

    pub fn wake_background(&mut self, shared: &Shared) {
        self.background_is_due = true;
        self.bytes_since_wake = 0;
        shared.background_has_work.notify_one();
    }

    pub fn must_end(&self) -> bool {
        self.is_closing || self.failure.is_some()
    }
}

pub(super) fn wait<'a>(condition: &Condvar, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
    condition
        .wait(state)
        .unwrap_or_else(PoisonError::into_inner)
}

/// Sleeps until the ticket is durable, or this thread is needed to write it.
pub(super) fn wait_for_ticket(
    mut state: MutexGuard<'_, State>,
    ticket: Ticket,
) -> MutexGuard<'_, State> {
    let woken = Arc::new(Condvar::new());
    state.waiting.push((ticket, woken.clone()));
    state = wait(&woken, state);
    // A thread that wakes a caller removes it from the list. But a wake-up can also be spurious.
    state
        .waiting
        .retain(|(_, other)| !Arc::ptr_eq(other, &woken));
    state
}

/// Fails all waiting callers if it is dropped without `disarm`, which means that a thread panicked.
pub(super) struct PanicGuard<'a>(pub &'a Shared);

impl PanicGuard<'_> {
    pub fn disarm(self, result: Result<()>) {
        if let Err(failure) = result {
            self.0.fail(failure);
        }
        std::mem::forget(self);
    }
}

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        self.0.fail(Error::Poisoned);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_poisons_the_store_and_the_first_failure_is_kept() {
        let shared = Shared::default();
        let panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _guard = PanicGuard(&shared);
            panic!("on purpose");
        }));
        assert!(panicked.is_err());
        assert!(matches!(shared.lock().failure, Some(Error::Poisoned)));

        let shared = Shared::default();
        PanicGuard(&shared).disarm(Ok(()));
        assert!(shared.lock().failure.is_none());
        PanicGuard(&shared).disarm(Err(Error::Misuse("first")));
        shared.fail(Error::Poisoned);
        assert!(matches!(
            shared.lock().failure,
            Some(Error::Misuse("first"))
        ));
    }
}
