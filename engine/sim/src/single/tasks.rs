//! Runs the store's tasks (writer, cleaner, snapshots, ...) in `Single`, the simulation of one
//! store. A *step of a task* is one file operation. `self.up` is the store while it is open.
//!
//! An action of the plan runs its task to the end, or leaves it in the background, where it takes
//! turns with the tasks of later actions.

use afterimage_engine::Step;
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::trace::blame::Blame;

use super::{STEPS_MAX, Single};
use crate::driver::Task;

const STEPS_PER_TURN: [usize; 8] = [0, 0, 0, 1, 1, 1, 2, 5];

impl Single {
    /// Runs a task to its end, or leaves it in the background.
    pub(super) fn run_task(&mut self, task: Task, background: bool) {
        if background && let Some(up) = &mut self.up {
            up.background.insert(task);
        } else {
            self.run_to_end(task);
        }
    }

    /// Runs a task until it has nothing more to do, waits for space, or the store is down.
    pub(super) fn run_to_end(&mut self, task: Task) {
        for _ in 0..STEPS_MAX {
            match self.step(task) {
                Some(Step::Ran) => self.step_background(Some(task)),
                Some(Step::Idle | Step::Stalled) | None => return,
            };
        }
        self.fail(format!("{task:?} never ends"));
    }

    /// Runs the background tasks until they have nothing more to do.
    pub(super) fn finish_background(&mut self) {
        for _ in 0..STEPS_MAX {
            if !self.step_background(None) {
                return;
            }
        }
        self.fail("the background never ends".into());
    }

    /// Gives each background task a turn. Returns whether any of them did something.
    fn step_background(&mut self, except: Option<Task>) -> bool {
        let Some(up) = &self.up else { return false };
        let mut ran = false;
        let mut turns = Vec::from_iter(up.background.iter().copied());
        if self.plan.node.host.pipelines && except.is_some() {
            // Threads do not take turns: one may stand still while another takes several steps.
            let draw = |task| std::iter::repeat_n(task, *self.rng.pick(&STEPS_PER_TURN));
            turns = turns.into_iter().flat_map(draw).collect();
            self.rng.shuffle(&mut turns);
        }
        for task in turns {
            if Some(task) == except || !self.is_in_background(task) {
                continue;
            }
            match self.step(task) {
                Some(Step::Ran) => ran = true,
                // `up.step` removes a finished task from `background`. Others may have work now.
                Some(Step::Idle) if !self.is_in_background(task) => ran = true,
                // Without space, each new attempt would only fail and leave garbage.
                Some(Step::Stalled) => self.stop_background(task),
                _ => {}
            }
        }
        ran
    }

    fn is_in_background(&self, task: Task) -> bool {
        let up = self.up.as_ref();
        up.is_some_and(|up| up.background.contains(&task))
    }

    fn stop_background(&mut self, task: Task) {
        if let Some(up) = &mut self.up {
            up.background.remove(&task);
        }
    }

    /// Runs one step of a task, records its events, and checks its result (the `expect_..` calls).
    /// `None`: the store is down, perhaps by a crash that the plan had set for this operation.
    pub(super) fn step(&mut self, task: Task) -> Option<Step> {
        let result = self.up.as_mut()?.step(task);
        self.take_records();
        self.expect_read();
        if self.crash_if_due() {
            return None;
        }
        let error = match result {
            // The entries under a reader were replaced or purged. Only the reader stops.
            Err(error) if self.ends_reader(&error) => return Some(Step::Idle),
            Ok(step) => {
                let tries_again = (task, step) == (Task::Writer, Step::Stalled)
                    && self.up.as_mut()?.give_up_borrowing_install();
                self.expect_done(task, step);
                self.audit();
                // Between its write and its sync, the writer has data that a power cut can tear.
                // The cleaner has unlinks that it can reorder.
                self.sometimes_try(match task {
                    Task::Cleaner => 12,
                    Task::Writer => 24,
                    _ => 48,
                });
                return Some(if tries_again { Step::Ran } else { step });
            }
            Err(error) => error,
        };
        // Fails the run if the disk is full and the task should have waited for space.
        self.expect_to_wait(task, &error);
        let is_poisoned = self.up.as_ref().is_some_and(|up| up.store().is_poisoned());
        // The store also reports a full disk from the free space, without a failed operation.
        let is_injected =
            Blame::of(&error) == Blame::Fault || (error.is_no_space() && self.found_disk_full);
        if is_poisoned {
            self.outlive_poison();
        }
        if is_poisoned || !is_injected {
            self.up.as_ref()?;
            self.died(&error);
            return None;
        }
        // The fault only hit a file that nothing depends on yet, so the store goes on. The task is
        // not tried again.
        self.stop_background(task);
        if task == Task::Save {
            self.up.as_mut()?.save_upto = None;
        }
        let id = self.step_id;
        let note = format!("gave up: {error}");
        self.record(TraceEvent::Step { id, note });
        Some(Step::Idle)
    }
}
