//! A queue of calls of one kind, which admits a call only if its caller will still wait for the answer.
//!
//! Calls are served in order, and none is refused on a forecast until the queue is *overloaded*: a
//! call has spent half of its caller's *patience* here, or answers have come after their callers left.
//! From then until the refusals cease, one rule holds for each call that has not left the queue:
//!
//! > The time since its arrival, and the time that `meter.rs` expects until its answer, fit into the patience.
//!
//! The patience ends at the caller's deadline. A caller may also leave without warning, so the patience
//! is no longer than the time from arrival to answer of the calls that were served in vain.
//!
//! Receiving a large call costs nearly as much as serving it. So a caller may first make an *offer*, which
//! has only the call's size. The same rule decides it, and counts the accepted offers as calls ahead.

use std::collections::VecDeque;
use std::time::Duration;

use afterimage_engine::rule::Rule;

use super::meter::Meter;
use crate::Config;
use crate::config::ELECTION_TICKS;
use crate::rt::{self, Instant};

const CALLS_MAX: usize = 4096;
const BYTES_MAX: usize = 64 << 20;
/// No call waits for more election timeouts, unless `machine_timeout` is longer. That is half of a
/// client's timeout.
const WAIT_TIMEOUTS_MAX: u32 = 5;
/// An overload is over once no call was refused for this long.
const CALM_TICKS: u32 = ELECTION_TICKS;
/// A new call counts up to one more for so many calls ahead. With a fixed limit, a caller that was
/// just served would always win back its own place.
const JITTER_CALLS: usize = 4;
/// An accepted offer counts until its call arrives, and at most for this long.
const OFFER_TICKS: u32 = ELECTION_TICKS;

pub const OVERLOADED: &str = "it is overloaded, and would not answer in time";

#[derive(Clone, Hash)]
pub struct Queue<T> {
    waiting: VecDeque<Waiting<T>>,
    bytes: usize,
    /// The calls that have left the queue, and are not answered yet.
    under_way: usize,
    /// Those that are accepted, and whose calls have not arrived yet.
    offers: Vec<Offer>,
    tick: Duration,
    wait_max: Duration,
    meter: Meter,
    overload: Option<Overload>,
    was_last_in_vain: bool,
}

#[derive(Clone, Hash)]
struct Waiting<T> {
    call: T,
    bytes: usize,
    arrived: Instant,
}

#[derive(Clone, Hash)]
struct Offer {
    bytes: usize,
    ticks_left: u32,
}

#[derive(Clone, Hash)]
struct Overload {
    ticks_left: u32,
    /// That of a caller without a deadline.
    patience: Duration,
}

/// Goes with a call from [`Queue::pop`] to [`Queue::finish`].
#[derive(Debug, Clone, Copy, Hash)]
pub struct Ticket {
    arrived: Instant,
    popped: Instant,
    ahead: usize,
}

/// What has become of a call that was under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Answered,
    /// Its caller has left before the answer.
    InVain,
    /// The node has not carried it out, so its time says nothing.
    Failed,
}

impl Ending {
    /// Of a call that was carried out.
    pub fn with(time_left: Duration) -> Self {
        if time_left.is_zero() {
            Ending::InVain
        } else {
            Ending::Answered
        }
    }
}

