//! Signals. The real kernel keeps them pending, and delivers them when the thread is next resumed,
//! which is always at the same place. This file ends the simulated waits that a signal interrupts.

use std::io;

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{CallError, Handled, SUCCESS};
use crate::interface::GuestError;
use crate::kernel::{Kernel, NEVER, State, Thread, Wait};
use crate::memory::time_words;
use crate::tracee::Tracee;

const IGNORED_BY_DEFAULT: u64 = (1 << SIGCHLD | 1 << SIGURG | 1 << SIGWINCH | 1 << SIGCONT) >> 1;

impl Kernel<'_> {
    /// `pause` and `rt_sigsuspend`.
    pub(super) fn suspend(&mut self, Call { number, args }: Call) -> Handled {
        let mask_at = if number == SYS_pause { 0 } else { args[0] };
        self.wait(Wait::Signal { wanted: 0, mask_at }, None)
    }

    pub(super) fn set_signal_action(&mut self, call: Call) -> Handled {
        if call.args[0] as c_int == SIGSEGV
            && let Ok(action) = self.memory().get(call.args[1])
        {
            self.process().fault_action = action;
        }
        Ok(State::Continues)
    }

    /// A `signalfd` is real and never blocks. Its simulated object only tells when it is ready.
    pub(super) fn open_signals(&mut self, call: Call) -> Handled {
        let [old, mask_at, len, flags, ..] = call.args;
        let args = [old, mask_at, len, flags | O_NONBLOCK as u64, 0, 0];
        let (descriptor, mask) = (self.real(SYS_signalfd4, args)?, self.memory().get(mask_at)?);
        let old = self.object(old);
        let object = self
            .hardware
            .objects
            .open_signals(old, mask, flags as c_int);
        self.process().objects.insert(descriptor as c_int, object);
        self.announce_signals()?;
        Ok(State::Returns(descriptor))
    }

    /// `None` unless the call reads a `signalfd` that has a signal.
    pub(super) fn read_signals(&mut self, call: Call) -> Handled<Option<State>> {
        let Some(object) = self.object(call.args[0]) else {
            return Ok(None);
        };
        let Some(mask) = self.hardware.objects.signal_mask(object) else {
            return Ok(None);
        };
        let count = (self.pending()? & mask != 0).then(|| self.real(call.number, call.args));
        let has_more = self.pending()? & mask != 0;
        self.hardware.objects.set_has_signal(object, has_more);
        Ok(count.transpose()?.map(State::Returns))
    }

    /// Makes each `signalfd` ready from which the current thread could read.
    pub(in crate::kernel) fn announce_signals(&mut self) -> io::Result<()> {
        for object in self.process().objects.clone().into_values() {
            if let Some(mask) = self.hardware.objects.signal_mask(object)
                && self.pending()? & mask != 0
            {
                self.hardware.objects.set_has_signal(object, true);
            }
        }
        Ok(())
    }

    fn pending(&self) -> io::Result<u64> {
        let status = self.tracee().status()?;
        Ok(status.sigpnd | status.shdpnd)
    }

    pub(in crate::kernel) fn note_signal(&mut self, may_get_it: impl Fn(&Thread) -> bool) {
        for thread in &mut self.system.threads {
            thread.is_signalled |= may_get_it(thread);
        }
    }

    pub(in crate::kernel) fn signal_process(&mut self, process: Tracee, signal: c_int) {
        if signal != SIGKILL {
            process.signal_process(signal);
            self.note_signal(|thread| thread.process == process);
        } else if self.system.processes.contains_key(&process) {
            self.end_process(process, SIGKILL);
        }
    }

    pub(super) fn send_signal(&mut self, call: Call) -> Handled {
        let [a, b, c, ..] = call.args;
        let (thread, signal) = match call.number {
            SYS_kill | SYS_rt_sigqueueinfo => (None, b as c_int),
            SYS_tkill => (Some(a), b as c_int),
            _ => (Some(b), c as c_int),
        };
        if [SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU].contains(&signal) {
            return self.refuse("signals that stop a process", Errno::PERM);
        }
        let thread = thread.map(|id| id as c_int);
        let victims = self.targets(thread.unwrap_or(call.args[0] as c_int))?;
        // `SIGKILL` does not wait until its target is resumed, so the target must be reaped now.
        if signal != SIGKILL || victims.is_empty() {
            self.real(call.number, call.args)?;
            self.note_signal(|it| {
                victims.contains(&it.process) && thread.is_none_or(|id| it.id == id as u64)
            });
            return SUCCESS;
        }
        if victims.contains(&self.thread().process) {
            self.report_caught_fault(/* is_failure */ true)?;
        }
        let sender = self.tracee();
        for victim in victims {
            self.signal_process(victim, SIGKILL);
        }
        let index = self
            .system
            .threads
            .iter()
            .position(|it| it.tracee == sender);
        self.system.current = index.ok_or(CallError::Ended)?;
        SUCCESS
    }

    /// The processes that the first argument of `kill` stands for.
    fn targets(&mut self, target: c_int) -> Handled<Vec<Tracee>> {
        let (own, mut targets) = (self.thread().process, Vec::new());
        let group_of = |process: Tracee| process.inner_ids().map(|ids| ids.group);
        for thread in &self.system.threads {
            let is_target = match target {
                1.. => thread.id == target as u64,
                0 => group_of(thread.process)? == group_of(own)?,
                -1 => thread.process != own,
                _ => group_of(thread.process)? == u64::from(target.unsigned_abs()),
            };
            targets.extend(is_target.then_some(thread.process));
        }
        Ok(targets)
    }

    pub(super) fn take_signal(&mut self, call: Call) -> Handled {
        let [set_at, _, timeout_at, ..] = call.args;
        let (wanted, now_ns) = (self.memory().get(set_at)?, self.now_ns());
        if self.pending()? & wanted != 0_u64 {
            return Ok(State::Continues);
        }
        let timeout_ns = self.memory().duration_ns(timeout_at, 1)?.unwrap_or(NEVER);
        let until_ns = *self
            .thread()
            .deadline_ns
            .get_or_insert(now_ns.saturating_add(timeout_ns));
        if until_ns <= now_ns {
            return Err(Errno::AGAIN.into());
        }
        self.wait(Wait::Signal { wanted, mask_at: 0 }, Some(until_ns))
    }

    /// Ends the current thread's wait, if a signal is pending for it.
    pub(in crate::kernel) fn interrupt(&mut self, wait: Wait) -> Result<(), GuestError> {
        self.thread().is_signalled = false;
        let handled = self.result_of_signal(wait);
        if matches!(handled, Ok(State::Waits(_))) {
            return Ok(());
        }
        self.settle(handled)?;
        // At once, before another thread takes the signal.
        self.resume()
    }

    fn result_of_signal(&mut self, wait: Wait) -> Handled {
        let status = self.tracee().status()?;
        let pending = status.sigpnd | status.shdpnd;
        let due_ns = self.thread().due_ns;
        let mask_at = match wait {
            Wait::Signal { wanted, .. } if pending & wanted != 0 => return Ok(State::Continues),
            Wait::Signal { mask_at, .. } | Wait::Objects { mask_at, .. } => mask_at,
            _ => 0,
        };
        let blocked = if mask_at == 0 {
            status.sigblk
        } else {
            self.memory().get(mask_at)?
        };
        if pending & !blocked & !status.sigign & (status.sigcgt | !IGNORED_BY_DEFAULT) == 0 {
            return Ok(State::Waits(wait));
        }
        match (wait, self.thread().progress.transferred) {
            (_, transferred @ 1..) => return Ok(State::Returns(transferred.cast_signed())),
            // This fails at once, and leaves the temporary mask in force until the handler has run.
            _ if mask_at != 0 => {
                if let Err(fatal @ CallError::Fatal(_)) =
                    self.real(SYS_rt_sigsuspend, [mask_at, 8, 0, 0, 0, 0])
                {
                    return Err(fatal);
                }
            }
            (Wait::Child | Wait::FileLock | Wait::Objects { restarts: true, .. }, _) => {
                return Ok(State::Restartable);
            }
            (Wait::Futex { .. }, _) if due_ns == NEVER => return Ok(State::Restartable),
            (Wait::Sleep { remaining_at }, _) => {
                self.memory()
                    .put_optional(remaining_at, time_words(due_ns - self.now_ns(), 1))?;
            }
            _ => {}
        }
        Err(Errno::INTR.into())
    }
}
