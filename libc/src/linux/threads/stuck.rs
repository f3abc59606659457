//! Says who waits for what in a process that can't go on.

use std::fmt::Write;

use afterimage_disk::explore::launcher::CallingThread;
use afterimage_disk::recording::Stacks;
use serde::{Deserialize, Serialize};

use super::baton::Table;
use super::scheduler::{Id, STEPS_MAX, Wait};

/// Why a process was ended.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Halt {
    Deadlock,
    /// See `blocked.rs`.
    WorkerDeadlock,
    Livelock,
    /// The watchdog's finding. Where it meets the thread depends on real time.
    Hang,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Waiter {
    Ready,
    Join(Id),
    /// With the holder, if it is a mutex and that is known.
    Futex(Option<Id>),
    /// With its only holder.
    RwLock(Id),
    Event,
    Time,
    Spin,
    Computes,
    InKernel,
}

/// Parts of the names of source files and functions, and what a thread waits for in them.
const PRIMITIVES: [(&str, &str); 7] = [
    ("condvar", "a condition variable"),
    ("mutex", "a mutex"),
    ("rwlock", "a read-write lock"),
    ("mpmc", "a channel"),
    ("channel", "a channel"),
    ("thread/scoped", "the threads of its scope"),
    ("sync/once", "an initialization"),
];

/// The futex of a mutex for which a thread waits, unless it is a robust one.
const CONTENDED: u32 = 2;

const OWN: &str = "linux/threads/";

impl Waiter {
    pub fn of(wait: Option<Wait>, table: &Table) -> Self {
        match wait {
            None => Waiter::Ready,
            Some(Wait::Futex { address, .. }) if let Some(id) = table.joined_at(address) => {
                Waiter::Join(id)
            }
            Some(Wait::Futex {
                address, expected, ..
            }) => {
                // A `pthread_mutex_t` has its owner two words after the futex.
                let is_contended = expected == CONTENDED || expected & libc::FUTEX_WAITERS != 0;
                let may_be_mutex = is_contended && address % 4096 < 4096 - 8;
                // SAFETY: a thread waits on this page, and no other thread runs.
                let owner =
                    may_be_mutex.then(|| unsafe { (address as *const u32).add(2).read_volatile() });
                Waiter::Futex(owner.and_then(|task| table.id_of(task)))
            }
            Some(Wait::Event) => Waiter::Event,
            Some(Wait::Time | Wait::Linger | Wait::Hold(_)) => Waiter::Time,
            Some(Wait::Spin) => Waiter::Spin,
        }
    }

    fn in_words(self, stack: &[usize]) -> String {
        match self {
            Waiter::Ready => "can run".into(),
            Waiter::Join(id) => format!("waits for the end of thread {}", id + 1),
            Waiter::Futex(Some(id)) => format!("waits for a mutex that thread {} holds", id + 1),
            Waiter::RwLock(id) => {
                format!("waits for a read-write lock that thread {} holds", id + 1)
            }
            Waiter::Futex(None) => {
                let frames = Stacks::resolve(stack);
                // The innermost frames are the scheduler's own.
                let mut waiting = frames
                    .iter()
                    .filter(|it| it.library && !it.place.contains(OWN));
                let found = waiting.find_map(|frame| {
                    PRIMITIVES
                        .iter()
                        .find(|(part, _)| frame.place.contains(part))
                });
                format!("waits for {}", found.map_or("a wake-up", |(_, what)| what))
            }
            Waiter::Event => "waits for epoll, a pipe or a socket".into(),
            Waiter::Time => "sleeps".into(),
            Waiter::Spin => "spins until another thread changes something".into(),
            Waiter::Computes => "runs without making any call".into(),
            Waiter::InKernel => "is blocked in a system call that is not scheduled".into(),
        }
    }
}

pub(super) fn describe(halt: Halt, waiters: &[(CallingThread, Waiter)]) -> String {
    let mut text = match halt {
        Halt::Deadlock => "deadlock: no thread can run".to_owned(),
        Halt::WorkerDeadlock => {
            "deadlock: the closure has returned, but these threads can never go on".to_owned()
        }
        Halt::Livelock => format!("no progress: {STEPS_MAX} steps without an acknowledgement"),
        Halt::Hang => "a thread keeps all others from running".to_owned(),
    };
    for (caller, waiter) in waiters {
        let what = waiter.in_words(&caller.stack);
        write!(text, "\n  {caller}: {what}").expect("a string takes all");
        text += match waiter {
            Waiter::Computes => {
                "\nIf that loop waits for another thread, call `std::thread::yield_now` or \
                 `sched_yield` in it. If it only computes, give it less work."
            }
            Waiter::InKernel => "\nWait with `poll` or epoll before that call.",
            _ => "",
        };
    }
    text
}
