//! A queue of calls of one kind, which refuses the calls that it could not serve in time.
//!
//! Callers wait in order, so that a burst or a small crowd is served fairly. But in a long queue the
//! first caller is always the closest to giving up, and the server can't know when that will be. So
//! the queue is *overloaded* once it has stood for an election timeout, or a caller has waited in
//! vain. It then takes only the calls that it will serve at once, until the refusals have ceased.

use std::collections::VecDeque;
use std::time::Duration;

use afterimage_engine::__private::LaterRule;

use super::speed::Speed;
use crate::config::ELECTION_TICKS;
use crate::{Config, rt};

const CALLS_MAX: usize = 4096;
const BYTES_MAX: usize = 64 << 20;
/// Fewer calls are no overload while their callers stay, however slow the state machine is.
const CROWD_MIN: usize = 16;
/// No call waits for more election timeouts, unless `machine_timeout` is longer. That is half of a
/// client's timeout.
const WAIT_TIMEOUTS_MAX: u32 = 5;
/// An overloaded queue holds the work of so many ticks, or enough to last until more calls arrive.
pub const SHORT_TICKS: u32 = 2;
/// It may always hold so many calls.
const SHORT_CALLS_MIN: usize = 2;
/// An overload is over once no call was refused for this long.
const CALM_TICKS: u64 = ELECTION_TICKS as u64 / 2;
/// The next calls may be far slower than the last ones, so a limit grows in steps.
const GROWTH_MAX: f64 = 4.0;
/// An expected wait is only a mean.
const WAIT_MARGIN: f64 = 1.5;

pub const OVERLOADED: &str = "too many calls wait for its state machine";

pub struct Queue<T> {
    waiting: VecDeque<Waiting<T>>,
    bytes: usize,
    tick: Duration,
    ticks: u64,
    wait_ticks_max: u64,
    overloaded_until_tick: u64,
    arrived_at_tick: u64,
    /// The longest pause between two calls under overload, in this election timeout and in the one
    /// before. Linearizable reads arrive in batches, as the log is applied.
    pause_ticks: [u32; 2],
    speed: Speed,
}

/// What lies between the front of a queue and the state machine.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnderWay {
    /// The calls that have left the queue, and are not answered yet.
    pub calls: usize,
    /// The time that each call needs to get there.
    pub transit: Duration,
}

struct Waiting<T> {
    call: T,
    bytes: usize,
    since_tick: u64,
}

