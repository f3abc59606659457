//! Connects a user's store to the crash search, exhaustive or random, and shrinks what it finds.
//!
//! The search knows only crash points. So a process that may meet faults is run once without them
//! and once for each, and its crash points are those of all these runs. `Place::step` says which
//! faults led to a point.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::coverage::{self, Seen};
use super::faults::{self, Fault};
use super::process::{self, ProcessRun};
use super::progress::ProgressLog;
use super::replay::Replay;
use super::series::{Crash, Series};
use super::store::{Acked, Role, Store};
use super::{Explore, Explored, Failure, explanation, vacuity};
use crate::disk::{Fates, SimFs};
use crate::explore::point::{CrashKind, Place, Point, RecoveryRun};
use crate::explore::search::{Counts, Known, SystemUnderTest, search_beyond};
use crate::interposer;
use crate::real_io::watch_real_io;
use crate::rng::SimRng;

pub(super) struct StoreUnderTest<'a> {
    pub explore: Explore,
    pub store: &'a dyn Store,
    /// The faults of each `Place::step` from 1 on.
    steps: Mutex<Vec<Vec<Fault>>>,
    seen: Mutex<Seen>,
    /// The states that earlier searches have checked.
    pub known: Mutex<Known>,
    /// Where the seeds of the next random search begin.
    next_seed: AtomicU64,
    pub progress: Arc<ProgressLog>,
}

/// What one search found.
pub(super) struct Searched {
    pub counts: Counts,
    pub simplest: Option<Series>,
    pub is_capped: bool,
}

impl<'a> StoreUnderTest<'a> {
    pub fn new(explore: Explore, store: &'a dyn Store) -> Self {
        StoreUnderTest {
            explore,
            store,
            steps: Mutex::default(),
            seen: Mutex::new(BTreeSet::new()),
            known: Mutex::default(),
            next_seed: AtomicU64::new(0),
            progress: Arc::new(ProgressLog::new()),
        }
    }

    /// The same store, for a search that owes nothing to the earlier ones.
    pub fn anew(&self, explore: Explore) -> Self {
        StoreUnderTest {
            progress: self.progress.clone(),
            ..StoreUnderTest::new(explore, self.store)
        }
    }

    pub fn new_disk(&self) -> SimFs {
        SimFs::with_profile(1, self.explore.profile)
    }

