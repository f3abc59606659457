//! What a test calls.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use afterimage_disk::explore::launcher::{
    EncodedAck, SavedResult, ScheduleOptions, Timers, allows_real_io, explore_schedules,
    forwarding_acks,
};
use afterimage_disk::explore::{Acks, Explore, ExploredSchedules, Outcome};
use afterimage_disk::fs::Fs;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::launcher::Templates;
use super::process::{self, Program};
use super::template::{self, History};
use crate::linux::mount::Mount;
use crate::linux::node;

const DEFAULTS: ScheduleOptions = ScheduleOptions {
    schedules: None,
    effort: 1.0,
    time_limit: None,
    downtime_ns: [0, Duration::from_hours(3 * 24).as_nanos() as u64],
    timers: Timers {
        stall_ns_max: 1_000_000_000,
        linger_ns: 600_000_000_000,
    },
};

thread_local! {
    static EARLIER: RefCell<VecDeque<SavedResult>> = const { RefCell::new(VecDeque::new()) };
}

impl Mount {
    /// Explores a store that has threads. They run one at a time, in an order that a search decides, with
    /// simulated clocks and random numbers and four CPUs. Only on x86-64.
    ///
    /// ```no_run
    /// use afterimage_disk::explore::Explore;
    /// # fn put(_: u8) -> std::io::Result<()> { Ok(()) }
    /// # fn require(_: &[u8]) -> afterimage_disk::explore::Outcome { Ok(()) }
    ///
    /// let mount = afterimage_libc::mount("/sim");
    /// let explored = mount.schedule_threads(Explore::new()).run(
    ///     |_, acks| (0..3).try_for_each(|key| Ok(put(key).map(|()| acks.ack(key))?)),
    ///     |_, acked| require(acked),
    /// );
    /// explored.assert();
    /// ```
    ///
    /// Each call of a closure has a process of its own, which ends with all its threads when the closure
    /// returns. It is forked from a second run of the test that has stopped at this exploration. So the
    /// test's earlier lines run more than once, they must leave no thread behind, and a closure can tell
    /// the test something only by its acknowledgements and its result.
    pub fn schedule_threads(&self, explore: Explore) -> ExploreThreads<'_> {
        ExploreThreads {
            explore,
            options: DEFAULTS,
            mount: PhantomData,
        }
    }
}

/// An [`Explore`] whose threads are scheduled: see [`Mount::schedule_threads`].
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until it is run"]
pub struct ExploreThreads<'a> {
    explore: Explore,
    options: ScheduleOptions,
    mount: PhantomData<&'a Mount>,
}

