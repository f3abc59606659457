//! Finds a deadlock among the threads that outlive their closure.
//!
//! An idle worker waits forever too, and may do so for a lock: the workers of a pool share one receiver.
//! So threads are deadlocked only if each waits for a lock or the end of a thread that can't go on either.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use afterimage_disk::explore::launcher::{CallingThread, Launched};
use serde::{Deserialize, Serialize};

use super::holders::LockWord;
use super::scheduler::Id;
use super::stuck::{self, Halt, Waiter};
use super::symbols::SYMBOLS;
use crate::linux::lock;

/// A futex on which a thread waits without a timeout.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct EndlessWait {
    pub thread: Id,
    pub address: usize,
    pub waiter: Waiter,
}

/// All endless waits of a process, with their stacks.
pub(super) type Waits = Vec<(EndlessWait, Vec<usize>)>;

#[derive(Clone, Copy, PartialEq)]
enum Primitive {
    Mutex,
    ReadLock,
    WriteLock,
    /// A lock of `parking_lot`, whose futex belongs to the thread and not to the lock.
    ParkingLock,
    Send,
    Condvar,
}

/// Parts of the mangled name of a function in which a thread waits.
const PRIMITIVES: [(&[&str], Primitive); 8] = [
    (&["5Mutex14lock_contended"], Primitive::Mutex),
    (&["6RwLock14read_contended"], Primitive::ReadLock),
    (&["6RwLock15write_contended"], Primitive::WriteLock),
    (&["8RawMutex9lock_slow"], Primitive::ParkingLock),
    (&["9RawRwLock", "_slow"], Primitive::ParkingLock),
    (&["9RawRwLock16wait_for_readers"], Primitive::ParkingLock),
    (&["Sender", "4send"], Primitive::Send),
    (&["7Condvar"], Primitive::Condvar),
];

/// What lets a thread go on.
enum Need {
    /// Each of these threads must end, or release a lock.
    Threads(Vec<Id>),
    /// A lock whose holder is not known.
    Lock,
    Receiver,
}

struct BlockedThread {
    caller: CallingThread,
    wait: EndlessWait,
    word: Option<LockWord>,
    need: Need,
}

/// The threads that wait for something other than new work.
#[derive(Default)]
pub(super) struct Blocked {
    threads: Vec<BlockedThread>,
    all: Waits,
}

/// The mangled name of the function with this return address, and what a thread waits for in it.
fn function_at(address: usize) -> (&'static str, Option<Primitive>) {
    static KNOWN: Mutex<BTreeMap<usize, (&str, Option<Primitive>)>> = Mutex::new(BTreeMap::new());
    *lock(&KNOWN).entry(address).or_insert_with(|| {
        let name = SYMBOLS.caller(address);
        let matches = |parts: &[&str]| parts.iter().all(|part| name.contains(part));
        let found = PRIMITIVES.iter().find(|(parts, _)| matches(parts));
        (name, found.map(|(_, primitive)| *primitive))
    })
}

/// Whether two threads wait at different places of one function, as in `queue.lock().recv()`.
fn run_the_same_code(one: &[usize], other: &[usize]) -> bool {
    let functions = |own: &[usize], rest: &[usize]| {
        let apart = own.iter().filter(|address| !rest.contains(address));
        BTreeSet::from_iter(apart.map(|address| function_at(*address).0))
    };
    (functions(one, other).intersection(&functions(other, one))).any(|name| !name.is_empty())
}

