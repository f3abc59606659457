//! Safe wrappers of `ptrace`. The order is `wait_for_tracer`, `seize`, and then wait, `stop_reason`
//! and `resume` in a loop.
#![allow(unsafe_code)]

use std::io;
use std::mem;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use afterimage_syscalls::Call;
use afterimage_syscalls::seccomp::{ARCHS, X32, install_filter};
use libc::{c_int, c_long, c_void};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::{RecvFlags, SendFlags, recv, send};
use rustix::process::{Pid, WaitOptions, WaitStatus, wait};

use crate::sys::checked;

/// Where a thread is stopped.
pub(crate) enum Stop {
    Entry(Call),
    /// The end of a call, with its result.
    Exit(i64),
    Other,
}

/// `PTRACE_EVENT_STOP`: a new thread, or one that job control has stopped.
pub(crate) const EVENT_STOP: c_int = 128;
const SEIZE: c_int = 0x4206;
const LISTEN: c_int = 0x4208;

const GET_SYSCALL_INFO: c_int = 0x420e;
const PTRACE_GETREGSET: c_int = 0x4204;
const PTRACE_SETREGSET: c_int = 0x4205;
const NT_PRSTATUS: usize = 1; // selects the general-purpose registers

/// A process's id, and whether it has a filter.
pub(crate) type Hello = [[u8; 4]; 2];

/// Makes the child install `filter` if it can, send a [`Hello`], and wait for a byte that says
/// whether it is traced.
pub(crate) fn wait_for_tracer(
    command: &mut Command,
    socket: UnixStream,
    filter: Option<Vec<libc::sock_filter>>,
) {
    let wait = move || {
        let has_filter = filter
            .as_ref()
            .is_some_and(|filter| install_filter(filter, 0).is_ok());
        let hello: Hello =
            [rustix::process::getpid().as_raw_pid(), has_filter.into()].map(i32::to_ne_bytes);
        // Not `write`: without a tracer, the filter would fail it.
        send(&socket, hello.as_flattened(), SendFlags::NOSIGNAL)?;
        let mut is_traced = [0];
        retry_on_intr(|| recv(&socket, &mut is_traced, RecvFlags::empty()).map(drop))?;
        if is_traced == [0] {
            // SAFETY: it takes no pointer. The tracer reports the error.
            unsafe { libc::_exit(126) };
        }
        Ok(())
    };
    // SAFETY: only system calls are made, and no memory is allocated, which would not be
    // permitted between fork and exec.
    unsafe { command.pre_exec(wait) };
}

/// The options of a tracer that records. All that it follows is killed if its thread ends.
pub const RECORDING: c_int = libc::PTRACE_O_TRACESYSGOOD
    | libc::PTRACE_O_TRACESECCOMP
    | libc::PTRACE_O_TRACEEXEC
    | libc::PTRACE_O_TRACEEXIT
    | libc::PTRACE_O_EXITKILL;

/// Follows the process and everything that it starts.
pub fn seize(process: Pid, more_options: c_int) -> io::Result<()> {
    let forks = libc::PTRACE_O_TRACECLONE | libc::PTRACE_O_TRACEFORK | libc::PTRACE_O_TRACEVFORK;
    let options = forks | more_options;
    // SAFETY: this request takes no pointers.
    unsafe { request(SEIZE, process.as_raw_pid(), 0, options as usize) }
}

/// Waits for the children and tracees of this thread, but not of others. `None`: all have ended.
pub(crate) fn next_event() -> io::Result<Option<(Pid, WaitStatus)>> {
    let own = WaitOptions::from_bits_retain((libc::__WALL | libc::__WNOTHREAD).cast_unsigned());
    match retry_on_intr(|| wait(own)) {
        Err(Errno::CHILD) => Ok(None),
        event => Ok(event?),
    }
}

/// It is no error if ptrace failed because the thread was killed meanwhile. `wait` will report that.
pub(crate) fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => Ok(()),
        result => result,
    }
}

/// Lets a stopped thread run. It gets the signal, unless that is 0. `stops_at_call`: it stops when
/// its current system call ends, or the next one begins.
pub(crate) fn resume(thread: Pid, signal: c_int, stops_at_call: bool) -> io::Result<()> {
    let how = if stops_at_call {
        libc::PTRACE_SYSCALL
    } else {
        libc::PTRACE_CONT
    };
    // SAFETY: these requests take no pointers.
    unsafe { request(how as c_int, thread.as_raw_pid(), 0, signal as usize) }
}

/// Leaves a thread that job control has stopped as it is, until it gets `SIGCONT`.
pub(crate) fn stay_stopped(thread: Pid) -> io::Result<()> {
    // SAFETY: this request takes no pointers.
    unsafe { request(LISTEN, thread.as_raw_pid(), 0, 0) }
}

#[derive(Debug, thiserror::Error)]
#[error("ptrace can only follow 64-bit programs; try `--recorder fuse`")]
struct Foreign;

/// Whether the error is about a program of another architecture, whose calls have other numbers.
pub(crate) fn is_foreign(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Foreign>())
}

