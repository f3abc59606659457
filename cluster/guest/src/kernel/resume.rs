//! Lets the current thread run up to its next system call.

use std::mem;

use afterimage_disk::rng::hash;

use super::calls::name_of;
use super::preemption::Passage;
use super::{Kernel, State, Turn};
use crate::cpu;
use crate::interface::{Event, GuestError};
use crate::machine::START_NS;
use crate::objects::Progress;
use crate::tracee::{Registers, SYSCALL_INSTRUCTION, Stop, Tracee};
use crate::tracer_thread::trap_own_instructions;

const CALL_NS: u64 = 1000;
/// In `orig_rax`, this makes the real kernel skip the call.
const NO_CALL: u64 = u64::MAX;
/// The real kernel turns this result into `EINTR` or a restart, when it delivers a signal.
const ERESTARTSYS: i64 = 512;
/// How long a thread that spins gives way at first. Noticing the spin takes real time.
const SPIN_NS: u64 = 1_000_000;
/// A long spin, as on a stalled thread, gives way for this fraction of its time so far.
const SPIN_FRACTION: u64 = 8;
/// A handler that returns to the faulting instruction makes a loop without a call.
const SIGNALS_PER_TURN_MAX: u32 = 16;

/// The registers of a thread whose call is skipped, and has this result.
fn returning(registers: Registers, result: i64) -> Registers {
    Registers {
        orig_rax: NO_CALL,
        rax: result.cast_unsigned(),
        ..registers
    }
}

/// The registers with which a thread goes on. `None` if they stay as they are.
fn leaving_call(registers: Registers, state: State) -> Option<Registers> {
    match state {
        State::Returns(result) => Some(returning(registers, result)),
        State::Repeats | State::Restartable => Some(Registers {
            rip: registers.rip - SYSCALL_INSTRUCTION.len() as u64,
            ..returning(registers, registers.orig_rax.cast_signed())
        }),
        _ => None,
    }
}

