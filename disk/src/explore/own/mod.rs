//! Tests a store of your own against every crash: [`Explore`] is what a test calls.

mod explored;
mod store;
mod story;
mod under_test;

use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use afterimage_fs::Fs;

use super::point::{CrashKind, Place};
use super::search::{Bounds, Counts, search};
use crate::choices::Level;
use crate::disk::Profile;
pub use explored::{Explored, Failure};
use store::{Closures, Recorders, Store};
use under_test::StoreUnderTest;

/// The result of a workload or a check.
pub type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

/// If this environment variable is set, only the crashes that it lists are run. The message of a
/// failure gives the value that reproduces it.
const REPLAY: &str = "AFTERIMAGE_REPLAY";

/// Explores a store of your own.
///
/// A *workload* uses the store and acknowledges what the store has promised. A *check* opens the
/// store on the disk that a crash left, and reports what is missing of what was acknowledged by
/// then. In both, [`std_fs`](crate::std_fs) works on the simulated disk, for stores that use
/// `std::fs`. Both also get the disk as an [`Fs`], for all other stores. There are no other
/// requirements on the store or its runtime.
///
#[cfg_attr(unix, doc = "```")]
#[cfg_attr(not(unix), doc = "```ignore")]
/// use afterimage_disk::explore::Explore;
/// use afterimage_disk::std_fs::{self as fs, File};
/// use std::io::Write;
///
/// /// Adds a line that is durable on return.
/// fn append(line: &str) -> std::io::Result<()> {
///     let mut log = File::options().append(true).create(true).open("log")?;
///     writeln!(log, "{line}")?;
///     log.sync_all()?;
///     File::open(".")?.sync_all()
/// }
///
/// /// Cuts off a line that a crash has left without its end.
/// fn recover() -> std::io::Result<()> {
///     let log = File::options().write(true).create(true).open("log")?;
///     let text = fs::read("log")?;
///     let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
///     log.set_len(whole as u64)?;
///     log.sync_all()
/// }
///
/// let explored = Explore::new().run(
///     |_, acks| {
///         recover()?;
///         for line in ["one", "two"] {
///             append(line)?;
///             acks.ack(line);
///         }
///         Ok(())
///     },
///     |_, acked| {
///         recover()?;
///         append("after the crash")?;
///         recover()?;
///         let log = fs::read_to_string("log")?;
///         for line in acked.iter().chain(&["after the crash"]) {
///             if !log.lines().any(|found| found == *line) {
///                 return Err(format!("{line:?} is gone: {log:?}").into());
///             }
///         }
///         Ok(())
///     },
/// );
/// explored.assert();
/// ```
///
/// The check runs on every disk that a crash may leave. It does what the next process would: it
/// opens the store, looks for what was acknowledged, *writes*, and opens the store again to look
/// for that, too. Otherwise a log that appends after a torn record passes: it loses only what comes
/// after the crash. Because the check writes, the power is cut in the middle of it as well, and it
/// runs again. What it wrote before does not count as acknowledged then.
///
/// Workload and check must be deterministic: no clock, no randomness, no racing threads. You can
/// also acknowledge that something was only begun: an enum of `Begun(x)` and `Done(x)` tells the
/// check what *may* be there.
#[derive(Debug, Clone, Copy, Default)]
pub struct Explore {
    bounds: Bounds,
    profile: Profile,
}

/// What was acknowledged, in order.
#[derive(Debug)]
pub struct Acks<A> {
    list: Mutex<Vec<A>>,
    recorders: Recorders,
}

impl<A: fmt::Debug> Acks<A> {
    /// The store has promised this: no crash from here on may lose it.
    pub fn ack(&self, what: A) {
        let mut list = self.list.lock().unwrap_or_else(PoisonError::into_inner);
        self.recorders.ack(list.len() + 1, &what);
        list.push(what);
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

    /// Runs `workload`, and `check` on everything that a crash of it may leave.
    pub fn run<A, W, C>(&self, workload: W, check: C) -> Explored
    where
        A: Clone + fmt::Debug + Send + Sync,
        W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
        C: Fn(Arc<dyn Fs>, &[A]) -> Outcome + Sync,
    {
        self.explore(&Closures::new(workload, check), None)
    }

    /// Like `run`, but tries only `seeds` random series of crashes. This is for workloads that are
    /// too long to be explored exhaustively.
    pub fn run_seeds<A, W, C>(&self, seeds: u64, workload: W, check: C) -> Explored
    where
        A: Clone + fmt::Debug + Send + Sync,
        W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
        C: Fn(Arc<dyn Fs>, &[A]) -> Outcome + Sync,
    {
        self.explore(&Closures::new(workload, check), Some(seeds))
    }

    /// With `seeds`, tries that many random series of crashes instead of all.
    fn explore(&self, store: &dyn Store, seeds: Option<u64>) -> Explored {
        let mut under_test = StoreUnderTest::new(*self, store);
        if let Some(explored) = under_test.replay() {
            return explored;
        }
        let points = match under_test.run_workload() {
            Ok(points) => points,
            Err(failure) => return Explored::failed(Counts::default(), failure),
        };
        if let Some(seeds) = seeds {
            return under_test.try_seeds(&points, seeds);
        }
        let searched = search(&under_test, points, self.bounds, &mut |_| true);
        let found = searched.found.iter().map(|found| found.trail.crashes());
        let simplest = found.min_by_key(|crashes| complexity(crashes));
        let recording = under_test.record_workload();
        let failure = simplest.map(|crashes| Failure {
            // The recording has only the workload, so it can't explain a crash in a check.
            explanation: match crashes.len() {
                1 => under_test.explain(&recording),
                _ => String::new(),
            },
            ..under_test.failure(crashes)
        });
        let mut not_covered = recording.never_happened();
        if failure.is_none() && !searched.complete {
            not_covered.push(explored::CAPPED);
        }
        Explored {
            counts: searched.counts,
            not_covered,
            failure,
        }
    }
}

/// The number of crashes, and of the changes that survived them. A failure with fewer is simpler.
fn complexity(crashes: &[(Place, CrashKind)]) -> (usize, usize) {
    let kept = crashes.iter().map(|(_, crash_kind)| match crash_kind {
        CrashKind::Cut(keep) => keep.units().count(),
        CrashKind::Kill => 0,
    });
    (crashes.len(), kept.sum())
}
