//! Follows all threads of a program through their system calls, counts the file operations, and
//! kills the program at the chosen one.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::num::NonZero;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};

use super::caller::{Caller, Watched};
use super::calls::{Operation, Plan};
use super::ptrace::{self, Call, Registers, Stop};
use super::{KillError, Killed};
use crate::recording::End;

/// Starts the program and follows it to its end.
pub(super) fn run(
    mut command: Command,
    watched: &Watched,
    kill_at: u32,
) -> Result<Killed, KillError> {
    ptrace::stop_at_start(&mut command);
    let child = command.spawn().map_err(|source| KillError::Start {
        program: command.get_program().to_string_lossy().into_owned(),
        source,
    })?;
    // Only the program has its end of the terminal open now: when that closes, everything is
    // printed.
    drop(command);
    let program = Pid::from_child(&child);
    let mut tracer = Tracer {
        watched,
        kill_at,
        program,
        threads: BTreeMap::new(),
        done: 0,
        acting: None,
        held: VecDeque::new(),
        outcome: None,
    };
    let followed = tracer.follow();
    // This is needed after an error, too: the terminal is released when the processes are killed.
    tracer.kill_all();
    followed
}

/// Waits for everything that this thread started or follows, and for nothing else of this process.
fn own_threads() -> WaitOptions {
    WaitOptions::from_bits_retain((libc::__WALL | libc::__WNOTHREAD).cast_unsigned())
}

struct Tracer<'a> {
    watched: &'a Watched,
    /// The number of the operation at which the program is killed.
    kill_at: u32,
    program: Pid,
    /// All threads, and what is to be done when their system call returns.
    threads: BTreeMap<NonZero<i32>, Inside>,
    /// The number of operations so far.
    done: u32,
    /// The thread that is in an operation. There is only one at a time, because it is not known
    /// before the end of an operation whether it counts.
    acting: Option<Pid>,
    /// Threads that wait for `acting`, stopped before their own operation.
    held: VecDeque<(Pid, Call)>,
    outcome: Option<Killed>,
}

/// The system call that a thread is in.
enum Inside {
    /// The thread is in no system call, or in one that does not matter here.
    Other,
    Operation(Operation),
    /// The call was made invalid. When it returns, the thread gets its registers back, with this
    /// error.
    Refused {
        registers: Registers,
        errno: Errno,
    },
}

