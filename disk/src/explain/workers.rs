//! Runs the checker on `jobs` threads.
//!
//! The search asks for one verdict after another, so its result does not depend on the number of
//! jobs. It also names the states that it will probably ask for next, and idle threads check those
//! ahead. A verdict that is never asked for has no effect.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

use super::Progress;
use super::checker::{CheckError, CheckRequest, StateChecker, Verdict};
use super::crash::StateKey;
use crate::disk::SimFs;

/// How many checks are lined up for each job, so that a slow one does not leave the others idle.
const AHEAD_PER_JOB: usize = 8;

/// A state to check.
pub(super) struct Task {
    pub key: StateKey,
    /// The number of events before the crash.
    pub at: usize,
    /// Makes the state. Thousands may be waiting, and each takes much more memory once it is made.
    pub crash: Box<dyn FnOnce() -> SimFs + Send>,
    pub is_repeat: bool,
}

pub(super) struct Workers<'a> {
    checker: &'a dyn StateChecker,
    /// With one job there are no threads, and each check runs when it is asked for.
    jobs: usize,
    shared: Mutex<Shared>,
    has_task: Condvar,
    has_answer: Condvar,
}

#[derive(Default)]
struct Shared {
    waiting: VecDeque<Task>,
    states: BTreeMap<StateKey, Status>,
    progress: Progress,
    is_stopped: bool,
    is_closed: bool,
    error: Option<CheckError>,
    panic: Option<Box<dyn Any + Send>>,
}

enum Status {
    Waiting,
    Running,
    Done(Verdict),
}

/// Ends the threads, also if the search panics.
struct Closing<'w, 'a>(&'w Workers<'a>);

impl Drop for Closing<'_, '_> {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.has_task.notify_all();
    }
}

impl<'a> Workers<'a> {
    /// Runs a search. Also returns the error of a check that it did not ask for.
    pub fn run<T>(
        checker: &'a dyn StateChecker,
        jobs: usize,
        search: impl FnOnce(&Workers<'a>) -> T,
    ) -> (T, Option<CheckError>) {
        let workers = Workers {
            checker,
            jobs,
            shared: Mutex::default(),
            has_task: Condvar::new(),
            has_answer: Condvar::new(),
        };
        let result = thread::scope(|scope| {
            let _closing = Closing(&workers);
            if jobs > 1 {
                crate::parallel::spawn_workers(scope, jobs, || workers.work());
            }
            search(&workers)
        });
        (result, Self::trouble(workers.lock()))
    }

    pub fn checker(&self) -> &'a dyn StateChecker {
        self.checker
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn trouble(mut shared: MutexGuard<'_, Shared>) -> Option<CheckError> {
        let (panic, error) = (shared.panic.take(), shared.error.take());
        drop(shared);
        if let Some(panic) = panic {
            panic::resume_unwind(panic);
        }
        error
    }

    fn work(&self) {
        let mut shared = self.lock();
        while !shared.is_closed {
            let Some(task) = shared.waiting.pop_front() else {
                let woken = self.has_task.wait(shared);
                shared = woken.unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let (key, progress) = (task.key, shared.progress);
            shared.states.insert(key, Status::Running);
            drop(shared);
            let answer = panic::catch_unwind(AssertUnwindSafe(|| self.check(task, &progress)));
            shared = self.lock();
            let mut verdict = Verdict::Stopped;
            match answer {
                Ok(Ok(answer)) => verdict = answer,
                Ok(Err(error)) => drop(shared.error.get_or_insert(error)),
                Err(panic) => drop(shared.panic.get_or_insert(panic)),
            }
            if verdict == Verdict::Stopped {
                shared.is_stopped = true;
                shared.forget_waiting();
            }
            shared.states.insert(key, Status::Done(verdict));
            self.has_answer.notify_one();
        }
    }

    fn check(&self, task: Task, progress: &Progress) -> Result<Verdict, CheckError> {
        if !self.checker.go_on(progress) {
            return Ok(Verdict::Stopped);
        }
        let disk = (task.crash)();
        self.checker.check(&CheckRequest {
            is_repeat: task.is_repeat,
            ..CheckRequest::new(&disk, task.key.promised, task.at)
        })
    }

    /// Has a state checked once a thread is free.
    pub fn expect(&self, key: StateKey, task: impl FnOnce() -> Task) {
        if self.jobs < 2 || self.lock().states.contains_key(&key) {
            return;
        }
        let task = task();
        let mut shared = self.lock();
        if !shared.is_stopped {
            shared.states.insert(key, Status::Waiting);
            shared.waiting.push_back(task);
            self.has_task.notify_one();
        }
    }

    /// Whether the verdict would have to be waited for, while so many states ahead are too few.
    pub fn wants_more_than(&self, ahead: usize, key: &StateKey) -> bool {
        let is_busy = |status: &Status| !matches!(status, Status::Done(_));
        ahead / AHEAD_PER_JOB < self.jobs && self.lock().states.get(key).is_some_and(is_busy)
    }

    /// The expected states that no thread has begun are not needed any more.
    pub fn forget_waiting(&self) {
        self.lock().forget_waiting();
    }

    /// No check starts any more. Those that have begun can still be asked for.
    pub fn stop(&self) {
        let mut shared = self.lock();
        shared.is_stopped = true;
        shared.forget_waiting();
    }

    /// Waits for the verdict of a state.
    pub fn ask(
        &self,
        key: StateKey,
        progress: &Progress,
        task: impl FnOnce() -> Task,
    ) -> Result<Verdict, CheckError> {
        let mut shared = self.lock();
        shared.progress = *progress;
        if !shared.states.contains_key(&key) && !shared.is_stopped {
            if self.jobs < 2 {
                drop(shared);
                return self.check(task(), progress);
            }
            shared.states.insert(key, Status::Waiting);
            shared.waiting.push_front(task());
            self.has_task.notify_one();
        }
        while let Some(Status::Waiting | Status::Running) = shared.states.get(&key) {
            let woken = self.has_answer.wait(shared);
            shared = woken.unwrap_or_else(PoisonError::into_inner);
        }
        match shared.states.remove(&key) {
            Some(Status::Done(verdict)) if verdict != Verdict::Stopped => Ok(verdict),
            _ => Self::trouble(shared).map_or(Ok(Verdict::Stopped), Err),
        }
    }
}

impl Shared {
    fn forget_waiting(&mut self) {
        for task in self.waiting.drain(..) {
            self.states.remove(&task.key);
        }
    }
}
