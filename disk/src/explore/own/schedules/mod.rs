//! Explores a store with threads. The `frontier` says which schedule and faults the workload gets next,
//! and the `crash_queue` which crash of those runs is checked next. A state that has passed is skipped
//! in later schedules, which is sound because a recovery's schedule does not depend on the workload's.

mod conflicts;
mod crash_queue;
mod frontier;
mod holds;
mod orders;
mod scheduled;
mod shrink;
mod summary;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::crash_queue::{CrashQueue, Lane};
use self::frontier::{Frontier, Trial};
use self::scheduled::{Detail, ScheduledStore};
use self::summary::Summary;
use super::downtime::Downtimes;
use super::effort::TimeLimit;
use super::launcher::{Launcher, Timers};
use super::position::Position;
use super::process::ProcessRun;
use super::schedule::{self, Schedule};
use super::series::{Crash, Series};
use super::store::{AckLists, Role};
use super::under_test::{StoreUnderTest, lock};
use super::{Acks, Explore, Explored, ExploredSchedules, Failure, coverage, parsed};
use crate::disk::Keep;
use crate::explore::point::CrashKind;
use crate::explore::search::Counts;
use crate::parallel;
use crate::rng::hash;

/// If this environment variable is set, it chooses the random schedules and the samples.
const SEED: &str = "AFTERIMAGE_SEED";
/// What an effort of 1 may cost, in the estimated microseconds of `Effort`.
const BUDGET_US: f64 = 45e6;
/// A search with a budget also ends when it has used this, at an effort of up to 1. It is twice the budget,
/// so that a slow machine usually has the same result as a fast one.
const CPU_TIME_MAX: Duration = Duration::from_secs(90);
/// The plain schedule gets this part of the budget first, so that a bug which needs no race is shown
/// without one.
const HEAD_START: f64 = 0.1;
/// From then on, crashes and faults during a recovery get this part while other work is left.
const DEEP_SHARE: f64 = 0.125;
/// The number of schedules after those with at most one preemption, at an effort of 1.
const FURTHER_SCHEDULES: f64 = 300.0;
/// The same for the further schedules of all recoveries together.
const RECOVERY_SCHEDULES: f64 = 2000.0;
/// So many runs are made in parallel. It is fixed, so that the result does not depend on the jobs.
const BATCH: usize = 8;

#[derive(Debug, Clone, Copy)]
pub struct ScheduleOptions {
    /// With a number, there is no budget.
    pub schedules: Option<u64>,
    pub effort: f64,
    pub time_limit: Option<Duration>,
    /// The least and the most.
    pub downtime_ns: [u64; 2],
    pub timers: Timers,
}

impl ScheduleOptions {
    fn time_limit(&self) -> Option<TimeLimit> {
        let scaled = Duration::try_from_secs_f64(CPU_TIME_MAX.as_secs_f64() * self.effort.max(1.0));
        let default = scaled.ok().filter(|_| self.schedules.is_none());
        (self.time_limit.map(TimeLimit::Real)).or(default.map(TimeLimit::Cpu))
    }
}

/// For a process that a [`Launcher`] has started.
pub fn forwarding_acks<A>(forward: fn(&A)) -> Acks<A> {
    Acks {
        list: Mutex::default(),
        observer: None,
        forward: Some(forward),
    }
}

