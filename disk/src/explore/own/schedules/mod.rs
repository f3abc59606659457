//! Explores a store with threads. The `frontier` says which schedule and faults the workload gets next,
//! and the `crash_queue` which crash of those runs is checked next. A state that has passed is skipped
//! in later schedules, which is sound because a recovery's schedule does not depend on the workload's.

mod conflicts;
mod crash_queue;
mod frontier;
mod scheduled;
mod shrink;
mod summary;

use std::collections::BTreeSet;
use std::sync::Mutex;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::crash_queue::{CrashQueue, Lane};
use self::frontier::{Frontier, Trial};
use self::scheduled::{Detail, ScheduledStore};
use self::summary::Summary;
use super::launcher::{Launcher, Timers};
use super::process::ProcessRun;
use super::schedule::{self, Schedule};
use super::series::Series;
use super::store::{AckLists, Role};
use super::under_test::StoreUnderTest;
use super::{Acks, Explore, Explored, ExploredSchedules, Failure, REPLAY, coverage, parsed};
use crate::explore::search::Counts;
use crate::parallel;

/// If this environment variable is set, it chooses the random schedules and the samples.
const SEED: &str = "AFTERIMAGE_SEED";
/// What an effort of 1 may cost, in the estimated microseconds of `Effort`.
const BUDGET_US: f64 = 45e6;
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
    pub timers: Timers,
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
    let store = ScheduledStore::new(launcher, &lists, options.timers);
    let mut search = ScheduleSearch {
        store: &store,
        under_test: StoreUnderTest::new(explore, &store),
        options,
        frontier: Frontier::new(seed),
        crashes: CrashQueue::new(explore.bounds, seed),
        counts: Counts::default(),
        is_capped: false,
        digests: BTreeSet::new(),
        summary: Summary::default(),
    };
    search.under_test.begin_seeds_at(seed);
    let explored = if let Ok(key) = std::env::var(REPLAY) {
        search.replay(&key)
    } else {
        let verdict = search.run();
        search.under_test.explored(search.counts, verdict)
    };
    search.summary.recovery_repeats = search
        .under_test
        .recovery_has_threads()
        .then_some(search.crashes.repeats);
    let digests = search.digests.iter().flat_map(|it| it.to_le_bytes());
    ExploredSchedules {
        explored,
        schedules: search.summary.schedules,
        distinct_schedules: search.digests.len() as u64,
        threads: search.summary.threads(),
        digest: xxh3_64(&Vec::from_iter(digests)),
        has_random_addresses: launcher.has_random_addresses(),
        notes: (search.summary).lines(&search.frontier, launcher, options.timers, seed),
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
    frontier: Frontier,
    crashes: CrashQueue,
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
        let (mut schedule, mut salt, mut course, mut series) =
            (Schedule::PLAIN, 0, None, key.trim());
        if series.starts_with(schedule::PREFIX) {
            let word;
            (word, series) = series.split_once(' ').unwrap_or((series, ""));
            schedule::Key {
                schedule,
                salt,
                course,
            } = parsed(key, word);
        }
        let store = self
            .store
            .following(schedule, Detail::Output)
            .salted(Some(salt));
        (self.under_test.on(&store)).replayed(&parsed(key, series), course)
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
            return Err(self.failure(Schedule::PLAIN, Series::default()));
        }
        let plain = self.under_test.begin(&mut limits)?;
        self.take(Trial::PLAIN, workload)?;
        if let Some(schedules) = self.options.schedules {
            while self.summary.schedules < schedules {
                let trial = self.frontier.next(self.summary.schedules < schedules / 2);
                self.try_all(vec![trial])?;
            }
        } else {
            self.spend_budget()?;
            limits.extend(self.frontier.has_faults().then_some(coverage::SOME_FAULTS));
            limits.extend(self.crashes.untried());
        }
        limits.extend(self.under_test.conclude(&plain, &self.counts)?);
        limits.extend((self.is_capped || self.crashes.is_capped).then_some(coverage::CAPPED));
        Ok(limits)
    }

    /// Always does the kind of work that has had the least so far.
    fn spend_budget(&mut self) -> Result<(), Failure> {
        let effort = self.under_test.effort.clone();
        let (budget_us, began_us) = (BUDGET_US * self.options.effort, effort.spent_us());
        let spent = || (effort.spent_us() - began_us) as f64 / budget_us;
        // The plain schedule has a head start, so that a bug which needs no race is shown without one.
        let mut shares: [(Work, f64); _] = [
            (Work::Crashes(Lane::Plain), -0.1),
            (Work::Crashes(Lane::Other), 0.0),
            (Work::Faults, 0.0),
            (Work::Schedules, 0.0),
        ];
        while let before @ ..1.0 = spent() {
            let open = shares.iter_mut().filter(|(work, _)| self.has(*work));
            let [deep, repeats] = [Lane::Deep, Lane::Repeats].map(Work::Crashes);
            match open.min_by(|a, b| a.1.total_cmp(&b.1)) {
                // If the single crashes are too many, the end of the budget still samples the others.
                Some((work, share)) if before < 0.88 || !self.has(deep) => {
                    self.do_batch(*work, before < 0.6)?;
                    *share += spent() - before;
                }
                _ if self.has(deep) => self.do_batch(deep, false)?,
                _ if self.has(repeats) => self.do_batch(repeats, false)?,
                _ => break,
            }
        }
        Ok(())
    }

    fn has(&self, work: Work) -> bool {
        match work {
            Work::Crashes(Lane::Repeats)
                if !self.under_test.recovery_has_threads()
                    || self.crashes.repeats as f64 >= RECOVERY_SCHEDULES * self.options.effort =>
            {
                false
            }
            Work::Crashes(lane) => self.crashes.has(lane),
            Work::Faults => self.frontier.has_faults(),
            Work::Schedules => {
                let further = (FURTHER_SCHEDULES * self.options.effort) as u64;
                self.frontier.has_schedules(further)
            }
        }
    }

    /// `is_early`: the schedules with one preemption come before most random ones.
    fn do_batch(&mut self, work: Work, is_early: bool) -> Result<(), Failure> {
        let len = if self.searches_each() { 1 } else { BATCH };
        let trials = match work {
            Work::Crashes(lane) => {
                let checked =
                    (self.crashes).check(lane, self.store, &self.under_test, &mut self.counts);
                return checked.map_err(|it| {
                    shrink::report(
                        &self.store.salted(Some(it.salt)),
                        &self.under_test,
                        it.schedule,
                        it.series,
                    )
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
                trial.schedule,
                Series {
                    crashes,
                    last_faults,
                },
            ));
        }
        let chain = |hash, call: &String| xxh3_64_with_seed(call.as_bytes(), hash);
        let is_new = trial.faults.is_empty()
            && self
                .digests
                .insert(run.launched.calls.iter().fold(0, chain));
        if is_new && self.digests.len() > 1 && self.digests.len().is_power_of_two() {
            self.check_repetition(&trial, &run)?;
        }
        self.frontier.extend(&trial, &run);
        let has_faults = self.under_test.explore.io_faults;
        if !self.searches_each() {
            if is_new && has_faults {
                self.frontier.add_faults(&trial, &run);
            }
            self.crashes.add_workload(trial, run);
        } else if is_new || has_faults {
            // Two schedules with the same file calls can differ after a fault.
            let store = self
                .store
                .following(trial.schedule.clone(), Detail::Verdict);
            let searched = self.under_test.on(&store).search();
            self.summary.lacks_error_paths = has_faults;
            self.counts.add(searched.counts);
            self.is_capped |= searched.is_capped;
            if let Some(found) = searched.simplest {
                return Err(self.failure(trial.schedule, found));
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

    fn failure(&self, schedule: Schedule, series: Series) -> Failure {
        shrink::report(self.store, &self.under_test, schedule, series)
    }
}
