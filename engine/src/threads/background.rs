//! The background thread: work that no caller waits for, and no acknowledgement depends on.

use std::time::Duration;

use super::shared::{Shared, wait};
use super::write_group::offer_writer;
use crate::error::Result;
use crate::job::Step;
use crate::store::{Preallocator, Store};
use crate::sync::{Moment, wait_at_most};

/// The pause after a task has stalled, as on a full disk. Each further time doubles it.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);

pub(super) fn background_thread(shared: &Shared, store: &Store) -> Result<()> {
    let mut preallocator = store.preallocator();
    prepare_first(shared, &mut preallocator)?;
    offer_writer(shared, store, store.writer());
    let (mut cleaner, mut hint_writer) = (store.cleaner(), store.hint_writer());
    let [mut preparing, mut cleaning, mut hinting] = [Pause::NONE; 3];
    while wait_for_work(shared, [&preparing, &cleaning, &hinting]) {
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

/// Prepares the first segment before anything is written. A segment that was not prepared grows
/// with each append, and then each sync also has to store the new file size, until the next roll.
/// This stops early if the disk is full, if the threads must end, or if a batch arrives
/// that asks for no sync.
fn prepare_first(shared: &Shared, preallocator: &mut Preallocator) -> Result<()> {
    preallocator.begin();
    let is_wanted = || {
        let state = shared.lock();
        !state.is_over() && state.submitted == state.sync_asked
    };
    while preallocator.has_work() && is_wanted() {
        if preallocator.step()? != Step::Ran {
            break;
        }
    }
    Ok(())
}

/// Sleeps until there may be work; `false` once the threads must end. What is not prepared or
/// cleaned by then is left to the next open.
fn wait_for_work(shared: &Shared, pauses: [&Pause; 3]) -> bool {
    let mut state = shared.lock();
    loop {
        if state.is_over() {
            return false;
        }
        if std::mem::take(&mut state.background_is_due) {
            return true;
        }
        let ends = pauses.iter().filter_map(|pause| pause.ends);
        state = match ends.map(Moment::left).min() {
            Some(Duration::ZERO) => return true,
            Some(left) => wait_at_most(&shared.background_has_work, &shared.state, state, left),
            None => wait(&shared.background_has_work, state),
        };
    }
}

/// When a stalled task is tried again. The other tasks continue meanwhile.
struct Pause {
    ends: Option<Moment>,
    next: Duration,
}

impl Pause {
    const NONE: Pause = Pause {
        ends: None,
        next: PAUSE,
    };

    /// Runs one step of the task, unless it pauses. Returns whether it did something.
    fn step(&mut self, has_work: bool, step: impl FnOnce() -> Result<Step>) -> Result<bool> {
        if !has_work {
            *self = Pause::NONE;
            return Ok(false);
        }
        if self.ends.is_some_and(|ends| !ends.left().is_zero()) {
            return Ok(false);
        }
        self.ends = None;
        let step = step()?;
        if step == Step::Stalled {
            self.ends = Some(Moment::after(self.next));
            self.next = (2 * self.next).min(PAUSE_MAX);
        }
        Ok(step == Step::Ran)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_task_pauses_until_it_has_no_work() {
        let mut pause = Pause {
            next: Duration::from_hours(1),
            ..Pause::NONE
        };
        assert!(pause.step(true, || Ok(Step::Ran)).unwrap());
        assert!(!pause.step(true, || Ok(Step::Stalled)).unwrap());
        let tried = pause.step(true, || unreachable!("it pauses"));
        assert!(!tried.unwrap());
        assert!(!pause.step(false, || unreachable!("no work")).unwrap());
        assert!(pause.step(true, || Ok(Step::Ran)).unwrap());
    }
}
