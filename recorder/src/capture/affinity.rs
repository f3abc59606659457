//! Speeds up recording: pins the program's thread that makes requests (the *caller*) and our
//! thread that answers them to one processor.
//!
//! A request is one of FUSE, or a stop for the tracer.
//!
//! Each request wakes one of the threads, and each answer wakes the other. Between two processors,
//! this costs several times what a request takes otherwise, most of all in virtual machines. So
//! while one thread makes all requests, and many of them, both stay on one processor. When that
//! thread turns to other work, it may run on any processor again.

use std::sync::Mutex;

use rustix::process::Pid;
use rustix::thread::{CpuSet, gettid, sched_getaffinity, sched_getcpu, sched_setaffinity};

use crate::lock;

/// After this many requests in a row, the two threads are put on one processor.
const PIN_AFTER: u32 = 32;

/// With fewer requests than this between two calls of `tick`, they are unpinned again.
const UNPIN_BELOW: u32 = 32;

#[derive(Default)]
pub struct Affinity {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The id of the thread that made the last request, and how many it has made in a row.
    caller: u32,
    in_a_row: u32,
    since_tick: u32,
    pinned: Option<Pinned>,
}

/// Two threads on one processor.
struct Pinned {
    processor: usize,
    caller: Pid,
    answering: Pid,
    /// The processors on which each of them could run before.
    caller_allowed: CpuSet,
    answering_allowed: CpuSet,
}

impl Affinity {
    /// To be called when a request was answered, by the thread that answered it.
    pub fn count_request(&self, caller: u32) {
        let mut state = lock(&self.state);
        if caller != state.caller {
            state.caller = caller;
            state.in_a_row = 0;
            if let Some(pinned) = state.pinned.take() {
                pinned.unpin();
                // The new caller may be a child of the old one.
                pinned.unpin_child(caller as i32);
            }
        }
        state.in_a_row += 1;
        state.since_tick += 1;
        if state.in_a_row == PIN_AFTER {
            state.pinned = Pinned::new(caller);
        }
    }

    /// To be called at regular intervals.
    pub fn tick(&self) {
        let mut state = lock(&self.state);
        if state.since_tick < UNPIN_BELOW {
            state.in_a_row = 0;
            if let Some(pinned) = state.pinned.take() {
                pinned.unpin();
            }
        }
        state.since_tick = 0;
    }
}

impl Pinned {
    /// `None` if the caller may not run on this processor, or if that can't be set.
    fn new(caller: u32) -> Option<Pinned> {
        let caller = Pid::from_raw(caller as i32)?;
        let processor = sched_getcpu();
        let pinned = Pinned {
            processor,
            caller,
            answering: gettid(),
            caller_allowed: sched_getaffinity(Some(caller)).ok()?,
            answering_allowed: sched_getaffinity(None).ok()?,
        };
        if !pinned.caller_allowed.is_set(processor) {
            return None;
        }
        let mut here = CpuSet::new();
        here.set(processor);
        sched_setaffinity(Some(caller), &here).ok()?;
        // If this fails, the caller is still on a processor that it could be on anyway.
        let _ = sched_setaffinity(None, &here);
        Some(pinned)
    }

    /// Restores the affinity of both threads, and of threads that the caller has started since.
    fn unpin(&self) {
        // Either thread may have ended.
        let _ = sched_setaffinity(Some(self.answering), &self.answering_allowed);
        let _ = sched_setaffinity(Some(self.caller), &self.caller_allowed);
        let threads = format!("/proc/{}/task", self.caller.as_raw_nonzero());
        let Ok(threads) = std::fs::read_dir(threads) else {
            return;
        };
        for thread in threads.flatten() {
            if let Ok(thread) = thread.file_name().to_string_lossy().parse() {
                self.unpin_child(thread);
            }
        }
    }

    /// Unpins `thread` if it is limited to our processor, as it is if the pinned caller started it.
    fn unpin_child(&self, thread: i32) {
        if let Some(thread) = Pid::from_raw(thread)
            && sched_getaffinity(Some(thread)).is_ok_and(|set| self.is_here_only(&set))
        {
            let _ = sched_setaffinity(Some(thread), &self.caller_allowed);
        }
    }

    fn is_here_only(&self, set: &CpuSet) -> bool {
        set.count() == 1 && set.is_set(self.processor)
    }
}