/// `recovery_acks`: whether the second closure can acknowledge.
pub fn explore_schedules(
    mut explore: Explore,
    recovery_acks: bool,
    options: ScheduleOptions,
    launcher: &dyn Launcher,
) -> ExploredSchedules {
    explore.recovery_acks = recovery_acks;
    let (lists, seed) = (AckLists::new(), seed());
    let downtimes = Downtimes::within(options.downtime_ns);
    let recoveries = Mutex::default();
    let position = Position::current();
    let store = ScheduledStore::new(
        launcher,
        &lists,
        &recoveries,
        options.timers,
        downtimes.usual(),
    );
    let mut search = ScheduleSearch {
        store: &store,
        under_test: StoreUnderTest::new(explore, &store, position),
        options,
        downtimes: &downtimes,
        seed,
        frontier: Frontier::new(seed, (FURTHER_SCHEDULES * options.effort) as u64),
        crashes: CrashQueue::new(explore.bounds, &downtimes, seed),
        counts: Counts::default(),
        is_capped: false,
        digests: BTreeSet::new(),
        summary: Summary::default(),
    };
    search.under_test.begin_seeds_at(seed);
    if let Some(limit) = options.time_limit() {
        search.under_test.effort.limit_time(limit);
    }
    let explored = if let Some(key) = position.requested_key() {
        search.replay(&key)
    } else {
        let verdict = search.run();
        search.under_test.explored(search.counts, verdict)
    };
    let mut notes = (search.summary).lines(&search.frontier, launcher, options.timers, seed);
    notes.extend(summary::restart_lines(
        &lock(&recoveries),
        search.under_test.recovery_name(),
        search.crashes.repeats,
        &downtimes,
    ));
    let digests = search.digests.iter().flat_map(|it| it.to_le_bytes());
    ExploredSchedules {
        explored,
        schedules: search.summary.schedules,
        distinct_schedules: search.digests.len() as u64,
        threads: search.summary.threads(),
        digest: xxh3_64(&Vec::from_iter(digests)),
        has_random_addresses: launcher.has_random_addresses(),
        notes,
    }
}

/// Any text will do, such as a date or the hash of a commit.
fn seed() -> u64 {
    let text = std::env::var_os(SEED).unwrap_or_default();
    match text.to_string_lossy().trim() {
        "" => 0,
        text => text.parse().unwrap_or_else(|_| xxh3_64(text.as_bytes())),
    }
}

struct ScheduleSearch<'a> {
    store: &'a ScheduledStore<'a>,
    under_test: StoreUnderTest<'a>,
    options: ScheduleOptions,
    downtimes: &'a Downtimes,
    seed: u64,
    frontier: Frontier,
    crashes: CrashQueue<'a>,
    counts: Counts,
    is_capped: bool,
    /// Those of the file calls of the workload's runs without faults.
    digests: BTreeSet<u64>,
    summary: Summary,
}

/// The kinds of work that share the budget.
#[derive(Clone, Copy, PartialEq)]
enum Work {
    Crashes(Lane),
    Faults,
    Schedules,
}

