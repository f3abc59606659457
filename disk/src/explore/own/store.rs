//! Calls the two closures that a user passes to `Explore`. The *workload* is the first process: it
//! uses the store, and *acknowledges* each write that must be durable. The *recovery* is each later
//! one: it looks for what was acknowledged, and may acknowledge more.
//!
//! The trait [`Store`] hides their types, so that the code that explores a store is compiled once,
//! and not again for each test.

use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io, iter};

use afterimage_fs::Fs;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::launcher::{CallingThread, Deed, Launched};
use super::series::Series;
use super::{Acks, Inconsistent, Outcome};
use crate::disk::SimFs;
use crate::recording::Tape;
#[cfg(unix)]
use crate::std_fs::on;
use crate::{interposer, panics};

/// A store under test.
pub(super) trait Store: Sync {
    /// Runs one process on `fs`, which shows `disk`. Without an observer, its acknowledgements are
    /// dropped.
    fn run(&self, disk: &SimFs, fs: Arc<dyn Fs>, role: Role, observer: Option<Observer>) -> Ended;

    /// The replay key of a series.
    fn key(&self, series: &Series, _course: u16) -> String {
        series.to_string()
    }

    fn is_scheduled(&self) -> bool {
        false
    }
}

/// What a process has acknowledged, and how it ended.
pub struct Ended {
    pub acks: Vec<Ack>,
    pub result: Result<(), Stop>,
    /// Apart from its refused stores, this is empty unless its threads are scheduled.
    pub launched: Launched,
}

/// Which closure a process runs.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    Workload,
    /// With what the processes before it have acknowledged.
    Recovery(Acked),
}

impl Role {
    pub fn acked(self) -> Acked {
        match self {
            Role::Workload => Acked::default(),
            Role::Recovery(acked) => acked,
        }
    }

    /// A process must not draw the numbers of the one before it: SQLite tells its journals apart by
    /// them.
    pub fn seed(self, disk: &SimFs) -> u64 {
        disk.image_hash() ^ u64::from(matches!(self, Role::Workload))
    }
}

/// The error that a closure returned, or its panic.
#[derive(Debug, Clone)]
pub struct Stop {
    pub message: String,
    pub kind: StopKind,
    /// The `FailureFilter` has taken it out.
    pub is_suppressed: bool,
}

/// What the form of a `Stop` says about its origin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopKind {
    /// No injected fault excuses it, as with an [`Inconsistent`].
    Failure,
    /// An error with a type or a source, as stores return them.
    TypedError,
    /// A panic, or an error that was made from a string.
    #[default]
    Text,
}

impl StopKind {
    pub fn of(error: &(dyn Error + 'static)) -> Self {
        // The source of an `io::Error` is not the error that it wraps, but that error's source.
        let mut chain = iter::successors(Some(error), |error| {
            match error.downcast_ref().and_then(io::Error::get_ref) {
                Some(wrapped) => Some(wrapped),
                None => (*error).source(),
            }
        });
        // The types in which std and anyhow keep a string are private, but both print as a string.
        let is_string = format!("{error:#?}") == format!("{:?}", error.to_string());
        if chain.any(|error| error.is::<Inconsistent>()) {
            StopKind::Failure
        } else if is_string && error.source().is_none() {
            StopKind::Text
        } else {
            StopKind::TypedError
        }
    }
}

/// A list of acknowledgements, without their type: the first `count` of `AckLists::runs[run]`,
/// after those that this run began with. The default is the empty list.
#[derive(Debug, Clone, Copy, Default)]
pub struct Acked {
    run: usize,
    count: usize,
    /// A hash of the whole list.
    pub key: u64,
    /// The age of the machine at the crash.
    pub age_ns: u64,
}

/// One acknowledgement of a process.
#[derive(Debug, Clone)]
pub struct Ack {
    /// How many file operations the process had made, reads included.
    pub ops_before: usize,
    pub text: String,
    /// The list that ends with this one.
    pub acked: Acked,
}

/// Places acknowledgements among the file operations of one process.
#[derive(Debug, Clone)]
pub struct Observer {
    disk: SimFs,
    ops_at_start: u64,
    tape: Option<Tape>,
    turns: Arc<Mutex<Vec<Turn>>>,
}

/// What one thread of a process does at this moment.
#[derive(Debug, Clone)]
pub struct Turn {
    pub ops_before: usize,
    pub acks_before: usize,
    pub caller: CallingThread,
    pub deed: Deed,
}

impl Observer {
    pub fn new(disk: &SimFs, tape: Option<Tape>) -> Self {
        Observer {
            disk: disk.clone(),
            ops_at_start: disk.op_count(),
            tape,
            turns: Arc::default(),
        }
    }

    fn ops(&self) -> usize {
        (self.disk.op_count() - self.ops_at_start) as usize
    }

    pub fn begin_turn(&self, acks_before: usize, caller: CallingThread, deed: Deed) {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.push(Turn {
            ops_before: self.ops(),
            acks_before,
            caller,
            deed,
        });
    }

