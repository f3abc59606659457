//! Makes one thread answer all requests, while others stand by.
//!
//! Requests are recorded in the order in which they arrive, because one thread takes them. But this
//! thread also looks at the thread that makes a request: at its stack, and at the memory maps of
//! its process. For this it may need a lock that another thread of the process holds until a
//! request of its own is answered. So if the answering thread is stuck there, one that stands by
//! takes over.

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
    /// The thread that answers.
    answering: Option<u64>,
    last_thread: u64,
    closing: bool,
}

/// A thread that takes part. If it ends, by a panic or because the connection has ended,
/// another one answers.
struct Member {
    number: u64,
    turn: Arc<Turn>,
}

thread_local! {
    static MEMBER: RefCell<Option<Member>> = const { RefCell::new(None) };
}

impl Turns {
    /// To be called when a request was answered. Returns when it is this thread's turn to take
    /// another one.
    pub fn wait(&self) {
        MEMBER.with_borrow_mut(|member| {
            let member = member.get_or_insert_with(|| Member::new(&self.turn));
            member.wait();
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

    /// Ends the waiting: all threads see that the connection ends.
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

impl Member {
    fn new(turn: &Arc<Turn>) -> Member {
        let mut state = turn.state();
        state.last_thread += 1;
        Member {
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

impl Drop for Member {
    fn drop(&mut self) {
        let answered = self.turn.state().answering == Some(self.number);
        if answered {
            self.turn.pass_on();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::thread::spawn;

    use super::*;

    /// Starts a thread that takes part, and says when it is its turn.
    #[allow(clippy::disallowed_methods)] // Threads are what is tested.
    fn member(turns: &Arc<Turns>, then: impl FnOnce(&Turns) + Send + 'static) {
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
        member(&turns, move |turns| {
            first.send(1).unwrap();
            turns.may_block(|| stuck.recv().unwrap());
        });
        assert_eq!(said.recv(), Ok(1));
        let (others, said) = channel();
        for _ in 0..2 {
            let others = others.clone();
            member(&turns, move |_| others.send(2).unwrap());
        }
        // The call must be seen twice. It begins some time after the message above.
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
