//! Connects a user's store to the crash search, exhaustive or random.
//!
//! The search knows only crash points. So a process that may meet faults is run once without them
//! and once for each, and its crash points are those of all these runs. `Place::step` says which
//! faults led to a point.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_fs::Fs;

use super::coverage::{self, Seen};
use super::effort::Effort;
use super::excuses::Excuses;
use super::faults::{self, Fault};
use super::known::FailureFilter;
use super::position::Position;
use super::process::{self, ProcessRun};
use super::replay::Replay;
use super::series::{Crash, Series};
use super::shrink::report_of;
use super::store::{Acked, Ended, Observer, Role, Store};
use super::{ExcusedRuns, Explore, Explored, Failure, vacuity};
use crate::disk::{Fates, OpRecord, SimFs};
use crate::explore::point::{CrashKind, Place, Point, RecoveryRun};
use crate::explore::search::{
    Bounds, Counts, FailedRecovery, Known, Sweep, SystemUnderTest, search_beyond,
};
use crate::rng::SimRng;
use crate::{interposer, parallel};

/// So many random series are tried in parallel. It is fixed, so that the result does not depend on the jobs.
const SEED_BATCH: usize = 16;

pub(super) struct StoreUnderTest<'a> {
    pub explore: Explore,
    pub store: &'a dyn Store,
    /// The faults of each `Place::step` from 1 on.
    steps: Mutex<Vec<Vec<Fault>>>,
    /// The names that the workload gives to files.
    pub files: Mutex<BTreeSet<String>>,
    seen: Arc<Mutex<Seen>>,
    excuses: Arc<Mutex<Excuses>>,
    /// The states that earlier searches have checked.
    known: Arc<Mutex<Known>>,
    /// Where the seeds of the next random search begin.
    next_seed: Arc<AtomicU64>,
    pub effort: Arc<Effort>,
    pub filter: Arc<FailureFilter>,
    suppressed: Suppressed,
    pub position: Position,
}

/// Which failures of the store do not count.
#[derive(Clone, Copy)]
enum Suppressed {
    Nothing,
    Known,
    /// All but the one that the `FailureFilter` has chosen.
    Others,
}

/// What one search found.
pub(super) struct Searched {
    pub counts: Counts,
    pub simplest: Option<Series>,
    pub is_capped: bool,
}

impl<'a> StoreUnderTest<'a> {
    pub fn new(explore: Explore, store: &'a dyn Store, position: Position) -> Self {
        StoreUnderTest {
            explore,
            store,
            steps: Mutex::default(),
            files: Mutex::default(),
            seen: Arc::default(),
            excuses: Arc::default(),
            known: Arc::default(),
            next_seed: Arc::default(),
            effort: Arc::new(Effort::new()),
            filter: Arc::new(FailureFilter::new(explore.known)),
            suppressed: Suppressed::Known,
            position,
        }
    }

    /// The same store, for a search that owes nothing to the earlier ones.
    pub fn anew(&self, explore: Explore) -> Self {
        StoreUnderTest {
            explore,
            seen: Arc::default(),
            excuses: Arc::default(),
            known: Arc::default(),
            next_seed: Arc::default(),
            ..self.on(self.store)
        }
    }

    /// The same, for a search after the failure. It may cost as much as one stage of shrinking.
    pub fn for_one_stage(&self, explore: Explore) -> Self {
        StoreUnderTest {
            effort: Arc::new(self.effort.after_failure()),
            ..self.anew(explore)
        }
    }

    fn suppressing(&self, suppressed: Suppressed) -> Self {
        StoreUnderTest {
            suppressed,
            ..self.on(self.store)
        }
    }

    /// The same exploration, in which only the failure that was announced counts.
    pub fn for_chosen_failure(&self) -> Self {
        self.suppressing(Suppressed::Others)
    }

    pub fn for_any_failure(&self) -> Self {
        self.suppressing(Suppressed::Known)
    }