    pub fn take_turns(&self) -> Vec<Turn> {
        std::mem::take(&mut self.turns.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the number of operations so far, and the text of the acknowledgement.
    pub fn observe(&self, what: &dyn fmt::Debug) -> (usize, String) {
        let text = format!("{what:?}");
        if let Some(tape) = &self.tape {
            tape.print(text.clone());
        }
        (self.ops(), text)
    }
}

/// What one process acknowledged.
struct Run<A> {
    earlier: Acked,
    own: Vec<A>,
}

type Process<'a, A> = dyn FnMut(&[A], &Acks<A>) -> Result<(), Stop> + 'a;

/// What all processes so far have acknowledged.
pub struct AckLists<A> {
    runs: Mutex<Vec<Arc<Run<A>>>>,
}

impl<A: Clone> AckLists<A> {
    pub fn new() -> Self {
        let runs = Mutex::default();
        AckLists { runs }
    }

    /// Calls `process` with what was acknowledged before it, and keeps what it acknowledges.
    pub fn run(
        &self,
        role: Role,
        observer: Option<Observer>,
        process: &mut Process<'_, A>,
    ) -> Ended {
        let acks = Acks {
            list: Mutex::default(),
            observer,
            forward: None,
        };
        let result = self.with_list(role.acked(), &mut |acked| process(acked, &acks));
        let list = acks.list.into_inner();
        let list = list.unwrap_or_else(PoisonError::into_inner);
        Ended {
            acks: self.keep(role.acked(), list),
            result,
            launched: Launched::default(),
        }
    }

    fn runs(&self) -> MutexGuard<'_, Vec<Arc<Run<A>>>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with_list<T>(&self, acked: Acked, read: &mut dyn FnMut(&[A]) -> T) -> T {
        if acked.count == 0 {
            return read(&[]);
        }
        let run = self.runs()[acked.run].clone();
        let own = &run.own[..acked.count];
        if run.earlier.count == 0 {
            return read(own);
        }
        self.with_list(run.earlier, &mut |earlier| read(&[earlier, own].concat()))
    }

    fn keep(&self, earlier: Acked, list: Vec<(A, (usize, String))>) -> Vec<Ack> {
        if list.is_empty() {
            return Vec::new();
        }
        let (own, observed): (Vec<A>, Vec<_>) = list.into_iter().unzip();
        let run = {
            let mut runs = self.runs();
            runs.push(Arc::new(Run { earlier, own }));
            runs.len() - 1
        };
        let mut key = earlier.key;
        let acks = (1..).zip(observed).map(|(count, (ops_before, text))| {
            key = xxh3_64_with_seed(text.as_bytes(), key);
            Ack {
                ops_before,
                text,
                acked: Acked {
                    run,
                    count,
                    key,
                    age_ns: 0,
                },
            }
        });
        acks.collect()
    }
}

pub struct Closures<A, W, R> {
    workload: W,
    recovery: R,
    lists: AckLists<A>,
}

impl<A: Clone, W, R> Closures<A, W, R> {
    pub fn new(workload: W, recovery: R) -> Self {
        Closures {
            workload,
            recovery,
            lists: AckLists::new(),
        }
    }
}

impl<A, W, R> Store for Closures<A, W, R>
where
    A: Clone + fmt::Debug + Send + Sync,
    W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
    R: Fn(Arc<dyn Fs>, &[A], &Acks<A>) -> Outcome + Sync,
{
    fn run(&self, disk: &SimFs, fs: Arc<dyn Fs>, role: Role, observer: Option<Observer>) -> Ended {
        let _run = interposer::begin_run(|| role.seed(disk));
        let mut refused_stores = Vec::new();
        let mut ended = self.lists.run(role, observer, &mut |acked, acks| {
            call(&fs, &mut refused_stores, &mut || match role {
                Role::Workload => (self.workload)(fs.clone(), acks),
                Role::Recovery(_) => (self.recovery)(fs.clone(), acked, acks),
            })
        });
        ended.launched.refused_stores = refused_stores;
        ended
    }
}

/// Calls `closure` with the module `std_fs` redirected to `fs`.
fn call(
    fs: &Arc<dyn Fs>,
    refused_stores: &mut Vec<[u64; 2]>,
    closure: &mut dyn FnMut() -> Outcome,
) -> Result<(), Stop> {
    let result = on(fs.clone(), || {
        let result = panics::caught(closure);
        interposer::write_back_maps();
        *refused_stores = interposer::refused_stores();
        result
    });
    let (message, kind) = match result {
        _ if let Some(escape) = interposer::take_escape() => (escape, StopKind::Failure),
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => (error.to_string(), StopKind::of(&*error)),
        Err(panic) => (panic, StopKind::Text),
    };
    Err(Stop {
        message,
        kind,
        is_suppressed: false,
    })
}

/// Without `std_fs`, a store uses the `Fs` that it is given.
#[cfg(not(unix))]
fn on<T>(_: Arc<dyn Fs>, work: impl FnOnce() -> T) -> T {
    work()
}
