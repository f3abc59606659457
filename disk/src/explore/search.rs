//! The search through all series of crashes: from every crash point, it tries every state that a
//! crash may leave. On each state the next run of the system starts, and the search goes on from
//! the crash points of that run.
//!
//! The states of a crash point grow with the third power of its unsynced changes, and most bugs show
//! in a few of them. So the search can go over the workload several times: see [`Sweep`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::point::{CrashKind, Point, RecoveryRun, Trail};
use crate::choices::{Level, Limits, choices, extreme_choices, group_count, likely_choices};
use crate::disk::{SimFs, Unit};
use crate::parallel;
use crate::shard::Shard;

/// The number of runs that are done in parallel before their results are merged. It is fixed, so
/// that the outcome of the search does not depend on the number of threads.
const BATCH: usize = 128;
/// The states of so many large crash points are listed before any of them is checked.
const LARGE_BATCH: usize = 8;
/// A crash point is *large* if it has more unsynced groups or units than these.
const SMALL_GROUPS_MAX: usize = 12;
const SMALL_UNITS_MAX: usize = 128;

/// Which states of a large crash point one pass over the workload tries. The first pass tries all
/// states of the other points. A further pass begins only if nothing has failed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Sweep {
    /// A kill, and the power cuts that keep nothing and everything.
    Extremes,
    /// See [`likely_choices`].
    Likely,
    /// All states of the level.
    Whole,
}

impl Sweep {
    fn next(self) -> Option<Sweep> {
        match self {
            Sweep::Extremes => Some(Sweep::Likely),
            Sweep::Likely => Some(Sweep::Whole),
            Sweep::Whole => None,
        }
    }
}

fn is_large(pending: &[Unit]) -> bool {
    pending.len() > SMALL_UNITS_MAX || group_count(pending) > SMALL_GROUPS_MAX
}

/// The system that is explored. It runs on a disk, and says what the disk must have after a crash.
pub trait SystemUnderTest: Sync {
    /// What the system has promised to be durable, up to a crash point.
    type Promised: Send + Sync;
    /// What the check finds wrong after a crash.
    type Violation: Send + Sync;

    /// Starts on a disk that a crash left, checks what it finds there, and goes on to use it.
    /// Returns its crash points only if `with_points` is true.
    fn recover(
        &self,
        disk: &SimFs,
        promised: &Self::Promised,
        crash_kind: &CrashKind,
        with_points: bool,
    ) -> RecoveryRun<Self::Promised, Self::Violation>;
}

/// How far the search goes.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub level: Level,
    /// The number of crashes in a row: 1 is only those of the workload, 2 also those in the
    /// recovery from them, and so on.
    pub depth: u32,
    /// The number of threads. The result does not depend on it.
    pub jobs: usize,
    /// The search ends after this many violations.
    pub violations: usize,
    /// Only these of the workload's crash points are tried.
    pub shard: Shard,
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            level: Level::Torn,
            depth: 2,
            jobs: 1,
            violations: 10,
            shard: Shard::ALL,
        }
    }
}

/// How much the search has tried.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of places where a crash was tried, nested ones included.
    pub crash_points: u64,
    /// Choices of what persists, before duplicates are removed.
    pub states: u64,
    /// The number of different images that these choices left. An image is all that a disk has.
    pub distinct_images: u64,
    /// The number of times that the system was started on an image and checked.
    pub recoveries: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: Counts) {
        self.crash_points += other.crash_points;
        self.states += other.states;
        self.distinct_images += other.distinct_images;
        self.recoveries += other.recoveries;
    }
}

/// A crash, or a series of crashes, after which a rule is broken.
#[derive(Debug)]
pub struct FailedRecovery<V> {
    pub trail: Arc<Trail>,
    pub violation: V,
}

pub struct SearchResult<V> {
    pub counts: Counts,
    pub found: Vec<FailedRecovery<V>>,
    /// The search was not stopped, did not end after too many violations, and no crash point had
    /// too many unsynced changes for the level.
    pub complete: bool,
}

