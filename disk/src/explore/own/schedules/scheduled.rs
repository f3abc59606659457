//! A store whose processes are real ones, with one schedule for its workload.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use afterimage_fs::Fs;

use super::summary::ThreadNotes;
use crate::disk::{Kind, SimFs};
use crate::explore::own::Failure;
use crate::explore::own::launcher::{
    EncodedAck, Launch, LaunchReport, Launched, Launcher, Timers, Tracing,
};
use crate::explore::own::process::ProcessRun;
use crate::explore::own::schedule::{Key, Schedule};
use crate::explore::own::series::Series;
use crate::explore::own::store::{AckLists, Ended, Observer, Role, Stop, Store};
use crate::explore::own::under_test::lock;

/// What a process reports. None of it changes what the process does.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Detail {
    Verdict,
    /// Its file calls, and these of its switch points.
    Trace(Tracing),
    Stacks,
    /// Its call stacks, and what it prints.
    Output,
}

impl Detail {
    pub const CALLS: Detail = Detail::Trace(Tracing::Nothing);
}

pub(super) struct ScheduledStore<'a> {
    launcher: &'a dyn Launcher,
    lists: &'a AckLists<EncodedAck>,
    /// What the threads of all recoveries have done.
    recoveries: &'a Mutex<ThreadNotes>,
    timers: Timers,
    pub downtime_ns: u64,
    schedule: Schedule,
    /// That of the recoveries' schedules. With `None`, they get the plain one.
    salt: Option<u32>,
    detail: Detail,
}

impl<'a> ScheduledStore<'a> {
    pub fn new(
        launcher: &'a dyn Launcher,
        lists: &'a AckLists<EncodedAck>,
        recoveries: &'a Mutex<ThreadNotes>,
        timers: Timers,
        downtime_ns: u64,
    ) -> Self {
        ScheduledStore {
            launcher,
            lists,
            recoveries,
            timers,
            downtime_ns,
            schedule: Schedule::PLAIN,
            salt: Some(0),
            detail: Detail::Verdict,
        }
    }

    pub fn following(&self, schedule: Schedule, detail: Detail) -> Self {
        ScheduledStore {
            schedule,
            detail,
            ..*self
        }
    }

    pub fn salted(&self, salt: Option<u32>) -> Self {
        ScheduledStore {
            salt,
            schedule: self.schedule.clone(),
            ..*self
        }
    }

    pub fn with_downtime(&self, downtime_ns: u64) -> Self {
        ScheduledStore {
            downtime_ns,
            schedule: self.schedule.clone(),
            ..*self
        }
    }

    pub fn without_stalls(&self) -> Self {
        let mut store = self.salted(self.salt);
        store.timers.stall_ns_max = 0;
        store
    }

    pub fn recovery_has_threads(&self) -> bool {
        lock(self.recoveries).count() > 1
    }

    pub fn recovery_has_blocked(&self) -> bool {
        lock(self.recoveries).has_blocked()
    }

    pub fn recovery_reads_date(&self) -> bool {
        lock(self.recoveries).has_read_date
    }

    /// Fails unless two runs of the closure with this name have made the same calls.
    pub fn compare(&self, runs: [&ProcessRun; 2], name: &str) -> Result<(), Failure> {
        let [one, other] = runs.map(|run| {
            let end = run.stop.as_ref().map_or("the end".to_owned(), |it| {
                format!("the error: {}", it.message)
            });
            run.launched.calls.iter().cloned().chain([end])
        });
        let mut pairs = (1..).zip(one.zip(other));
        let Some((nth, (first, second))) = pairs.find(|(_, (one, other))| one != other) else {
            return Ok(());
        };
        let what = format!(
            "not deterministic: two runs of the {name} differ at call {nth}, with {}\n  \
             one:   {first}\n  other: {second}",
            self.schedule
        );
        Err(Failure::without_replay(
            what,
            "Clocks and random numbers are simulated only within the closures. The test's earlier \
             lines run several times, so a random value or the order of a `HashMap` from there \
             differs. Otherwise look for the time stamp counter or `rdrand` of the CPU, a real file \
             that changes, or a socket.",
        ))
    }
}

impl Store for ScheduledStore<'_> {
    fn run(&self, disk: &SimFs, fs: Arc<dyn Fs>, role: Role, observer: Option<Observer>) -> Ended {
        let (seed, mut launched) = (role.seed(disk), Launched::default());
        let ended = self.lists.run(role, observer.clone(), &mut |acked, acks| {
            let (acked, schedule, age_ns) = match role {
                Role::Workload => (None, self.schedule.clone(), 0),
                Role::Recovery(it) => (
                    Some(acked.to_vec()),
                    self.salt.map_or(Schedule::PLAIN, |salt| {
                        Schedule::Seed(seed ^ u64::from(salt))
                    }),
                    it.age_ns.saturating_add(self.downtime_ns),
                ),
            };
            let launch = Launch {
                acked,
                schedule,
                seed,
                age_ns,
                timers: self.timers,
                has_symlinks: disk
                    .entries()
                    .into_iter()
                    .any(|it| matches!(it.kind, Kind::Symlink { .. })),
                tracing: if let Detail::Trace(it) = self.detail {
                    it
                } else {
                    Tracing::Nothing
                },
                wants_stacks: observer.is_some()
                    && matches!(self.detail, Detail::Stacks | Detail::Output),
                wants_calls: matches!(self.detail, Detail::Trace(_)),
                wants_output: self.detail == Detail::Output,
            };
            let mut ack_count = 0;
            let ops_at_start = disk.op_count();
            let mut ages_ns = BTreeMap::from([(0, age_ns)]);
            let mut take = |report| match report {
                LaunchReport::Turn(caller, deed) if let Some(it) = &observer => {
                    it.begin_turn(ack_count, caller, deed);
                }
                LaunchReport::Turn(..) => {}
                LaunchReport::Age(age_ns) => {
                    ages_ns.insert((disk.op_count() - ops_at_start) as usize, age_ns);
                }
                LaunchReport::Ack(ack) => {
                    ack_count += 1;
                    acks.ack(ack);
                }
            };
            launched = self.launcher.run(&launch, fs.clone(), &mut take);
            launched.ages_ns = ages_ns;
            let kind = launched.error_kind;
            (launched.error.clone()).map_or(Ok(()), |message| {
                Err(Stop {
                    message,
                    kind,
                    is_suppressed: false,
                })
            })
        });
        if matches!(role, Role::Recovery(_)) {
            launched.downtime_ns = Some(self.downtime_ns);
            lock(self.recoveries).add(&launched);
        }
        Ended { launched, ..ended }
    }

    fn key(&self, series: &Series, course: u16) -> String {
        let (schedule, course) = (self.schedule.clone(), Some(course));
        let key = Key {
            schedule,
            salt: self.salt.unwrap_or(0),
            downtime_ns: self.downtime_ns,
            course,
        };
        format!("{key} {series}").trim_end().to_owned()
    }

    fn is_scheduled(&self) -> bool {
        true
    }
}
