//! Measures the calls of one queue by the clock, up to their answers. It does not know whether the
//! time goes to the state machine, a disk, a link or the other kinds of calls.
//!
//! Two times describe each of those. A call without any other takes `alone`, and while
//! there are calls, one is answered per `cost`. If calls take turns, as in a state machine or on a thin
//! link, the two are about equal. If they share a sync or a round trip, more calls lower the cost.
//!
//! The *window* is the number of calls that may be under way. It grows while their answers come within a
//! few times `alone`. Later answers have waited for each other, and narrow it. Unless each call has
//! become slower: to tell the two apart, one call is sent alone whenever the cost has risen much.

use std::time::Duration;

use super::speed::Speed;
use crate::Config;
use crate::config::ELECTION_TICKS;
use crate::rt::Instant;

/// One command to apply, and one to commit meanwhile.
const WINDOW_MIN: usize = 2;
/// The next calls may be far slower than the last ones, so an answer widens the window only by so much.
const WINDOW_STEP_MAX: usize = 3;
/// The calls under way include the work of so many ticks, so that a slow commit leaves nothing idle.
const STOCK_TICKS: u32 = 2;
/// The time that a call spends behind others is only a mean.
const WAIT_MARGIN: u32 = 2;
/// A call behind others may be quicker than one alone, because syncs and round trips vary.
const LUCK_MAX: f64 = 1.5;
/// Once the cost has risen by this factor, a late answer puts `alone` in doubt.
const COST_RISE_MAX: f64 = 1.5;

#[derive(Clone, Hash)]
pub struct Meter {
    tick: Duration,
    /// The answers, and the time during which there were calls.
    speed: Speed,
    /// While there are calls: the time of the last answer, or else of the first arrival.
    busy_since: Option<Instant>,
    idle_ticks: u32,
    alone: Duration,
    /// The lowest cost since a call was alone, or zero if none was.
    cost_min: Duration,
    needs_call_alone: bool,
    window: usize,
}

impl Meter {
    pub fn new(config: &Config) -> Self {
        Meter::with_tick(config.tick())
    }

    fn with_tick(tick: Duration) -> Self {
        // Or the answers before the first tick would be forgotten with that tick.
        let mut speed = Speed::default();
        speed.tick_unless_idle();
        Meter {
            tick,
            speed,
            busy_since: None,
            idle_ticks: 0,
            alone: Duration::ZERO,
            cost_min: Duration::ZERO,
            needs_call_alone: false,
            window: WINDOW_MIN,
        }
    }

    pub fn reset(&mut self) {
        *self = Meter::with_tick(self.tick);
    }

    pub fn begin_work(&mut self, now: Instant) {
        self.busy_since.get_or_insert(now);
        self.idle_ticks = 0;
    }

    pub fn end_work(&mut self) {
        self.busy_since = None;
    }

    /// A call has left the queue while so many were under way `ahead` of it, and `took` so long from
    /// then. So many are now under way `behind` it.
    pub fn count_answer(&mut self, ahead: usize, behind: usize, took: Duration, now: Instant) {
        let since = self.busy_since.replace(now).unwrap_or(now);
        self.speed.add(1, now - since);
        let cost = self.cost(now);
        if ahead + behind == 0 {
            (self.alone, self.cost_min, self.needs_call_alone) = (took, cost, false);
        } else {
            // Each other call has added at most its own time.
            let least = took.div_f64((ahead + 1 + behind) as f64);
            self.alone = self.alone.clamp(least, took.mul_f64(LUCK_MAX));
            self.cost_min = self.cost_min.min(cost);
        }
        // Little's law. One slow call says little about the others, so only the mean narrows the window.
        let target = self.target();
        if took <= target {
            let fitting = ((ahead + 1) as f64 * target.div_duration_f64(took)).ceil() as usize;
            self.window = fitting.clamp(self.window, self.window + WINDOW_STEP_MAX);
        } else {
            let fitting = target.div_duration_f64(cost).ceil() as usize;
            self.window = fitting.clamp(WINDOW_MIN, self.window);
            self.needs_call_alone |= cost > self.cost_min.mul_f64(COST_RISE_MAX);
        }
    }

    /// Zero until the first answer. It rises while no answer comes.
    fn cost(&self, now: Instant) -> Duration {
        let mut lately = self.speed.lately();
        lately.time += self.busy_since.map_or(Duration::ZERO, |since| now - since);
        lately.cost()
    }

