//! What each thread waits for, the simulated time, and which thread runs next. No thread is touched
//! here. Only `add` allocates, because a step may come from within the allocator.

use afterimage_disk::explore::launcher::{
    Access, Deed, Launch, Launched, Switch, SwitchPoint, Timers, Tracing,
};

use super::polling;
use super::record::Record;
use super::strategy::{Choice, Strategy, THREADS_EXPECTED};

/// From 0. Reports and replay keys count from 1.
pub(super) type Id = usize;

/// A process that takes more steps than these without an acknowledgement is taken to loop.
pub(super) const STEPS_MAX: u64 = 200_000;
/// A thread that has taken this many steps in a row gives way.
const TURN_STEPS_MAX: u64 = 1000;
/// So does a thread after about this many atomics without a step, its *time slice*. It may spin.
const SLICE_ATOMICS: u32 = 2000;
/// A thread that is chosen again at the end of its slice gets this many.
const LONG_SLICE_ATOMICS: u32 = 200_000;
/// A thread that is held back goes on after this many steps of the others, which may never be done.
const HOLD_STEPS_MAX: u64 = 5000;
/// It does so after this many without a file call, because they may be polling for it.
const HOLD_IDLE_STEPS_MAX: u64 = 300;
/// After this many timers their file calls no longer count, because they are a periodic worker's.
const HOLD_TIMERS_MAX: u64 = 8;
/// After the closure has returned, the other threads may take this many steps.
const LINGER_STEPS_MAX: u64 = 400;
/// Each of them then starts this many timers, or only two more once it makes file calls.
const LINGER_WAKES_MAX: u32 = 128;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Wait {
    Futex {
        address: usize,
        expected: u32,
        bits: u32,
        /// The kernel itself wakes only such a futex.
        is_shared: bool,
    },
    /// For a real descriptor, such as a pipe or that of epoll.
    Event,
    Time,
    /// For any other thread to change the memory that its loop reads.
    Spin,
    /// For the other threads, after the closure has returned.
    Linger,
    /// For the other threads, while the scheduler holds back this one.
    Hold(Hold),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Hold {
    /// The timers up to this time fire before the thread goes on.
    until_ns: u64,
    /// How many had fired when it began.
    timers_before: u64,
    /// The step at which the others were last seen to work.
    work_step: u64,
}

/// What the running thread does at a step.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Step {
    Continue,
    Yield,
    /// It has used up its time slice.
    SliceEnd,
    /// With the time at which it gives up.
    Wait(Wait, Option<u64>),
    /// It was woken from `Wait::Spin`, and has changed nothing since.
    SpinAgain,
    End,
}

/// Where a thread is at a switch point: see `SwitchPoint`.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    pub access: Access,
    pub address: u64,
    pub context: u64,
    pub is_in_allocator: bool,
}

/// The thread that runs next, and what a trace says if that departs from the plain schedule.
pub(super) type Next = (Id, Option<Deed>);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Stuck {
    Deadlock,
    Livelock,
}

#[derive(Default)]
struct Thread {
    wait: Option<Wait>,
    deadline_ns: Option<u64>,
    /// The step of the process at which it began to wait.
    since: u64,
    /// The step at which its last wait ended, or 0 if it has yielded since.
    woken_at: u64,
    has_timed_out: bool,
    /// Its wait has a timeout, even if `ration_timers` has taken the deadline away.
    has_timeout: bool,
    /// Its calls since any thread has worked, or since its last timer.
    idle_calls: u64,
    has_ended: bool,
    /// Its last step was in a loop without calls.
    has_spun: bool,
    steps: u64,
    /// The number of atomics since its last step at which it traps next, and at which its slice ends.
    trap_at: u32,
    slice: u32,
    has_long_slice: bool,
    has_used_disk: bool,
    /// How much of `LINGER_WAKES_MAX` it has used, and whether it has worked since the last of them.
    wakes: u32,
    has_worked: bool,
}

impl Thread {
    fn can_run(&self) -> bool {
        !self.has_ended && self.wait.is_none()
    }

    fn is_held(&self) -> bool {
        matches!(self.wait, Some(Wait::Hold(_)))
    }

    fn end_wait(&mut self, step: u64) {
        // Each step of another thread ends a spin, so that says nothing about new work.
        let has_spun = self.wait == Some(Wait::Spin);
        self.woken_at = if has_spun { 0 } else { step };
        (self.wait, self.deadline_ns) = (None, None);
    }

