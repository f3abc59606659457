//! The ptrace loop of `afterimage kill`: follows all threads of a program through their system
//! calls, counts the file operations in the watched directory, and kills it before the chosen one.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsStr;
use std::io;
use std::num::NonZero;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};

use super::caller::{Caller, Watched};
use super::calls::{Action, Operation};
use super::ptrace::{self, Call, Registers, Stop};
use super::{KillError, Killed};
use crate::recording::End;

/// Starts the program and follows it to its end.
pub(super) fn run(
    mut command: Command,
    name: &OsStr,
    watched: &Watched,
    kill_at: u32,
) -> Result<Killed, KillError> {
    ptrace::stop_at_start(&mut command);
    let child = command.spawn().map_err(|source| KillError::Start {
        program: name.to_string_lossy().into_owned(),
        source,
    })?;
    // Close our copy of the program's end of the terminal, so that the reader of its output sees
    // the end when the program exits.
    drop(command);
    let program = Pid::from_child(&child);
    let mut tracer = Tracer {
        watched,
        kill_at,
        program,
        threads: BTreeMap::new(),
        done: 0,
        in_operation: None,
        held: VecDeque::new(),
        outcome: None,
    };
    let followed = tracer.follow();
    // Also after an error: the reader of the output waits until all processes close the terminal.
    tracer.kill_all();
    followed
}

/// Options to wait for all children and tracees of this thread, but not for those of other threads.
fn own_threads() -> WaitOptions {
    WaitOptions::from_bits_retain((libc::__WALL | libc::__WNOTHREAD).cast_unsigned())
}

struct Tracer<'a> {
    watched: &'a Watched,
    /// The operation before which the program is killed, counted from 1. 0 means never.
    kill_at: u32,
    program: Pid,
    /// All threads, and what is to be done when their system call returns.
    threads: BTreeMap<NonZero<i32>, CurrentCall>,
    /// The number of operations so far.
    done: u32,
    /// The thread that is in a file operation. They run one at a time, because only the result
    /// shows whether one counts. Calls that may wait for another thread are exempt.
    in_operation: Option<Pid>,
    /// Threads that wait for `in_operation`, stopped before their own operation.
    held: VecDeque<(Pid, Call)>,
    outcome: Option<Killed>,
}

/// The system call that a thread is in.
enum CurrentCall {
    /// The thread is in no system call, or in one that does not matter here.
    Other,
    Operation(Operation),
    /// The call must fail (`calls.rs` says which and why), so its arguments were made invalid.
    /// When it returns, the thread gets its registers back, with this error as the result.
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
        // `PTRACE_O_TRACESYSGOOD` sets this bit at system calls, to tell them from a real trap.
        const SYSTEM_CALL: i32 = libc::SIGTRAP | 0x80;
        let Some(signal) = status.stopping_signal() else {
            return self.ended(thread, status);
        };
        let is_new = !self.threads.contains_key(&thread.as_raw_nonzero());
        if is_new {
            self.replace_call(thread, CurrentCall::Other);
        }
        let event = status.as_raw() >> 16; // a `PTRACE_EVENT_*`, or 0
        if signal == SYSTEM_CALL {
            return match ptrace::stop_reason(thread)?.ok_or(KillError::Foreign)? {
                Stop::Entry(call) => self.enter(thread, call),
                Stop::Exit(result) => self.leave(thread, result),
                Stop::Other => Ok(ptrace::resume(thread, 0)?),
            };
        }
        // The program's first stop, at its `exec`. From here on, its children are traced, too.
        if is_new && thread == self.program {
            ptrace::follow_children(thread)?;
        }
        if event == libc::PTRACE_EVENT_EXEC {
            // `exec` has ended the other threads, and this one has taken over the main thread's id.
            if let Some(former) = ptrace::id_before_exec(thread)?
                && former != thread
            {
                self.threads.remove(&former.as_raw_nonzero());
            }
            self.replace_call(thread, CurrentCall::Other);
            self.held.retain(|(held, _)| *held != thread);
            self.release(thread)?;
        }
        // Forward real signals, but not the initial stop of a new thread or a ptrace event.
        let is_real = !is_new && event == 0;
        Ok(ptrace::resume(thread, if is_real { signal } else { 0 })?)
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

    fn replace_call(&mut self, thread: Pid, call: CurrentCall) -> Option<CurrentCall> {
        self.threads.insert(thread.as_raw_nonzero(), call)
    }

    /// A thread begins a system call.
    fn enter(&mut self, thread: Pid, call: Call) -> Result<(), KillError> {
        match Caller::new(thread, self.watched).action(call) {
            Action::Ignore => {}
            Action::Refuse(errno) => {
                let registers = Registers::of(thread)?;
                registers.with_invalid_arguments().set(thread)?;
                self.replace_call(thread, CurrentCall::Refused { registers, errno });
            }
            Action::Count(operation) => {
                if self.in_operation.is_some() {
                    self.held.push_back((thread, call));
                    return Ok(());
                }
                if self.done + 1 == self.kill_at {
                    self.outcome = Some(Killed::Before(operation.steps[0].clone()));
                    return Ok(());
                }
                if !operation.may_wait {
                    self.in_operation = Some(thread);
                }
                self.replace_call(thread, CurrentCall::Operation(operation));
            }
        }
        Ok(ptrace::resume(thread, 0)?)
    }

    /// A thread's system call has its result.
    fn leave(&mut self, thread: Pid, result: i64) -> Result<(), KillError> {
        match self.replace_call(thread, CurrentCall::Other) {
            Some(CurrentCall::Operation(operation)) if operation.took_effect(result) => {
                // One call may count as several operations, such as a write and its sync. If a
                // later one is the chosen one, killing now leaves the same files.
                let chosen = self.kill_at.checked_sub(self.done + 1);
                if let Some(step) = chosen.and_then(|index| operation.steps.get(index as usize)) {
                    self.outcome = Some(Killed::Before(step.clone()));
                    return Ok(());
                }
                self.done += operation.steps.len() as u32;
            }
            Some(CurrentCall::Refused { registers, errno }) => {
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
        if self.in_operation != Some(thread) {
            return Ok(());
        }
        self.in_operation = None;
        while self.in_operation.is_none()
            && self.outcome.is_none()
            && let Some((held, call)) = self.held.pop_front()
        {
            // `enter` classifies the call anew: other threads may have changed the files meanwhile.
            match self.enter(held, call) {
                Err(KillError::Trace(error)) if is_gone(&error) => {}
                result => result?,
            }
        }
        Ok(())
    }

    fn kill_all(&mut self) {
        let ids = self.threads.keys().map(|id| id.get());
        ids.filter_map(Pid::from_raw).for_each(kill);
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

/// Whether ptrace failed because the thread was killed meanwhile. `wait` will report its end.
fn is_gone(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::SRCH)
}