    /// How long calls must be allowed to be under way for the full throughput. A call that just misses
    /// a sync takes twice its time alone, and the window can grow only if the target is above that.
    pub fn target(&self) -> Duration {
        let headroom = (2 * self.alone).min(ELECTION_TICKS * self.tick);
        self.alone + headroom + STOCK_TICKS * self.tick
    }

    /// How many calls can be under way, and be answered within [`Meter::target`].
    pub fn window(&self) -> usize {
        if self.needs_call_alone {
            1
        } else {
            self.window
        }
    }

    /// The time to allow for the answer to a call that has so many ahead of it.
    pub fn time_needed(&self, ahead: usize, now: Instant) -> Duration {
        let mean = self.cost(now).mul_f64((ahead + 1) as f64);
        self.alone + WAIT_MARGIN * mean.saturating_sub(self.alone)
    }

    pub fn tick(&mut self) {
        self.speed.tick_unless_idle();
        self.idle_ticks += u32::from(self.busy_since.is_none());
        if self.idle_ticks > ELECTION_TICKS {
            // The next calls may be of another sort.
            self.reset();
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::rt;

    const TICK: Duration = Duration::from_millis(50);
    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Keeps the window full for so many answers, up to 1,000 calls. `answered_at` has the time at
    /// which a call leaves the queue, and that of the answer before its own.
    fn saturate(meter: &mut Meter, answers: u32, answered_at: fn(Duration, Duration) -> Duration) {
        let (start, mut under_way) = (rt::now(), VecDeque::new());
        let [mut now, mut last_answer, mut next_tick] = [Duration::ZERO; 3];
        meter.begin_work(start);
        for _ in 0..answers {
            while under_way.len() < meter.window().min(1000) {
                last_answer = answered_at(now, last_answer);
                under_way.push_back((under_way.len(), now, last_answer));
            }
            let (ahead, began, ended) = under_way.pop_front().unwrap();
            now = ended;
            while next_tick < now {
                meter.tick();
                next_tick += TICK;
            }
            meter.count_answer(ahead, under_way.len(), now - began, start + now);
        }
        meter.end_work();
    }

    #[test]
    fn the_window_stays_short_if_calls_take_turns() {
        let mut meter = Meter::with_tick(TICK);
        saturate(&mut meter, 5000, |now, last| now.max(last) + ms(10));
        assert!((10..=15).contains(&meter.window()), "{}", meter.window());
        saturate(&mut meter, 200, |now, last| now.max(last) + ms(100));
        assert!((2..=5).contains(&meter.window()), "{}", meter.window());
    }

    #[test]
    fn the_window_opens_if_calls_share_their_time() {
        let long_link: fn(Duration, Duration) -> Duration = |now, _| now + ms(300);
        let next_sync = |now: Duration, _: Duration| ms((now.as_millis() as u64 / 400 + 2) * 400);
        for answered_at in [long_link, next_sync] {
            let mut meter = Meter::with_tick(TICK);
            saturate(&mut meter, 100, |now, _| now + ms(1));
            saturate(&mut meter, 5000, answered_at);
            assert!(meter.window() >= 1000, "{}", meter.window());
        }
    }

    /// As on a disk whose bandwidth limits a group commit.
    #[test]
    fn the_window_stays_short_if_a_batch_takes_as_long_as_its_calls() {
        let (mut meter, mut now) = (Meter::with_tick(TICK), rt::now());
        meter.begin_work(now);
        for _ in 0..100 {
            let batch = meter.window();
            let took = ms(20) * batch as u32;
            now += took;
            for ahead in 0..batch {
                meter.count_answer(ahead, batch - 1 - ahead, took, now);
            }
            meter.tick();
        }
        assert!((4..=10).contains(&meter.window()), "{}", meter.window());
    }

    #[test]
    fn a_pause_of_an_election_timeout_closes_the_window() {
        let mut meter = Meter::with_tick(TICK);
        saturate(&mut meter, 100, |now, _| now + ms(1));
        (0..ELECTION_TICKS).for_each(|_| meter.tick());
        assert!(meter.window() > 100);
        meter.tick();
        assert_eq!(meter.window(), WINDOW_MIN);
    }
}
