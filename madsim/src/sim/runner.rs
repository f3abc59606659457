//! Runs a test on many seeds. `#[madsim::test]` can't be used, because it builds its own runtime
//! and offers no way to add a plugin to it.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{env, mem, thread};

use afterimage_disk::panics::caught;
use afterimage_disk::{parallel, rng};
use madsim::runtime::{Builder, Runtime};

use super::log::Log;
use super::{CURRENT, DiskConfig, Disks, Error, Failure, Plugin, Report, Stats, lock};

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
    first_seed: u64,
    seeds: u64,
    disks: DiskConfig,
    madsim: madsim::Config,
    time_limit: Duration,
    checks_determinism: bool,
    allows_unfired_faults: bool,
}

impl Default for Test {
    fn default() -> Self {
        Test {
            first_seed: 0,
            seeds: 100,
            disks: DiskConfig::default(),
            madsim: madsim::Config::default(),
            time_limit: Duration::from_secs(3600),
            checks_determinism: false,
            allows_unfired_faults: false,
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

    /// Begins with this seed instead of 0. With `seeds(1)`, that makes a regression test.
    pub fn first_seed(mut self, seed: u64) -> Self {
        self.first_seed = seed;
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

    /// Runs each seed twice, and fails if the disk activity or the outcome differs.
    pub fn check_determinism(mut self) -> Self {
        self.checks_determinism = true;
        self
    }

    /// Passes even if a fault that the test asked for fired in no seed.
    pub fn allow_unfired_faults(mut self) -> Self {
        self.allows_unfired_faults = true;
        self
    }

    /// Runs `body` once for each seed, and prints what was covered.
    ///
    /// # Panics
    ///
    /// With the text of the [`Error`], if the test does not pass.
    #[track_caller]
    pub fn run<F: Future<Output = ()>>(&self, body: impl Fn() -> F + Sync) -> Report {
        match self.try_run(body) {
            Ok(report) => {
                eprintln!("{report}");
                report
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// Like [`Test::run`], but returns the error.
    ///
    /// # Panics
    ///
    /// If an environment variable is invalid.
    pub fn try_run<F: Future<Output = ()>>(
        &self,
        body: impl Fn() -> F + Sync,
    ) -> Result<Report, Error> {
        let settings = self.settings();
        // A replay of one seed out of many need not meet every fault.
        let is_replay = is_set("MADSIM_TEST_SEED") && settings.count == 1;
        let mut report = Report {
            seeds: settings.count,
            stats: Stats::default(),
            digest: 0,
        };
        let mut expected = BTreeMap::<String, bool>::new();
        let mut seeds = (0..settings.count).map(|index| settings.seed.wrapping_add(index));
        let jobs = usize::from(settings.jobs.max(1));
        loop {
            let batch: Vec<u64> = seeds.by_ref().take(jobs).collect();
            if batch.is_empty() {
                break;
            }
            let run_seed = |seed| self.run_seed(&settings, seed, is_replay, &body);
            for run in parallel::map(jobs, batch, run_seed) {
                let run = run?;
                report.stats = report.stats.plus(run.stats);
                report.digest = rng::hash(&[report.digest, run.log.digest()]);
                for (fault, has_fired) in run.log.expected {
                    *expected.entry(fault).or_default() |= has_fired;
                }
            }
        }
        expected.retain(|_, has_fired| !*has_fired);
        if report.stats.operations == 0 {
            Err(Error::DiskUnused)
        } else if expected.is_empty() || self.allows_unfired_faults {
            Ok(report)
        } else if is_replay {
            let unfired: Vec<String> = expected.into_keys().collect();
            eprintln!("not fired in this seed: {}", unfired.join(", "));
            Ok(report)
        } else {
            Err(Error::Unfired(expected.into_keys().collect()))
        }
    }

    /// The environment's settings, with ours where it has none.
    fn settings(&self) -> Builder {
        let mut settings = Builder::from_env();
        if !is_set("MADSIM_TEST_SEED") {
            settings.seed = self.first_seed;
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

    fn run_seed<F: Future<Output = ()>>(
        &self,
        settings: &Builder,
        seed: u64,
        is_verbose: bool,
        body: &(impl Fn() -> F + Sync),
    ) -> Result<Run, Error> {
        // A fresh thread for each run: std draws the keys of its hash maps once per thread.
        let run_once = |log| {
            let work = || self.simulate(settings, seed, log, body);
            let joined = thread::scope(|scope| scope.spawn(work).join());
            joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        let run = run_once(Log::new(is_verbose));
        if let Some(message) = run.panic {
            return Err(Error::Failed(Box::new(Failure {
                seed,
                message,
                events: run.log.events,
                stats: run.stats,
            })));
        }
        if settings.check {
            let again = run_once(Log::default());
            if again.panic.is_some() || again.log.digest() != run.log.digest() {
                return Err(Error::Nondeterministic(seed));
            }
        }
        Ok(run)
    }

    fn simulate<F: Future<Output = ()>>(
        &self,
        settings: &Builder,
        seed: u64,
        log: Log,
        body: &impl Fn() -> F,
    ) -> Run {
        let mut runtime = Runtime::with_seed_and_config(seed, settings.config.clone());
        runtime.set_time_limit(settings.time_limit.unwrap_or(self.time_limit));
        runtime.set_allow_system_thread(settings.allow_system_thread);
        let disks = Disks::install(seed, self.disks.clone(), log);
        runtime.add_simulator::<Plugin>();
        let mut result = caught(|| {
            runtime.block_on(async {
                body().await;
                // The scheduler draws from the same generator, so this covers the schedule too.
                let draw = madsim::rand::random::<u64>();
                lock(&disks.log).mix(draw);
            });
        });

        let machines = disks.machines();
        let closed = machines.iter().map(|machine| machine.close());
        let stats = closed.fold(Stats::default(), Stats::plus);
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
            panic: result.err(),
            stats,
            log,
        }
    }
}

/// The outcome of one seed.
struct Run {
    panic: Option<String>,
    stats: Stats,
    log: Log,
}

fn is_set(variable: &str) -> bool {
    env::var(variable).is_ok()
}