    /// What the user calls the second closure.
    pub fn recovery_name(&self) -> &'static str {
        if self.explore.recovery_acks {
            "recovery"
        } else {
            "check"
        }
    }

    /// The whole exploration.
    pub fn run(&self) -> Explored {
        let mut counts = Counts::default();
        let verdict = self.verdict(&mut counts);
        self.explored(counts, verdict)
    }

    pub fn explored(
        &self,
        counts: Counts,
        verdict: Result<Vec<&'static str>, Failure>,
    ) -> Explored {
        let mut not_covered = coverage::not_covered(&self.explore, &lock(&self.seen));
        not_covered.extend(verdict.iter().flatten());
        Explored {
            counts,
            not_covered,
            failure: verdict.err(),
        }
    }

    /// Only this series, from a replay key.
    pub fn replayed(&self, series: &Series) -> Explored {
        let (report, fails) = self.replay(series);
        // The user asked for a replay in order to read it, so it is printed even if nothing fails.
        print!("{}", report.trace);
        Explored {
            counts: Counts::default(),
            not_covered: vec![coverage::REPLAYED],
            failure: fails.then_some(report),
        }
    }

    /// For a pass, returns what has turned out to be untested.
    pub fn verdict(&self, counts: &mut Counts) -> Result<Vec<&'static str>, Failure> {
        let (workload, real_io) =
            watch_real_io(|| self.run_process(&self.new_disk(), Role::Workload, &[]));
        self.check_workload(&workload)?;
        let mut limits = Vec::from_iter(vacuity::before_search(self, &workload, real_io)?);
        let searched = self.search();
        *counts = searched.counts;
        // A thread that outlives its run may be refused at any time, and fails all later runs.
        if let Some(escape) = interposer::take_escape() {
            return Err(Failure::without_replay(escape, ""));
        }
        if let Some(found) = searched.simplest {
            return Err(self.failure(found));
        }
        let uses_disk = lock(&self.seen).contains(coverage::RECOVERY_USES_DISK);
        limits.extend(vacuity::after_pass(self, &workload, counts, uses_disk)?);
        limits.extend(searched.is_capped.then_some(coverage::CAPPED));
        Ok(limits)
    }

    pub fn check_workload(&self, workload: &ProcessRun) -> Result<(), Failure> {
        let Some(what) = workload.violation() else {
            return Ok(());
        };
        let hint = vacuity::hint(workload);
        Err(Failure {
            what: format!("the workload failed before any crash: {what}{hint}"),
            ..self.replay(&Series::default()).0
        })
    }

    pub fn run_process(&self, disk: &SimFs, role: Role, faults: &[Fault]) -> ProcessRun {
        self.progress.count_run();
        let run = ProcessRun::new(self.store, disk, role, faults);
        let seen = coverage::seen_in(&self.explore, role, &run);
        lock(&self.seen).extend(seen);
        run
    }

    pub fn search(&self) -> Searched {
        match self.explore.seeds {
            Some(seeds) => self.try_seeds(seeds),
            None => self.try_all(),
        }
    }

    fn try_all(&self) -> Searched {
        let workload = self.crash_points(&self.new_disk(), Role::Workload);
        if let Some(last_faults) = workload.violation {
            let crashes = Vec::new();
            return Searched {
                counts: Counts::default(),
                simplest: Some(Series {
                    crashes,
                    last_faults,
                }),
                is_capped: false,
            };
        }
        let (known, bounds) = (&mut *lock(&self.known), self.explore.bounds);
        let result = search_beyond(known, self, workload.points, bounds, &mut |_| true);
        let found = result.found.into_iter().map(|found| {
            let crashes = found.trail.crashes().into_iter();
            Series {
                crashes: crashes.map(|crash| self.crash(crash)).collect(),
                last_faults: found.violation,
            }
        });
        Searched {
            counts: result.counts,
            simplest: found.min_by_key(Series::complexity),
            is_capped: !result.complete,
        }
    }

    /// The crash points of a process, with and without faults. A violation is given by its faults.
    fn crash_points(&self, disk: &SimFs, role: Role) -> RecoveryRun<Acked, Vec<Fault>> {
        let failed = |faults| RecoveryRun {
            points: Vec::new(),
            violation: Some(faults),
        };
        let run = self.run_process(disk, role, &[]);
        if run.violation().is_some() {
            return failed(Vec::new());
        }
        let all_faults = self.faults_for(&run);
        let mut points = run.into_new_points();
        for faults in all_faults {
            let run = self.run_process(disk, role, &faults);
            if run.violation().is_some() {
                return failed(faults);
            }
            let step = self.step_of(faults);
            points.extend(run.into_new_points().into_iter().map(|mut point| {
                point.place.step = step;
                point
            }));
        }
        RecoveryRun {
            points,
            violation: None,
        }
    }

    fn faults_for(&self, run: &ProcessRun) -> Vec<Vec<Fault>> {
        if self.explore.io_faults {
            faults::all(&run.ops)
        } else {
            Vec::new()
        }
    }

    fn step_of(&self, faults: Vec<Fault>) -> usize {
        let mut steps = lock(&self.steps);
        let known = steps.iter().position(|known| *known == faults);
        1 + known.unwrap_or_else(|| {
            steps.push(faults);
            steps.len() - 1
        })
    }

    fn crash(&self, (place, kind): (Place, CrashKind)) -> Crash {
        let index = place.step.checked_sub(1);
        Crash {
            faults: index.map_or(Vec::new(), |index| lock(&self.steps)[index].clone()),
            nth: place.nth,
            acks_max: None,
            kind,
        }
    }

    /// Tries a random series for each seed, until one fails.
    fn try_seeds(&self, seeds: u64) -> Searched {
        let run = self.run_process(&self.new_disk(), Role::Workload, &[]);
        let at_once = run.violation().map(|_| Series::default());
        let workload = (self.faults_for(&run), run.into_new_points());
        let mut counts = Counts::default();
        let first = self.next_seed.fetch_add(seeds, Relaxed);
        let mut seeds = first..first.saturating_add(seeds);
        let simplest =
            at_once.or_else(|| seeds.find_map(|seed| self.try_seed(&workload, seed, &mut counts)));
        Searched {
            counts,
            simplest,
            is_capped: false,
        }
    }

    /// Crashes at a random point of the workload, then of each recovery, up to `depth` crashes in
    /// all. Half of these processes meet a fault first, if there are any.
    fn try_seed(&self, workload: &Choices, seed: u64, counts: &mut Counts) -> Option<Series> {
        let mut rng = SimRng::new(seed, "explore");
        let mut series = Series::default();
        let (mut disk, mut role) = (self.new_disk(), Role::Workload);
        let mut recovery: Option<Choices> = None;
        for _ in 0..self.explore.bounds.depth {
            let (all_faults, points) = recovery.as_ref().unwrap_or(workload);
            let mut after_fault = None;
            if !all_faults.is_empty() && rng.below(2) == 0 {
                series.last_faults.clone_from(rng.pick(all_faults));
                let run = self.run_process(&disk, role, &series.last_faults);
                if run.violation().is_some() {
                    return Some(series);
                }
                after_fault = Some(run.into_new_points());
            }
            let points = after_fault.as_ref().unwrap_or(points);
            if points.is_empty() {
                break;
            }
            let point = rng.pick(points);
            (disk, role) = (point.disk.fork(), Role::Recovery(point.promised));
            // A store that stops after a fault is usually restarted without a reboot.
            let one_kill_in = if after_fault.is_some() { 2 } else { 8 };
            let kind = if rng.below(one_kill_in) == 0 && !disk.is_read_only() {
                disk.kill();
                CrashKind::Kill
            } else {
                CrashKind::Cut(disk.power_cut(&Fates::Random(rng.next_u64())).keep)
            };
            series.crashes.push(Crash {
                faults: std::mem::take(&mut series.last_faults),
                nth: point.place.nth,
                acks_max: None,
                kind,
            });
            counts.crash_points += 1;
            counts.states += 1;
            counts.recoveries += 1;
            if series.crashes.len() == self.explore.bounds.depth as usize {
                return self.check_last(&disk, role.acked()).then_some(series);
            }
            let run = self.run_process(&disk, role, &[]);
            if run.violation().is_some() {
                return Some(series);
            }
            recovery = Some((self.faults_for(&run), run.into_new_points()));
        }
        None
    }

    /// Whether a recovery fails that no crash follows.
    fn check_last(&self, disk: &SimFs, acked: Acked) -> bool {
        self.progress.count_run();
        let ops_before = disk.op_count();
        let fails = process::check(self.store, disk, acked).is_err();
        if disk.op_count() > ops_before {
            lock(&self.seen).insert(coverage::RECOVERY_USES_DISK);
        }
        fails
    }

    /// Builds the report. Its message, trace and key all come from one replay.
    pub fn failure(&self, found: Series) -> Failure {
        let shrunk = self.shrink(self.simpler(&found).unwrap_or(found));
        let (series, explanation) = explanation::explain(self, shrunk);
        Failure {
            explanation,
            ..self.replay(&series).0
        }
    }

    /// A failure that needs no faults, or fewer crashes. The search stops at its first failures,
    /// and they may be deep ones.
    fn simpler(&self, found: &Series) -> Option<Series> {
        let (mut explore, crashes) = (self.explore, found.crashes.len() as u32);
        let mut searches = Vec::new();
        if found.has_faults() {
            searches.extend((1..=explore.bounds.depth).map(|depth| (false, depth)));
        }
        searches.extend((1..crashes).map(|depth| (found.has_faults(), depth)));
        searches.into_iter().find_map(|bounds| {
            (explore.io_faults, explore.bounds.depth) = bounds;
            self.anew(explore).search().simplest
        })
    }

    /// Drops each fault, and each unsynced change that survived, if the series fails without it.
    fn shrink(&self, mut series: Series) -> Series {
        let try_without = |series: &mut Series, drop: &dyn Fn(&mut Series)| {
            let mut smaller = series.clone();
            drop(&mut smaller);
            if smaller != *series && Replay::of(self, &smaller).fails_only_at_the_end() {
                *series = smaller;
            }
        };
        for index in 0..series.crashes.len() {
            try_without(&mut series, &|series| series.crashes[index].faults.clear());
            let CrashKind::Cut(keep) = series.crashes[index].kind.clone() else {
                continue;
            };
            for unit in keep.units() {
                try_without(&mut series, &|series| {
                    if let CrashKind::Cut(keep) = &mut series.crashes[index].kind {
                        keep.remove(unit);
                    }
                });
            }
        }
        series
    }

    /// The report on a series, without an explanation, and whether the series did fail.
    pub fn replay(&self, series: &Series) -> (Failure, bool) {
        let replay = Replay::of(self, series);
        let fails = replay.violation.is_some();
        let failure = Failure {
            what: replay.violation.unwrap_or_else(|| {
                "the workload does not do the same each time: these crashes pass when repeated"
                    .to_owned()
            }),
            explanation: String::new(),
            crashes: self.store.key(series),
            trace: replay.trace,
        };
        (failure, fails)
    }
}

/// The faults that a process may meet, and its crash points without any.
type Choices = (Vec<Vec<Fault>>, Vec<Point<Acked>>);

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SystemUnderTest for StoreUnderTest<'_> {
    type Promised = Acked;
    /// The faults that the failing recovery met.
    type Violation = Vec<Fault>;

    fn recover(
        &self,
        disk: &SimFs,
        acked: &Acked,
        _: &CrashKind,
        with_points: bool,
    ) -> RecoveryRun<Acked, Vec<Fault>> {
        if with_points {
            return self.crash_points(disk, Role::Recovery(*acked));
        }
        RecoveryRun {
            points: Vec::new(),
            violation: self.check_last(disk, *acked).then(Vec::new),
        }
    }
}
