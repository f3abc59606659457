//! Under turmoil, orders the file calls of tokio's blocking tasks, and lets their syncs take simulated time.
//!
//! tokio stops a paused clock while a blocking task runs. No step of turmoil would end within `tokio::fs`, and so
//! no power cut would come there. So each call of such a task waits until all other threads of the simulation
//! sleep. Then the waiting call with the first [`Need`] is served, and among equals that of the oldest task.

mod requests;

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use afterimage_disk::recording::set_requester;
use afterimage_disk::rng::{SimRng, hash};
use tokio::runtime::{self, Handle};
use tokio::task;

use self::requests::Requests;
use super::lock;
use super::node::POLLING_CPU_TIME;
use super::route::{is_observed, unobserved};
use super::task::Task;

/// As under madsim.
const SYNC_LATENCY_MS: RangeInclusive<u64> = 1..=10;
/// The resolution of tokio's timers, and turmoil's default step.
const TICK: Duration = Duration::from_millis(1);
/// The real time between two looks at a simulation that owes a tick.
const STALL_POLL: Duration = Duration::from_millis(1);
/// A stall must last for this many looks, because a thread also sleeps for a lock that another test holds.
const STALL_LOOKS: u32 = 20;
/// Far above [`POLLING_CPU_TIME`], because the other hosts and the test itself run before a tick ends.
const STALL_CPU_TIME: Duration = Duration::from_secs(2);

thread_local! {
    static TURNS: RefCell<Option<Arc<Turns>>> = const { RefCell::new(None) };
}

/// Shared by the thread that runs turmoil and the threads that it starts.
pub(super) struct Turns {
    simulation: Task,
    /// The number of [`Busy`] values.
    busy: AtomicUsize,
    state: Mutex<State>,
    changed: Condvar,
    requests: Requests,
}

#[derive(Default)]
struct State {
    /// All but the simulation's own.
    threads: Vec<Task>,
    hosts: Vec<Latencies>,
    waiting: Vec<WaitingCall>,
    /// The hosts that have a [`Tick`].
    ticking: Vec<runtime::Id>,
}

/// Those of one start of a host.
struct Latencies {
    runtime: runtime::Id,
    rng: SimRng,
    /// A new disk's first sync takes no time, so that a host can create its log within one step. That sync
    /// seldom ends a commit, since a new file needs two: its own, and its directory's.
    is_new_disk: bool,
}

struct WaitingCall {
    task: task::Id,
    runtime: runtime::Id,
    left_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// The call is due.
    Turn,
    /// The host has nothing else to do, so its clock advances.
    Tick,
    /// The host does not finish its tick, as when a task blocks on a mutex that the caller holds. The sync
    /// then ends early.
    Release,
}

impl Turns {
    fn current() -> Option<Arc<Turns>> {
        TURNS
            .try_with(|turns| turns.try_borrow().ok()?.clone())
            .ok()?
    }

    /// For the thread that runs turmoil.
    pub fn own() -> Arc<Turns> {
        let simulation = Task::current();
        let own = Turns::current().filter(|turns| turns.simulation == simulation);
        own.unwrap_or_else(|| {
            let turns = Arc::new(Turns {
                simulation,
                busy: AtomicUsize::new(0),
                state: Mutex::default(),
                changed: Condvar::new(),
                requests: Requests::new(),
            });
            TURNS.set(Some(turns.clone()));
            turns
        })
    }

    pub fn add_thread(&self, thread: Task) {
        lock(&self.state).threads.push(thread);
    }

    /// `power_cuts`: those of the host's disk so far.
    pub fn add_host(&self, runtime: runtime::Id, seed: u64, power_cuts: u64) {
        lock(&self.state).hosts.push(Latencies {
            runtime,
            rng: SimRng::new(hash(&[seed, power_cuts]), "sync latency"),
            is_new_disk: power_cuts == 0,
        });
    }

    pub fn remove_host(&self, runtime: runtime::Id) {
        (lock(&self.state).hosts).retain(|host| host.runtime != runtime);
    }

    fn draw_latency_ms(&self, runtime: runtime::Id) -> Option<u64> {
        let mut state = lock(&self.state);
        let host = (state.hosts.iter_mut()).find(|host| host.runtime == runtime)?;
        let drawn = (host.rng).between(*SYNC_LATENCY_MS.start(), *SYNC_LATENCY_MS.end());
        (!std::mem::take(&mut host.is_new_disk)).then_some(drawn)
    }

    /// Returns when this much of the host's time has passed, and it is this task's turn.
    fn wait(self: &Arc<Self>, host: &Handle, task: task::Id, left_ms: u64) {
        let runtime = host.id();
        lock(&self.state).waiting.push(WaitingCall {
            task,
            runtime,
            left_ms,
        });
        self.changed.notify_all();
        loop {
            let state = lock(&self.state);
            let state = (self.changed).wait_while(state, |state| state.need_of(task).is_none());
            let need = state.unwrap_or_else(PoisonError::into_inner).need_of(task);
            let need = need.expect("the wait has ended");
            if !self.await_sleep(task, need) {
                continue;
            }
            let mut state = lock(&self.state);
            if need != Need::Tick {
                state.waiting.retain(|call| call.task != task);
                return self.changed.notify_all();
            }
            state.ticking.push(runtime);
            // The runtime of a crashed host drops the tick at once, which takes this lock.
            drop(state);
            self.changed.notify_all();
            let turns = self.clone();
            let tick = Tick { turns, runtime };
            host.spawn(async move {
                let _tick = tick;
                tokio::time::advance(TICK).await;
            });
        }
    }

