//! One thread under ptrace.
#![allow(unsafe_code)]

use std::os::fd::OwnedFd;
use std::{fs, io, mem};

use afterimage_syscalls::sys::checked;
use afterimage_syscalls::{Call, Caller};
use libc::c_int;
use procfs_core::process::{Stat, Status};
use procfs_core::{FromBufRead, FromRead};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use crate::memory::Memory;

pub type Registers = libc::user_regs_struct;

/// The IDs that a thread has in its own namespace.
pub struct InnerIds {
    pub thread: u64,
    pub process: u64,
    pub group: u64,
    pub session: u64,
}

pub const SYSCALL_INSTRUCTION: [u8; 2] = [0x0f, 0x05];
const EVENT_STOP: c_int = 128;
const GET_SIGNAL_MASK: u32 = 0x420a;
const SET_SIGNAL_MASK: u32 = 0x420b;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The seccomp filter holds a call.
    Call,
    /// The entry or the exit of a call, after `PTRACE_SYSCALL`.
    CallBoundary,
    Cloned {
        is_vfork: bool,
    },
    Executed,
    Exiting,
    /// The thread is new, or the tracer has interrupted it.
    Interrupted,
    Signal(c_int),
    Gone,
}

impl Stop {
    fn of(status: c_int) -> Stop {
        match (status >> 16, libc::WSTOPSIG(status)) {
            _ if !libc::WIFSTOPPED(status) => Stop::Gone,
            (libc::PTRACE_EVENT_SECCOMP, _) => Stop::Call,
            (libc::PTRACE_EVENT_EXEC, _) => Stop::Executed,
            (libc::PTRACE_EVENT_EXIT, _) => Stop::Exiting,
            (EVENT_STOP, _) => Stop::Interrupted,
            (0, signal) if signal == libc::SIGTRAP | 0x80 => Stop::CallBoundary,
            (0, signal) => Stop::Signal(signal),
            (event, _) => Stop::Cloned {
                is_vfork: event == libc::PTRACE_EVENT_VFORK,
            },
        }
    }
}

/// A thread, by its ID on the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tracee(pub i32);

impl Tracee {
    /// For `wait_briefly`: whichever tracee of this thread stops.
    pub const ANY: Tracee = Tracee(-1);

    /// # Safety
    ///
    /// `address` and `data` must be what the request takes.
    unsafe fn request(self, which: impl Into<i64>, address: u64, data: u64) -> io::Result<()> {
        let (which, thread): (i64, i64) = (which.into(), self.0.into());
        // SAFETY: guaranteed by the caller.
        checked(unsafe { libc::syscall(libc::SYS_ptrace, which, thread, address, data) }).map(drop)
    }

    pub fn memory(self) -> Memory {
        Memory(self.0)
    }

    pub fn caller(self) -> Caller {
        Caller::new(self.0.cast_unsigned())
    }

    pub fn resume(self, signal: c_int) -> io::Result<()> {
        // SAFETY: this request takes no pointers.
        unsafe { self.request(libc::PTRACE_CONT, 0, signal as u64) }
    }

    pub fn interrupt(self) -> io::Result<()> {
        // SAFETY: this request takes no pointers.
        unsafe { self.request(libc::PTRACE_INTERRUPT, 0, 0) }
    }

    /// `signal` is the one to deliver, or 0.
    pub fn step(self, signal: c_int) -> io::Result<Stop> {
        // SAFETY: this request takes no pointers.
        unsafe { self.request(libc::PTRACE_SINGLESTEP, 0, signal as u64)? };
        self.wait()
    }

    pub fn run_to_call_boundary(self) -> io::Result<()> {
        loop {
            // SAFETY: this request takes no pointers.
            unsafe { self.request(libc::PTRACE_SYSCALL, 0, 0)? };
            match self.wait()? {
                Stop::CallBoundary => return Ok(()),
                Stop::Call | Stop::Interrupted => {}
                stop => return Err(io::Error::other(format!("{stop:?} within a system call"))),
            }
        }
    }

    pub fn registers(self) -> io::Result<Registers> {
        // SAFETY: zeros are valid integers, and the kernel writes one value of this type.
        unsafe {
            let mut registers: Registers = mem::zeroed();
            self.request(libc::PTRACE_GETREGS, 0, &raw mut registers as u64)?;
            Ok(registers)
        }
    }

    pub fn set_registers(self, registers: Registers) -> io::Result<()> {
        // SAFETY: the kernel reads one value of this type.
        unsafe { self.request(libc::PTRACE_SETREGS, 0, &raw const registers as u64) }
    }

    /// The new thread at [`Stop::Cloned`], or the wait status at [`Stop::Exiting`].
    pub fn event_message(self) -> io::Result<i32> {
        let mut message = 0_u64;
        // SAFETY: the kernel writes one word.
        unsafe { self.request(libc::PTRACE_GETEVENTMSG, 0, &raw mut message as u64)? };
        Ok(message as i32)
    }

    /// Writes a word, also into code.
    pub fn poke(self, at: u64, word: u64) -> io::Result<()> {
        // SAFETY: the address is one of the tracee.
        unsafe { self.request(libc::PTRACE_POKETEXT, at, word) }
    }

    pub fn replace_signal_mask(self, mask: u64) -> io::Result<u64> {
        let mut old = 0_u64;
        // SAFETY: each request accesses the eight bytes that it is told of.
        unsafe {
            self.request(GET_SIGNAL_MASK, 8, &raw mut old as u64)?;
            self.request(SET_SIGNAL_MASK, 8, &raw const mask as u64)?;
        }
        Ok(old)
    }