/// At an `exec` event: the thread's former id. An `exec` gives it the id of the main thread.
pub(crate) fn id_before_exec(thread: Pid) -> io::Result<Option<Pid>> {
    let mut number: libc::c_ulong = 0;
    let thread = thread.as_raw_nonzero().get();
    // SAFETY: the kernel writes one number of this type.
    unsafe {
        let to = &raw mut number as usize;
        request(libc::PTRACE_GETEVENTMSG as c_int, thread, 0, to)?;
    }
    Ok(Pid::from_raw(number as i32))
}

/// Reads why a thread is stopped.
pub(crate) fn stop_reason(thread: Pid) -> io::Result<Stop> {
    const ENTRY: u8 = 1;
    const EXIT: u8 = 2;
    const SECCOMP: u8 = 3;
    // `struct ptrace_syscall_info`, as words. The first has `op` in bits 0..8, `arch` in 32..64.
    let mut info = [0_u64; 11];
    let thread = thread.as_raw_nonzero().get();
    // SAFETY: the kernel writes at most as many bytes as it is told that there are.
    unsafe {
        let to = info.as_mut_ptr() as usize;
        request(GET_SYSCALL_INFO, thread, size_of_val(&info), to)?;
    }
    let [kind_and_arch, _pc, _sp, number_or_result, args @ .., _] = info;
    let is_x32 = number_or_result >> 30 == u64::from(X32 >> 30);
    Ok(match kind_and_arch as u8 {
        ENTRY | SECCOMP if (kind_and_arch >> 32) as u32 != ARCHS[0] || is_x32 => {
            return Err(io::Error::other(Foreign));
        }
        ENTRY | SECCOMP => Stop::Entry(Call {
            number: number_or_result as c_long,
            args,
        }),
        EXIT => Stop::Exit(number_or_result.cast_signed()),
        _ => Stop::Other,
    })
}

/// The registers of a thread that is stopped at a system call.
#[derive(Clone, Copy)]
pub(crate) struct Registers(libc::user_regs_struct);

impl Registers {
    pub fn of(thread: Pid) -> io::Result<Registers> {
        // SAFETY: integers only, for which zeros are valid.
        let mut registers = unsafe { mem::zeroed() };
        registers_request(PTRACE_GETREGSET, thread, &mut registers)?;
        Ok(Registers(registers))
    }

    pub fn set(mut self, thread: Pid) -> io::Result<()> {
        registers_request(PTRACE_SETREGSET, thread, &mut self.0)
    }

    /// Changes one of the first five arguments of a call that is about to run.
    pub fn with_argument(mut self, index: usize, value: u64) -> Registers {
        let all = &mut self.0;
        #[cfg(target_arch = "x86_64")]
        let args = [
            &mut all.rdi,
            &mut all.rsi,
            &mut all.rdx,
            &mut all.r10,
            &mut all.r8,
        ];
        #[cfg(target_arch = "aarch64")]
        let args = all.regs.each_mut();
        *args[index] = value;
        self
    }

    /// At a signal: the call from which the thread returns. Other processors have settled its result
    /// by then, and the shorter registers of a 32-bit program leave `cs` at zero.
    pub fn interrupted_call(self) -> Option<Call> {
        #[cfg(target_arch = "x86_64")]
        if let (all, number @ 0.., 1..) = (self.0, self.0.orig_rax as c_long, self.0.cs) {
            let args = [all.rdi, all.rsi, all.rdx, all.r10, all.r8, all.r9];
            return Some(Call { number, args });
        }
        None
    }

    fn result_mut(&mut self) -> &mut u64 {
        #[cfg(target_arch = "x86_64")]
        return &mut self.0.rax;
        #[cfg(target_arch = "aarch64")]
        return &mut self.0.regs[0];
    }

    pub fn result(mut self) -> i64 {
        self.result_mut().cast_signed()
    }

    /// For the end of a call: replaces the kernel's result by the one that the program must see.
    pub fn with_result(mut self, result: i64) -> Registers {
        *self.result_mut() = result.cast_unsigned();
        self
    }
}

fn registers_request(
    which: c_int,
    thread: Pid,
    registers: &mut libc::user_regs_struct,
) -> io::Result<()> {
    let mut range = libc::iovec {
        iov_base: (&raw mut *registers).cast::<c_void>(),
        iov_len: size_of_val(registers),
    };
    let thread = thread.as_raw_nonzero().get();
    // SAFETY: the range is that of the registers, which live as long as the call, and any
    // bytes are valid for them.
    unsafe { request(which, thread, NT_PRSTATUS, &raw mut range as usize) }
}

/// # Safety
///
/// `address` and `data` must be what the request takes.
unsafe fn request(which: c_int, thread: i32, address: usize, data: usize) -> io::Result<()> {
    // The system call itself is used, because its wrappers have different types in different libcs.
    // SAFETY: guaranteed by the caller.
    checked(unsafe { libc::syscall(libc::SYS_ptrace, which, thread, address, data) }).map(drop)
}
