//! Runs a test on many seeds. `#[madsim::test]` can't be used, because it builds its own runtime
//! and offers no way to add a plugin to it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::task::Poll;
use std::time::Duration;
use std::{env, mem};

use afterimage_disk::interposer::{begin_run, take_escape};
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::panics::caught;
use afterimage_disk::real_io::RealIoGuard;
use afterimage_disk::{parallel, rng};
use madsim::runtime::{Builder, Runtime};

use super::explain::explain;
use super::log::Log;
use super::plan::{Choice, Plan};
use super::progress::Progress;
use super::regressions::{Regression, Regressions};
use super::report::{Excuse, RegressionNote};
use super::shrink::{Shrinker, fails_alike};
use super::variant::Variant;
use super::{
    CURRENT, DiskConfig, Disks, Error, FailedSeed, Plugin, Report, Shrunk, Stats, lock, replay,
};

/// Runs `body` under madsim on 100 seeds, with a simulated disk for each node. Short for
/// `Test::new().run(body)`.
#[track_caller]
pub fn test<F: Future<Output = ()>>(body: impl Fn() -> F + Sync) -> Report {
    Test::new().run(body)
}

/// A madsim test with simulated disks. It replaces `#[madsim::test]`, and reads the same
/// environment variables, which override the settings made here:
///
/// | Variable | Effect |
/// |---|---|
/// | `MADSIM_TEST_SEED` | Replays this seed, and prints every operation and what each power cut lost |
/// | `AFTERIMAGE_FAULTS` | With `MADSIM_TEST_SEED`: only these faults, as a failure lists them |
/// | `AFTERIMAGE_VARIANT` | With `MADSIM_TEST_SEED`: the variant of the seed in which a regression has failed |
/// | `MADSIM_TEST_NUM` | The number of seeds; with `MADSIM_TEST_SEED`, from that one on |
/// | `MADSIM_TEST_JOBS` | How many seeds run at once; the result does not depend on it |
/// | `MADSIM_TEST_CHECK_DETERMINISM` | [`Test::check_determinism`] |
/// | `MADSIM_TEST_TIME_LIMIT` | [`Test::time_limit`], in seconds |
/// | `MADSIM_TEST_CONFIG` | [`Test::madsim_config`], as the path of a TOML file |
/// | `MADSIM_ALLOW_SYSTEM_THREAD` | Lets the test start threads, at the cost of determinism |
///
/// Unlike madsim's, the seeds start at 0 and not at the current time.
#[derive(Debug, Clone)]
#[must_use = "a test does nothing until `run`"]
pub struct Test {
    first_seed: Option<u64>,
    seeds: u64,
    regressions: Option<Regressions>,
    disks: DiskConfig,
    madsim: madsim::Config,
    time_limit: Duration,
    shrink_runs: u32,
    shrink_time: Option<Duration>,
    shows_progress: bool,
    checks_determinism: bool,
    allows_unfired_faults: bool,
    allows_real_io: bool,
}

impl Default for Test {
    fn default() -> Self {
        Test {
            first_seed: None,
            seeds: 100,
            regressions: None,
            disks: DiskConfig::default(),
            madsim: madsim::Config::default(),
            time_limit: Duration::from_secs(3600),
            shrink_runs: 400,
            shrink_time: None,
            shows_progress: false,
            checks_determinism: false,
            allows_unfired_faults: false,
            allows_real_io: false,
        }
    }
}

impl Test {
    /// 100 seeds, on disks without random faults.
    pub fn new() -> Self {
        Test::default()
    }

    /// Runs this many seeds, from 0 or from [`Test::first_seed`].
    pub fn seeds(mut self, count: u64) -> Self {
        self.seeds = count;
        self
    }

    /// Begins with this seed instead of 0. With `seeds(1)`, the test replays that seed, which need not meet
    /// every fault.
    pub fn first_seed(mut self, seed: u64) -> Self {
        self.first_seed = Some(seed);
        self
    }

