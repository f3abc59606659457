//! Calls the two closures that a user passes to `Explore`. The *workload* uses the store, and
//! *acknowledges* each write that must be durable. The *check* looks for these after a crash.
//!
//! The trait [`Store`] hides their types, so that the code that explores a store is compiled once,
//! and not again for each test.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_fs::Fs;

use super::story::Story;
use super::{Acks, Outcome};
use crate::disk::SimFs;
use crate::panics;
use crate::recording::Tape;
#[cfg(unix)]
use crate::std_fs::on;

/// A store under test. An error is what the workload or the check returned, or the message of its
/// panic.
pub trait Store: Sync {
    /// Runs the workload once. Returns its acknowledgements and its result.
    fn work(&self, fs: Arc<dyn Fs>, recorders: Recorders) -> (Acked, Result<(), String>);
    /// Runs the check on a disk that a crash left.
    fn check(&self, fs: Arc<dyn Fs>, acked: Acked) -> Result<(), String>;
}

/// Refers to the first `count` acknowledgements in `Closures::runs[run]`, without their type.
#[derive(Debug, Clone, Copy, Default)]
pub struct Acked {
    run: usize,
    pub count: usize,
}

impl Acked {
    /// Only the first `count` acknowledgements: those made before a crash point.
    pub fn first(self, count: usize) -> Self {
        Acked { count, ..self }
    }
}

pub struct Closures<A, W, C> {
    workload: W,
    check: C,
    /// What each run of the workload acknowledged.
    runs: Mutex<Vec<Arc<Vec<A>>>>,
}

impl<A, W, C> Closures<A, W, C> {
    pub fn new(workload: W, check: C) -> Self {
        Closures {
            workload,
            check,
            runs: Mutex::default(),
        }
    }

    fn runs(&self) -> MutexGuard<'_, Vec<Arc<Vec<A>>>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<A, W, C> Store for Closures<A, W, C>
where
    A: Clone + fmt::Debug + Send + Sync,
    W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
    C: Fn(Arc<dyn Fs>, &[A]) -> Outcome + Sync,
{
    fn work(&self, fs: Arc<dyn Fs>, recorders: Recorders) -> (Acked, Result<(), String>) {
        let list = Mutex::default();
        let acks = Acks { list, recorders };
        let result = call(&fs, &mut || (self.workload)(fs.clone(), &acks));
        let list = acks
            .list
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        let (mut runs, count) = (self.runs(), list.len());
        runs.push(Arc::new(list));
        let run = runs.len() - 1;
        (Acked { run, count }, result)
    }

    fn check(&self, fs: Arc<dyn Fs>, acked: Acked) -> Result<(), String> {
        let list = self.runs()[acked.run].clone();
        let acks = &list[..acked.count];
        call(&fs, &mut || (self.check)(fs.clone(), acks))
    }
}

/// Calls `closure` with the module `std_fs` redirected to `fs`. A panic becomes an error.
fn call(fs: &Arc<dyn Fs>, closure: &mut dyn FnMut() -> Outcome) -> Result<(), String> {
    panics::caught(|| on(fs.clone(), closure))?.map_err(|error| error.to_string())
}

/// Without `std_fs`, a store uses the `Fs` that it is given.
#[cfg(not(unix))]
fn on<T>(_: Arc<dyn Fs>, work: impl FnOnce() -> T) -> T {
    work()
}

/// Where acknowledgements are recorded: as a counter on the `disk`, and optionally in a readable
/// trace (`story`) and in a recording for `explain` (`tape`).
#[derive(Debug, Clone)]
pub struct Recorders {
    pub disk: SimFs,
    pub story: Option<Arc<Mutex<Story>>>,
    pub tape: Option<Tape>,
}

impl Recorders {
    pub fn only_mark(disk: &SimFs) -> Self {
        Recorders {
            disk: disk.clone(),
            story: None,
            tape: None,
        }
    }

    /// Records acknowledgement `number`. The mark tells later crash points how many came before.
    pub fn ack(&self, number: usize, what: &dyn fmt::Debug) {
        if let Some(story) = &self.story {
            let mut story = story.lock().unwrap_or_else(PoisonError::into_inner);
            story.add_operations(&self.disk);
            story.add_line("ack", &format!("{what:?}"));
        }
        if let Some(tape) = &self.tape {
            tape.print(format!("{what:?}"));
        }
        self.disk.mark(number as u64);
    }
}
