//! What each thread waits for, the simulated time, and which thread runs next. No thread is touched
//! here. Only `add` allocates, because a step may come from within the allocator.

use afterimage_disk::__private::{
    Access, Deed, Launch, Launched, Switch, SwitchPoint, Timers, Tracing,
};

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
/// The stall of one thread ends after this many steps of the others, which may be polling for it.
const STALL_STEPS_MAX: u64 = 300;
/// After the workload has returned, the other threads may take this many steps.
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
    /// For the other threads, after the workload has returned.
    Linger,
    /// For the end of a stall that holds back this thread alone.
    Stall,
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
    has_timed_out: bool,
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

    /// A periodic worker would otherwise add the same crash points again and again.
    fn ration_timers(&mut self) {
        if self.deadline_ns.is_some() {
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
    /// The step at which the workload has returned.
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
    pub fn new(launch: &Launch) -> Self {
        Scheduler {
            threads: Vec::with_capacity(THREADS_EXPECTED),
            strategy: Strategy::new(launch.schedule.clone()),
            record: Record::new(launch.tracing),
            timers: launch.timers,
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
    }

    /// Time passes ever faster while threads only poll, so that they reach their deadlines. Returns
    /// the number of such calls in a row.
    pub fn idle(&mut self) -> u64 {
        self.idle_calls += 1;
        let ns = 1000 + self.idle_calls.saturating_pow(2) / 10;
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
            (thread.wait, thread.deadline_ns) = (None, None);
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

    /// Whether another thread can run, now or after its timer.
    pub fn has_rival(&self, me: Id) -> bool {
        let mut all = self.threads.iter().enumerate();
        all.any(|(id, it)| {
            id != me && (it.can_run() || it.deadline_ns.is_some() || it.wait == Some(Wait::Spin))
        })
    }

    pub fn report(&self) -> Launched {
        let has_cut_linger =
            self.has_lingered_enough() || self.threads.iter().any(|it| it.wakes > LINGER_WAKES_MAX);
        Launched {
            has_cut_linger,
            long_timer_ns: self.long_timer_ns,
            ..self.record.report(self.strategy.listed())
        }
    }

    fn has_lingered_enough(&self) -> bool {
        self.lingers_since
            .is_some_and(|since| self.steps - since > LINGER_STEPS_MAX)
    }

    /// The step with which the first thread lets the others go on, if any can.
    pub fn linger(&mut self) -> Option<Step> {
        self.acknowledge();
        self.lingers_since = Some(self.steps);
        let until_ns = self.now_ns.saturating_add(self.timers.linger_ns);
        (until_ns > self.now_ns && self.has_rival(0))
            .then_some(Step::Wait(Wait::Linger, Some(until_ns)))
    }

    /// How many more atomics the running thread may begin before it traps.
    pub fn atomics_until_trap(&mut self, me: Id) -> u32 {
        let is_traced = self.record.tracing == Tracing::Atomics && self.threads.len() > 1;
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
        self.note_point(me, place, [0; 2]);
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
            // Time passes ever faster, as in `idle`.
            (self.slices, self.last_sliced) = (self.slices + 1, me);
            self.now_ns = self.now_ns.saturating_add(20_000 + self.slices.pow(2) / 10);
        } else if step == Step::Continue && (has_spun || self.turn_steps > TURN_STEPS_MAX) {
            step = Step::Yield;
        }
        if step != Step::SpinAgain {
            self.wake(usize::MAX, |wait| wait == Wait::Spin);
        }
        let thread = &mut self.threads[me];
        (thread.steps, thread.since, thread.has_timed_out) = (thread.steps + 1, self.steps, false);
        match step {
            Step::Continue | Step::Yield | Step::SliceEnd => {}
            Step::Wait(wait, until) => (thread.wait, thread.deadline_ns) = (Some(wait), until),
            Step::SpinAgain => thread.wait = Some(Wait::Spin),
            Step::End => thread.has_ended = true,
        }
        if let Some(deadline_ns) = self.threads[me].deadline_ns.filter(|_| me > 0)
            && let ns = deadline_ns.saturating_sub(self.now_ns)
            && ns > self.timers.stall_ns_max
        {
            self.long_timer_ns = self.long_timer_ns.max(Some(ns));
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
        self.await_thread()?;
        Ok(self.choose(me, step, place))
    }

    /// Lets time pass until a thread can run.
    fn await_thread(&mut self) -> Result<(), Stuck> {
        self.advance_to(self.now_ns);
        if !self.threads.iter().any(Thread::can_run) {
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

    fn choose(&mut self, me: Id, step: Step, place: Place) -> Next {
        let (threads, count) = (&self.threads, self.threads.len());
        let plain = self.next_from(me + usize::from(step != Step::Continue));
        let soon_ns = self.now_ns.saturating_add(self.timers.stall_ns_max);
        let is_due_soon = |it: &Thread| {
            it.wait != Some(Wait::Linger) && it.deadline_ns.is_some_and(|ns| ns <= soon_ns)
        };
        let choice = Choice {
            me,
            nth: threads[me].steps,
            atomic: threads[me].trap_at,
            step,
            plain,
            can_run: &|id| threads.get(id).is_some_and(Thread::can_run),
            is_due_soon: &|id| threads.get(id).is_some_and(is_due_soon),
            may_stall: step == Step::Continue
                && threads[me].trap_at == 0
                && threads.iter().any(is_due_soon),
        };
        let (from, step_number, atomic) = (me as u32 + 1, choice.nth, choice.atomic);
        let alternatives =
            (self.record.tracing != Tracing::Nothing).then(|| choice.alternatives(count));
        let departure = self.strategy.choose(&choice);
        let next = departure.unwrap_or(plain);
        self.note_point(me, place, alternatives.unwrap_or_default());
        if next != me || step != Step::Continue {
            self.turn_steps = 0;
        }
        if departure.is_none() {
            return (next, None);
        }
        let to = next as u32 + 1;
        self.record.switch(Switch {
            from,
            step: step_number,
            atomic,
            to,
        });
        if next == plain {
            (self.threads[me].wait, self.threads[me].deadline_ns) =
                (Some(Wait::Stall), Some(soon_ns));
            self.await_thread().expect("a timer is pending");
            return (
                self.next_from(me + 1),
                Some(Deed::Stalls {
                    to: None,
                    ns: self.timers.stall_ns_max,
                }),
            );
        }
        let deadline_ns = self.threads[next].deadline_ns;
        let deed = match deadline_ns {
            Some(deadline_ns) => {
                let ns = deadline_ns.saturating_sub(self.now_ns);
                self.advance_to(deadline_ns);
                Deed::Stalls { to: Some(to), ns }
            }
            None if self.threads[next].wait.take().is_some() => Deed::WakesSpuriously,
            None if next == me => Deed::GoesOn,
            None => Deed::GivesWay { to },
        };
        (next, Some(deed))
    }

    fn note_point(&mut self, me: Id, place: Place, [free, preempting]: [u64; 2]) {
        let (
            Thread {
                steps: step,
                trap_at: atomic,
                ..
            },
            count,
        ) = (&self.threads[me], self.threads.len());
        let Place {
            access,
            address,
            context,
            ..
        } = place;
        if self.record.tracing != Tracing::Nothing && count > 1 {
            self.record.point(
                SwitchPoint {
                    thread: me as u32 + 1,
                    step: *step,
                    atomic: *atomic,
                    access,
                    address,
                    context,
                    free,
                    preempting,
                },
                count,
            );
        }
    }

    fn advance_to(&mut self, ns: u64) {
        self.now_ns = self.now_ns.max(ns);
        for thread in &mut self.threads {
            let has_stalled_enough = matches!(thread.wait, Some(Wait::Stall))
                && self.steps - thread.since > STALL_STEPS_MAX;
            if has_stalled_enough || thread.deadline_ns.is_some_and(|ns| ns <= self.now_ns) {
                (thread.wait, thread.deadline_ns, thread.has_timed_out) = (None, None, true);
            }
        }
    }
}