impl Blocked {
    pub fn add(&mut self, caller: CallingThread, mut wait: EndlessWait) {
        self.all.push((wait, caller.stack.clone()));
        let word = |address, is_rw_lock| {
            Some(LockWord {
                address,
                is_rw_lock,
            })
        };
        let primitive = (caller.stack.iter()).find_map(|address| function_at(*address).1);
        let (need, word) = match (primitive, wait.waiter) {
            (_, Waiter::Join(id)) | (None, Waiter::Futex(Some(id))) => {
                (Need::Threads(vec![id]), None)
            }
            (Some(Primitive::Mutex), _) => (Need::Lock, word(wait.address, false)),
            (Some(Primitive::ReadLock), _) => (Need::Lock, word(wait.address, true)),
            // Writers wait on the word after the state.
            (Some(Primitive::WriteLock), _) => (Need::Lock, word(wait.address - 4, true)),
            (Some(Primitive::ParkingLock), _) => (Need::Lock, None),
            (Some(Primitive::Send), _) => (Need::Receiver, None),
            (Some(Primitive::Condvar) | None, _) => return,
        };
        if !matches!(need, Need::Threads(_)) {
            wait.waiter = Waiter::Futex(None);
        }
        self.threads.push(BlockedThread {
            caller,
            wait,
            word,
            need,
        });
    }

    pub fn waits(&self) -> &Waits {
        &self.all
    }

    /// Whether the thread waits for new work.
    pub fn is_idle(&self, id: Id) -> bool {
        self.all.iter().any(|(wait, _)| wait.thread == id)
            && self.threads.iter().all(|thread| thread.wait.thread != id)
    }

    /// The locks whose holders a second run can find.
    pub fn words(&self) -> Vec<LockWord> {
        let words = self.threads.iter().filter_map(|thread| thread.word);
        let by_address = BTreeMap::from_iter(words.map(|word| (word.address, word)));
        by_address.into_values().collect()
    }

    pub fn set_holders(&mut self, word: LockWord, holders: &[Id]) {
        for thread in self.threads.iter_mut().filter(|it| it.word == Some(word)) {
            thread.need = Need::Threads(holders.to_vec());
            thread.wait.waiter = match holders {
                [id] if word.is_rw_lock => Waiter::RwLock(*id),
                [id] => Waiter::Futex(Some(*id)),
                _ => Waiter::Futex(None),
            };
        }
    }

    /// The report of a deadlock, if there is one.
    pub fn deadlock(&self, launched: &Launched) -> Option<String> {
        let mut stuck = BTreeSet::from_iter(self.threads.iter().map(|it| it.wait.thread));
        loop {
            let has_ended = |id: Id| launched.threads.get(id).is_some_and(|it| it.has_ended);
            let is_stuck = |id: Id| stuck.contains(&id) || has_ended(id);
            let can_go_on = |thread: &&BlockedThread| match &thread.need {
                Need::Threads(ids) => !ids.iter().copied().any(is_stuck),
                // The closure has returned, so the first thread has dropped its guards.
                Need::Lock => !(1..launched.threads.len()).all(is_stuck),
                Need::Receiver => true,
            };
            let mut candidates = self
                .threads
                .iter()
                .filter(|it| stuck.contains(&it.wait.thread));
            let Some(free) = candidates.find(can_go_on) else {
                break;
            };
            stuck.remove(&free.wait.thread);
        }
        let threads = self
            .threads
            .iter()
            .filter(|it| stuck.contains(&it.wait.thread));
        let waiters = Vec::from_iter(threads.map(|it| (it.caller.clone(), it.wait.waiter)));
        (!waiters.is_empty()).then(|| stuck::describe(Halt::WorkerDeadlock, &waiters))
    }

    /// Whether the thread waits for the lock of an idle worker of its own pool.
    fn is_in_pool(&self, thread: &BlockedThread) -> bool {
        // If the holder is not known, an idle worker may only be the sibling of two deadlocked ones.
        let Need::Threads(holders) = &thread.need else {
            return false;
        };
        self.all.iter().any(|(wait, stack)| {
            holders[..] == [wait.thread]
                && self.is_idle(wait.thread)
                && run_the_same_code(&thread.caller.stack, stack)
        })
    }

    /// The threads that may be deadlocked: they wait for a lock or for room in a channel.
    pub fn suspects(&self) -> Vec<String> {
        let is_suspect = |thread: &&BlockedThread| {
            !matches!(thread.wait.waiter, Waiter::Join(_)) && !self.is_in_pool(thread)
        };
        let suspects = self.threads.iter().filter(is_suspect);
        suspects
            .map(|thread| thread.caller.thread.clone())
            .collect()
    }
}
