//! What an exploration needs of `afterimage-libc` to run each process of a store as a real one, with
//! scheduled threads.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use afterimage_fs::Fs;
use serde::{Deserialize, Serialize};

pub use super::allows_real_io;
pub use super::saved::SavedResult;
pub use super::schedule::{Schedule, Switch};
pub use super::schedules::{ScheduleOptions, explore_schedules, forwarding_acks};
pub use super::store::StopKind;
pub use super::switch_point::{Access, SwitchPoint};
use crate::recording::Origin;
use crate::recording::Stacks;

pub trait Launcher: Sync {
    /// Runs one process to its end, and carries out its file operations on `fs`.
    fn run(
        &self,
        launch: &Launch,
        fs: Arc<dyn Fs>,
        report: &mut dyn FnMut(LaunchReport),
    ) -> Launched;

    fn has_random_addresses(&self) -> bool;

    /// Where a thread can be preempted, in words.
    fn switch_points(&self) -> String;
}

/// All that decides what a process does, besides its disk.
#[derive(Clone, Serialize, Deserialize)]
pub struct Launch {
    /// `None` for the workload.
    pub acked: Option<Vec<EncodedAck>>,
    pub schedule: Schedule,
    /// For its random numbers.
    pub seed: u64,
    /// For how long its machine has existed.
    pub age_ns: u64,
    pub timers: Timers,
    pub has_symlinks: bool,
    /// These ask for more reports, and do not change what it does.
    pub tracing: Tracing,
    pub wants_stacks: bool,
    pub wants_calls: bool,
    pub wants_output: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Timers {
    /// A thread that can run is kept waiting for at most this long.
    pub stall_ns_max: u64,
    /// The other threads may go on for this long after a closure has returned.
    pub linger_ns: u64,
}

/// Which switch points a process lists.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Tracing {
    Nothing,
    Calls,
    /// The calls and the atomics.
    Atomics,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct EncodedAck {
    /// As `Debug` shows the value.
    pub text: String,
    pub json: String,
}

impl fmt::Debug for EncodedAck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// What a process does, at the moment when it does so.
pub enum LaunchReport {
    Turn(CallingThread, Deed),
    Ack(EncodedAck),
    /// The age of its machine at the next file operation or acknowledgement.
    Age(u64),
}

/// Why a trace names a thread. Threads count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Deed {
    /// It makes the next change or acknowledgement, and has not made the last one.
    Changes,
    Opens,
    GivesWay {
        to: u32,
    },
    /// Without `to`, the other threads go on.
    Stalls {
        to: Option<u32>,
        ns: u64,
    },
    /// The other threads go on, and no timer is due yet.
    IsHeldBack,
    GoesOn,
    WakesSpuriously,
    Lingers,
}

impl Deed {
    /// What the scheduler does to the thread, if anything.
    pub(super) fn intervention(self) -> Option<String> {
        Some(match self {
            Deed::Changes | Deed::Opens => return None,
            Deed::GivesWay { to } => format!("gives way to thread {to}"),
            Deed::Stalls { to: None, ns } => format!(
                "a stall of up to {:.1?} holds it back, while timers fire",
                Duration::from_nanos(ns)
            ),
            Deed::Stalls { to: Some(to), ns } => format!(
                "a stall of {:.1?} lets the timer of thread {to} fire",
                Duration::from_nanos(ns)
            ),
            Deed::IsHeldBack => "is held back, while the other threads go on".to_owned(),
            Deed::GoesOn => "goes on, although its turn is over".to_owned(),
            Deed::WakesSpuriously => "a spurious wake-up ends its wait".to_owned(),
            Deed::Lingers => "the closure returns, and its threads and timers linger".to_owned(),
        })
    }
}

#[derive(Debug, Clone)]
pub struct CallingThread {
    /// Such as `thread 2 "flusher"`.
    pub thread: String,
    pub stack: Vec<usize>,
}

impl fmt::Display for CallingThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.thread)?;
        match Origin(&Stacks::resolve(&self.stack)).describe_packages() {
            Some(place) => write!(f, " at {place}"),
            None => Ok(()),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Launched {
    pub error: Option<String>,
    pub error_kind: StopKind,
    pub caught_panic: Option<String>,
    pub threads: Vec<ThreadReport>,
    /// The age of its machine, by the number of file operations that it had made.
    #[serde(skip)]
    pub ages_ns: BTreeMap<usize, u64>,
    /// For how long its machine was down before it. `None` for the workload.
    #[serde(skip)]
    pub downtime_ns: Option<u64>,
    pub has_read_date: bool,
    /// The file and the offset of each page of a shared memory map that the disk had no space for.
    pub refused_stores: Vec<[u64; 2]>,
    /// The threads that may have been deadlocked at its end, without proof.
    pub blocked: Vec<String>,
    /// An estimate that is the same in each run.
    pub cost_us: u64,
    /// What it has really used, with the test's own work since the run before.
    pub cpu_ms: u64,
    /// Each file operation and acknowledgement in words, with its thread and a hash of its data.
    pub calls: Vec<String>,
    #[serde(skip)]
    pub points: Vec<SwitchPoint>,
    /// It had too many switch points or threads to list them all, or was killed.
    pub lacks_points: bool,
    /// A thread that lingered was still busy at the end.
    pub has_cut_linger: bool,
    /// The longest timer of a worker, if no stall reaches it.
    pub long_timer_ns: Option<u64>,
    /// A thread has started a timer that a stall reaches.
    pub has_short_timer: bool,
    /// A thread has given way although it could go on.
    pub has_yielded: bool,
    /// A hash of the steps and atomics of all threads up to the last switch.
    pub course: u64,
    /// The first switch of its schedule that could not be made.
    pub missed_switch: Option<Switch>,
    /// Where it departed from the plain schedule. `None`: too often to be listed.
    pub switches: Option<Vec<Switch>>,
}

impl Launched {
    /// The age of its machine at a crash after so many file operations.
    pub(super) fn age_ns(&self, ops: usize) -> u64 {
        let latest = self.ages_ns.range(..=ops).next_back();
        latest.map_or(0, |(_, age_ns)| *age_ns)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ThreadReport {
    pub name: String,
    pub has_ended: bool,
    pub has_used_disk: bool,
}