impl ExploreThreads<'_> {
    /// Tries this many schedules of the workload, each with all the faults and crashes that the
    /// [`Explore`] asks for, without a budget. By default, [`ExploreThreads::effort`] decides.
    pub fn schedules(mut self, schedules: u64) -> Self {
        self.options.schedules = Some(schedules.max(1));
        self
    }

    /// Scales the budget for schedules, faults and crashes. The default of 1 is about a minute of one
    /// CPU. The budget counts the store's work and not the time, so the result is the same on each machine
    /// that stays within [`ExploreThreads::time_limit`].
    ///
    /// # Panics
    ///
    /// Unless the factor is positive and finite.
    pub fn effort(mut self, factor: f64) -> Self {
        assert!(
            factor > 0.0 && factor.is_finite(),
            "the effort must be a positive number, and is {factor}"
        );
        self.options.effort = factor;
        self
    }

    /// Ends the search after this much real time, and the result then says that it is incomplete. By
    /// default it ends so when it has used 90 seconds of CPU time, times an
    /// [`ExploreThreads::effort`] above 1. With [`ExploreThreads::schedules`] there is no default limit.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.options.time_limit = Some(limit);
        self
    }

    /// How much simulated time may pass between a crash and the restart. The default is from none to
    /// three days.
    ///
    /// # Panics
    ///
    /// If the range is empty.
    pub fn downtime(mut self, range: RangeInclusive<Duration>) -> Self {
        assert!(
            !range.is_empty(),
            "the downtime {range:?} is an empty range"
        );
        self.options.downtime_ns = [*range.start(), *range.end()].map(nanoseconds);
        self
    }

    /// For how long a thread that could run may be kept waiting, so that a timer fires first. The
    /// default is a second, and zero turns such stalls off.
    pub fn stall_max(mut self, duration: Duration) -> Self {
        self.options.timers.stall_ns_max = nanoseconds(duration);
        self
    }

    /// For how much simulated time the other threads may go on after a closure has returned, so
    /// that their timers fire. The default is ten minutes, and zero ends them at once.
    pub fn linger(mut self, duration: Duration) -> Self {
        self.options.timers.linger_ns = nanoseconds(duration);
        self
    }

    /// As [`Explore::run_with_recovery`]. Acknowledgements pass between processes as JSON.
    ///
    /// # Panics
    ///
    /// If a node of another simulator calls it, or if the test does not come here when it is run again.
    #[track_caller]
    pub fn run_with_recovery<A, W, R>(&self, workload: W, recovery: R) -> ExploredSchedules
    where
        A: Debug + Serialize + DeserializeOwned + Send + Sync,
        W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
        R: Fn(Arc<dyn Fs>, &[A], &Acks<A>) -> Outcome + Sync,
    {
        self.explore(true, &program(&workload, &recovery))
    }

    /// As [`Explore::run`].
    ///
    /// # Panics
    ///
    /// As [`ExploreThreads::run_with_recovery`].
    #[track_caller]
    pub fn run<A, W, C>(&self, workload: W, check: C) -> ExploredSchedules
    where
        A: Debug + Serialize + DeserializeOwned + Send + Sync,
        W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
        C: Fn(Arc<dyn Fs>, &[A]) -> Outcome + Sync,
    {
        let recovery = |fs: Arc<dyn Fs>, acked: &[A], _: &Acks<A>| check(fs, acked);
        self.explore(false, &program(&workload, &recovery))
    }

    #[track_caller]
    fn explore(&self, recovery_acks: bool, program: &Program) -> ExploredSchedules {
        assert!(
            !node::is_running(),
            "`schedule_threads` can't run within a node of madsim, turmoil or a campaign: their \
             nodes share one process, and a crash could not end a node's threads"
        );
        let place = Location::caller();
        if template::is_this_process() {
            return template::reach(place, program);
        }
        let templates = Templates::new(History {
            earlier: EARLIER.with_borrow(VecDeque::clone),
            place: place.to_string(),
            is_guarded: !allows_real_io(&self.explore),
        });
        let explored = explore_schedules(self.explore, recovery_acks, self.options, &templates);
        EARLIER.with_borrow_mut(|earlier| earlier.push_back((&explored).into()));
        explored
    }
}

/// At most ten years, so that the clock of a recovery does not overflow.
fn nanoseconds(duration: Duration) -> u64 {
    duration.min(Duration::from_hours(10 * 365 * 24)).as_nanos() as u64
}

fn program<'a, A, W, R>(workload: &'a W, recovery: &'a R) -> Box<Program<'a>>
where
    A: Debug + Serialize + DeserializeOwned + Send + Sync + 'a,
    W: Fn(Arc<dyn Fs>, &Acks<A>) -> Outcome + Sync,
    R: Fn(Arc<dyn Fs>, &[A], &Acks<A>) -> Outcome + Sync,
{
    Box::new(move |acked| {
        let acks = forwarding_acks(forward::<A>);
        let Some(acked) = acked else {
            return Ok(Box::new(move |fs| workload(fs, &acks)));
        };
        let acked = Result::<Vec<A>, _>::from_iter(acked.iter().map(|ack| {
            let decoded = serde_json::from_str(&ack.json);
            decoded.map_err(|error| format!("the acknowledgement {ack:?} can't be read: {error}"))
        }))?;
        Ok(Box::new(move |fs| recovery(fs, &acked, &acks)))
    })
}

fn forward<A: Debug + Serialize>(ack: &A) {
    process::acknowledge(&|| {
        let text = format!("{ack:?}");
        match serde_json::to_string(ack) {
            Ok(json) => Ok(EncodedAck { text, json }),
            Err(error) => Err(format!("the acknowledgement {text} is not JSON: {error}")),
        }
    });
}
