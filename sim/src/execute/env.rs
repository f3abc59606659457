//! The engine's `Env` for a simulated node: a wall clock that the simulation sets, seeded
//! randomness, and a buffer that keeps the node's events until the simulation takes them.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use afterimage_host::repair::RepairEvent;
use afterimage_host::{Env, Event};

use crate::execute::ambient;
use crate::rng::SimRng;

#[derive(Debug)]
pub struct SimEnv {
    now_us: AtomicU64,
    /// How far the wall clock is ahead of simulated time.
    ahead_ms: AtomicI64,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    rng: SimRng,
    events: Vec<Event>,
}

impl SimEnv {
    pub fn new(seed: u64, rng_stream: &str) -> Self {
        SimEnv {
            now_us: AtomicU64::new(0),
            ahead_ms: AtomicI64::new(0),
            inner: Mutex::new(Inner {
                rng: SimRng::new(seed, rng_stream),
                events: Vec::new(),
            }),
        }
    }

    /// Sets this clock, and the one behind `std::time` on this thread (`ambient.rs`).
    pub(crate) fn set_now(&self, now_us: u64, ahead_ms: i64) {
        self.now_us.store(now_us, Ordering::Relaxed);
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
        ambient::set_now(now_us, ahead_ms);
    }

    pub fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.lock().events)
    }

    /// Like [`SimEnv::take_events`], but leaves an empty buffer to the node, so that none has to be
    /// allocated.
    pub(crate) fn swap_events(&self, empty: &mut Vec<Event>) {
        assert!(empty.is_empty(), "the buffer must be empty");
        std::mem::swap(&mut self.lock().events, empty);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Env for SimEnv {
    fn now_ms(&self) -> i64 {
        let now_ms = self.now_us.load(Ordering::Relaxed) as i64 / 1000;
        ambient::EPOCH_MS + now_ms + self.ahead_ms.load(Ordering::Relaxed)
    }

    fn random(&self) -> u64 {
        self.lock().rng.next_u64()
    }

    fn observe(&self, event: Event) {
        // The scrub would fill the trace.
        if !matches!(&event, Event::Repair(repair) if matches!(**repair, RepairEvent::Scrubbed { .. }))
        {
            self.lock().events.push(event);
        }
    }
}
