//! Lets one thread at a time serve FUSE requests, with standby threads to avoid a deadlock.
//!
//! With one serving thread, requests are recorded in their order of arrival. But that thread also
//! reads the requester's stack and memory maps. This can block on a lock that another thread of the
//! recorded program holds until its own request is answered. Such reads are wrapped in `may_block`,
//! and `replace_if_stuck` lets a standby thread take over if one hangs.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// More than two are needed only if the thread that took over gets stuck, too.
pub const THREADS: usize = 4;

#[derive(Default)]
pub struct Turns {
    turn: Arc<Turn>,
    /// The number of the call of [`Turns::may_block`] that is in progress; 0 if there is none.
    current_call: AtomicU64,
    last_call: AtomicU64,
}

#[derive(Default)]
struct Turn {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of the thread that has the turn. If `None`, the next waiting thread takes it.
    answering: Option<u64>,
    last_thread: u64,
    closing: bool,
}

/// A serving or standby thread. If it ends, by a panic or with the connection, its turn passes on.
struct Worker {
    number: u64,
    turn: Arc<Turn>,
}

thread_local! {
    static WORKER: RefCell<Option<Worker>> = const { RefCell::new(None) };
}

impl Turns {
    /// To be called when a request was answered. Returns when it is this thread's turn to take
    /// another one. So a thread takes its very first request without having the turn.
    pub fn wait(&self) {
        WORKER.with_borrow_mut(|worker| {
            let worker = worker.get_or_insert_with(|| Worker::new(&self.turn));
            worker.wait();
        });
    }

    /// Runs something that may block until another request is answered.
    pub fn may_block<T>(&self, read_process: impl FnOnce() -> T) -> T {
        let number = self.last_call.fetch_add(1, Ordering::Relaxed) + 1;
        let current = &self.current_call;
        current.store(number, Ordering::Release);
        let seen = read_process();
        // If another thread has taken over, its number stays.
        let _ = current.compare_exchange(number, 0, Ordering::Release, Ordering::Relaxed);
        seen
    }

    /// Lets another thread answer if the same [`Turns::may_block`] is still in progress as the last
    /// time. To be called at regular intervals, with the previous result.
    pub fn replace_if_stuck(&self, previous: u64) -> u64 {
        let current = self.current_call.load(Ordering::Acquire);
        if current != 0 && current == previous {
            self.turn.pass_on();
        }
        current
    }

    /// Releases all standby threads, so that they can see the connection end.
    pub fn close(&self) {
        self.turn.state().closing = true;
        self.turn.changed.notify_all();
    }
}

impl Turn {
    fn state(&self) -> MutexGuard<'_, State> {
        crate::lock(&self.state)
    }

    fn pass_on(&self) {
        self.state().answering = None;
        self.changed.notify_one();
    }
}

impl Worker {
    fn new(turn: &Arc<Turn>) -> Worker {
        let mut state = turn.state();
        state.last_thread += 1;
        Worker {
            number: state.last_thread,
            turn: turn.clone(),
        }
    }

    fn wait(&self) {
        let mut state = self.turn.state();
        while !state.closing && *state.answering.get_or_insert(self.number) != self.number {
            let changed = self.turn.changed.wait(state);
            state = changed.unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let has_turn = self.turn.state().answering == Some(self.number);
        if has_turn {
            self.turn.pass_on();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::thread::spawn;

    use super::*;

    /// Starts a thread that waits for its turn, and runs `then`.
    #[allow(clippy::disallowed_methods)] // Threads are what is tested.
    fn spawn_worker(turns: &Arc<Turns>, then: impl FnOnce(&Turns) + Send + 'static) {
        let turns = turns.clone();
        spawn(move || {
            turns.wait();
            then(&turns);
        });
    }

    #[test]
    fn another_thread_answers_when_one_is_stuck_or_ends() {
        let turns = Arc::new(Turns::default());
        let (first, said) = channel();
        let (release, stuck) = channel();
        spawn_worker(&turns, move |turns| {
            first.send(1).unwrap();
            turns.may_block(|| stuck.recv().unwrap());
        });
        assert_eq!(said.recv(), Ok(1));
        let (others, said) = channel();
        for _ in 0..2 {
            let others = others.clone();
            spawn_worker(&turns, move |_| others.send(2).unwrap());
        }
        // Poll until `may_block` has begun. Only seeing the same call twice passes the turn on.
        let mut call = 0;
        while call == 0 {
            call = turns.replace_if_stuck(0);
        }
        assert!(said.try_recv().is_err(), "two threads answer at once");
        turns.replace_if_stuck(call);
        assert_eq!(said.recv(), Ok(2));
        // That one has ended, and the last one follows.
        assert_eq!(said.recv(), Ok(2));
        release.send(()).unwrap();
    }
}