impl ScheduleSearch<'_> {
    fn replay(&self, key: &str) -> Explored {
        let (word, series) = match key.trim() {
            key if key.starts_with(schedule::PREFIX) => key.split_once(' ').unwrap_or((key, "")),
            series => ("threads=plain", series),
        };
        let word: schedule::Key = parsed(key, word);
        let store = (self.store.following(word.schedule, Detail::Output))
            .salted(Some(word.salt))
            .with_downtime(word.downtime_ns);
        (self.under_test.on(&store)).replayed(&parsed(key, series), word.course)
    }

    /// Whether the user has said how many schedules or crashes there are to be. Each schedule is then
    /// searched by itself, as a store without threads would be.
    fn searches_each(&self) -> bool {
        self.options.schedules.is_some() || self.under_test.explore.seeds.is_some()
    }

    fn run(&mut self) -> Result<Vec<&'static str>, Failure> {
        let workload = self.attempt(&Trial::PLAIN);
        self.check_repetition(&Trial::PLAIN, &workload)?;
        let mut limits = Vec::new();
        if workload.violation().is_some() {
            return Err(self.failure(self.store, Schedule::PLAIN, Series::default()));
        }
        let plain = self.under_test.begin(&mut limits)?;
        self.take(Trial::PLAIN, workload)?;
        if self.searches_each() {
            self.try_downtimes(&plain)?;
        }
        let effort = self.under_test.effort.clone();
        if let Some(schedules) = self.options.schedules {
            while self.summary.schedules < schedules && !effort.must_stop_for_time() {
                let trial = self.frontier.next(self.summary.schedules < schedules / 2);
                self.try_all(vec![trial])?;
            }
        } else {
            self.spend_budget()?;
            limits.extend(self.frontier.has_faults().then_some(coverage::SOME_FAULTS));
            limits.extend(self.crashes.untried());
        }
        let is_sampled = self.summary.threads() > 1 && self.frontier.exhausted() < Some(1);
        limits.extend(is_sampled.then_some(coverage::SOME_SCHEDULES));
        let may_deadlock = self.summary.has_blocked() || self.store.recovery_has_blocked();
        limits.extend(may_deadlock.then_some(coverage::BLOCKED_WORKERS));
        limits.extend(
            effort
                .has_run_out_of_time()
                .then_some(coverage::OUT_OF_TIME),
        );
        limits.extend(self.under_test.conclude(&plain, &self.counts)?);
        limits.extend((self.is_capped || self.crashes.is_capped).then_some(coverage::CAPPED));
        Ok(limits)
    }

    /// Without the crash queue a schedule has one downtime, so the plain restarts get the others here.
    fn try_downtimes(&mut self, plain: &ProcessRun) -> Result<(), Failure> {
        if !self.store.recovery_reads_date() || self.counts.recoveries == 0 {
            return Ok(());
        }
        let end = plain.point(0);
        let mut kinds = vec![CrashKind::Cut(Keep::default())];
        kinds.extend(end.has_kill(&end.disk.pending()).then_some(CrashKind::Kill));
        for downtime_ns in self
            .downtimes
            .all()
            .iter()
            .filter(|ns| **ns != self.store.downtime_ns)
        {
            let store = self.store.with_downtime(*downtime_ns);
            for kind in &kinds {
                self.counts.recoveries += 1;
                if (self.under_test.on(&store)).check_last(&end.crashed(kind), end.promised) {
                    let crash = Crash {
                        faults: Vec::new(),
                        nth: 0,
                        acks_max: None,
                        kind: kind.clone(),
                    };
                    let series = Series {
                        crashes: vec![crash],
                        last_faults: Vec::new(),
                    };
                    return Err(self.failure(&store, Schedule::PLAIN, series));
                }
            }
        }
        Ok(())
    }

    /// Always does the kind of work that has had the least so far.
    fn spend_budget(&mut self) -> Result<(), Failure> {
        let effort = self.under_test.effort.clone();
        let (budget_us, began_us) = (BUDGET_US * self.options.effort, effort.spent_us());
        let spent = || (effort.spent_us() - began_us) as f64 / budget_us;
        let mut shares: [(Work, f64); _] = [
            (Work::Crashes(Lane::Plain), -HEAD_START),
            (Work::Crashes(Lane::Other), 0.0),
            (Work::Faults, 0.0),
            (Work::Schedules, 0.0),
        ];
        let (deep, mut deep_share) = (Work::Crashes(Lane::Deep), 0.0);
        let last = [Lane::Deep, Lane::Downtimes, Lane::Repeats].map(Work::Crashes);
        while let before @ ..1.0 = spent() {
            let is_deep_due = self.has(deep) && deep_share < (before - HEAD_START) * DEEP_SHARE;
            let open = (shares.iter_mut()).filter(|(work, _)| !is_deep_due && self.has(*work));
            let (work, share) = match open.min_by(|a, b| a.1.total_cmp(&b.1)) {
                Some((work, share)) => (*work, share),
                None => match last.into_iter().find(|work| self.has(*work)) {
                    Some(work) => (work, &mut deep_share),
                    None => break,
                },
            };
            // However short the time is, some crash is checked.
            if self.counts.recoveries > 0 && effort.must_stop_for_time() {
                break;
            }
            self.do_batch(work, before < 0.6)?;
            *share += spent() - before;
        }
        Ok(())
    }

    fn has(&self, work: Work) -> bool {
        match work {
            Work::Crashes(Lane::Repeats)
                if !self.store.recovery_has_threads()
                    || self.crashes.repeats as f64 >= RECOVERY_SCHEDULES * self.options.effort =>
            {
                false
            }
            Work::Crashes(Lane::Downtimes) if !self.store.recovery_reads_date() => false,
            Work::Crashes(lane) => self.crashes.has(lane),
            Work::Faults => self.frontier.has_faults(),
            Work::Schedules => self.frontier.has_schedules(),
        }
    }

    /// `is_early`: the schedules with one preemption come before most random ones.
    fn do_batch(&mut self, work: Work, is_early: bool) -> Result<(), Failure> {
        let len = if self.searches_each() { 1 } else { BATCH };
        let trials = match work {
            Work::Crashes(lane) => {
                let checked =
                    (self.crashes).check(lane, self.store, &self.under_test, &mut self.counts);
                return checked.map_err(|found| {
                    self.failure(&found.applied_to(self.store), found.schedule, found.series)
                });
            }
            Work::Faults => Vec::from_iter((0..len).map_while(|_| self.frontier.next_fault())),
            Work::Schedules => Vec::from_iter((0..len).map(|_| self.frontier.next(is_early))),
        };
        self.try_all(trials)
    }

    fn attempt(&self, trial: &Trial) -> ProcessRun {
        let store = (self.store).following(trial.schedule.clone(), Detail::Trace(trial.tracing));
        let under_test = self.under_test.on(&store);
        under_test.run_process(&under_test.new_disk(), Role::Workload, &trial.faults)
    }

    fn try_all(&mut self, trials: Vec<Trial>) -> Result<(), Failure> {
        let jobs = self.under_test.explore.bounds.jobs;
        let runs = parallel::map(jobs, trials, |trial| (self.attempt(&trial), trial));
        runs.into_iter()
            .try_for_each(|(run, trial)| self.take(trial, run))
    }

    /// Takes in a run of the workload, and checks or queues its crashes.
    fn take(&mut self, trial: Trial, run: ProcessRun) -> Result<(), Failure> {
        self.summary.add(&trial, &run.launched);
        if run.violation().is_some() {
            let (crashes, last_faults) = (Vec::new(), trial.faults);
            return Err(self.failure(
                self.store,
                trial.schedule,
                Series {
                    crashes,
                    last_faults,
                },
            ));
        }
        let chain = |hash, call: &String| xxh3_64_with_seed(call.as_bytes(), hash);
        let digest = run.launched.calls.iter().fold(0, chain);
        let is_new = trial.faults.is_empty() && self.digests.insert(digest);
        if is_new && self.digests.len() > 1 && self.digests.len().is_power_of_two() {
            self.check_repetition(&trial, &run)?;
        }
        self.frontier.extend(&trial, &run, digest);
        let has_faults = self.under_test.explore.io_faults;
        if !self.searches_each() {
            if is_new && has_faults {
                self.frontier.add_faults(&trial, &run);
            }
            self.crashes.add_workload(trial, run);
        } else if is_new || has_faults {
            // Two schedules with the same file calls can differ after a fault.
            let mut store = self
                .store
                .following(trial.schedule.clone(), Detail::Verdict);
            if self.summary.schedules > 1 {
                store.downtime_ns = self
                    .downtimes
                    .draw(hash(&[self.seed, self.summary.schedules]));
            }
            let searched = self.under_test.on(&store).search();
            self.summary.lacks_error_paths = has_faults;
            self.counts.add(searched.counts);
            self.is_capped |= searched.is_capped;
            if let Some(found) = searched.simplest {
                return Err(self.failure(&store, trial.schedule, found));
            }
        }
        Ok(())
    }

    /// The run must do the same a second time, and so must a recovery after it.
    fn check_repetition(&self, trial: &Trial, run: &ProcessRun) -> Result<(), Failure> {
        let store = self.store.following(trial.schedule.clone(), Detail::CALLS);
        let again = |disk, role| ProcessRun::new(&self.under_test.on(&store), disk, role, &[]);
        let (empty, end) = (self.under_test.new_disk(), run.point(0));
        store.compare([run, &again(&empty, Role::Workload)], "workload")?;
        if run.stop.is_some() {
            return Ok(());
        }
        let disk = end.disk.fork();
        disk.kill();
        let runs = [(); 2].map(|()| again(&disk, Role::Recovery(end.promised)));
        store.compare(runs.each_ref(), self.under_test.recovery_name())
    }

    fn failure(&self, store: &ScheduledStore<'_>, schedule: Schedule, series: Series) -> Failure {
        shrink::report(store, &self.under_test, self.downtimes, schedule, series)
    }
}