/// A run that is still to be done.
struct Task<P> {
    /// The state from which it starts: see [`Known`].
    key: u64,
    /// For a power cut: the hash of the image that it leaves.
    image: Option<u64>,
    point: Arc<Point<P>>,
    crash_kind: CrashKind,
    /// The earlier crashes that led to `point`. `None` for a crash point of the workload.
    trail: Option<Arc<Trail>>,
    /// How many more crashes may follow it.
    crashes_left: u32,
}

/// The result of a task, or of the search from one crash point.
struct TaskResult<P, V> {
    counts: Counts,
    new_tasks: Vec<Task<P>>,
    /// The crash point, if it has states that are left for a later sweep.
    deferred: Option<Arc<Point<P>>>,
    found: Option<FailedRecovery<V>>,
    is_capped: bool,
}

impl<P, V> Default for TaskResult<P, V> {
    fn default() -> Self {
        TaskResult {
            counts: Counts::default(),
            new_tasks: Vec::new(),
            deferred: None,
            found: None,
            is_capped: false,
        }
    }
}

/// Searches from the crash points of a workload. `watch` is called with the progress, and returns
/// false to stop the search.
pub fn search<S: SystemUnderTest>(
    system: &S,
    points: Vec<Point<S::Promised>>,
    bounds: Bounds,
    watch: &mut dyn FnMut(&Counts) -> bool,
) -> SearchResult<S::Violation> {
    search_beyond(
        &mut Known::new(),
        system,
        points,
        bounds,
        Sweep::Whole,
        &mut |counts, _| watch(counts),
    )
}

/// For each state seen so far, the greatest `Task::crashes_left` with which it was queued. The key
/// is a hash of the image, the promises and, after a kill, the unsynced changes.
pub(crate) type Known = BTreeMap<u64, u32>;

type Watch<'a, V> = dyn FnMut(&Counts, &[FailedRecovery<V>]) -> bool + 'a;

/// Like [`search`], but skips the states of earlier searches, which must all have passed, and
/// begins with the sweep `first`.
pub(crate) fn search_beyond<S: SystemUnderTest>(
    known: &mut Known,
    system: &S,
    points: Vec<Point<S::Promised>>,
    bounds: Bounds,
    first: Sweep,
    watch: &mut Watch<'_, S::Violation>,
) -> SearchResult<S::Violation> {
    let mut search = Exploration {
        system,
        bounds,
        known,
        images: BTreeSet::new(),
        counts: Counts::default(),
        found: Vec::new(),
        stack: Vec::new(),
        deferred: Vec::new(),
        is_capped: false,
    };
    let numbered = points.into_iter().enumerate();
    let of_shard = numbered.filter_map(|(number, point)| bounds.shard.has(number).then_some(point));
    let complete = search.run(of_shard.map(Arc::new).collect(), first, watch) && !search.is_capped;
    SearchResult {
        counts: search.counts,
        found: search.found,
        complete,
    }
}

struct Exploration<'a, S: SystemUnderTest> {
    system: &'a S,
    bounds: Bounds,
    known: &'a mut Known,
    images: BTreeSet<u64>,
    counts: Counts,
    found: Vec<FailedRecovery<S::Violation>>,
    stack: Vec<Task<S::Promised>>,
    /// The crash points for the next sweep.
    deferred: Vec<Arc<Point<S::Promised>>>,
    /// Whether states of the level were left out at some crash point.
    is_capped: bool,
}