impl<T> Queue<T> {
    pub fn new(config: &Config) -> Self {
        let wait_ticks_max = (WAIT_TIMEOUTS_MAX * ELECTION_TICKS).max(config.machine_ticks());
        Queue {
            waiting: VecDeque::new(),
            bytes: 0,
            under_way: 0,
            offers: Vec::new(),
            tick: config.tick(),
            wait_max: config.tick() * wait_ticks_max,
            meter: Meter::new(config),
            overload: None,
            was_last_in_vain: false,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn is_overloaded(&self) -> bool {
        self.overload.is_some()
    }

    pub fn under_way(&self) -> usize {
        self.under_way
    }

    #[cfg(all(test, not(madsim)))]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[cfg(all(test, not(madsim)))]
    pub fn offers(&self) -> usize {
        self.offers.len()
    }

    /// See [`Meter::window`].
    pub fn window(&self) -> usize {
        self.meter.window()
    }

    /// How long the first call has waited.
    pub fn waited_ticks(&self, now: Instant) -> u32 {
        let waited = |first: &Waiting<T>| (now - first.arrived).div_duration_f64(self.tick) as u32;
        self.waiting.front().map_or(0, waited)
    }

    /// Returns whether the caller should send its call. [`Queue::push`] may still refuse that.
    pub fn offer(&mut self, bytes: usize, time_left: Duration, now: Instant) -> bool {
        let offered_bytes: usize = self.offers.iter().map(|offer| offer.bytes).sum();
        let queued = self.waiting.len() + self.offers.len();
        let is_accepted = queued < CALLS_MAX
            && self.bytes + offered_bytes + bytes <= BYTES_MAX
            && self.admit(Duration::ZERO, time_left, queued + self.under_way, now);
        if is_accepted {
            self.offers.push(Offer {
                bytes,
                ticks_left: OFFER_TICKS,
            });
        }
        is_accepted
    }

    /// Returns the call if it is refused. `time_left` is zero if its caller has left.
    pub fn push(
        &mut self,
        call: T,
        bytes: usize,
        time_left: Duration,
        now: Instant,
    ) -> Result<(), T> {
        self.redeem_offer(bytes);
        let mut ahead = self.waiting.len() + self.under_way;
        if self.is_overloaded() {
            ahead += rt::random() as usize % (ahead / JITTER_CALLS + 1);
        }
        let is_full = self.waiting.len() >= CALLS_MAX || self.bytes + bytes > BYTES_MAX;
        if is_full || !self.admit(Duration::ZERO, time_left, ahead, now) {
            return Err(call);
        }
        self.meter.begin_work(now);
        self.put_back(Waiting {
            call,
            bytes,
            arrived: now,
        });
        Ok(())
    }

    /// The first call. It is now under way if it has a ticket, and else refused.
    pub fn pop(
        &mut self,
        time_left: impl Fn(&T, Instant) -> Duration,
        now: Instant,
    ) -> Option<(T, Option<Ticket>)> {
        let Waiting { call, arrived, .. } = self.take_first()?;
        let is_admitted = self.admit(now - arrived, time_left(&call, now), self.under_way, now);
        let ticket = is_admitted.then_some(Ticket {
            arrived,
            popped: now,
            ahead: self.under_way,
        });
        self.under_way += usize::from(is_admitted);
        self.notice_idleness();
        Some((call, ticket))
    }

    pub fn finish(&mut self, ticket: Ticket, ending: Ending, now: Instant) {
        self.under_way -= 1;
        if ending != Ending::Failed {
            (self.meter).count_answer(ticket.ahead, self.under_way, now - ticket.popped, now);
            let is_in_vain = ending == Ending::InVain;
            // A single caller may have left for reasons of its own.
            if std::mem::replace(&mut self.was_last_in_vain, is_in_vain) && is_in_vain {
                self.note_overload(now - ticket.arrived);
            }
        }
        self.notice_idleness();
    }

    /// Returns the calls that are refused now, while their callers can still learn that they had no effect.
    pub fn tick(&mut self, time_left: impl Fn(&T, Instant) -> Duration, now: Instant) -> Vec<T> {
        self.meter.tick();
        self.offers.retain_mut(|offer| {
            offer.ticks_left -= 1;
            offer.ticks_left > 0
        });
        self.overload.take_if(|overload| {
            overload.ticks_left -= 1;
            overload.ticks_left == 0
        });
        let (mut refused, mut ahead) = (Vec::new(), self.under_way);
        for _ in 0..self.waiting.len() {
            let next = self.take_first().expect("counted");
            if self.admit(now - next.arrived, time_left(&next.call, now), ahead, now) {
                self.put_back(next);
                ahead += 1;
            } else {
                refused.push(next.call);
            }
        }
        self.notice_idleness();
        refused
    }

    /// Removes the calls that wait, without any ticket.
    pub fn drain(&mut self) -> Vec<T> {
        let calls = self.waiting.drain(..).map(|waiting| waiting.call).collect();
        self.bytes = 0;
        self.notice_idleness();
        calls
    }

    /// Forgets all calls and all measurements. The tickets become void.
    pub fn reset(&mut self) {
        self.waiting.clear();
        self.offers.clear();
        (self.bytes, self.under_way) = (0, 0);
        (self.overload, self.was_last_in_vain) = (None, false);
        self.meter.reset();
    }

    /// Applies the rule to a call that is not in `waiting`.
    fn admit(&mut self, waited: Duration, time_left: Duration, ahead: usize, now: Instant) -> bool {
        // A caller that leaves from here costs nothing, and so is no sign of overload.
        if time_left.is_zero() {
            return !Rule::AbandonedCallsAreDropped.is_kept();
        }
        if waited >= time_left.min(self.wait_max) {
            self.note_overload(Duration::MAX);
        }
        let Some(overload) = &mut self.overload else {
            return true;
        };
        // Callers that leave at once must not take the throughput from the others.
        let mut allowed = (overload.patience.max(2 * self.meter.target())).saturating_sub(waited);
        if Rule::LateCallsAreRefused.is_kept() {
            allowed = allowed.min(time_left);
        }
        // The time of earlier calls is only a guess, and no reason to stay idle.
        let is_only_call = self.waiting.is_empty() && ahead == 0;
        let is_admitted = waited <= self.wait_max
            && (is_only_call || self.meter.time_needed(ahead, now) <= allowed);
        if !is_admitted {
            overload.ticks_left = CALM_TICKS;
        }
        is_admitted
    }

    /// `too_long` is a time from arrival to answer for which callers do not wait.
    fn note_overload(&mut self, too_long: Duration) {
        if !Rule::OverloadIsRefused.is_kept() {
            return;
        }
        let overload = self.overload.get_or_insert(Overload {
            ticks_left: 0,
            patience: 2 * self.wait_max,
        });
        overload.ticks_left = CALM_TICKS;
        if Rule::OverloadedQueuesAreShort.is_kept() {
            overload.patience = overload.patience.min(too_long);
        }
    }

    /// Offers have no names. A call takes the place of the largest one that it could have made.
    fn redeem_offer(&mut self, bytes: usize) {
        let fitting = (0..self.offers.len()).filter(|at| self.offers[*at].bytes <= bytes);
        if let Some(at) = fitting.rev().max_by_key(|at| self.offers[*at].bytes) {
            self.offers.remove(at);
        }
    }

    fn take_first(&mut self) -> Option<Waiting<T>> {
        let first = self.waiting.pop_front()?;
        self.bytes -= first.bytes;
        Some(first)
    }

    fn put_back(&mut self, waiting: Waiting<T>) {
        self.bytes += waiting.bytes;
        self.waiting.push_back(waiting);
    }

    fn notice_idleness(&mut self) {
        if self.waiting.is_empty() && self.under_way == 0 {
            self.meter.end_work();
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::NodeId;

    const PATIENT: Duration = Duration::MAX;

    /// A queue that serves one call per tick of 50 ms. A call is the time that its caller waits.
    struct Bench {
        queue: Queue<(Instant, Duration)>,
        now: Instant,
    }

    impl Bench {
        fn new() -> Self {
            let members = [(NodeId(1), "localhost:1")];
            Bench {
                queue: Queue::new(&Config::new("test", NodeId(1), "dir", members)),
                now: rt::now(),
            }
        }

        /// Returns how many calls are taken.
        fn push(&mut self, calls: usize, bytes: usize, timeout: Duration) -> usize {
            let push = |_| (self.queue).push((self.now, timeout), bytes, timeout, self.now);
            (0..calls).map(push).filter(Result::is_ok).count()
        }

        /// Returns how many offers are accepted.
        fn offer(&mut self, offers: usize, bytes: usize, timeout: Duration) -> usize {
            let is_accepted = |_: &usize| self.queue.offer(bytes, timeout, self.now);
            (0..offers).filter(is_accepted).count()
        }

        fn time_left((began, timeout): &(Instant, Duration), now: Instant) -> Duration {
            timeout.saturating_sub(now - *began)
        }

        /// Returns how many calls are refused.
        fn tick(&mut self) -> usize {
            self.now += self.queue.tick;
            self.queue.tick(Bench::time_left, self.now).len()
        }

        /// Returns how many calls are refused meanwhile.
        fn serve(&mut self, calls: usize, ending: Ending) -> usize {
            let mut refused = 0;
            for _ in 0..calls {
                let (_, ticket) = self.queue.pop(Bench::time_left, self.now).unwrap();
                refused += self.tick();
                self.queue.finish(ticket.unwrap(), ending, self.now);
            }
            refused
        }
    }

    #[test]
    fn a_burst_is_bounded_only_by_its_count_and_its_bytes() {
        let (mut small, mut large) = (Bench::new(), Bench::new());
        assert_eq!(small.push(1, 0, PATIENT), 1);
        small.serve(1, Ending::Answered);
        assert_eq!(small.push(5000, 0, Duration::from_millis(1)), 4096);
        assert_eq!(large.push(100, 1 << 20, PATIENT), 64);
        large.serve(1, Ending::Answered);
        assert_eq!(large.push(100, 1 << 20, PATIENT), 1);
    }

    #[test]
    fn a_crowd_that_is_served_in_time_is_served_in_order() {
        let mut bench = Bench::new();
        assert_eq!(bench.push(90, 0, PATIENT), 90);
        for _ in 0..500 {
            assert_eq!(bench.serve(1, Ending::Answered), 0);
            assert_eq!(bench.push(1, 0, PATIENT), 1);
        }
        assert!(!bench.queue.is_overloaded());
    }

    #[test]
    fn deadlines_count_once_a_call_has_waited_for_half_of_its_time() {
        let (mut bench, timeout) = (Bench::new(), Duration::from_secs(2));
        bench.push(100, 0, timeout);
        assert_eq!(bench.serve(19, Ending::Answered), 0);
        // The second that is left is enough for 20 calls, and half of that is the margin.
        assert!((68..=72).contains(&bench.serve(1, Ending::Answered)));
        assert_eq!(bench.push(100, 0, timeout / 4), 0);
        bench.push(100, 0, timeout);
        assert!((18..=21).contains(&bench.queue.waiting.len()));
        bench.queue.drain();
        assert_eq!(bench.push(2, 0, Duration::from_millis(1)), 1);
        for _ in 0..CALM_TICKS {
            bench.tick();
        }
        assert_eq!(bench.push(100, 0, timeout / 4), 100);
    }

    #[test]
    fn callers_that_leave_without_warning_show_their_patience() {
        let mut bench = Bench::new();
        bench.push(100, 0, PATIENT);
        for ending in [Ending::InVain, Ending::Answered].repeat(9) {
            assert_eq!(bench.serve(1, ending), 0);
        }
        // These have taken a second.
        bench.serve(2, Ending::InVain);
        assert_eq!(bench.tick(), 79);
        bench.push(100, 0, PATIENT);
        assert!((8..=11).contains(&bench.queue.waiting.len()));
    }

    #[test]
    fn an_offer_holds_a_place_until_its_call_arrives_or_an_election_timeout_passes() {
        const LARGE: usize = 1 << 20;
        let mut bench = Bench::new();
        assert_eq!(bench.offer(100, LARGE, PATIENT), 64);
        assert_eq!(bench.push(1, 0, PATIENT), 1);
        assert_eq!(bench.push(4, LARGE, PATIENT), 4);
        assert_eq!(bench.offer(100, LARGE, PATIENT), 0);
        bench.serve(5, Ending::Answered);
        assert_eq!(bench.offer(100, LARGE, PATIENT), 4);
        for _ in 0..OFFER_TICKS {
            bench.tick();
        }
        assert_eq!(bench.offer(100, LARGE, PATIENT), 64);
        assert_eq!(bench.offer(5000, 0, PATIENT), 4096 - 64);
    }

    #[test]
    fn under_overload_only_the_offers_that_can_be_served_in_time_are_accepted() {
        let mut bench = Bench::new();
        bench.push(2, 0, PATIENT);
        bench.serve(2, Ending::InVain);
        // A call takes one tick alone. Each call ahead of it counts for two.
        assert_eq!(bench.offer(100, 0, 6 * bench.queue.tick), 3);
    }

    #[test]
    fn no_call_waits_longer_than_five_election_timeouts() {
        let mut bench = Bench::new();
        bench.push(1, 0, PATIENT);
        let refused_at = (1..).find(|_| bench.tick() == 1);
        assert_eq!(refused_at, Some(5 * ELECTION_TICKS + 1));
    }
}
