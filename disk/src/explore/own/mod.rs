//! Tests a store of your own against every crash: [`Explore`] is what a test calls.

mod coverage;
mod downtime;
mod effort;
mod excuses;
mod explanation;
mod explored;
mod fault_report;
mod faults;
mod known;
pub mod launcher;
mod on_ext4;
mod position;
mod process;
mod replay;
mod saved;
mod schedule;
mod schedules;
mod series;
mod shrink;
mod store;
mod switch_point;
mod under_test;
mod vacuity;

use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};

use afterimage_fs::Fs;

use super::search::Bounds;
use crate::choices::Level;
use crate::disk::Profile;
pub use excuses::ExcusedRuns;
pub use explored::{Explored, ExploredSchedules, Failure};
use position::Position;
use store::{Closures, Observer, Store};
use under_test::StoreUnderTest;

/// The result of a workload or a check.
pub type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

/// If this environment variable is set, only the crashes that it lists are run. The message of a
/// failure gives the value that reproduces it.
const REPLAY: &str = "AFTERIMAGE_REPLAY";

/// Explores a store of your own.
///
/// A *workload* uses the store and acknowledges what must be durable. A *recovery* runs on each
/// disk that a crash may leave, and does what the next process would: it opens the store, looks for
/// all that was acknowledged, writes more, and acknowledges that. It is crashed in its turn.
///
/// In both closures, [`std_fs`](crate::std_fs) works on the simulated disk, for stores that use
/// `std::fs`. Both also get the disk as an [`Fs`], for all other stores. There are no other
/// requirements on the store or its runtime.
///
#[cfg_attr(unix, doc = "```")]
#[cfg_attr(not(unix), doc = "```ignore")]
/// use afterimage_disk::explore::{Explore, Inconsistent};
/// use afterimage_disk::std_fs::{self as fs, File};
/// use std::io::{self, ErrorKind, Write};
///
/// fn load() -> io::Result<u32> {
///     match fs::read_to_string("counter") {
///         Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
///         text => text?.parse().map_err(io::Error::other),
///     }
/// }
///
/// /// Returns the new value, which is durable.
/// fn increment() -> io::Result<u32> {
///     let next = load()? + 1;
///     let mut file = File::create("counter.tmp")?;
///     file.write_all(next.to_string().as_bytes())?;
///     file.sync_all()?;
///     fs::rename("counter.tmp", "counter")?;
///     File::open(".")?.sync_all()?;
///     Ok(next)
/// }
///
/// let explored = Explore::new().io_faults(true).run_with_recovery(
///     |_, acks| {
///         for _ in 0..2 {
///             acks.ack(increment()?);
///         }
///         Ok(())
///     },
///     |_, acked, acks| {
///         let (found, last) = (load()?, acked.last().copied().unwrap_or(0));
///         if found < last {
///             return Err(Inconsistent::new(format!("counted to {last}, found {found}")).into());
///         }
///         acks.ack(increment()?);
///         Ok(())
///     },
/// );
/// explored.assert();
/// ```
///
/// Both closures must be deterministic: no clock, no randomness, no racing threads. For a store with
/// those, see `Mount::schedule_threads` of `afterimage-libc`. You can also acknowledge that something was only begun: an enum of `Begun(x)` and `Done(x)` tells the
/// recovery what *may* be there. Acknowledgements with the same `Debug` text count as equal.
///
/// A test that could not have seen a loss is blind, and fails as *vacuous*: if the workload changes
/// nothing on the simulated disk, if the recovery never touches that disk or accepts the loss of
/// acknowledged data (see [`Explore::integrity`]), or if the store keeps files on the real disk (see
/// [`Explore::allow_real_io`]).
#[derive(Debug, Clone, Copy, Default)]
pub struct Explore {
    bounds: Bounds,
    profile: Profile,
    io_faults: bool,
    allow_real_io: bool,
    integrity: bool,
    no_later_saves: bool,
    seeds: Option<u64>,
    known: &'static [&'static str],
    fault_reports: &'static [&'static str],
    require_complete: bool,
    /// Whether the second closure can acknowledge.
    recovery_acks: bool,
}

/// What was acknowledged, in order.
#[derive(Debug)]
pub struct Acks<A> {
    list: Mutex<Vec<(A, (usize, String))>>,
    /// `None` if no crash follows this process.
    observer: Option<Observer>,
    /// In a real process of its own, this passes each one on to the exploration instead.
    forward: Option<fn(&A)>,
}

impl<A: fmt::Debug> Acks<A> {
    /// The store has promised this: no crash from here on may lose it.
    pub fn ack(&self, what: A) {
        crate::interposer::write_back_maps();
        if let Some(forward) = self.forward {
            forward(&what);
        } else if let Some(observer) = &self.observer {
            let mut list = self.list.lock().unwrap_or_else(PoisonError::into_inner);
            let observed = observer.observe(&what);
            list.push((what, observed));
        }
    }
}

/// The error with which a closure says that the store gave a wrong answer.
///
/// After an injected fault, the store's errors count as its correct reports of that fault. This one
/// is a failure even then: a store may not answer a failed read with "no such key".
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Inconsistent {
    message: String,
}

impl Inconsistent {
    pub fn new(message: impl Into<String>) -> Self {
        let message = message.into();
        Inconsistent { message }
    }
}

impl Explore {
    /// The defaults: `Level::Torn`, two crashes in a row, and the worst disk that POSIX permits.
    pub fn new() -> Self {
        Explore::default()
    }

    /// How many of the disk states that each power cut may leave are tried.
    pub fn level(mut self, level: Level) -> Self {
        self.bounds.level = level;
        self
    }

