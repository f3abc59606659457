//! Explores a store with threads: the crashes of several schedules of its workload. A state that one
//! schedule has checked is skipped in the next. That is sound because a recovery's schedule is drawn
//! from its disk alone.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use afterimage_fs::Fs;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::launcher::{EncodedAck, Launch, Launched, Launcher, Report};
use super::schedule::{self, Schedule, Switch};
use super::series::Series;
use super::store::{AckLists, Ended, Observer, Role, Stop, Store};
use super::under_test::{StoreUnderTest, lock};
use super::{Acks, Explore, ExploredSchedules, Failure, REPLAY, coverage, parsed};
use crate::disk::SimFs;
use crate::explore::search::{Counts, Known};

/// A recovery starts this long after the workload did, and a second later for each operation so far.
const DOWNTIME_S: u64 = 3600;
/// Shrinking a schedule ends after about this many runs of the store.
const SHRINK_RUNS_MAX: u64 = 2000;
/// A replay key has a seed in place of more switches than these.
const KEY_SWITCHES_MAX: usize = 20;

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
    schedules: u64,
    launcher: &dyn Launcher,
) -> ExploredSchedules {
    explore.recovery_acks = recovery_acks;
    let key = std::env::var(REPLAY).ok();
    let store = ScheduledStore {
        launcher,
        lists: AckLists::new(),
        schedule: Mutex::new(Schedule::PLAIN),
        is_replay: key.is_some(),
    };
    let mut search = ScheduleSearch {
        store: &store,
        under_test: StoreUnderTest::new(explore, &store),
        counts: Counts::default(),
        schedules: 0,
        digests: BTreeSet::new(),
        threads: 0,
    };
    let explored = if let Some(key) = &key {
        let mut series = key.trim();
        if series.starts_with(schedule::PREFIX) {
            let word;
            (word, series) = series.split_once(' ').unwrap_or((series, ""));
            store.follow(parsed(key, word));
        }
        search.under_test.replayed(&parsed(key, series))
    } else {
        let verdict = search.run(schedules);
        search.under_test.explored(search.counts, verdict)
    };
    let digests = search.digests.iter().flat_map(|it| it.to_le_bytes());
    ExploredSchedules {
        explored,
        schedules: search.schedules,
        distinct_schedules: search.digests.len() as u64,
        threads: search.threads,
        digest: xxh3_64(&Vec::from_iter(digests)),
        has_random_addresses: launcher.has_random_addresses(),
    }
}

struct ScheduledStore<'a> {
    launcher: &'a dyn Launcher,
    lists: AckLists<EncodedAck>,
    /// The workload's.
    schedule: Mutex<Schedule>,
    is_replay: bool,
}

/// All that one process has done.
struct Transcript {
    calls: Vec<String>,
    launched: Launched,
    /// The recovery that would follow it.
    next: Role,
}

impl ScheduledStore<'_> {
    fn follow(&self, schedule: Schedule) {
        *lock(&self.schedule) = schedule;
    }

    fn launch(
        &self,
        (disk, fs): (&SimFs, Arc<dyn Fs>),
        role: Role,
        observer: Option<Observer>,
        mut calls: Option<&mut Vec<String>>,
    ) -> (Ended, Launched) {
        let (seed, mut launched) = (role.seed(disk), Launched::default());
        let ended = self.lists.run(role, observer.clone(), &mut |acked, acks| {
            let (acked, schedule, age_s) = match role {
                Role::Workload => (None, lock(&self.schedule).clone(), 0),
                Role::Recovery(_) => {
                    let age_s = DOWNTIME_S + disk.op_count();
                    (Some(acked.to_vec()), Schedule::Seed(seed), age_s)
                }
            };
            let launch = Launch {
                acked,
                schedule,
                seed,
                age_s,
                wants_stacks: observer.is_some(),
                wants_calls: calls.is_some(),
                wants_output: self.is_replay,
            };
            let mut ack_count = 0;
            let mut take = |report| match report {
                Report::Turn(caller) if let Some(it) = &observer => {
                    it.begin_turn(ack_count, caller);
                }
                Report::Call(call) if let Some(calls) = &mut calls => calls.push(call),
                Report::Ack(ack) => {
                    ack_count += 1;
                    acks.ack(ack);
                }
                Report::Turn(_) | Report::Call(_) => {}
            };
            launched = self.launcher.run(&launch, fs.clone(), &mut take);
            let is_inconsistent = launched.is_inconsistent;
            launched.error.clone().map_or(Ok(()), |message| {
                Err(Stop {
                    message,
                    is_inconsistent,
                })
            })
        });
        (ended, launched)
    }

    fn transcript(&self, disk: &SimFs, role: Role) -> Transcript {
        let (mut calls, observer) = (Vec::new(), Observer::new(disk, None));
        let ((acks, _), launched) =
            self.launch((disk, disk.boot()), role, Some(observer), Some(&mut calls));
        calls.push(match &launched.error {
            Some(error) => format!("the error: {error}"),
            None => "the end".to_owned(),
        });
        let next = Role::Recovery(acks.last().map_or(role.acked(), |ack| ack.acked));
        Transcript {
            calls,
            launched,
            next,
        }
    }

    /// Runs a process on `disk`, and once more on a copy, which must do the same.
    fn twice(&self, disk: &SimFs, role: Role, name: &str) -> Result<Transcript, Failure> {
        let other = self.transcript(&disk.fork(), role);
        let one = self.transcript(disk, role);
        let mut pairs = one.calls.iter().zip(&other.calls).enumerate();
        let Some((index, (first, second))) = pairs.find(|(_, (one, other))| one != other) else {
            return Ok(one);
        };
        let what = format!(
            "not deterministic: two runs of the {name} differ at call {}, with {}\n  \
             one:   {first}\n  other: {second}",
            index + 1,
            lock(&self.schedule)
        );
        Err(Failure::without_replay(
            what,
            "Threads, clocks and the system's random numbers are simulated. Look for the time stamp \
             counter or `rdrand` of the CPU, a real file that changes, or a socket.",
        ))
    }
}

