//! Group commit: writes the submitted batches to the disk together, as one *group*. A thread may do
//! this once it has taken the store's only writer from `State::idle_writer`: either a caller in
//! `Threads::wait`, or the log thread. A *ticket* is a batch's sequence number.

use std::sync::Arc;
use std::time::Duration;

use super::shared::{PanicGuard, Shared, State, wait};
use crate::error::{Error, Result};
use crate::job::Step;
use crate::store::{Store, Ticket, Writer};
use crate::sync::{Condvar, wait_at_most};

/// The pause between two attempts on a full disk.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The log thread: writes the groups that no caller writes, until the threads must end.
pub(super) fn log_thread(shared: &Shared, store: &Store) -> Result<()> {
    let mut state = shared.lock();
    loop {
        if state.failure.is_some() {
            return Ok(()); // the failure is already recorded
        }
        match &state.idle_writer {
            Some(writer) if writer.has_work() => {}
            Some(_) if state.is_closing => return Ok(()),
            // There is nothing to write, or another thread is writing.
            _ => {
                state = wait(&shared.log_has_work, state);
                continue;
            }
        }
        if state.is_stalled {
            if state.is_closing {
                // Fail instead of blocking the close: there may never be space.
                return Err(store.stalled().unwrap_or(Error::Poisoned));
            }
            state = wait_at_most(&shared.log_has_work, &shared.state, state, RETRY_DELAY);
        }
        let Some(writer) = state.idle_writer.take() else {
            continue;
        };
        drop(state);
        write_group(shared, store, writer, None);
        state = shared.lock();
    }
}

/// Writes one group, wakes the callers that waited for it, and puts the writer back. If there is
/// more to write, makes sure that a thread is awake for that. If the writer fails, all waiting
/// callers fail.
///
/// `own` is the ticket that the calling thread waits for, or `None` on the log thread. A caller
/// keeps writing until its ticket is durable, and the log thread as long as there is work.
pub(super) fn write_group(shared: &Shared, store: &Store, mut writer: Writer, own: Option<Ticket>) {
    let guard = PanicGuard(shared);
    let last_step = run_writer(store, &mut writer);
    if let Ok(step) = last_step {
        release_writer(shared, store, writer, step, own);
    }
    // Fails all waiting callers if this is an error. After a panic, the guard's `drop` does so.
    guard.disarm(last_step.map(drop));
}

/// Makes the writer available. Called once by `background.rs`, when the first segment is prepared.
pub(super) fn offer_writer(shared: &Shared, store: &Store, writer: Writer) {
    // Act like a caller whose ticket is durable, as 0 always is, and leave any work to others.
    release_writer(shared, store, writer, Step::Idle, Some(0));
}

/// Puts the writer back after its `last` step, and wakes the threads that can now go on.
fn release_writer(shared: &Shared, store: &Store, writer: Writer, last: Step, own: Option<Ticket>) {
    let is_stalled = last == Step::Stalled;
    let woken = {
        let mut state = shared.lock();
        state.is_stalled = is_stalled;
        let mut woken = state.record_progress(store.persisted(), store.written());
        // A new generation means that a new segment was begun. Wake the background thread to
        // prepare the next one and delete truncated ones. Waking it sooner would have made it
        // compete with this group for the disk.
        let generation = store.generation();
        if state.generation != generation {
            state.generation = generation;
            state.wake_background(shared);
        }
        if state.waiting_for_room > 0 {
            shared.has_room.notify_all();
        }
        // Whether this thread will come back for the writer, so that no other must be woken.
        let writes_next_group = own.is_none_or(|own| state.persisted < own);
        // Only the log thread retries on a full disk: callers do not take a stalled writer.
        if is_stalled {
            shared.log_has_work.notify_one();
        } else if !writes_next_group {
            match state.waiting.pop() {
                // Wake a caller whose ticket is not durable yet, to write the next group.
                Some((_, next)) => woken.push(next),
                None if writer.has_work() || state.is_closing => shared.log_has_work.notify_one(),
                None => {}
            }
        }
        state.idle_writer = Some(writer);
        woken
    };
    // Notify after unlocking, because the woken threads need the lock immediately.
    for waiting in woken {
        waiting.notify_one();
    }
}

/// Runs the writer until a group is written, and synced if a caller asked for that, or until it
/// can't continue. Returns its last step: `Stalled` if the disk is full.
fn run_writer(store: &Store, writer: &mut Writer) -> Result<Step> {
    // `written` advances only when a whole group is complete, including its sync if it has one.
    let before = store.written();
    loop {
        let step = writer.step()?;
        if step != Step::Ran || store.written() != before {
            return Ok(step);
        }
    }
}

impl State {
    /// Records the latest durable ticket and the latest written one. Returns the callers to wake.
    pub(super) fn record_progress(
        &mut self,
        persisted: Ticket,
        written: Ticket,
    ) -> Vec<Arc<Condvar>> {
        assert!(persisted >= self.persisted, "tickets never go back");
        self.persisted = persisted;
        // Batches that went directly to the store are not counted yet. `wait` would refuse them.
        self.submitted = self.submitted.max(written);
        while let Some((_, bytes)) = self
            .in_flight
            .pop_front_if(|(ticket, _)| *ticket <= written)
        {
            self.in_flight_bytes -= bytes;
        }
        self.waiting
            .extract_if(.., |(ticket, _)| *ticket <= persisted)
            .map(|(_, waiting)| waiting)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durable_batches_make_room_and_wake_their_callers() {
        let wakers = [1, 2, 3].map(|ticket| (ticket, Arc::new(Condvar::new())));
        let mut state = State::default();
        state.in_flight.extend([(1, 10), (2, 20), (3, 30)]);
        state.in_flight_bytes = 60;
        state.waiting.extend(wakers.clone());
        let woken = state.record_progress(2, 2);
        assert_eq!((state.persisted, state.in_flight_bytes), (2, 30));
        assert_eq!(state.in_flight, [(3, 30)]);
        assert!(Arc::ptr_eq(&state.waiting[0].1, &wakers[2].1));
        assert_eq!((state.waiting.len(), woken.len()), (1, 2));
    }
}
