//! Tells a crash that a program has caught from a signal that is part of its work.
//!
//! The JVM and Go catch `SIGSEGV` all the time, and their handlers return. A crash handler does not.
//!
//! | the handler of `SIGSEGV`, `SIGBUS`, `SIGFPE` or `SIGILL` | verdict |
//! |---|---|
//! | returns | no crash |
//! | ends the process, replaces its program, or waits while another thread ends the process | crash |
//! | jumps out, and the thread then waits or uses the disk, as after a probe for an instruction | no crash |
//! | jumps out, and the thread ends the process with a failure before that | crash |

use std::io;
use std::ops::RangeInclusive;

use super::{Kernel, State};
use crate::interface::Event;
use crate::tracee::{Registers, Stop, Tracee};

/// The signals of a bad access, division or instruction.
pub const FAULTS: [i32; 4] = [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL];
/// The frame of a signal has the handler's return address, the context's flags and link, and then the
/// address, the flags and the size of the alternate stack.
const FRAME_WORDS: usize = 6;

/// A signal whose handler has not returned.
pub(super) struct CaughtFault {
    signal: i32,
    /// The values that the stack pointer can have within the handler. The last is the signal's frame.
    stack: RangeInclusive<u64>,
    return_address: u64,
    has_jumped_out: bool,
}

impl CaughtFault {
    /// Once a thread has jumped out, its calls may go deeper than the frame, and then overwrite it.
    fn follow(&mut self, thread: Tracee, stack_pointer: u64) {
        self.has_jumped_out = self.has_jumped_out
            || !self.stack.contains(&stack_pointer)
            || thread.memory().get(*self.stack.end()) != Ok(self.return_address);
    }
}

impl Kernel<'_> {
    /// Resumes the current thread, which has stopped for this signal. Returns the next stop, if the
    /// thread is there already.
    pub(super) fn deliver_signal(&mut self, signal: i32) -> io::Result<Option<Stop>> {
        let tracee = self.tracee();
        if !FAULTS.contains(&signal) || tracee.status()?.sigcgt & (1 << (signal - 1)) == 0 {
            return tracee.resume(signal).map(|()| None);
        }
        if let Some(fault) = &mut self.thread().fault {
            fault.follow(tracee, tracee.registers()?.rsp);
            // A crash handler may meet faults of its own.
            if !fault.has_jumped_out {
                return tracee.resume(signal).map(|()| None);
            }
        }
        // The step ends before the handler's first instruction.
        let stop = tracee.step(signal)?;
        if stop != Stop::Signal(libc::SIGTRAP) {
            return Ok(Some(stop));
        }
        let frame = tracee.registers()?.rsp;
        let [return_address, _, _, alternate_at, _, alternate_len] =
            tracee.memory().get::<[u64; FRAME_WORDS]>(frame)?;
        let is_on_alternate = frame.wrapping_sub(alternate_at) < alternate_len;
        self.thread().fault = Some(CaughtFault {
            signal,
            stack: if is_on_alternate { alternate_at } else { 0 }..=frame,
            return_address,
            has_jumped_out: false,
        });
        tracee.resume(0).map(|()| None)
    }

    /// The current thread has stopped at a call. Returns whether that is the return from a handler.
    pub(super) fn follow_handlers(&mut self, registers: &Registers) -> bool {
        let is_return = registers.orig_rax.cast_signed() == libc::SYS_rt_sigreturn;
        let thread = self.thread();
        // The handler's `ret` has taken the first word of the frame.
        let frame = registers.rsp.wrapping_sub(size_of::<u64>() as u64);
        (thread.fault).take_if(|fault| is_return && *fault.stack.end() == frame);
        if let Some(fault) = &mut thread.fault {
            fault.follow(thread.tracee, registers.rsp);
        }
        is_return
    }

    /// The current thread waits, or has used the disk.
    pub(super) fn note_work(&mut self) {
        self.thread().fault.take_if(|fault| fault.has_jumped_out);
    }

    /// The current thread ends its process, or the program of its process. Returns whether that is a crash.
    pub(super) fn report_caught_fault(&mut self, is_failure: bool) -> io::Result<bool> {
        let (ending, process) = (self.tracee(), self.thread().process);
        let threads = self.system.threads.iter_mut();
        // Another thread that is ready to run may be about to return from its handler.
        let fault = threads
            .filter(|thread| thread.process == process)
            .filter(|thread| thread.tracee == ending || matches!(thread.state, State::Waits(_)))
            .filter_map(|thread| thread.fault.take())
            .find(|fault| is_failure || !fault.has_jumped_out);
        // The status of a job tells of its crashes.
        let Some(fault) = fault.filter(|_| self.process().job.is_none()) else {
            return Ok(false);
        };
        let event = Event::CaughtCrash(process.name()?, fault.signal);
        self.hardware.events.push(event);
        Ok(true)
    }
}