impl Store for ScheduledStore<'_> {
    fn run(&self, disk: &SimFs, fs: Arc<dyn Fs>, role: Role, observer: Option<Observer>) -> Ended {
        self.launch((disk, fs), role, observer, None).0
    }

    fn key(&self, series: &Series) -> String {
        let key = format!("{} {series}", lock(&self.schedule));
        key.trim_end().to_owned()
    }
}

struct ScheduleSearch<'a> {
    store: &'a ScheduledStore<'a>,
    under_test: StoreUnderTest<'a>,
    counts: Counts,
    schedules: u64,
    /// Those of the workload's transcripts.
    digests: BTreeSet<u64>,
    threads: u32,
}

impl ScheduleSearch<'_> {
    /// The plain schedule comes first, so that a bug which needs no race is shown without one.
    fn run(&mut self, schedules: u64) -> Result<Vec<&'static str>, Failure> {
        self.rehearse()?;
        let mut limits = self.under_test.verdict(&mut self.counts)?;
        for seed in 1..schedules {
            self.store.follow(Schedule::Seed(seed));
            let Some(workload) = self.rehearse()? else {
                continue;
            };
            let passed = lock(&self.under_test.known).clone();
            let searched = self.under_test.search();
            self.counts.crash_points += searched.counts.crash_points;
            self.counts.states += searched.counts.states;
            self.counts.distinct_images += searched.counts.distinct_images;
            self.counts.recoveries += searched.counts.recoveries;
            if let Some(found) = searched.simplest {
                let shrunk = (workload.switches).and_then(|all| self.shrink(all, &passed));
                let (schedule, found) = shrunk.unwrap_or((Schedule::Seed(seed), found));
                self.store.follow(schedule);
                let (under_test, disk) = (&self.under_test, self.under_test.new_disk());
                under_test.check_workload(&under_test.run_process(&disk, Role::Workload, &[]))?;
                return Err(under_test.failure(found));
            }
            if searched.is_capped && !limits.contains(&coverage::CAPPED) {
                limits.push(coverage::CAPPED);
            }
        }
        Ok(limits)
    }

    /// Checks that the present schedule repeats, and so does a recovery after it. Returns `None` if
    /// an earlier schedule has made the same calls.
    fn rehearse(&mut self) -> Result<Option<Launched>, Failure> {
        self.schedules += 1;
        self.under_test.progress.count_run();
        let disk = self.under_test.new_disk();
        let workload = self.store.twice(&disk, Role::Workload, "workload")?;
        self.threads = self.threads.max(workload.launched.threads);
        let chain = |hash, call: &String| xxh3_64_with_seed(call.as_bytes(), hash);
        if !self.digests.insert(workload.calls.iter().fold(0, chain)) {
            return Ok(None);
        }
        if workload.launched.error.is_none() {
            disk.kill();
            let name = self.under_test.recovery_name();
            self.store.twice(&disk.fork(), workload.next, name)?;
        }
        Ok(Some(workload.launched))
    }

    /// Drops ever smaller groups of switches, as long as some crash still fails. `None`: too many
    /// are left.
    fn shrink(&self, mut switches: Vec<Switch>, passed: &Known) -> Option<(Schedule, Series)> {
        let mut explore = self.under_test.explore;
        explore.bounds.violations = 1;
        let fails = |switches: &[Switch], runs: &mut u64| {
            self.store.follow(Schedule::Switches(switches.to_vec()));
            let under_test = self.under_test.anew(explore);
            lock(&under_test.known).clone_from(passed);
            let searched = under_test.search();
            *runs += 1 + searched.counts.recoveries;
            searched.simplest
        };
        let (mut runs, mut found, mut group) = (0, None, switches.len());
        while runs < SHRINK_RUNS_MAX {
            group = group.div_ceil(2).max(1);
            let (mut at, before) = (0, switches.len());
            while at < switches.len() && runs < SHRINK_RUNS_MAX {
                let mut fewer = switches.clone();
                fewer.drain(at..switches.len().min(at + group));
                match fails(&fewer, &mut runs) {
                    Some(series) => (switches, found) = (fewer, Some(series)),
                    None => at += group,
                }
            }
            if group == 1 && switches.len() == before {
                break;
            }
        }
        if switches.len() > KEY_SWITCHES_MAX {
            return None;
        }
        let found = found.or_else(|| fails(&switches, &mut runs))?;
        Some((Schedule::Switches(switches), found))
    }
}
