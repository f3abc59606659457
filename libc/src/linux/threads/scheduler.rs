//! What each thread waits for, the simulated time, and which thread runs next. No thread is touched
//! here. Only `add` allocates, because a step may come from within the allocator.

use afterimage_disk::__private::{Schedule, Switch};

use super::strategy::{Choice, Strategy};

/// From 0. Reports and replay keys count from 1.
pub(super) type Id = usize;

/// A process that takes more steps than these without an acknowledgement is taken to loop.
pub(super) const STEPS_MAX: u64 = 200_000;
/// A thread that has taken this many steps in a row gives way.
const TURN_STEPS_MAX: u64 = 1000;
/// A thread that can run is kept waiting for at most this long.
const STALL_NS_MAX: u64 = 1_000_000_000;
const SWITCHES_MAX: usize = 2000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Wait {
    Futex {
        address: usize,
        expected: u32,
        bits: u32,
    },
    /// For a real descriptor, such as a pipe or that of epoll.
    Event,
    Time,
    /// For any other thread to change the memory that its loop reads.
    Spin,
}

/// What the running thread does at a step.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Step {
    Continue,
    Yield,
    /// With the time at which it gives up.
    Wait(Wait, Option<u64>),
    /// It was woken from `Wait::Spin`, and has changed nothing since.
    SpinAgain,
    End,
}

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
}

impl Thread {
    fn can_run(&self) -> bool {
        !self.has_ended && self.wait.is_none()
    }
}

pub(super) struct Scheduler {
    threads: Vec<Thread>,
    strategy: Strategy,
    /// Has room for one more than `SWITCHES_MAX`.
    switches: Vec<Switch>,
    now_ns: u64,
    steps: u64,
    steps_at_ack: u64,
    turn_steps: u64,
    /// The number of calls since one did any work.
    idle_calls: u64,
}

impl Scheduler {
    pub fn new(schedule: Schedule) -> Self {
        Scheduler {
            threads: Vec::new(),
            strategy: Strategy::new(schedule),
            switches: Vec::with_capacity(SWITCHES_MAX + 1),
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

    pub fn work(&mut self, ns: u64) {
        self.now_ns = self.now_ns.saturating_add(ns);
        self.idle_calls = 0;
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

    /// `None` if there were too many.
    pub fn switches(&self) -> Option<&[Switch]> {
        (self.switches.len() <= SWITCHES_MAX).then_some(&self.switches)
    }

    /// Returns the thread that runs next, which may be `me`.
    pub fn step(&mut self, me: Id, mut step: Step) -> Result<Id, Stuck> {
        (self.steps, self.turn_steps) = (self.steps + 1, self.turn_steps + 1);
        // A loop may have given way while it held a lock. Its next call then wakes a thread that waits
        // for that lock, which would never get it if the loop went on.
        let spins = matches!(step, Step::Wait(Wait::Spin, _) | Step::SpinAgain);
        let has_spun = std::mem::replace(&mut self.threads[me].has_spun, spins);
        if step == Step::Continue && (has_spun || self.turn_steps > TURN_STEPS_MAX) {
            step = Step::Yield;
        }
        if step != Step::SpinAgain {
            self.wake(usize::MAX, |wait| wait == Wait::Spin);
        }
        let thread = &mut self.threads[me];
        (thread.steps, thread.since, thread.has_timed_out) = (thread.steps + 1, self.steps, false);
        match step {
            Step::Continue | Step::Yield => {}
            Step::Wait(wait, until) => (thread.wait, thread.deadline_ns) = (Some(wait), until),
            Step::SpinAgain => thread.wait = Some(Wait::Spin),
            Step::End => thread.has_ended = true,
        }
        if self.steps - self.steps_at_ack > STEPS_MAX {
            return Err(Stuck::Livelock);
        }
        self.advance_to(self.now_ns);
        if !self.threads.iter().any(Thread::can_run) {
            let deadlines = self.threads.iter().filter_map(|it| it.deadline_ns);
            self.advance_to(deadlines.min().ok_or(Stuck::Deadlock)?);
        }
        let next = self.choose(me, step);
        if next != me || step != Step::Continue {
            self.turn_steps = 0;
        }
        Ok(next)
    }

    fn choose(&mut self, me: Id, step: Step) -> Id {
        let (threads, count) = (&self.threads, self.threads.len());
        let first = me + usize::from(step != Step::Continue);
        let mut in_turn = (first..first + count).map(|id| id % count);
        let plain = in_turn.find(|id| threads[*id].can_run());
        let plain = plain.expect("a thread can run");
        let soon_ns = self.now_ns.saturating_add(STALL_NS_MAX);
        let next = self.strategy.choose(&Choice {
            me,
            nth: threads[me].steps,
            step,
            plain,
            can_run: &|id| threads.get(id).is_some_and(Thread::can_run),
            is_due_soon: &|id| {
                let deadline_ns = threads.get(id).and_then(|it| it.deadline_ns);
                deadline_ns.is_some_and(|ns| ns <= soon_ns)
            },
        });
        if next != plain && self.switches.len() <= SWITCHES_MAX {
            let (from, step, to) = (me as u32 + 1, threads[me].steps, next as u32 + 1);
            self.switches.push(Switch { from, step, to });
        }
        if let Some(deadline_ns) = threads[next].deadline_ns {
            self.advance_to(deadline_ns);
        }
        next
    }

    fn advance_to(&mut self, ns: u64) {
        self.now_ns = self.now_ns.max(ns);
        for thread in &mut self.threads {
            if thread.deadline_ns.is_some_and(|ns| ns <= self.now_ns) {
                (thread.wait, thread.deadline_ns, thread.has_timed_out) = (None, None, true);
            }
        }
    }
}