    /// When its own timer fires. The scheduler's waits are none.
    fn timer_ns(&self) -> Option<u64> {
        self.deadline_ns
            .filter(|_| self.wait != Some(Wait::Linger) && !self.is_held())
    }

    /// A periodic worker would otherwise add the same crash points again and again.
    fn ration_timers(&mut self) {
        if self.timer_ns().is_some() {
            self.wakes += if std::mem::take(&mut self.has_worked) {
                LINGER_WAKES_MAX / 2
            } else {
                1
            };
            self.deadline_ns.take_if(|_| self.wakes > LINGER_WAKES_MAX);
        }
    }
}

pub(super) struct Scheduler {
    threads: Vec<Thread>,
    strategy: Strategy,
    pub record: Record,
    timers: Timers,
    /// Each atomic traps, as if it were traced.
    watches_locks: bool,
    timers_fired: u64,
    has_short_timer: bool,
    has_yielded: bool,
    /// The step at which the closure has returned.
    lingers_since: Option<u64>,
    /// The number of slices since the last file call, or since any call of the thread whose slice ended last.
    pub slices: u64,
    last_sliced: Id,
    long_timer_ns: Option<u64>,
    now_ns: u64,
    steps: u64,
    steps_at_ack: u64,
    turn_steps: u64,
    /// The number of calls since one did any work.
    idle_calls: u64,
}

impl Scheduler {
    pub fn new(launch: &Launch, watches_locks: bool) -> Self {
        Scheduler {
            threads: Vec::with_capacity(THREADS_EXPECTED),
            strategy: Strategy::new(launch.schedule.clone()),
            record: Record::new(launch.tracing),
            timers: launch.timers,
            watches_locks,
            timers_fired: 0,
            has_short_timer: false,
            has_yielded: false,
            lingers_since: None,
            slices: 0,
            last_sliced: 0,
            long_timer_ns: None,
            now_ns: 0,
            steps: 0,
            steps_at_ack: 0,
            turn_steps: 0,
            idle_calls: 0,
        }
    }

    pub fn add(&mut self) -> Id {
        self.threads.push(Thread::default());
        self.strategy.add(self.threads.len() - 1);
        self.threads.len() - 1
    }

    pub fn now_ns(&self) -> u64 {
        self.now_ns
    }

    pub fn work(&mut self, me: Id, ns: u64) {
        (self.threads[me].has_used_disk, self.threads[me].has_worked) = (true, true);
        self.now_ns = self.now_ns.saturating_add(ns);
        (self.idle_calls, self.slices) = (0, 0);
        for thread in &mut self.threads {
            thread.idle_calls = 0;
            if let Some(Wait::Hold(hold)) = &mut thread.wait
                && self.timers_fired - hold.timers_before <= HOLD_TIMERS_MAX
            {
                hold.work_step = self.steps;
            }
        }
    }

    /// Lets the time of a call pass that neither waits nor works, and counts as `calls` in `polling`.
    /// Returns the number of such calls in a row.
    pub fn idle(&mut self, me: Id, calls: u64) -> u64 {
        self.idle_calls += 1;
        self.record.idle_calls += 1;
        self.threads[me].idle_calls += calls;
        let ns = calls * polling::call_ns(self.threads[me].idle_calls);
        self.now_ns = self.now_ns.saturating_add(ns);
        self.idle_calls
    }

    pub fn acknowledge(&mut self) {
        self.steps_at_ack = self.steps;
    }

    /// Wakes up to `count` threads, those first that have waited longest. Returns their number.
    pub fn wake(&mut self, count: usize, is_meant: impl Fn(Wait) -> bool) -> usize {
        for woken in 0..count {
            let waiting = (self.threads.iter_mut()).filter(|it| it.wait.is_some_and(&is_meant));
            let Some(thread) = waiting.min_by_key(|it| it.since) else {
                return woken;
            };
            thread.end_wait(self.steps);
        }
        count
    }

    pub fn has_timed_out(&self, id: Id) -> bool {
        self.threads[id].has_timed_out
    }

    /// The threads that have not ended, and what each waits for.
    pub fn alive(&self) -> impl Iterator<Item = (Id, Option<Wait>)> {
        let all = self.threads.iter().enumerate();
        all.filter_map(|(id, it)| (!it.has_ended).then_some((id, it.wait)))
    }

    pub fn has_used_disk(&self, id: Id) -> bool {
        self.threads[id].has_used_disk
    }

    pub fn has_ended(&self, id: Id) -> bool {
        self.threads[id].has_ended
    }