impl Tracer<'_> {
    fn follow(&mut self) -> Result<Killed, KillError> {
        loop {
            let (thread, status) = match wait(own_threads()) {
                Ok(Some(event)) => event,
                Ok(None) | Err(Errno::INTR) => continue,
                Err(error) => return Err(KillError::Trace(error.into())),
            };
            match self.event(thread, status) {
                Err(KillError::Trace(error)) if is_gone(&error) => {}
                result => result?,
            }
            if let Some(outcome) = self.outcome.take() {
                return Ok(outcome);
            }
        }
    }

    fn event(&mut self, thread: Pid, status: WaitStatus) -> Result<(), KillError> {
        const SYSTEM_CALL: i32 = libc::SIGTRAP | 0x80;
        let Some(signal) = status.stopping_signal() else {
            return self.ended(thread, status);
        };
        let is_new = !self.threads.contains_key(&thread.as_raw_nonzero());
        if is_new {
            self.set(thread, Inside::Other);
        }
        let event = status.as_raw() >> 16;
        if signal == SYSTEM_CALL {
            return match ptrace::stop(thread)?.ok_or(KillError::Foreign)? {
                Stop::Entry(call) => self.enter(thread, call),
                Stop::Exit(result) => self.leave(thread, result),
                Stop::Other => Ok(ptrace::resume(thread, 0)?),
            };
        }
        if is_new && thread == self.program {
            ptrace::follow_children(thread)?;
        }
        if event == libc::PTRACE_EVENT_EXEC {
            // The other threads are gone, and this one now has the number of the first one.
            if let Some(former) = ptrace::former_number(thread)?
                && former != thread
            {
                self.threads.remove(&former.as_raw_nonzero());
            }
            self.set(thread, Inside::Other);
            self.held.retain(|(held, _)| *held != thread);
            self.release(thread)?;
        }
        // The signal with which a new thread stops is not meant for the program.
        let is_own = !is_new && event == 0;
        Ok(ptrace::resume(thread, if is_own { signal } else { 0 })?)
    }

    fn ended(&mut self, thread: Pid, status: WaitStatus) -> Result<(), KillError> {
        self.threads.remove(&thread.as_raw_nonzero());
        if thread == self.program {
            let end = status.exit_status().map(End::Exit);
            let end = end.or_else(|| status.terminating_signal().map(End::Signal));
            self.outcome = Some(Killed::Ended {
                operations: self.done,
                end: end.unwrap_or_default(),
            });
            return Ok(());
        }
        self.release(thread)
    }

    fn set(&mut self, thread: Pid, inside: Inside) -> Option<Inside> {
        self.threads.insert(thread.as_raw_nonzero(), inside)
    }

    /// A thread begins a system call.
    fn enter(&mut self, thread: Pid, call: Call) -> Result<(), KillError> {
        match Caller::new(thread, self.watched).plan(call) {
            Plan::Other => {}
            Plan::Refuse(errno) => {
                let registers = Registers::of(thread)?;
                registers.without_arguments().set(thread)?;
                self.set(thread, Inside::Refused { registers, errno });
            }
            Plan::Operation(operation) => {
                if self.acting.is_some() {
                    self.held.push_back((thread, call));
                    return Ok(());
                }
                if self.done + 1 == self.kill_at {
                    let [first, ..] = &*operation.steps else {
                        unreachable!("an operation has a step")
                    };
                    self.outcome = Some(Killed::Before(first.clone()));
                    return Ok(());
                }
                if !operation.may_wait {
                    self.acting = Some(thread);
                }
                self.set(thread, Inside::Operation(operation));
            }
        }
        Ok(ptrace::resume(thread, 0)?)
    }

    /// A thread's system call has its result.
    fn leave(&mut self, thread: Pid, result: i64) -> Result<(), KillError> {
        match self.set(thread, Inside::Other) {
            Some(Inside::Operation(operation)) if operation.took_effect(result) => {
                // The chosen operation may be a later step of this call, such as the sync after a
                // write. On disk, such steps can't be told apart.
                let next = self.kill_at.wrapping_sub(self.done + 1) as usize;
                if let Some(step) = operation.steps.get(next) {
                    self.outcome = Some(Killed::Before(step.clone()));
                    return Ok(());
                }
                self.done += operation.steps.len() as u32;
            }
            Some(Inside::Refused { registers, errno }) => {
                let result = -i64::from(errno.raw_os_error());
                registers.with_result(result).set(thread)?;
            }
            _ => {}
        }
        ptrace::resume(thread, 0)?;
        self.release(thread)
    }

    /// Lets the next operation begin if this thread was in one.
    fn release(&mut self, thread: Pid) -> Result<(), KillError> {
        if self.acting != Some(thread) {
            return Ok(());
        }
        self.acting = None;
        while self.acting.is_none()
            && self.outcome.is_none()
            && let Some((held, call)) = self.held.pop_front()
        {
            // The call is planned again, because other threads may have changed the files
            // meanwhile.
            match self.enter(held, call) {
                Err(KillError::Trace(error)) if is_gone(&error) => {}
                result => result?,
            }
        }
        Ok(())
    }

    fn kill_all(&mut self) {
        let numbers = self
            .threads
            .keys()
            .map(|number| Pid::from_raw(number.get()));
        numbers.flatten().for_each(kill);
        loop {
            match wait(own_threads()) {
                // The thread was started just now, or stopped for another reason.
                Ok(Some((thread, status))) if status.stopped() => kill(thread),
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    }
}

fn kill(thread: Pid) {
    // The thread may have ended.
    let _ = kill_process(thread, Signal::KILL);
}

/// Whether the thread was killed while it was stopped. Its end will be reported.
fn is_gone(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::SRCH)
}