impl<S: SystemUnderTest> Exploration<'_, S> {
    /// Returns `false` if `watch` or a violation stopped the search.
    fn run(
        &mut self,
        points: Vec<Arc<Point<S::Promised>>>,
        first: Sweep,
        watch: &mut Watch<'_, S::Violation>,
    ) -> bool {
        let mut points = points.into_iter();
        while points.len() > 0 {
            let batch = Vec::from_iter(points.by_ref().take(BATCH));
            self.counts.crash_points += batch.len() as u64;
            if !self.search_from(batch, first, watch) {
                return false;
            }
        }
        for sweep in std::iter::successors(first.next(), |sweep| sweep.next()) {
            for batch in std::mem::take(&mut self.deferred).chunks(LARGE_BATCH) {
                if !self.found.is_empty() || !self.search_from(batch.to_vec(), sweep, watch) {
                    return false;
                }
            }
        }
        true
    }

    /// Tries the states of a sweep at these points of the workload, and all that follows them.
    /// Returns `false` if `watch` or the limit on violations stopped the search.
    fn search_from(
        &mut self,
        points: Vec<Arc<Point<S::Promised>>>,
        sweep: Sweep,
        watch: &mut Watch<'_, S::Violation>,
    ) -> bool {
        let crashes_left = self.bounds.depth.saturating_sub(1);
        let mut results = parallel::map(self.bounds.jobs, points, |point| {
            let mut result = TaskResult::default();
            self.add_tasks(&point, sweep, None, crashes_left, &mut result);
            result
        });
        loop {
            self.merge(results);
            if !self.should_go_on(watch) {
                return false;
            }
            if self.stack.is_empty() {
                return true;
            }
            let rest = self.stack.len().saturating_sub(BATCH);
            let mut batch = self.stack.split_off(rest);
            batch.reverse();
            results = parallel::map(self.bounds.jobs, batch, |task| self.recover(task));
        }
    }

    fn should_go_on(&self, watch: &mut Watch<'_, S::Violation>) -> bool {
        watch(&self.counts, &self.found) && self.found.len() < self.bounds.violations
    }

    fn merge(&mut self, results: Vec<TaskResult<S::Promised, S::Violation>>) {
        let first = self.stack.len();
        for result in results {
            self.counts.add(result.counts);
            self.is_capped |= result.is_capped;
            self.deferred.extend(result.deferred);
            if self.found.len() < self.bounds.violations {
                self.found.extend(result.found);
            }
            for task in result.new_tasks {
                // `add_tasks` checked this too, but could not see the other tasks of its batch.
                if self.is_known(task.key, task.crashes_left) {
                    continue;
                }
                self.known.insert(task.key, task.crashes_left);
                self.images.extend(task.image);
                self.stack.push(task);
            }
        }
        // Reverse the new tasks, so that the earliest is on top of the stack.
        self.stack[first..].reverse();
        self.counts.distinct_images = self.images.len() as u64;
    }

    /// Whether the search from this state went, or will go, at least this deep.
    fn is_known(&self, key: u64, crashes_left: u32) -> bool {
        self.known
            .get(&key)
            .is_some_and(|known| *known >= crashes_left)
    }

    /// Crashes the system as the task says, and starts it again.
    fn recover(&self, task: Task<S::Promised>) -> TaskResult<S::Promised, S::Violation> {
        let mut result = TaskResult::default();
        result.counts.recoveries = 1;
        let disk = task.point.crashed(&task.crash_kind);
        let (promised, with_points) = (&task.point.promised, task.crashes_left > 0);
        let run = self
            .system
            .recover(&disk, promised, &task.crash_kind, with_points);
        let trail = || {
            Arc::new(Trail {
                place: task.point.place.clone(),
                crash_kind: task.crash_kind.clone(),
                before: task.trail.clone(),
            })
        };
        if let Some(violation) = run.violation {
            let trail = trail();
            result.found = Some(FailedRecovery { trail, violation });
        } else if with_points {
            let trail = trail();
            let crashes_left = task.crashes_left - 1;
            result.counts.crash_points = run.points.len() as u64;
            for point in run.points.into_iter().map(Arc::new) {
                let trail = Some(trail.clone());
                self.add_tasks(&point, Sweep::Whole, trail, crashes_left, &mut result);
            }
        }
        result
    }

    /// Adds a task to `result` for each new state of the sweep at this point.
    fn add_tasks(
        &self,
        point: &Arc<Point<S::Promised>>,
        sweep: Sweep,
        trail: Option<Arc<Trail>>,
        crashes_left: u32,
        result: &mut TaskResult<S::Promised, S::Violation>,
    ) {
        // A *unit* is one unsynced change, and a *choice* is the units that a power cut keeps. The
        // predictor hashes the resulting image without building it. `point.key` hashes the
        // promises.
        let mut predictor = point.disk.predictor();
        let mut added = BTreeSet::new();
        let mut add = |key: u64, image: Option<u64>, crash_kind: &dyn Fn() -> CrashKind| {
            if self.is_known(key, crashes_left) || !added.insert(key) {
                return;
            }
            result.new_tasks.push(Task {
                key,
                image,
                point: point.clone(),
                crash_kind: crash_kind(),
                trail: trail.clone(),
                crashes_left,
            });
        };
        let (units, level) = (predictor.units(), self.bounds.level);
        let choices = if sweep == Sweep::Whole || !is_large(units) {
            let all = choices(units, /* places */ None, level, Limits::WIDEST);
            result.is_capped |= all.has_merged_groups;
            all.subsets
        } else {
            result.deferred = Some(point.clone());
            match sweep {
                Sweep::Extremes => extreme_choices(units),
                _ => likely_choices(units, level),
            }
        };
        result.counts.states += choices.len() as u64;
        let mut kept = vec![false; predictor.units().len()];
        for choice in choices {
            choice.write(&mut kept);
            let image = predictor.hash(&kept);
            let crash_kind = || CrashKind::Cut(predictor.keep(&kept));
            add(point.key_after_cut(image), Some(image), &crash_kind);
        }
        if point.has_kill(predictor.units()) {
            result.counts.states += 1;
            add(point.key_after_kill(predictor.units()), None, &|| {
                CrashKind::Kill
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Mutex;

    use super::*;
    use crate::explore::point::Place;

    /// Notes each state that it starts on.
    #[derive(Default)]
    struct StateLog(Mutex<BTreeSet<(u64, u64, bool)>>);

    impl SystemUnderTest for StateLog {
        type Promised = u64;
        type Violation = ();

        fn recover(
            &self,
            disk: &SimFs,
            acks: &u64,
            kind: &CrashKind,
            _: bool,
        ) -> RecoveryRun<u64, ()> {
            let state = (disk.image_hash(), *acks, *kind == CrashKind::Kill);
            self.0.lock().unwrap().insert(state);
            RecoveryRun {
                points: Vec::new(),
                violation: None,
            }
        }
    }

    /// Those after each of nine unsynced appends.
    fn points() -> Vec<Point<u64>> {
        let disk = SimFs::new(1);
        let log = disk.boot().create_new(Path::new("log")).unwrap();
        let after_append = |nth: u64| {
            log.write_at(&[nth as u8; 200], (nth - 1) * 200).unwrap();
            Point {
                place: Place::before(nth),
                disk: disk.fork(),
                promised: nth,
                key: nth,
            }
        };
        (1..=9).map(after_append).collect()
    }

    #[test]
    fn all_sweeps_together_check_the_states_of_the_level_once_each() {
        assert!(is_large(&points()[6].disk.pending()));
        for level in [Level::Prefixes, Level::TwoFlips, Level::Torn] {
            let [at_once, in_sweeps] = [Sweep::Whole, Sweep::Extremes].map(|first| {
                let log = StateLog::default();
                let bounds = Bounds {
                    level,
                    ..Bounds::default()
                };
                let known = &mut Known::new();
                let result = search_beyond(known, &log, points(), bounds, first, &mut |_, _| true);
                assert!(result.complete);
                let counts = Counts {
                    states: 0,
                    ..result.counts
                };
                (counts, log.0.into_inner().unwrap())
            });
            assert_eq!(at_once, in_sweeps, "level {level}");
        }
    }
}
