//! Holds a thread back between two system calls, at a *place*: just before or just after an atomic instruction.
//!
//! Such an instruction takes or releases a lock, or passes work on, so a race mostly has one in its window.
//! The instructions of all threads are counted with breakpoints. Counting takes no simulated time, so the run
//! is the same as without it, up to the preemption.

use std::io;

use super::{Kernel, Stall, System};
use crate::breakpoints::Breakpoints;
use crate::tracee::Stop;

/// After a span, the place lies within this many more spans of the same length. With only one, a short span
/// would keep the place from the end of the longer ones.
const SPANS_AHEAD: u64 = 4;
/// Breakpoints must not reach another process or program.
const COPYING_CALLS: [i64; 5] = [
    libc::SYS_clone,
    libc::SYS_fork,
    libc::SYS_vfork,
    libc::SYS_execve,
    libc::SYS_execveat,
];

pub(super) struct Preemption {
    /// The number of places that are still to pass.
    left: u64,
    /// The number that have passed in the present span. `None` between spans.
    passed: Option<u64>,
    for_ns: u64,
}

/// What has become of a thread at a breakpoint.
pub(super) enum Passage {
    Held,
    Running,
    /// The instruction has caused this stop, such as a fault.
    Stopped(Stop),
}

impl System {
    pub fn arm_preemption(&mut self, place: u64, for_ns: u64) {
        self.preemption = Some(Preemption {
            left: place,
            passed: None,
            for_ns,
        });
    }

    pub fn count_atomics(&mut self, is_counting: bool) {
        let Some(preemption) = &mut self.preemption else {
            return;
        };
        if is_counting {
            preemption.passed.get_or_insert(0);
        } else if let Some(passed @ 1..) = preemption.passed.take() {
            preemption.left %= SPANS_AHEAD * passed;
        }
    }

    fn needs_breakpoints(&self) -> bool {
        // One process would not know the breakpoints of another in their common memory.
        (self.preemption.as_ref()).is_some_and(|it| it.passed.is_some())
            && !self.processes.values().any(|it| it.borrows_memory)
    }
}

impl Kernel<'_> {
    /// Comes before each turn, in which the current thread first completes the call with this number. The code
    /// of a process is changed only when one of its threads is about to run.
    pub(super) fn prepare_breakpoints(&mut self, call: i64) -> io::Result<()> {
        let is_needed = self.system.needs_breakpoints() && !COPYING_CALLS.contains(&call);
        let thread = self.tracee();
        let breakpoints = &mut self.process().breakpoints;
        if is_needed && breakpoints.is_none() {
            *breakpoints = Some(Breakpoints::insert(thread)?);
        } else if let Some(unneeded) = breakpoints.take_if(|_| !is_needed) {
            unneeded.remove(thread)?;
        }
        Ok(())
    }

    /// The address of the breakpoint at which the current thread has trapped, if any.
    pub(super) fn breakpoint_hit(&mut self) -> io::Result<Option<u64>> {
        let thread = self.tracee();
        let breakpoints = self.process().breakpoints.as_ref();
        breakpoints.map_or(Ok(None), |it| it.rewind(thread))
    }

    /// The current thread is at the breakpoint `at`. It is held before the instruction or after it, or else runs on.
    pub(super) fn pass_breakpoint(&mut self, at: u64) -> io::Result<Passage> {
        if self.preempts_at(at) {
            return Ok(Passage::Held);
        }
        let thread = self.tracee();
        let breakpoints = self.process().breakpoints.as_ref();
        if let Some(stop) = breakpoints.expect("one was hit").step_over(thread, at)? {
            return Ok(Passage::Stopped(stop));
        }
        if self.preempts_at(at) {
            return Ok(Passage::Held);
        }
        thread.resume(0)?;
        Ok(Passage::Running)
    }

    /// Counts a place of the instruction `at`, or else holds the current thread.
    fn preempts_at(&mut self, at: u64) -> bool {
        let preemption = self.system.preemption.as_mut();
        let preemption = preemption.expect("only a preemption has breakpoints");
        if preemption.left > 0 {
            preemption.left -= 1;
            preemption.passed = preemption.passed.map(|count| count + 1);
            return false;
        }
        let for_ns = preemption.for_ns;
        self.system.preemption = None;
        self.thread().stall = Stall {
            until_ns: self.now_ns().saturating_add(for_ns),
            is_unnoticed: true,
            place: Some(at),
        };
        true
    }
}