impl<T> Queue<T> {
    pub fn new(config: &Config) -> Self {
        Queue {
            waiting: VecDeque::new(),
            bytes: 0,
            tick: config.tick(),
            ticks: 0,
            wait_ticks_max: (WAIT_TIMEOUTS_MAX * ELECTION_TICKS)
                .max(config.machine_ticks())
                .into(),
            overloaded_until_tick: 0,
            arrived_at_tick: 0,
            pause_ticks: [0; 2],
            speed: Speed::default(),
        }
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the call if it is refused.
    pub fn push(&mut self, call: T, bytes: usize) -> Result<(), T> {
        self.note_arrival();
        if self.len() >= CALLS_MAX || self.bytes + bytes > BYTES_MAX || self.is_too_long() {
            return Err(call);
        }
        self.bytes += bytes;
        self.waiting.push_back(Waiting {
            call,
            bytes,
            since_tick: self.ticks,
        });
        Ok(())
    }

    pub fn is_overloaded(&self) -> bool {
        self.ticks < self.overloaded_until_tick && LaterRule::OverloadIsRefused.is_kept()
    }

    fn note_overload(&mut self) {
        if LaterRule::OverloadedQueuesAreShort.is_kept() {
            self.overloaded_until_tick = self.ticks + CALM_TICKS;
        }
    }

    fn note_arrival(&mut self) {
        let pause_ticks = self.ticks - std::mem::replace(&mut self.arrived_at_tick, self.ticks);
        if self.is_overloaded() && pause_ticks < CALM_TICKS {
            self.pause_ticks[0] = self.pause_ticks[0].max(pause_ticks as u32);
        }
    }

    fn is_too_long(&mut self) -> bool {
        let stands = self.waited_ticks() >= self.wait_ticks_max / u64::from(WAIT_TIMEOUTS_MAX);
        if stands && self.len() >= CROWD_MIN {
            self.note_overload();
        }
        if !self.is_overloaded() {
            return false;
        }
        let short_ticks = SHORT_TICKS.max(1 + self.pause_ticks[0].max(self.pause_ticks[1]));
        let short = self.capacity(short_ticks * self.tick).max(SHORT_CALLS_MIN);
        // With a fixed limit, a caller that was just served would always win back its own place.
        let is_too_long = self.len() >= short - rt::random() as usize % (short / 2 + 1);
        if is_too_long {
            self.note_overload();
        }
        is_too_long
    }

    /// Whether a new call would get no answer in the time that its caller has left.
    pub fn is_hopeless(&mut self, time_left: Duration, under_way: UnderWay) -> bool {
        self.is_late(time_left, self.len(), under_way)
    }

    /// The same for the call that was just popped. Its caller has then waited in vain.
    pub fn has_missed(&mut self, time_left: Duration, under_way: UnderWay) -> bool {
        if time_left.is_zero() {
            self.note_overload();
        }
        self.is_late(time_left, 0, under_way)
    }

    fn is_late(&mut self, time_left: Duration, queued_ahead: usize, under_way: UnderWay) -> bool {
        if time_left.is_zero() {
            return LaterRule::AbandonedCallsAreDropped.is_kept();
        }
        // The cost of earlier calls is only a guess, and no reason to leave the state machine idle.
        let has_rivals = self.len() + under_way.calls > 0;
        if !has_rivals || !self.is_overloaded() || !LaterRule::LateCallsAreRefused.is_kept() {
            return false;
        }
        let cost = self.speed.lately().cost();
        let wait = cost.mul_f64((queued_ahead + under_way.calls) as f64);
        let is_late = time_left < wait.max(under_way.transit).mul_f64(WAIT_MARGIN) + cost;
        if is_late {
            self.note_overload();
        }
        is_late
    }

    /// How long the first call has waited.
    pub fn waited_ticks(&self) -> u64 {
        (self.waiting.front()).map_or(0, |first| self.ticks - first.since_tick)
    }

    pub fn pop(&mut self) -> Option<T> {
        let first = self.waiting.pop_front()?;
        self.bytes -= first.bytes;
        Some(first.call)
    }

    /// Removes the first call if it has waited too long.
    pub fn pop_overdue(&mut self) -> Option<T> {
        let is_overdue = self.waited_ticks() > self.wait_ticks_max;
        (is_overdue && LaterRule::OverloadIsRefused.is_kept()).then(|| self.pop())?
    }

    pub fn drain(&mut self) -> impl Iterator<Item = T> {
        std::iter::from_fn(|| self.pop())
    }

    pub fn count_served(&mut self) {
        self.speed.add(1, Duration::ZERO);
    }

    /// The state machine has spent this time on the calls.
    pub fn charge(&mut self, time: Duration) {
        self.speed.add(0, time);
    }

    /// How many calls the state machine can serve in this time, by the last election timeout.
    pub fn capacity(&self, time: Duration) -> usize {
        let lately = self.speed.lately();
        let growth = time.div_duration_f64(lately.time).min(GROWTH_MAX);
        (lately.count as f64 * growth).ceil() as usize
    }

    pub fn tick(&mut self) {
        self.ticks += 1;
        self.speed.tick();
        if self.ticks.is_multiple_of(ELECTION_TICKS.into()) {
            self.pause_ticks = [0, self.pause_ticks[0]];
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::NodeId;

    fn queue() -> Queue<usize> {
        let members = [(NodeId(1), "localhost:1")];
        Queue::new(&Config::new("test", NodeId(1), "dir", members))
    }

    #[test]
    fn a_burst_is_bounded_only_by_its_count_and_its_bytes() {
        let (mut small, mut large) = (queue(), queue());
        assert_eq!((0..).find(|n| small.push(*n, 0).is_err()), Some(4096));
        assert_eq!((0..).find(|n| large.push(*n, 1 << 20).is_err()), Some(64));
        assert_eq!((large.pop(), large.push(64, 1 << 20)), (Some(0), Ok(())));
    }

    /// A queue whose state machine has spent all its time on so many calls per tick, and that has
    /// just been given this many calls.
    fn busy_queue(served_per_tick: usize, calls: usize) -> Queue<usize> {
        let mut queue = queue();
        pass(&mut queue, served_per_tick, ELECTION_TICKS);
        assert_eq!(fill(&mut queue, calls), calls);
        queue
    }

    fn pass(queue: &mut Queue<usize>, served_per_tick: usize, ticks: u32) {
        for _ in 0..ticks {
            (0..served_per_tick).for_each(|_| queue.count_served());
            queue.charge(queue.tick);
            queue.tick();
        }
    }

    /// Returns how many calls are taken.
    fn fill(queue: &mut Queue<usize>, calls: usize) -> usize {
        (0..calls).filter(|n| queue.push(*n, 0).is_ok()).count()
    }

    #[test]
    fn a_queue_that_has_stood_stays_short_until_the_refusals_cease() {
        for (served_per_tick, short) in [(0, 2), (10, 20)] {
            let mut queue = busy_queue(served_per_tick, 1);
            pass(&mut queue, served_per_tick, ELECTION_TICKS);
            fill(&mut queue, 1000);
            assert_eq!(queue.len(), short.max(16));
            for _ in 0..2 * ELECTION_TICKS {
                queue.drain().for_each(drop);
                pass(&mut queue, served_per_tick, 1);
                assert_eq!(fill(&mut queue, 1000), short);
            }
            queue.drain().for_each(drop);
            pass(&mut queue, served_per_tick, ELECTION_TICKS / 2);
            assert_eq!(fill(&mut queue, 1000), 1000);
        }
    }

    #[test]
    fn an_overloaded_queue_lasts_from_one_batch_of_calls_to_the_next() {
        let mut queue = busy_queue(10, 0);
        assert!(queue.has_missed(Duration::ZERO, UnderWay::default()));
        assert_eq!(fill(&mut queue, 1000), 20);
        queue.drain().for_each(drop);
        pass(&mut queue, 10, 5);
        assert!((50..=61).contains(&fill(&mut queue, 1000)));
    }

    #[test]
    fn a_deadline_counts_once_a_caller_has_waited_in_vain() {
        // Each call takes 50 ms.
        let (mut queue, idle) = (busy_queue(1, 2), UnderWay::default());
        let ms = Duration::from_millis;
        assert!(!queue.is_hopeless(ms(1), idle));
        assert!(queue.has_missed(ms(0), idle));
        assert!(queue.is_hopeless(ms(149), idle));
        assert!(!queue.is_hopeless(ms(300), idle));
        assert!(queue.has_missed(ms(49), idle));
        assert!(!queue.has_missed(ms(51), idle));
        queue.drain().for_each(drop);
        assert!(!queue.is_hopeless(ms(1), idle));
    }

    #[test]
    fn no_call_waits_longer_than_five_election_timeouts() {
        let mut queue = queue();
        queue.push(7, 0).unwrap();
        let overdue_at = (1..).find(|_| {
            queue.tick();
            queue.pop_overdue().is_some()
        });
        assert_eq!(overdue_at, Some(5 * ELECTION_TICKS + 1));
    }
}