    /// Where [`Test::run`] saves a failure. For the test `NAME` in `tests/kv.rs`, the default is
    /// `tests/kv.regressions/NAME`.
    pub fn regression_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.regressions = Some(Regressions(dir.into()));
        self
    }

    /// The disk of each new node. The test's own node gets no random faults.
    pub fn disks(mut self, config: DiskConfig) -> Self {
        self.disks = config;
        self
    }

    /// madsim's settings, such as the network's latency and loss.
    pub fn madsim_config(mut self, config: madsim::Config) -> Self {
        self.madsim = config;
        self
    }

    /// Fails a seed that takes more simulated time than this. Default: one hour.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = limit;
        self
    }

    /// How often a failing seed may be run again to shrink it. Default: 400. With 0, a failure is
    /// neither shrunk nor explained. A run that reached the time limit gets a twentieth of these.
    pub fn shrink_runs(mut self, runs: u32) -> Self {
        self.shrink_runs = runs;
        self
    }

    /// Stops shrinking after this much real time. How far it gets then depends on the machine.
    /// Default: no limit.
    pub fn shrink_time(mut self, limit: Duration) -> Self {
        self.shrink_time = Some(limit);
        self
    }

    /// Runs each seed twice, and fails if the disk activity or the outcome differs.
    pub fn check_determinism(mut self) -> Self {
        self.checks_determinism = true;
        self
    }

    /// Passes even if a fault that the test asked for fired in no seed, or no fault at all, or if no
    /// disk was read after a crash. The [`Report`] then says so.
    pub fn allow_unfired_faults(mut self) -> Self {
        self.allows_unfired_faults = true;
        self
    }

    /// Lets the test change real files, such as a log file. On Linux, that is otherwise refused, and
    /// fails the test.
    pub fn allow_real_io(mut self) -> Self {
        self.allows_real_io = true;
        self
    }

    /// Runs `body` for the test's regressions and then once for each seed, and prints what was covered.
    /// A failure is printed at once, and then shrunk and saved as a regression. A replay of one seed
    /// neither runs nor saves regressions.
    ///
    /// # Panics
    ///
    /// With the text of the [`Error`], if the test does not pass. Also if a regression can't be read.
    #[track_caller]
    pub fn run<F: Future<Output = ()>>(&self, body: impl Fn() -> F + Sync) -> Report {
        let source = Path::new(Location::caller().file());
        let dir = (!self.is_replay(&self.settings()))
            .then(|| (self.regressions.clone()).unwrap_or_else(|| Regressions::beside(source)));
        let regressions = match dir.as_ref().map(Regressions::load).transpose() {
            Ok(regressions) => regressions.unwrap_or_default(),
            Err(why) => panic!("{}", safe_for_logs(&why)),
        };
        match self.clone().show_progress().search(&regressions, &body) {
            Ok(report) => {
                eprintln!("{report}");
                report
            }
            Err(Error::Failed(mut failure))
                if failure.regression.is_none() && !failure.is_flaky =>
            {
                let saved = dir.map(|dir| dir.save(&failure));
                failure.regression = saved.map(|saved| {
                    saved.map_or_else(RegressionNote::NotSaved, RegressionNote::Saved)
                });
                panic!("{failure}")
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// Like [`Test::run`], but returns the error and does not print it. It neither runs nor saves
    /// regressions, so it suits a seeded bug that must be found.
    ///
    /// # Panics
    ///
    /// If an environment variable is invalid.
    pub fn try_run<F: Future<Output = ()>>(
        &self,
        body: impl Fn() -> F + Sync,
    ) -> Result<Report, Error> {
        self.search(&[], &body)
    }

    fn search<F: Future<Output = ()>>(
        &self,
        regressions: &[Regression],
        body: &(impl Fn() -> F + Sync),
    ) -> Result<Report, Error> {
        let settings = self.settings();
        let is_traced = is_set("MADSIM_TEST_SEED") && settings.count == 1;
        let replayed = replay::plan(is_traced);
        let number = replay::variant(is_traced);
        let plan = replayed.clone().unwrap_or_default();
        let limit = settings.time_limit.unwrap_or(self.time_limit);
        let guard = RealIoGuard::of_this_test();
        // A fresh thread for each run: std draws the keys of its hash maps once per thread.
        let run_once = |variant: Variant, log, limit| {
            let run = || self.simulate(&settings, variant, log, limit, body);
            guard
                .run_on_new_thread(self.allows_real_io, run)
                .map_err(|error| real_io(variant.seed, &error))
        };
        let failure = |variant, run| {
            // The finding outranks a repetition's change of a real file.
            let again = |log, limit| run_once(variant, log, limit).ok();
            Box::new(self.failure(variant, run, replayed.is_none(), limit, &again))
        };
        for regression in regressions {
            let run = |variant, plan| run_once(variant, Log::new(plan), limit);
            if let Some((variant, run)) = regression.first_failure(run)? {
                let mut failure = failure(variant, run);
                failure.regression = Some(RegressionNote::Replayed(regression.path.clone()));
                return Err(Error::Failed(failure));
            }
        }
        let run_seed = |seed| {
            let variant = Variant { seed, number };
            let mut log = Log::new(plan.clone());
            log.is_verbose = is_traced;
            let run = run_once(variant, log, limit)?;
            if settings.check && run.panic.is_none() {
                let again = run_once(variant, Log::new(plan.clone()), limit)?;
                if again.panic.is_some() || again.log.digest() != run.log.digest() {
                    return Err(Error::Nondeterministic(seed));
                }
            }
            Ok((variant, run))
        };
        let mut report = Report {
            seeds: settings.count,
            regressions: regressions.len(),
            stats: Stats::default(),
            digest: 0,
            unfired: Vec::new(),
            has_struck: false,
            has_read_after_crash: false,
            excuse: match (self.allows_unfired_faults, self.is_replay(&settings)) {
                (true, _) => Some(Excuse::Allowed),
                (false, true) if is_traced => Some(Excuse::Replay),
                (false, true) => Some(Excuse::Kept),
                (false, false) => None,
            },
            allows_real_io: self.allows_real_io,
        };
        let mut expected = BTreeMap::<String, bool>::new();
        let mut seeds = (0..settings.count).map(|index| settings.seed.wrapping_add(index));
        let jobs = usize::from(settings.jobs.max(1));
        loop {
            let batch: Vec<u64> = seeds.by_ref().take(jobs).collect();
            if batch.is_empty() {
                break;
            }
            for run in parallel::map(jobs, batch, run_seed) {
                let (variant, run) = run?;
                guard
                    .verify_lookups(&run.log.files)
                    .map_err(|error| real_io(variant.seed, &error))?;
                if run.panic.is_some() {
                    return Err(Error::Failed(failure(variant, run)));
                }
                report.has_struck |= run.has_struck;
                report.has_read_after_crash |= run.has_read_after_crash;
                report.stats = report.stats.plus(run.stats);
                report.digest = rng::hash(&[report.digest, run.log.digest()]);
                for (fault, has_fired) in run.log.expected {
                    *expected.entry(fault).or_default() |= has_fired;
                }
            }
        }
        expected.retain(|_, has_fired| !*has_fired);
        report.unfired = Vec::from_iter(expected.into_keys());
        report.unless_vacuous()
    }

    /// Whether the environment or the test has chosen one seed out of a campaign.
    fn is_replay(&self, settings: &Builder) -> bool {
        let is_kept = self.first_seed.is_some() && self.seeds == 1;
        settings.count == 1 && (is_kept || is_set("MADSIM_TEST_SEED"))
    }

    /// The environment's settings, with ours where it has none.
    fn settings(&self) -> Builder {
        let mut settings = Builder::from_env();
        if !is_set("MADSIM_TEST_SEED") {
            settings.seed = self.first_seed.unwrap_or(0);
        }
        // Not `settings.count`: madsim raises that for its own check of determinism.
        settings.count = match env::var("MADSIM_TEST_NUM") {
            Ok(count) => count.parse().expect("madsim has parsed it"),
            Err(_) if is_set("MADSIM_TEST_SEED") => 1,
            Err(_) => self.seeds,
        };
        if !is_set("MADSIM_TEST_CONFIG") {
            settings.config = self.madsim.clone();
        }
        settings.check |= self.checks_determinism;
        settings
    }

    /// `again` runs the same seed, with a limit of simulated time. A run that has tried to change a real
    /// file has no outcome.
    fn failure(
        &self,
        variant: Variant,
        run: Run,
        may_shrink: bool,
        limit: Duration,
        again: &dyn Fn(Log, Duration) -> Option<Run>,
    ) -> FailedSeed {
        let shrink_runs = match (may_shrink, run.is_over_time) {
            (false, _) => 0,
            (true, true) => self.shrink_runs / 20,
            (true, false) => self.shrink_runs,
        };
        let mut failure = FailedSeed {
            seed: variant.seed,
            message: run.panic.clone().unwrap_or_default(),
            events: run.log.events.iter().map(ToString::to_string).collect(),
            stats: run.stats,
            shrunk: None,
            is_flaky: false,
            replay: replay::command(variant, &run.log.plan),
            plan: run.log.plan.clone(),
            regression: None,
        };
        if self.shrink_runs == 0 {
            return failure;
        }
        // Without a fault that the test waits for, a run would last until the time limit.
        let patience = limit.min(run.elapsed.saturating_mul(2) + Duration::from_secs(10));
        let faults_before = run.faults();
        let mut shrinker = Shrinker {
            run: &|log| again(log, patience),
            runs_left: shrink_runs,
            best: run,
            progress: Progress::begin(
                &failure,
                self.shrink_time,
                self.shows_progress && shrink_runs > 0,
            ),
        };
        let is_minimal = shrink_runs > 0 && shrinker.shrink();
        let mut best = shrinker.best;
        // The plan may name faults that the run never came to.
        if let Some(exact) = again(Log::new(Plan::only(&best.log.taken)), limit)
            && fails_alike(&exact, &best)
        {
            best = exact;
        }
        match explain(&best, &|log| again(log, limit), &shrinker.progress) {
            Some(shrunk) => {
                failure.replay = replay::command(variant, &best.log.plan);
                failure.plan = best.log.plan;
                failure.shrunk = Some(Shrunk {
                    faults_before,
                    is_minimal,
                    ..shrunk
                });
            }
            None => failure.is_flaky = true,
        }
        failure
    }

    fn simulate<F: Future<Output = ()>>(
        &self,
        settings: &Builder,
        variant: Variant,
        log: Log,
        limit: Duration,
        body: &impl Fn() -> F,
    ) -> Run {
        let seed = variant.seed;
        let _run = begin_run(|| seed);
        let mut runtime = Runtime::with_seed_and_config(seed, settings.config.clone());
        runtime.set_time_limit(limit);
        runtime.set_allow_system_thread(settings.allow_system_thread);
        let disks = Disks::install(variant, self.disks.clone(), log);
        runtime.add_simulator::<Plugin>();
        let mut result = drive(&runtime, &disks, async {
            variant.change_schedule();
            body().await;
        });

        let machines = disks.machines();
        let elapsed = machines[0].time.elapsed();
        // A test may also move the clock beyond the limit, and then fail by itself.
        let quiet_panic = lock(&disks.quiet_panic).message.take();
        let is_over_time = elapsed >= limit && quiet_panic.is_none();
        result = quiet_panic.map_or(result, Err);
        let closed = Vec::from_iter(machines.iter().map(|machine| machine.close()));
        let has_struck = machines.iter().any(|machine| machine.state().is_struck());
        let has_read_after_crash = machines
            .iter()
            .any(|machine| machine.state().is_read_after_crash);
        let stats = closed.into_iter().fold(Stats::default(), Stats::plus);
        let log = mem::take(&mut *lock(&disks.log));
        // A runtime that is dropped with live nodes leaks all their tasks.
        result = result.and_then(|()| {
            caught(|| {
                runtime.block_on(async {
                    for machine in machines.iter().filter(|machine| !machine.is_supervisor()) {
                        madsim::runtime::Handle::current().kill(machine.node);
                    }
                });
            })
        });
        CURRENT.take();
        Run {
            panic: take_escape().or(result.err()),
            stats,
            log,
            elapsed,
            is_over_time,
            has_struck,
            has_read_after_crash,
        }
    }
}

fn real_io(seed: u64, error: &impl ToString) -> Error {
    let why = error.to_string();
    Error::RealIo { seed, why }
}

impl Test {
    /// Has [`Test::try_run`] print what [`Test::run`] prints before its end.
    pub fn show_progress(mut self) -> Test {
        self.shows_progress = true;
        self
    }

    /// Sets [`Test::shrink_time`], unless the user has.
    pub fn default_shrink_time(mut self, limit: Duration) -> Test {
        self.shrink_time.get_or_insert(limit);
        self
    }
}

/// Runs the test's future to its end, or to the first panic that counts.
fn drive(runtime: &Runtime, disks: &Disks, body: impl Future<Output = ()>) -> Result<(), String> {
    let mut body = Box::pin(body);
    let mut ended = None;
    loop {
        // Its panic is kept from madsim, which would print a line for each run of shrinking.
        let main = poll_fn(|context| {
            let has_failed = {
                let mut quiet = lock(&disks.quiet_panic);
                quiet.waker = Some(context.waker().clone());
                quiet.message.is_some()
            };
            if ended.is_none() && !has_failed {
                ended = Some(match caught(|| body.as_mut().poll(context)) {
                    Ok(Poll::Pending) => return Poll::Pending,
                    // The scheduler draws from the same generator, so this covers the schedule.
                    Ok(Poll::Ready(())) => Ok(madsim::rand::random::<u64>()),
                    Err(panic) => Err(panic),
                });
            }
            Poll::Ready(())
        });
        let of_nodes = caught(|| runtime.block_on(main));
        lock(&disks.quiet_panic).waker = None;
        if of_nodes.is_err() && disks.excuse_panic() {
            continue;
        }
        let Some(own) = ended else {
            // Its destructors may need the runtime's context.
            mem::forget(body);
            return of_nodes;
        };
        lock(&disks.log).mix(own?);
        return of_nodes;
    }
}

/// The outcome of one run of a seed.
pub(super) struct Run {
    pub panic: Option<String>,
    stats: Stats,
    pub log: Log,
    elapsed: Duration,
    is_over_time: bool,
    /// Whether a crash or a fault has met a node that writes to its disk.
    has_struck: bool,
    /// Whether the disk of a node was read after its crash.
    has_read_after_crash: bool,
}

impl Run {
    /// The number of random faults, steps and power cuts with losses. A random cut counts once.
    pub fn faults(&self) -> usize {
        let names = self.log.taken.iter().map(|choice| match choice {
            Choice::Fault(name) => name,
            Choice::Losses { cut } | Choice::Loss { cut, .. } => cut,
        });
        names.collect::<BTreeSet<_>>().len()
    }
}

fn is_set(variable: &str) -> bool {
    env::var(variable).is_ok()
}