impl Kernel<'_> {
    pub(super) fn resume(&mut self) -> Result<(), GuestError> {
        self.record_call();
        let thread = self.thread();
        let (mut tracee, registers, state) = (thread.tracee, thread.registers, thread.state);
        (thread.progress, thread.deadline_ns, thread.is_signalled) =
            (Progress::default(), None, false);
        thread.awaited_date_ns = None;
        let number = registers.orig_rax.cast_signed();
        if let Some(registers) = leaving_call(registers, state) {
            tracee.set_registers(registers)?;
        }
        let boot_ns = self.hardware.boot.at_ns;
        let boot_date_ns = boot_ns + self.hardware.wall_offset_ns;
        self.system
            .clock
            .set(self.uptime_ns() + CALL_NS, boot_date_ns);
        let is_exec =
            state == State::Continues && [libc::SYS_execve, libc::SYS_execveat].contains(&number);
        if is_exec {
            // The process is about to lose its maps.
            self.system.data.collect_watched_stores();
        }
        self.prepare_breakpoints(number)?;
        trap_own_instructions();
        tracee.resume(mem::take(&mut self.thread().undelivered))?;
        let mut stop = if is_exec && self.has_siblings() {
            stop_after_exec(tracee)?
        } else {
            cpu::next_stop(tracee, self.hardware.is_interrupted)?
        };
        if state == State::Restartable && matches!(stop, Stop::Signal(_)) {
            tracee.set_registers(Registers {
                orig_rax: registers.orig_rax,
                ..returning(registers, -ERESTARTSYS)
            })?;
        }
        let mut signals = 0;
        let next = loop {
            self.hardware.now_ns = boot_ns + self.system.clock.now_ns();
            match stop {
                Stop::Call => {
                    let registers = tracee.registers()?;
                    if !self.follow_handlers(&registers) {
                        self.end_turn(registers, State::Called, /* spins */ false);
                        return Ok(());
                    }
                    tracee.resume(0)?;
                }
                Stop::Interrupted => break State::Continues,
                Stop::Signal(libc::SIGSEGV) if cpu::emulate(tracee, self.uptime_ns())? => {
                    cpu::restore_action(tracee, self.process().fault_action)?;
                    break State::Continues;
                }
                Stop::Signal(libc::SIGTRAP) if let Some(at) = self.breakpoint_hit()? => {
                    match self.pass_breakpoint(at)? {
                        Passage::Held => break State::Continues,
                        Passage::Running => {}
                        Passage::Stopped(other) => {
                            stop = other;
                            continue;
                        }
                    }
                }
                Stop::Signal(signal) => {
                    let [handler, flags, ..] = &mut self.process().fault_action;
                    if signal == libc::SIGSEGV && *flags as i32 & libc::SA_RESETHAND != 0 {
                        *handler = libc::SIG_DFL as u64;
                    }
                    signals += 1;
                    if signals == SIGNALS_PER_TURN_MAX {
                        self.thread().undelivered = signal;
                        break State::Continues;
                    }
                    if let Some(next) = self.deliver_signal(signal)? {
                        stop = next;
                        continue;
                    }
                }
                Stop::Cloned { is_vfork } => {
                    let child = self.adopt_child()?;
                    break if is_vfork {
                        State::Lends(child)
                    } else {
                        State::Continues
                    };
                }
                Stop::Executed => {
                    tracee = self.replace_program()?;
                    break State::Continues;
                }
                Stop::Exiting => return self.process_exits(),
                Stop::CallBoundary | Stop::Gone => {
                    return Err(super::lifecycle::killed_from_outside());
                }
            }
            stop = cpu::next_stop(tracee, self.hardware.is_interrupted)?;
        };
        self.end_turn(tracee.registers()?, next, stop == Stop::Interrupted);
        Ok(())
    }

    fn end_turn(&mut self, registers: Registers, next: State, spins: bool) {
        let now_ns = self.now_ns();
        let thread = self.thread();
        thread.registers = registers;
        thread.ran_ns = now_ns;
        thread.wake(next);
        if next != State::Called {
            thread.registers.orig_rax = NO_CALL;
        }
        thread.spins_since_ns = spins.then(|| thread.spins_since_ns.unwrap_or(now_ns));
        if let Some(since_ns) = thread.spins_since_ns {
            let pause_ns = SPIN_NS << thread.yields.min(6);
            thread.due_ns = now_ns + pause_ns.max((now_ns - since_ns) / SPIN_FRACTION);
            thread.yields = thread.yields.saturating_add(1);
        }
    }

    fn record_call(&mut self) {
        let (hardware, thread) = (
            &mut *self.hardware,
            &self.system.threads[self.system.current],
        );
        let Registers {
            orig_rax: number,
            rip,
            rsp,
            ..
        } = thread.registers;
        let result = match thread.state {
            State::Returns(result) => Some(result),
            _ => None,
        };
        let (time_ns, id) = (hardware.now_ns - START_NS, thread.id);
        let returned = result.unwrap_or(0).cast_unsigned();
        hardware.digest = hash(&[hardware.digest, time_ns, id, number, rip, rsp, returned]);
        let turn = match number {
            NO_CALL => Turn::Computes,
            _ => Turn::Call(number.cast_signed()),
        };
        hardware.turns.record(id, turn);
        if hardware.setup.traces_calls {
            let name = if number == NO_CALL {
                "goes on".to_owned()
            } else {
                name_of(number.cast_signed())
            };
            let result = result.map_or(String::new(), |result| format!(" = {result}"));
            let digest = hardware.digest as u16;
            let text = format!(
                "thread {id} {name}{result} at {rip:#x}, {time_ns} ns, digest {digest:04x}"
            );
            hardware.events.push(Event::Call(text));
        }
    }
}

/// An `exec` waits until the other threads are reaped, and then takes the ID of the first thread.
fn stop_after_exec(tracee: Tracee) -> Result<Stop, GuestError> {
    loop {
        match Tracee::ANY.wait_briefly()? {
            Some((thread, stop)) if thread == tracee || stop == Stop::Executed => return Ok(stop),
            Some((_, Stop::Gone)) | None => {}
            Some((sibling, _)) => sibling.resume(0)?,
        }
    }
}
