//! The background thread, spawned by `Threads::start`. It preallocates (*prepares*) the first
//! segment, and only then releases the log's writer to the other threads. After that it prepares
//! further segments, deletes obsolete files, and writes the commit hint.

use std::time::Duration;

use super::shared::{Shared, wait};
use super::write_group::offer_writer;
use crate::error::Result;
use crate::job::Step;
use crate::store::{Preallocator, Store};
use crate::sync::{Deadline, wait_at_most};

/// The first retry delay of a stalled task, as on a full disk. It doubles with each further stall.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(3);

pub(super) fn background_thread(shared: &Shared, store: &Store) -> Result<()> {
    let mut preallocator = store.preallocator();
    prepare_first(shared, &mut preallocator)?;
    offer_writer(shared, store, store.writer());
    let (mut cleaner, mut hint_writer) = (store.cleaner(), store.hint_writer());
    let [mut preparing, mut cleaning, mut hinting] = [Backoff::NONE; 3];
    while wait_for_work(shared, [&preparing, &cleaning, &hinting]) {
        // Frees evicted cache entries and unlinked files, even if there is nothing to delete.
        cleaner.free_unused();
        // One step of each task in turn, because freeing a large file takes long, and the next
        // segment may be needed soon.
        let ran = [
            preparing.step(preallocator.has_work(), || preallocator.step())?,
            cleaning.step(cleaner.has_work(), || cleaner.step())?,
            hinting.step(hint_writer.has_work(), || hint_writer.step())?,
        ];
        if ran.contains(&true) {
            shared.lock().background_is_due = true;
        }
    }
    Ok(())
}

/// Prepares the first segment before anything is written. Otherwise it would grow with each append,
/// and each sync would also have to store the new file size. Stops early if the disk is full, if
/// the threads must end, or if a batch asks for no sync: preparing only makes syncs cheaper.
fn prepare_first(shared: &Shared, preallocator: &mut Preallocator) -> Result<()> {
    preallocator.begin();
    let is_wanted = || {
        let state = shared.lock();
        // The two tickets differ if the latest batch asks for no sync.
        !state.must_end() && state.submitted == state.sync_asked
    };
    while preallocator.has_work() && is_wanted() {
        if preallocator.step()? != Step::Ran {
            break;
        }
    }
    Ok(())
}

/// Sleeps until there may be work. Returns `false` once the threads must end; unfinished work is
/// then left to the next open.
fn wait_for_work(shared: &Shared, backoffs: [&Backoff; 3]) -> bool {
    let mut state = shared.lock();
    loop {
        if state.must_end() {
            return false;
        }
        if std::mem::take(&mut state.background_is_due) {
            return true;
        }
        let retries = backoffs.iter().filter_map(|backoff| backoff.retry_at);
        state = match retries.map(Deadline::left).min() {
            Some(Duration::ZERO) => return true,
            Some(left) => wait_at_most(&shared.background_has_work, &shared.state, state, left),
            None => wait(&shared.background_has_work, state),
        };
    }
}

/// When a stalled task is tried again. The other tasks continue meanwhile.
struct Backoff {
    retry_at: Option<Deadline>,
    delay: Duration,
}

impl Backoff {
    const NONE: Backoff = Backoff {
        retry_at: None,
        delay: BACKOFF_MIN,
    };

    /// Runs one step of the task, unless it is backing off. Returns whether it made progress.
    fn step(&mut self, has_work: bool, step: impl FnOnce() -> Result<Step>) -> Result<bool> {
        if !has_work {
            *self = Backoff::NONE;
            return Ok(false);
        }
        if self.retry_at.is_some_and(|at| !at.left().is_zero()) {
            return Ok(false);
        }
        self.retry_at = None;
        let step = step()?;
        if step == Step::Stalled {
            self.retry_at = Some(Deadline::after(self.delay));
            self.delay = (2 * self.delay).min(BACKOFF_MAX);
        }
        Ok(step == Step::Ran)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_task_pauses_until_it_has_no_work() {
        let mut backoff = Backoff {
            delay: Duration::from_hours(1),
            ..Backoff::NONE
        };
        assert!(backoff.step(true, || Ok(Step::Ran)).unwrap());
        assert!(!backoff.step(true, || Ok(Step::Stalled)).unwrap());
        let tried = backoff.step(true, || unreachable!("it pauses"));
        assert!(!tried.unwrap());
        assert!(!backoff.step(false, || unreachable!("no work")).unwrap());
        assert!(backoff.step(true, || Ok(Step::Ran)).unwrap());
    }
}