    /// The thread's wait, if it is one on a futex without a timeout.
    pub fn endless_futex(&self, id: Id) -> Option<Wait> {
        let thread = &self.threads[id];
        (thread.wait).filter(|wait| matches!(wait, Wait::Futex { .. }) && !thread.has_timeout)
    }

    /// Whether another thread can run, now or after its timer.
    pub fn has_rival(&self, me: Id) -> bool {
        let mut all = self.threads.iter().enumerate();
        all.any(|(id, it)| {
            let is_waiting_for_us = matches!(it.wait, Some(Wait::Spin | Wait::Hold(_)));
            id != me && (it.can_run() || it.deadline_ns.is_some() || is_waiting_for_us)
        })
    }

    pub fn report(&self) -> Launched {
        let has_cut_linger =
            self.has_lingered_enough() || self.threads.iter().any(|it| it.wakes > LINGER_WAKES_MAX);
        Launched {
            has_cut_linger,
            long_timer_ns: self.long_timer_ns,
            has_short_timer: self.has_short_timer,
            has_yielded: self.has_yielded,
            ..self.record.report(self.strategy.listed())
        }
    }

    fn has_lingered_enough(&self) -> bool {
        self.lingers_since
            .is_some_and(|since| self.steps - since > LINGER_STEPS_MAX)
    }

    pub fn end_holds(&mut self) {
        self.wake(usize::MAX, |wait| matches!(wait, Wait::Hold(_)));
    }

    /// The step with which the first thread lets the others go on, if any can.
    pub fn linger(&mut self) -> Option<Step> {
        self.acknowledge();
        self.lingers_since = Some(self.steps);
        self.end_holds();
        let until_ns = self.now_ns.saturating_add(self.timers.linger_ns);
        (until_ns > self.now_ns && self.has_rival(0))
            .then_some(Step::Wait(Wait::Linger, Some(until_ns)))
    }

    /// How many more atomics the running thread may begin before it traps.
    pub fn atomics_until_trap(&mut self, me: Id) -> u32 {
        let is_traced = (self.record.tracing == Tracing::Atomics || self.watches_locks)
            && self.threads.len() > 1;
        let thread = &mut self.threads[me];
        let passed = thread.trap_at;
        // With a fixed length, each slice of a loop could end while the loop holds its lock.
        let slice = if thread.has_long_slice {
            LONG_SLICE_ATOMICS
        } else {
            SLICE_ATOMICS
        };
        thread.slice = (slice + (thread.steps * thread.steps % 251) as u32).max(passed + 1);
        let wanted = if is_traced {
            Some(passed + 1)
        } else {
            self.strategy.next_atomic(me, thread.steps, passed)
        };
        thread.trap_at = wanted.map_or(thread.slice, |it| it.min(thread.slice));
        thread.trap_at - passed
    }

    /// The thread has trapped before an atomic.
    pub fn at_atomic(&mut self, me: Id, place: Place) -> Result<Next, Stuck> {
        if place.is_in_allocator {
            return Ok((me, None));
        } else if self.threads[me].trap_at < self.threads[me].slice {
            return Ok(self.choose(me, Step::Continue, place));
        }
        // Other points may conflict with this one.
        self.note_point(me, place, SwitchPoint::default());
        let (next, deed) = self.step(me, Step::SliceEnd, Place::default(), 0)?;
        self.threads[me].has_spun = next != me;
        self.threads[me].has_long_slice = deed == Some(Deed::GoesOn);
        Ok((next, deed))
    }

