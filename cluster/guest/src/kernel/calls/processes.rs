//! The calls that create, change, end and wait for threads and processes.

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{CallError, Handled, SUCCESS};
use crate::kernel::{Kernel, State, Wait};
use crate::tracee::with_call;

const CLONE_FLAGS: c_int = CSIGNAL
    | CLONE_VM
    | CLONE_FS
    | CLONE_FILES
    | CLONE_SIGHAND
    | CLONE_VFORK
    | CLONE_THREAD
    | CLONE_SYSVSEM
    | CLONE_SETTLS
    | CLONE_PARENT_SETTID
    | CLONE_CHILD_CLEARTID
    | CLONE_CHILD_SETTID
    | CLONE_DETACHED;
/// Linux ignores this flag, which musl still passes.
const CLONE_DETACHED: c_int = 0x40_0000;
const PR_GET_AUXV: c_int = 0x4155_5856;
/// A `struct rusage`. No CPU time passes.
const NO_USAGE: [u64; 18] = [0; 18];

impl Kernel<'_> {
    pub(super) fn clone_thread(&mut self, call: Call) -> Handled {
        let flags = call.args[0] as c_int;
        let is_ordinary =
            flags & !CLONE_FLAGS == 0 && (flags & CLONE_THREAD == 0) == (flags & CLONE_FILES == 0);
        if !is_ordinary {
            return self.refuse(&format!("clone with the flags {flags:#x}"), Errno::INVAL);
        }
        Ok(State::Continues)
    }

    pub(super) fn set_exit_futex(&mut self, call: Call) -> Handled {
        self.thread().exit_futex = call.args[0];
        Ok(State::Continues)
    }

    pub(super) fn resource_usage(&mut self, call: Call) -> Handled {
        self.answer(call.args[1], NO_USAGE)
    }

    pub(super) fn processor_control(&mut self, call: Call) -> Handled {
        match call.args[0] as c_int {
            // These set and get the bases of thread-local storage. C libraries probe for the others.
            0x1001..=0x1004 => Ok(State::Continues),
            _ => Err(Errno::INVAL.into()),
        }
    }

    pub(super) fn exit_thread(&mut self, Call { args, .. }: Call) -> Handled {
        let thread = self.thread();
        let (tracee, process, futex) = (thread.tracee, thread.process, thread.exit_futex);
        let alive = self
            .system
            .threads
            .iter()
            .filter(|it| it.process == process && it.state != State::Parked);
        if alive.count() == 1 {
            tracee.set_registers(with_call(
                self.thread().registers,
                Call {
                    number: SYS_exit_group,
                    args,
                },
            ))?;
            return Ok(State::Continues);
        }
        // As in Linux, a bad address is ignored.
        if futex != 0 && self.memory().put(futex, 0_u32).is_ok() {
            let key = self.futex_key(futex, 0);
            self.wake_futex(key, u32::MAX, 1);
        }
        // The first thread can't be reaped before the others.
        if tracee == process {
            return Ok(State::Parked);
        }
        tracee.reap();
        self.system.threads.remove(self.system.current);
        Err(CallError::Ended)
    }

    pub(super) fn wait_for_child(&mut self, Call { number, mut args }: Call) -> Handled {
        let options = if number == SYS_wait4 { 2 } else { 3 };
        let waits = args[options] as c_int & WNOHANG == 0;
        args[options] |= WNOHANG as u64;
        if number == SYS_waitid && args[2] == 0 {
            return self.refuse("waitid without a result", Errno::FAULT);
        }
        let result = self.real(number, args)?;
        self.memory().put_optional(args[options + 1], NO_USAGE)?;
        // `waitid` tells by the signal in its `siginfo_t`.
        let has_child =
            result != 0 || number == SYS_waitid && self.memory().get::<c_int>(args[2])? != 0;
        if waits && !has_child {
            return self.wait(Wait::Child, None);
        }
        Ok(State::Returns(result))
    }

    pub(super) fn process_control(&mut self, call: Call) -> Handled {
        let option = call.args[0] as c_int;
        match option {
            PR_SET_NAME | PR_GET_NAME | PR_GET_DUMPABLE | PR_CAPBSET_READ | PR_GET_THP_DISABLE
            | PR_SET_NO_NEW_PRIVS | PR_GET_NO_NEW_PRIVS | PR_GET_SECUREBITS | PR_CAP_AMBIENT => {
                Ok(State::Continues)
            }
            // A process that is not dumpable would hide from its tracer.
            PR_SET_DUMPABLE | PR_SET_THP_DISABLE | PR_SET_TIMERSLACK | PR_SET_VMA
            | PR_SET_PTRACER => SUCCESS,
            // No process has capabilities.
            PR_CAPBSET_DROP => SUCCESS,
            PR_GET_CHILD_SUBREAPER => Ok(State::Continues),
            PR_SET_CHILD_SUBREAPER => {
                self.real(SYS_prctl, call.args)?;
                self.process().is_subreaper = call.args[1] != 0;
                SUCCESS
            }
            PR_SET_KEEPCAPS => {
                self.process().identity.keep_capabilities(call.args[1] != 0);
                SUCCESS
            }
            PR_GET_PDEATHSIG => {
                let signal = self.process().parent_death_signal;
                self.memory().put(call.args[1], signal)?;
                SUCCESS
            }
            PR_SET_PDEATHSIG => {
                self.process().parent_death_signal = call.args[1] as c_int;
                SUCCESS
            }
            // As in an older kernel. The real vector has the real vDSO.
            PR_GET_AUXV => Err(Errno::INVAL.into()),
            _ => self.refuse(&format!("prctl option {option}"), Errno::INVAL),
        }
    }

    pub(super) fn resource_limit(&mut self, Call { number, mut args }: Call) -> Handled {
        if number == SYS_setrlimit {
            args = [0, args[0], args[1], 0, 0, 0];
        }
        // These limits stay as they are, because real time or the host's core handler would act on them.
        if [RLIMIT_CPU, RLIMIT_CORE].contains(&(args[1] as _)) {
            args[2] = 0;
        }
        self.real(SYS_prlimit64, args).map(State::Returns)
    }
}