    /// The number of crashes in a row. With 2, there are also crashes in the recovery from the
    /// first.
    pub fn depth(mut self, depth: u32) -> Self {
        self.bounds.depth = depth.max(1);
        self
    }

    /// The number of threads. The result does not depend on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.bounds.jobs = jobs.max(1);
        self
    }

    /// The kind of filesystem.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Whether each file operation also fails, one in each run of a closure: with an I/O error
    /// before or after it took effect, with a short write, or with a full disk. A failed sync of a
    /// file behaves as on Linux: its pages count as clean, and a second sync does not write them.
    ///
    /// The closure may then return an error or panic, which ends its process, or carry on. Either
    /// way the crashes follow, and a restart on the same page cache. No fault is injected into the
    /// recovery from the last crash of a series. Return [`Inconsistent`] for a wrong answer, and see
    /// [`Explore::fault_reports`]. Off by default.
    pub fn io_faults(mut self, on: bool) -> Self {
        self.io_faults = on;
        self
    }

    /// Declares that each message with one of these texts is the store's report of an injected fault.
    ///
    /// After a fault, a panic or an error that is only a text may also be a failed assertion. So it fails
    /// the test as vacuous, unless it has the injected error or one of these texts.
    ///
    /// # Panics
    ///
    /// If a text is empty, since that would excuse everything.
    pub fn fault_reports(mut self, texts: &'static [&'static str]) -> Self {
        assert!(
            texts.iter().all(|text| !text.trim().is_empty()),
            "the text of a fault's report must not be empty"
        );
        self.fault_reports = texts;
        self
    }

    /// Tries only this many random series of faults and crashes. This is for workloads that are too
    /// long to be explored exhaustively.
    pub fn seeds(mut self, seeds: u64) -> Self {
        self.seeds = Some(seeds);
        self
    }

    /// A closure can't change a real file or reach a real server, and the attempt fails the test as vacuous.
    /// Allow it if the store keeps no data there, as with a log file.
    pub fn allow_real_io(mut self, allow: bool) -> Self {
        self.allow_real_io = allow;
        self
    }

    /// Declares that the recovery checks only consistency, and not that acknowledged data survives.
    /// Without this, a recovery that accepts the loss of such data fails the test as vacuous.
    pub fn integrity(mut self, only: bool) -> Self {
        self.integrity = only;
        self
    }

    /// Declares that the store saves nothing after a crash. Without this, a recovery that only reads a log
    /// whose end a crash can tear fails the test as vacuous. A *log* is a file that is only appended to.
    pub fn no_later_saves(mut self, none: bool) -> Self {
        self.no_later_saves = none;
        self
    }

    /// Suppresses and counts each failure whose message contains one of these texts, so that a bug which
    /// is not fixed yet does not hide the others. Any other bug with such a message is hidden too. A
    /// replay suppresses nothing.
    ///
    /// # Panics
    ///
    /// If a text is empty, since that would suppress everything.
    pub fn known(mut self, texts: &'static [&'static str]) -> Self {
        assert!(
            texts.iter().all(|text| !text.trim().is_empty()),
            "the text of a known failure must not be empty"
        );
        self.known = texts;
        self
    }

    /// Fails the test in place of a pass that says `INCOMPLETE`, or that has only sampled with
    /// [`Explore::seeds`].
    pub fn require_complete(mut self, require: bool) -> Self {
        self.require_complete = require;
        self
    }

    /// Runs `workload`, and `recovery` on everything that a crash of it, or of a recovery, may
    /// leave. A recovery gets all that the processes before it have acknowledged, in order.
    pub fn run_with_recovery<A, W, R>(&self, workload: W, recovery: R) -> Explored
    where
        A: Clone + fmt::Debug + Send + Sync,
        W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
        R: Fn(Arc<dyn Fs>, &[A], &Acks<A>) -> Outcome + Sync,
    {
        let explore = Explore {
            recovery_acks: true,
            ..*self
        };
        explore.explore(&Closures::new(workload, recovery))
    }

    /// Like [`Explore::run_with_recovery`], with a `check` that cannot acknowledge. What it writes
    /// is not looked for after the next crash, so it has to open the store again and read that itself. A check
    /// that only reads a log is vacuous: see [`Explore::no_later_saves`].
    pub fn run<A, W, C>(&self, workload: W, check: C) -> Explored
    where
        A: Clone + fmt::Debug + Send + Sync,
        W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
        C: Fn(Arc<dyn Fs>, &[A]) -> Outcome + Sync,
    {
        let recovery = |fs: Arc<dyn Fs>, acked: &[A], _: &Acks<A>| check(fs, acked);
        self.explore(&Closures::new(workload, recovery))
    }

    /// [`Explore::run`] with [`Explore::seeds`].
    pub fn run_seeds<A, W, C>(&self, seeds: u64, workload: W, check: C) -> Explored
    where
        A: Clone + fmt::Debug + Send + Sync,
        W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
        C: Fn(Arc<dyn Fs>, &[A]) -> Outcome + Sync,
    {
        self.seeds(seeds).run(workload, check)
    }

    fn explore(&self, store: &dyn Store) -> Explored {
        let position = Position::current();
        let under_test = StoreUnderTest::new(*self, store, position);
        let Some(key) = position.requested_key() else {
            return under_test.run();
        };
        under_test.replayed(&parsed(&key, &key), None)
    }
}

pub fn allows_real_io(explore: &Explore) -> bool {
    explore.allow_real_io
}

/// A part of a replay key.
fn parsed<T: FromStr<Err = String>>(key: &str, part: &str) -> T {
    let parsed = part.parse();
    parsed.unwrap_or_else(|what| panic!("{REPLAY}={key}: {what}"))
}