    /// `atomics_left`: what is left of `atomics_until_trap`.
    pub fn step(
        &mut self,
        me: Id,
        mut step: Step,
        place: Place,
        atomics_left: u32,
    ) -> Result<Next, Stuck> {
        (self.steps, self.turn_steps) = (self.steps + 1, self.turn_steps + 1);
        let trap_at = std::mem::take(&mut self.threads[me].trap_at);
        self.record.step(me, trap_at.saturating_sub(atomics_left));
        // A loop may have given way while it held a lock. Its next call then wakes a thread that waits
        // for that lock, which would never get it if the loop went on.
        let spins = matches!(step, Step::Wait(Wait::Spin, _) | Step::SpinAgain);
        let has_spun = std::mem::replace(&mut self.threads[me].has_spun, spins);
        if step != Step::SliceEnd && me == self.last_sliced {
            self.slices = 0;
        }
        if step == Step::SliceEnd {
            (self.slices, self.last_sliced) = (self.slices + 1, me);
            let timer_ns = self.threads.iter().filter_map(|it| it.deadline_ns).min();
            let until_timer_ns = timer_ns.map(|ns| ns.saturating_sub(self.now_ns));
            let ns = polling::slice_ns(self.slices, until_timer_ns);
            self.now_ns = self.now_ns.saturating_add(ns);
        } else if step == Step::Continue && (has_spun || self.turn_steps > TURN_STEPS_MAX) {
            step = Step::Yield;
        }
        if step != Step::SpinAgain {
            self.wake(usize::MAX, |wait| wait == Wait::Spin);
        }
        let thread = &mut self.threads[me];
        (thread.steps, thread.since, thread.has_timed_out) = (thread.steps + 1, self.steps, false);
        thread.has_timeout = matches!(step, Step::Wait(_, Some(_)));
        match step {
            Step::Continue => {}
            Step::Yield | Step::SliceEnd => (self.has_yielded, thread.woken_at) = (true, 0),
            Step::Wait(wait, until) => (thread.wait, thread.deadline_ns) = (Some(wait), until),
            Step::SpinAgain => thread.wait = Some(Wait::Spin),
            Step::End => thread.has_ended = true,
        }
        match (self.threads[me].timer_ns()).map(|ns| ns.saturating_sub(self.now_ns)) {
            Some(ns) if ns <= self.timers.stall_ns_max => self.has_short_timer = true,
            Some(ns) if me > 0 => self.long_timer_ns = self.long_timer_ns.max(Some(ns)),
            _ => {}
        }
        if self.lingers_since.is_some() {
            if self.has_lingered_enough() && self.wake(1, |it| it == Wait::Linger) > 0 {
                return Ok((0, None));
            }
            self.threads[me].ration_timers();
        }
        if self.steps - self.steps_at_ack > STEPS_MAX {
            return Err(Stuck::Livelock);
        }
        // This comes before any time passes, which could end the wait by its timeout.
        if matches!(step, Step::Wait(Wait::Futex { .. }, _)) && self.wakes_spuriously(me, place) {
            return Ok((me, Some(Deed::WakesSpuriously)));
        }
        self.await_thread()?;
        Ok(self.choose(me, step, place))
    }

    fn switch_of(&self, me: Id, to: u32) -> Switch {
        Switch {
            from: me as u32 + 1,
            step: self.threads[me].steps,
            atomic: self.threads[me].trap_at,
            to,
        }
    }

    fn wakes_spuriously(&mut self, me: Id, place: Place) -> bool {
        let wake = self.switch_of(me, Switch::WAKE);
        let wakes = self.strategy.wakes_spuriously(wake);
        if wakes {
            (self.threads[me].wait, self.threads[me].deadline_ns) = (None, None);
            self.note_point(me, place, SwitchPoint::default());
            self.record.switch(wake);
        }
        wakes
    }

    /// Lets time pass until a thread can run.
    fn await_thread(&mut self) -> Result<(), Stuck> {
        self.advance_to(self.now_ns);
        if self.threads.iter().any(Thread::can_run) {
            return Ok(());
        }
        let waiting = self
            .threads
            .iter()
            .filter(|it| it.wait != Some(Wait::Linger));
        let next_ns = waiting.filter_map(|it| it.deadline_ns).min();
        let is_over =
            |wait| matches!(wait, Wait::Hold(hold) if next_ns.is_none_or(|ns| ns > hold.until_ns));
        if self.wake(1, is_over) == 0 {
            let deadlines = self.threads.iter().filter_map(|it| it.deadline_ns);
            self.advance_to(deadlines.min().ok_or(Stuck::Deadlock)?);
        }
        Ok(())
    }

    fn next_from(&self, first: Id) -> Id {
        let mut in_turn = (first..first + self.threads.len()).map(|id| id % self.threads.len());
        in_turn
            .find(|id| self.threads[*id].can_run())
            .expect("a thread can run")
    }

    /// While a thread is held back, the thread that was woken last runs first, as if each had a core.
    /// Otherwise a client would queue all its jobs before a worker began the first.
    fn plain_next(&self, first_in_turn: Id) -> Id {
        let is_holding = self.threads.iter().any(Thread::is_held);
        let all = self.threads.iter().enumerate();
        all.filter(|(_, thread)| is_holding && thread.can_run() && thread.woken_at > 0)
            .max_by_key(|(_, thread)| thread.woken_at)
            .map_or_else(|| self.next_from(first_in_turn), |(id, _)| id)
    }

