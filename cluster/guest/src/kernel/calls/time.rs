//! Clocks, sleeps and alarms.

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{Handled, SUCCESS};
use crate::kernel::{Kernel, State, Turn, Wait};
use crate::memory::{SECOND_NS, time_words};
use crate::vdso::WALL_CLOCKS;

/// The shortest sleep, which is Linux's timer slack. It doubles for a thread that keeps polling, as
/// Go's monitor does every 20 microseconds, because each poll costs a stop.
const YIELD_NS: u64 = 50_000;
const YIELD_DOUBLINGS_MAX: u32 = 5;
const SLEEPLESS_CLOCKS: [c_int; 4] = [
    CLOCK_THREAD_CPUTIME_ID,
    CLOCK_MONOTONIC_RAW,
    CLOCK_REALTIME_COARSE,
    CLOCK_MONOTONIC_COARSE,
];

/// A negative ID names the CPU time of a process or a thread.
fn is_clock(clock: u64) -> bool {
    matches!(
        clock as c_int,
        c_int::MIN..=CLOCK_BOOTTIME_ALARM | CLOCK_TAI
    )
}

fn is_wall_clock(clock: u64) -> bool {
    let bits = WALL_CLOCKS.checked_shr(clock as u32);
    bits.is_some_and(|bits| bits & 1 == 1)
}

impl Kernel<'_> {
    pub(super) fn nanosleep(&mut self, Call { number, args }: Call) -> Handled {
        let [a, b, c, d, ..] = args;
        match number {
            SYS_nanosleep => self.sleep(None, a, b),
            _ if !is_clock(a) => Err(Errno::INVAL.into()),
            _ if SLEEPLESS_CLOCKS.contains(&(a as c_int)) => Err(Errno::OPNOTSUPP.into()),
            _ if b as c_int & TIMER_ABSTIME != 0 => self.sleep(Some(a), c, 0),
            _ => self.sleep(None, c, d),
        }
    }

    pub(super) fn give_way(&mut self, _: Call) -> Handled {
        self.thread().due_ns = self.end_of_yield_ns();
        SUCCESS
    }

    pub(super) fn clock_resolution(&mut self, call: Call) -> Handled {
        if !is_clock(call.args[0]) {
            return Err(Errno::INVAL.into());
        }
        self.memory().put_optional(call.args[1], time_words(1, 1))?;
        SUCCESS
    }

    pub(super) fn alarm(&mut self, call: Call) -> Handled {
        let [_, left_ns] = self.alarm_ns();
        self.set_alarm(u64::from(call.args[0] as u32) * SECOND_NS, 0);
        Ok(State::Returns(left_ns.div_ceil(SECOND_NS).cast_signed()))
    }

    pub(super) fn process_times(&mut self, call: Call) -> Handled {
        self.memory().put_optional(call.args[0], [0_u64; 4])?;
        let ticks = self.uptime_ns() / (SECOND_NS / 100);
        Ok(State::Returns(ticks.cast_signed()))
    }

    /// When the current thread's wait for this time of the wall clock or the monotonic clock ends.
    pub(super) fn await_time(&mut self, time_ns: u64, is_date: bool) -> u64 {
        if is_date {
            self.thread().awaited_date_ns = Some(time_ns);
            time_ns.saturating_sub(self.hardware.wall_offset_ns)
        } else {
            time_ns.saturating_add(self.hardware.boot.at_ns)
        }
    }

    pub(super) fn read_clock(&mut self, Call { number, args }: Call) -> Handled {
        let [a, b, ..] = args;
        // Most reads come here only after a thousand in a row, so the thread is waiting for a time.
        self.thread().due_ns = self.now_ns() + YIELD_NS;
        let (memory, [seconds, micros]) = (self.memory(), time_words(self.wall_ns(), 1000));
        match number {
            SYS_clock_gettime if !is_clock(a) => Err(Errno::INVAL.into()),
            SYS_clock_gettime if is_wall_clock(a) => self.answer(b, time_words(self.wall_ns(), 1)),
            SYS_clock_gettime => self.answer(b, time_words(self.uptime_ns(), 1)),
            SYS_gettimeofday => {
                memory.put_optional(a, [seconds, micros])?;
                memory.put_optional(b, 0_u64)?;
                SUCCESS
            }
            _ => {
                memory.put_optional(a, seconds)?;
                Ok(State::Returns(seconds.cast_signed()))
            }
        }
    }

    fn end_of_yield_ns(&mut self) -> u64 {
        let yields = self.thread().yields;
        self.thread().yields = yields.saturating_add(1);
        self.now_ns() + (YIELD_NS << yields.min(YIELD_DOUBLINGS_MAX))
    }

    /// With a clock, the time is absolute.
    fn sleep(&mut self, clock: Option<u64>, time_at: u64, remaining_at: u64) -> Handled {
        let ns = self.memory().duration_ns(time_at, 1)?.ok_or(Errno::FAULT)?;
        let until_ns = match clock {
            Some(clock) => self.await_time(ns, is_wall_clock(clock)),
            None => ns.saturating_add(self.now_ns()),
        };
        let until_ns = until_ns.max(self.end_of_yield_ns());
        self.wait(Wait::Sleep { remaining_at }, Some(until_ns))
    }

    /// The period of the process's alarm, and the time that is left.
    fn alarm_ns(&mut self) -> [u64; 2] {
        let (due_ns, period_ns) = self.process().alarm_ns.unwrap_or_default();
        [period_ns, due_ns.saturating_sub(self.now_ns())]
    }

    fn set_alarm(&mut self, after_ns: u64, period_ns: u64) {
        let due_ns = self.now_ns().saturating_add(after_ns);
        self.process().alarm_ns = (after_ns > 0).then_some((due_ns, period_ns));
    }

    pub(super) fn interval_timer(&mut self, Call { number, args }: Call) -> Handled {
        let [which, new_at, old_at] = match number {
            SYS_getitimer => [args[0], 0, args[1]],
            _ => [args[0], args[1], args[2]],
        };
        if !(ITIMER_REAL..=ITIMER_PROF).contains(&(which as c_int)) {
            return Err(Errno::INVAL.into());
        }
        // The other timers count CPU time, which stands still.
        let (memory, is_real) = (self.memory(), which as c_int == ITIMER_REAL);
        let old = if is_real { self.alarm_ns() } else { [0; 2] };
        if is_real && let Some(period_ns) = memory.duration_ns(new_at, 1000)? {
            self.set_alarm(
                memory.duration_ns(new_at + 16, 1000)?.unwrap_or(0),
                period_ns,
            );
        }
        memory.put_optional(old_at, old.map(|ns| time_words(ns, 1000)))?;
        SUCCESS
    }

    pub(in crate::kernel) fn ring_alarms(&mut self) {
        let (now_ns, mut ringing) = (self.now_ns(), Vec::new());
        for (id, process) in &mut self.system.processes {
            if let Some((_, period_ns)) = process.alarm_ns.filter(|(due_ns, _)| *due_ns <= now_ns) {
                process.alarm_ns =
                    (period_ns > 0).then_some((now_ns.saturating_add(period_ns), period_ns));
                ringing.push(*id);
            }
        }
        for thread in &self.system.threads {
            if ringing.contains(&thread.tracee) {
                self.hardware.turns.record(thread.id, Turn::Alarm);
            }
        }
        for process in ringing {
            self.signal_process(process, SIGALRM);
        }
    }
}