    /// Makes a call in a thread that is stopped at the end of another call, or at a fault.
    pub fn inject(self, number: i64, args: [u64; 6]) -> io::Result<u64> {
        let saved = self.registers()?;
        let code = self.memory().get(saved.rip)?;
        let mask = self.replace_signal_mask(u64::MAX)?;
        self.poke(saved.rip, u16::from_le_bytes(SYSCALL_INSTRUCTION).into())?;
        self.set_registers(with_call(saved, Call { number, args }))?;
        self.run_to_call_boundary()?;
        self.run_to_call_boundary()?;
        let result = self.registers()?.rax.cast_signed();
        self.poke(saved.rip, code)?;
        self.set_registers(saved)?;
        self.replace_signal_mask(mask)?;
        u64::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result as i32))
    }

    /// `None` if the tracer's timer came first.
    pub fn wait_briefly(self) -> io::Result<Option<(Tracee, Stop)>> {
        let (mut status, own) = (0, libc::__WALL | libc::__WNOTHREAD);
        // SAFETY: the kernel writes only `status`.
        match checked(unsafe { libc::waitpid(self.0, &raw mut status, own) }) {
            Ok(thread) => Ok(Some((Tracee(thread), Stop::of(status)))),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub fn wait(self) -> io::Result<Stop> {
        loop {
            if let Some((_, stop)) = self.wait_briefly()? {
                return Ok(stop);
            }
        }
    }

    /// Sends a signal to the process, which must not have been reaped.
    pub fn signal_process(self, signal: c_int) {
        // SAFETY: no pointer is passed. The call can't fail for a child that is not reaped.
        unsafe { libc::kill(self.0, signal) };
    }

    pub fn signal_thread(self, signal: c_int) {
        // SAFETY: as above.
        unsafe { libc::syscall(libc::SYS_tkill, self.0, signal) };
    }

    pub fn soft_limit(self, resource: c_int) -> io::Result<u64> {
        let mut limits = [0_u64; 2];
        // SAFETY: there is no new limit to read, and the kernel writes the two words of an `rlimit`.
        checked(unsafe {
            libc::syscall(
                libc::SYS_prlimit64,
                self.0,
                resource,
                0_u64,
                &raw mut limits,
            )
        })?;
        Ok(limits[0])
    }

    /// Waits for the end of a thread that is dying. A process's first thread must come last.
    pub fn reap(self) {
        loop {
            // This fails if the thread is on its way already, and `wait` fails if it is gone.
            let _ = self.resume(0);
            if matches!(self.wait(), Ok(Stop::Gone) | Err(_)) {
                return;
            }
        }
    }

    pub fn status(self) -> io::Result<Status> {
        let bytes = fs::read(format!("/proc/{}/status", self.0))?;
        // A thread's name need not be UTF-8.
        let text = String::from_utf8_lossy(&bytes);
        Status::from_buf_read(text.as_bytes()).map_err(io::Error::other)
    }

    pub fn inner_ids(self) -> io::Result<InnerIds> {
        let status = self.status()?;
        let innermost = |ids: Option<Vec<i32>>| {
            let id = ids.and_then(|ids| ids.last().copied());
            let id = id.ok_or_else(|| io::Error::other("/proc has no IDs of namespaces"))?;
            u64::try_from(id).map_err(io::Error::other)
        };
        Ok(InnerIds {
            thread: innermost(status.nspid)?,
            process: innermost(status.nstgid)?,
            group: innermost(status.nspgid)?,
            session: innermost(status.nssid)?,
        })
    }

    /// A descriptor of the tracer for what the process has open. This must be its first thread.
    pub fn copy_descriptor(self, descriptor: c_int) -> rustix::io::Result<OwnedFd> {
        if descriptor < 0 {
            return Err(Errno::BADF);
        }
        let process = Pid::from_raw(self.0).ok_or(Errno::SRCH)?;
        let process = pidfd_open(process, PidfdFlags::empty())?;
        pidfd_getfd(process, descriptor, PidfdGetfdFlags::empty())
    }

    pub fn name(self) -> io::Result<String> {
        let name = fs::read(format!("/proc/{0}/task/{0}/comm", self.0))?;
        Ok(String::from_utf8_lossy(name.trim_ascii_end()).into_owned())
    }

    /// The time that the thread has spent outside the kernel and inside, in hundredths of a second.
    pub fn ticks(self) -> io::Result<[u64; 2]> {
        let bytes = fs::read(format!("/proc/{0}/task/{0}/stat", self.0))?;
        let stat = Stat::from_read(&bytes[..]).map_err(io::Error::other)?;
        Ok([stat.utime, stat.stime])
    }
}

pub fn words_of(all: Registers) -> [u64; 27] {
    // SAFETY: the structure consists of this many words.
    unsafe { mem::transmute(all) }
}

pub fn call_of(all: &Registers) -> Call {
    Call {
        number: all.orig_rax.cast_signed(),
        args: [all.rdi, all.rsi, all.rdx, all.r10, all.r8, all.r9],
    }
}

pub fn with_call(mut all: Registers, call: Call) -> Registers {
    [all.orig_rax, all.rax] = [call.number.cast_unsigned(); 2];
    [all.rdi, all.rsi, all.rdx, all.r10, all.r8, all.r9] = call.args;
    all
}