    fn choose(&mut self, me: Id, step: Step, place: Place) -> Next {
        let (threads, count) = (&self.threads, self.threads.len());
        // Whether an atomic traps depends on the tracing, so the plain schedule never switches at one.
        let plain = if threads[me].trap_at > 0 {
            me
        } else {
            self.plain_next(me + usize::from(step != Step::Continue))
        };
        let soon_ns = self.now_ns.saturating_add(self.timers.stall_ns_max);
        let is_due_soon = |it: &Thread| it.timer_ns().is_some_and(|ns| ns <= soon_ns);
        let could_run = |(id, it): (Id, &Thread)| id != me && (it.can_run() || is_due_soon(it));
        let choice = Choice {
            me,
            nth: threads[me].steps,
            atomic: threads[me].trap_at,
            step,
            plain,
            can_run: &|id| threads.get(id).is_some_and(Thread::can_run),
            is_held: &|id| threads.get(id).is_some_and(Thread::is_held),
            is_due_soon: &|id| threads.get(id).is_some_and(is_due_soon),
            may_hold: step == Step::Continue
                && plain == me
                && threads.iter().enumerate().any(could_run),
        };
        let mut options = SwitchPoint::default();
        if self.record.tracing != Tracing::Nothing {
            [options.free, options.preempting] = choice.alternatives(count);
            options.may_hold = choice.may_hold;
            options.may_wake = matches!(step, Step::Wait(Wait::Futex { .. }, Some(_)));
        }
        let departure = self.strategy.choose(&choice);
        let next = departure.unwrap_or(plain);
        self.note_point(me, place, options);
        if next != me || step != Step::Continue {
            self.turn_steps = 0;
        }
        if departure.is_none() {
            return (next, None);
        }
        let to = next as u32 + 1;
        self.record.switch(self.switch_of(me, to));
        if next == plain {
            return self.hold(me, soon_ns);
        }
        let thread = &mut self.threads[next];
        let deed = if let Some(timer_ns) = thread.timer_ns() {
            let ns = timer_ns.saturating_sub(self.now_ns);
            self.advance_to(timer_ns);
            Deed::Stalls { to: Some(to), ns }
        } else {
            thread.deadline_ns = None;
            match thread.wait.take() {
                Some(Wait::Futex { .. }) => Deed::WakesSpuriously,
                _ if next == me => Deed::GoesOn,
                _ => Deed::GivesWay { to },
            }
        };
        (next, Some(deed))
    }

    /// Holds back the running thread until the others, and their timers up to this time, have nothing
    /// left to do.
    fn hold(&mut self, me: Id, until_ns: u64) -> Next {
        let mut timers = self.threads.iter().filter_map(Thread::timer_ns);
        let is_stall = timers.any(|ns| ns <= until_ns);
        let thread = &mut self.threads[me];
        thread.since = self.steps;
        thread.deadline_ns = is_stall.then_some(until_ns);
        thread.wait = Some(Wait::Hold(Hold {
            until_ns,
            timers_before: self.timers_fired,
            work_step: self.steps,
        }));
        self.turn_steps = 0;
        self.await_thread().expect("the thread can be released");
        let deed = if is_stall {
            Deed::Stalls {
                to: None,
                ns: self.timers.stall_ns_max,
            }
        } else {
            Deed::IsHeldBack
        };
        (self.plain_next(me + 1), Some(deed))
    }

    /// `options` says what else could have been done here.
    fn note_point(&mut self, me: Id, place: Place, options: SwitchPoint) {
        let count = self.threads.len();
        if self.record.tracing != Tracing::Nothing && count > 1 {
            let point = SwitchPoint {
                thread: me as u32 + 1,
                step: self.threads[me].steps,
                atomic: self.threads[me].trap_at,
                access: place.access,
                address: place.address,
                context: place.context,
                ..options
            };
            self.record.point(point, count);
        }
    }

    fn advance_to(&mut self, ns: u64) {
        self.now_ns = self.now_ns.max(ns);
        for thread in &mut self.threads {
            let is_due = thread.deadline_ns.is_some_and(|ns| ns <= self.now_ns);
            if is_due && thread.timer_ns().is_some() {
                self.timers_fired += 1;
                thread.idle_calls = 0;
            }
            let was_held_enough = matches!(thread.wait, Some(Wait::Hold(hold))
                if self.steps - thread.since > HOLD_STEPS_MAX
                    || self.steps - hold.work_step > HOLD_IDLE_STEPS_MAX
                    || self.timers.stall_ns_max > 0 && self.now_ns >= hold.until_ns);
            if is_due || was_held_enough {
                thread.end_wait(self.steps);
                thread.has_timed_out = true;
            }
        }
    }
}