    /// The same exploration, with another schedule of the store.
    pub fn on<'b>(&self, store: &'b dyn Store) -> StoreUnderTest<'b> {
        StoreUnderTest {
            explore: self.explore,
            store,
            steps: Mutex::default(),
            files: Mutex::default(),
            seen: self.seen.clone(),
            excuses: self.excuses.clone(),
            known: self.known.clone(),
            next_seed: self.next_seed.clone(),
            effort: self.effort.clone(),
            filter: self.filter.clone(),
            suppressed: self.suppressed,
            position: self.position,
        }
    }

    pub fn begin_seeds_at(&self, seed: u64) {
        self.next_seed.store(seed << 32 >> 1, Relaxed);
    }

    /// Every process is run through here, so that its cost counts.
    pub fn run_store(
        &self,
        disk: &SimFs,
        fs: Arc<dyn Fs>,
        role: Role,
        observer: Option<Observer>,
    ) -> Ended {
        let ops_before = disk.op_count();
        let mut ended = self.store.run(disk, fs, role, observer);
        self.effort
            .count_run(20 * (1 + disk.op_count() - ops_before) + ended.launched.cost_us);
        self.effort.count_cpu_time(ended.launched.cpu_ms);
        if let Err(stop) = &mut ended.result {
            let is_known = self.filter.is_known(&stop.message);
            stop.is_suppressed = match self.suppressed {
                Suppressed::Nothing => false,
                Suppressed::Known => is_known,
                Suppressed::Others => is_known || !self.filter.is_chosen(&stop.message),
            };
        }
        ended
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
        let verdict = vacuity::on_simulated_disk(self, || self.verdict(&mut counts)).flatten();
        self.explored(counts, verdict)
    }

    pub fn explored(
        &self,
        counts: Counts,
        verdict: Result<Vec<&'static str>, Failure>,
    ) -> Explored {
        let mut not_covered = coverage::not_covered(&self.explore, &lock(&self.seen));
        not_covered.extend(verdict.iter().flatten());
        not_covered.extend(
            self.filter
                .has_counted()
                .then_some(coverage::KNOWN_FAILURES),
        );
        let failure = verdict.err().or_else(|| self.qualify_pass(&not_covered));
        if failure.is_none() {
            self.position.count_pass();
        }
        Explored {
            counts,
            not_covered,
            excused: lock(&self.excuses).runs.clone(),
            failure,
        }
    }

    /// The harness hides the output of a test that passes, so this prints what limits the pass. It fails
    /// a search that had to be complete.
    fn qualify_pass(&self, not_covered: &[&'static str]) -> Option<Failure> {
        for line in self.filter.lines() {
            self.effort.tell(&line);
        }
        let mut omissions = coverage::omissions(not_covered);
        if self.explore.require_complete {
            omissions.extend(
                self.explore
                    .seeds
                    .map(|_| "the crashes that `seeds` has not drawn"),
            );
        }
        if omissions.is_empty() {
            return None;
        }
        let what = format!(
            "the search is INCOMPLETE; not tried: {}",
            omissions.join("; ")
        );
        if !self.explore.require_complete {
            self.effort.tell(&what);
            return None;
        }
        Some(Failure::without_replay(
            what,
            "Nothing else has failed, but `require_complete` is set. If a limit has ended the search, \
             raise it or shorten the workload.",
        ))
    }

    /// Only this series, from a replay key.
    pub fn replayed(&self, series: &Series, course: Option<u16>) -> Explored {
        vacuity::on_simulated_disk(self, || self.replay(series, course))
            .unwrap_or_else(|failure| self.explored(Counts::default(), Err(failure)))
    }

    fn replay(&self, series: &Series, course: Option<u16>) -> Explored {
        let replay = Replay::of(&self.suppressing(Suppressed::Nothing), series);
        let misfit = replay.misfit(series, course).map(|why| {
            Failure::without_replay(
                format!("the replay key does not fit this build: {why}"),
                "So this run says nothing about the failure. Use the code, the options and the Cargo profile \
                 that have printed the key. To check a fix, run the test without a key.",
            )
        });
        let (fails, report) = (replay.violation.is_some(), report_of(replay));
        // The user asked for a replay in order to read it, so it is printed even if nothing fails.
        print!("{}", report.trace);
        Explored {
            counts: Counts::default(),
            not_covered: vec![coverage::REPLAYED],
            excused: ExcusedRuns::default(),
            failure: fails.then_some(report).or(misfit),
        }
    }

    /// For a pass, returns what has turned out to be untested.
    fn verdict(&self, counts: &mut Counts) -> Result<Vec<&'static str>, Failure> {
        let mut limits = Vec::new();
        let workload = self.begin(&mut limits)?;
        let searched = self.search();
        *counts = searched.counts;
        // A thread that outlives its run may be refused at any time, and fails all later runs.
        if let Some(escape) = interposer::take_escape() {
            return Err(Failure::without_replay(escape, ""));
        }
        if let Some(found) = searched.simplest {
            return Err(self.failure(found).0);
        }
        limits.extend(self.conclude(&workload, counts)?);
        limits.extend(searched.is_capped.then_some(coverage::CAPPED));
        Ok(limits)
    }

    /// Runs the workload without a crash, and fails if a search would mean nothing.
    pub fn begin(&self, limits: &mut Vec<&'static str>) -> Result<ProcessRun, Failure> {
        let workload = self.run_process(&self.new_disk(), Role::Workload, &[]);
        let names = workload.ops.iter().filter_map(OpRecord::new_name);
        lock(&self.files).extend(names.map(str::to_owned));
        self.check_workload(&workload)?;
        limits.extend(workload.failure().map(|_| coverage::REST_OF_WORKLOAD));
        limits.extend(vacuity::before_search(self, &workload)?);
        Ok(workload)
    }

    /// Fails if the search that has passed could not have failed.
    pub fn conclude(
        &self,
        workload: &ProcessRun,
        counts: &Counts,
    ) -> Result<Option<&'static str>, Failure> {
        let seen = lock(&self.seen).clone();
        let excuses = lock(&self.excuses).clone();
        vacuity::after_pass(self, workload, counts, &seen, &excuses)
    }

    fn check_workload(&self, workload: &ProcessRun) -> Result<(), Failure> {
        let Some(what) = workload.violation() else {
            return Ok(());
        };
        let hint = vacuity::hint(workload);
        Err(Failure {
            what: format!("the workload failed before any crash: {what}{hint}"),
            ..report_of(Replay::of(self, &Series::default()))
        })
    }

    pub fn run_process(&self, disk: &SimFs, role: Role, faults: &[Fault]) -> ProcessRun {
        let run = ProcessRun::new(self, disk, role, faults);
        let seen = coverage::seen_in(&self.explore, role, &run);
        lock(&self.seen).extend(seen);
        lock(&self.excuses).add(&self.explore, role, faults, &run);
        if let Some(stop) = run.failure() {
            self.filter.count(&stop.message);
        }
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
        let series_of = |found: &FailedRecovery<Vec<Fault>>| Series {
            crashes: Vec::from_iter(found.trail.crashes().into_iter().map(|it| self.crash(it))),
            last_faults: found.violation.clone(),
        };
        let watch = &mut |counts: &Counts, found: &[_]| {
            if let Some(first) = found.first() {
                self.announce(&series_of(first));
            }
            !self.must_stop(counts)
        };
        let (known, bounds) = (&mut *lock(&self.known), self.explore.bounds);
        // Single crashes are a small part of the work, and show most bugs.
        let single = (bounds.depth > 1).then(|| {
            let points = workload.points.iter().map(Point::fork).collect();
            search_beyond(
                &mut known.clone(),
                self,
                points,
                Bounds { depth: 1, ..bounds },
                Sweep::Extremes,
                watch,
            )
        });
        let result = (single
            .filter(|it| !it.found.is_empty() || self.effort.has_run_out_of_time()))
        .unwrap_or_else(|| {
            search_beyond(known, self, workload.points, bounds, Sweep::Extremes, watch)
        });
        Searched {
            counts: result.counts,
            simplest: self.simplest_of(result.found.iter().map(series_of).collect()),
            is_capped: !result.complete && !self.effort.has_run_out_of_time(),
        }
    }

    /// The simplest series that fails like the first one, which was announced.
    fn simplest_of(&self, found: Vec<Series>) -> Option<Series> {
        let (first, others) = found.split_first()?;
        let mut simpler = Vec::from_iter(
            others
                .iter()
                .filter(|it| it.complexity() < first.complexity()),
        );
        simpler.sort_by_key(|series| series.complexity());
        let chosen = self.for_chosen_failure();
        let fails_alike = |series: &&Series| Replay::of(&chosen, series).violation.is_some();
        Some(
            simpler
                .into_iter()
                .find(fails_alike)
                .unwrap_or(first)
                .clone(),
        )
    }

    /// However short the time is, some crash is checked.
    fn must_stop(&self, counts: &Counts) -> bool {
        self.effort.has_searched_enough()
            || counts.recoveries > 0 && self.effort.must_stop_for_time()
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
            // Only the workload's runs are not in parallel, and so see the same cost each time.
            if matches!(role, Role::Workload) && self.effort.has_searched_enough() {
                break;
            }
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

    pub fn faults_for(&self, run: &ProcessRun) -> Vec<Vec<Fault>> {
        if self.explore.io_faults && !run.is_dead_end() {
            Vec::from_iter(
                faults::by_operation(&run.ops)
                    .into_iter()
                    .map(|(_, faults)| faults),
            )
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
        let mut simplest = run.violation().map(|_| Series::default());
        let workload = (self.faults_for(&run), run.into_new_points());
        let mut counts = Counts::default();
        let first = self.next_seed.fetch_add(seeds, Relaxed);
        let mut seeds = first..first.saturating_add(seeds);
        while simplest.is_none() && !seeds.is_empty() && !self.must_stop(&counts) {
            let batch = seeds.by_ref().take(SEED_BATCH).collect();
            let tried = parallel::map(self.explore.bounds.jobs, batch, |seed| {
                let mut counts = Counts::default();
                (self.try_seed(&workload, seed, &mut counts), counts)
            });
            simplest = tried.into_iter().find_map(|(found, of_seed)| {
                counts.add(of_seed);
                found
            });
        }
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
    pub fn check_last(&self, disk: &SimFs, acked: Acked) -> bool {
        let ops_before = disk.op_count();
        let fails = process::check(self, disk, acked).is_err_and(|stop| {
            self.filter.count(&stop.message);
            !stop.is_suppressed
        });
        if disk.op_count() > ops_before {
            lock(&self.seen).insert(coverage::RECOVERY_USES_DISK);
        }
        fails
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