    /// Waits until all other threads sleep, or seem to poll. False if the task's need has changed meanwhile.
    fn await_sleep(&self, task: task::Id, need: Need) -> bool {
        let (looks_needed, patience) = match need {
            Need::Turn | Need::Tick => (1, POLLING_CPU_TIME),
            Need::Release => (STALL_LOOKS, STALL_CPU_TIME),
        };
        let (began, mut looks) = (self.total_cpu_time(), 0);
        loop {
            looks = if self.are_others_asleep() {
                looks + 1
            } else {
                0
            };
            let is_over = looks == looks_needed || self.total_cpu_time() > began + patience;
            let state = lock(&self.state);
            if state.need_of(task) != Some(need) {
                return false;
            } else if is_over {
                return true;
            } else if need == Need::Release {
                drop(self.changed.wait_timeout(state, STALL_POLL));
            } else {
                drop(state);
                std::thread::yield_now();
            }
        }
    }

    /// One thread may wake another between two looks, and then sleep itself. Its CPU time shows that. The
    /// simulation's thread is looked at first instead, because tokio wakes it each millisecond for nothing.
    fn are_others_asleep(&self) -> bool {
        let before = self.cpu_times();
        !self.simulation.is_running()
            && before.iter().all(|(thread, _)| !thread.is_running())
            && self.busy.load(SeqCst) == 0
            && self.cpu_times() == before
    }

    /// Of the threads but the caller and the simulation's. Forgets those that have ended.
    fn cpu_times(&self) -> Vec<(Task, Duration)> {
        let (caller, mut times) = (Task::current(), Vec::new());
        lock(&self.state).threads.retain(|thread| {
            let time = thread.cpu_time();
            times.extend(
                time.filter(|_| *thread != caller)
                    .map(|time| (*thread, time)),
            );
            time.is_some()
        });
        times
    }

    fn total_cpu_time(&self) -> Duration {
        let others = self.cpu_times().into_iter().map(|(_, time)| time);
        others.chain(self.simulation.cpu_time()).sum()
    }
}

impl State {
    /// `None` unless this task's call is the next to be served.
    fn need_of(&self, task: task::Id) -> Option<Need> {
        let needs = self.waiting.iter().map(|call| match call.left_ms {
            0 => (Need::Turn, call.task),
            _ if self.ticking.contains(&call.runtime) => (Need::Release, call.task),
            _ => (Need::Tick, call.task),
        });
        let (need, next) = needs.min()?;
        (next == task).then_some(need)
    }
}

/// Belongs to the task that advances a host's clock. If that ends turmoil's step, the task ends in the next
/// step, or with the host's crash.
struct Tick {
    turns: Arc<Turns>,
    runtime: runtime::Id,
}

impl Drop for Tick {
    fn drop(&mut self) {
        let mut state = lock(&self.turns.state);
        state.ticking.retain(|runtime| *runtime != self.runtime);
        for call in &mut state.waiting {
            if call.runtime == self.runtime {
                call.left_ms = call.left_ms.saturating_sub(1);
            }
        }
        self.turns.changed.notify_all();
    }
}

/// Work that the states of the known threads may not show: a thread that is starting, or a file call, which may
/// sleep for a lock that another test holds.
pub(super) struct Busy(Arc<Turns>);

impl Busy {
    pub fn begin() -> Option<Busy> {
        let turns = Turns::current()?;
        turns.busy.fetch_add(1, SeqCst);
        Some(Busy(turns))
    }

    /// Called by the thread that was starting.
    pub fn join(self) {
        self.0.add_thread(Task::current());
        TURNS.set(Some(self.0.clone()));
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, SeqCst);
    }
}

/// The caller is about to wake or to start a thread.
pub(super) fn note_wake_up() {
    if is_observed()
        && let Some(turns) = Turns::current()
        && turns.simulation == Task::current()
    {
        unobserved(|| turns.requests.note_wake_up());
    }
}

/// Holds a file call until its turn. False if the caller is no blocking task of a host.
pub(super) fn take(is_sync: bool) -> bool {
    let Some(turns) = Turns::current() else {
        return false;
    };
    let (Ok(host), Some(task)) = (Handle::try_current(), task::try_id()) else {
        return false;
    };
    if !(lock(&turns.state).hosts.iter()).any(|known| known.runtime == host.id()) {
        return false;
    }
    turns.wait(&host, task, 0);
    set_requester(turns.requests.stack_of(task).unwrap_or_default());
    // Drawn only now, since the calls arrive in any order.
    if is_sync && let Some(latency_ms) = turns.draw_latency_ms(host.id()) {
        turns.wait(&host, task, latency_ms);
    }
    true
}
