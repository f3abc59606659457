//! A store whose processes are real ones, with one schedule for its workload.

use std::sync::Arc;

use afterimage_fs::Fs;

use crate::disk::{Kind, SimFs};
use crate::explore::own::Failure;
use crate::explore::own::launcher::{
    EncodedAck, Launch, Launched, Launcher, Report, Timers, Tracing,
};
use crate::explore::own::process::ProcessRun;
use crate::explore::own::schedule::{Key, Schedule};
use crate::explore::own::series::Series;
use crate::explore::own::store::{AckLists, Ended, Observer, Role, Stop, Store};

/// A recovery starts this long after the process before it would have ended.
const DOWNTIME_S: u64 = 3600;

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
    timers: Timers,
    schedule: Schedule,
    /// That of the recoveries' schedules. With `None`, they get the plain one.
    salt: Option<u32>,
    detail: Detail,
}

impl<'a> ScheduledStore<'a> {
    pub fn new(
        launcher: &'a dyn Launcher,
        lists: &'a AckLists<EncodedAck>,
        timers: Timers,
    ) -> Self {
        ScheduledStore {
            launcher,
            lists,
            timers,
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

    pub fn without_stalls(mut self) -> Self {
        self.timers.stall_ns_max = 0;
        self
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
            let (acked, schedule, age_s) = match role {
                Role::Workload => (None, self.schedule.clone(), 0),
                Role::Recovery(it) => (
                    Some(acked.to_vec()),
                    self.salt.map_or(Schedule::PLAIN, |salt| {
                        Schedule::Seed(seed ^ u64::from(salt))
                    }),
                    it.age_s + DOWNTIME_S,
                ),
            };
            let launch = Launch {
                acked,
                schedule,
                seed,
                age_s,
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
            let mut take = |report| match report {
                Report::Turn(caller, deed) if let Some(it) = &observer => {
                    it.begin_turn(ack_count, caller, deed);
                }
                Report::Turn(..) => {}
                Report::Ack(ack) => {
                    ack_count += 1;
                    acks.ack(ack);
                }
            };
            launched = self.launcher.run(&launch, fs.clone(), &mut take);
            let is_inconsistent = launched.is_inconsistent;
            (launched.error.clone()).map_or(Ok(()), |message| {
                Err(Stop {
                    message,
                    is_inconsistent,
                })
            })
        });
        Ended { launched, ..ended }
    }

    fn key(&self, series: &Series, course: u16) -> String {
        let (schedule, course) = (self.schedule.clone(), Some(course));
        let key = Key {
            schedule,
            salt: self.salt.unwrap_or(0),
            course,
        };
        format!("{key} {series}").trim_end().to_owned()
    }

    fn is_scheduled(&self) -> bool {
        true
    }
}
