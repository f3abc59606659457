//! Safe wrappers of `ptrace`, with which `kill` stops a program at each system call. The order is
//! `stop_at_start`, `follow_children`, and then `resume`, wait and `stop_reason` in a loop.
#![allow(unsafe_code)]

use std::io;
use std::mem;
use std::os::unix::process::CommandExt;
use std::process::Command;

use libc::{c_int, c_long, c_void};
use rustix::process::Pid;

/// A system call as it was made.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub number: c_long,
    pub args: [u64; 6],
}

/// Where a thread is stopped.
pub(super) enum Stop {
    Entry(Call),
    /// The end of a call, with its result.
    Exit(i64),
    Other,
}

/// The kernel's `AUDIT_ARCH_*` value for the target architecture.
#[cfg(target_arch = "x86_64")]
const AUDIT_ARCH: u32 = 0xc000_003e;
#[cfg(target_arch = "aarch64")]
const AUDIT_ARCH: u32 = 0xc000_00b7;

const GET_SYSCALL_INFO: c_int = 0x420e;
const PTRACE_GETREGSET: c_int = 0x4204;
const PTRACE_SETREGSET: c_int = 0x4205;
const NT_PRSTATUS: usize = 1; // selects the general-purpose registers

/// Makes the child stop at its `exec`. The thread that spawns it becomes its tracer.
pub(super) fn stop_at_start(command: &mut Command) {
    // SAFETY: a single system call, and no memory is allocated, which would not be
    // permitted between fork and exec.
    unsafe {
        command.pre_exec(|| request(libc::PTRACE_TRACEME as c_int, 0, 0, 0));
    }
}

/// Also follows everything that the process starts. All of it is killed if this process ends.
pub(super) fn follow_children(process: Pid) -> io::Result<()> {
    let options = libc::PTRACE_O_TRACESYSGOOD
        | libc::PTRACE_O_TRACECLONE
        | libc::PTRACE_O_TRACEFORK
        | libc::PTRACE_O_TRACEVFORK
        | libc::PTRACE_O_TRACEEXEC
        | libc::PTRACE_O_EXITKILL;
    let process = process.as_raw_nonzero().get();
    let data = options as usize;
    // SAFETY: this request takes no pointers.
    unsafe { request(libc::PTRACE_SETOPTIONS as c_int, process, 0, data) }
}

/// Lets a stopped thread run until its next system call begins, or until the current one ends. The
/// thread gets the signal, unless that is 0.
pub(super) fn resume(thread: Pid, signal: c_int) -> io::Result<()> {
    let thread = thread.as_raw_nonzero().get();
    // SAFETY: this request takes no pointers.
    unsafe { request(libc::PTRACE_SYSCALL as c_int, thread, 0, signal as usize) }
}

/// At an `exec` event: the thread's former id. An `exec` gives it the id of the main thread.
pub(super) fn id_before_exec(thread: Pid) -> io::Result<Option<Pid>> {
    let mut number: libc::c_ulong = 0;
    let thread = thread.as_raw_nonzero().get();
    // SAFETY: the kernel writes one number of this type.
    unsafe {
        let to = &raw mut number as usize;
        request(libc::PTRACE_GETEVENTMSG as c_int, thread, 0, to)?;
    }
    Ok(Pid::from_raw(number as i32))
}

/// Reads why a thread is stopped. `None` for another architecture, whose syscall numbers differ.
pub(super) fn stop_reason(thread: Pid) -> io::Result<Option<Stop>> {
    const ENTRY: u8 = 1;
    const EXIT: u8 = 2;
    // `struct ptrace_syscall_info`, as words. The first has `op` in bits 0..8, `arch` in 32..64.
    let mut info = [0_u64; 11];
    let thread = thread.as_raw_nonzero().get();
    // SAFETY: the kernel writes at most as many bytes as it is told that there are.
    unsafe {
        let to = info.as_mut_ptr() as usize;
        request(GET_SYSCALL_INFO, thread, size_of_val(&info), to)?;
    }
    let [kind_and_arch, _pc, _sp, number_or_result, args @ .., _] = info;
    if (kind_and_arch >> 32) as u32 != AUDIT_ARCH {
        return Ok(None);
    }
    Ok(Some(match kind_and_arch as u8 {
        ENTRY => Stop::Entry(Call {
            number: number_or_result as c_long,
            args,
        }),
        EXIT => Stop::Exit(number_or_result.cast_signed()),
        _ => Stop::Other,
    }))
}

/// The registers of a thread that is stopped at a system call.
#[derive(Clone, Copy)]
pub(super) struct Registers(libc::user_regs_struct);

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

    /// For the entry of a call that the tracer refuses. Sets the first four arguments to -1, so
    /// that the kernel fails the call without any effect.
    pub fn with_invalid_arguments(mut self) -> Registers {
        #[cfg(target_arch = "x86_64")]
        let args = [
            &mut self.0.rdi,
            &mut self.0.rsi,
            &mut self.0.rdx,
            &mut self.0.r10,
        ];
        #[cfg(target_arch = "aarch64")]
        let args = &mut self.0.regs[..4];
        for arg in args {
            *arg = u64::MAX;
        }
        self
    }

    /// For the exit of a refused call: replaces the kernel's error by the one the program must see.
    pub fn with_result(mut self, result: i64) -> Registers {
        #[cfg(target_arch = "x86_64")]
        let register = &mut self.0.rax;
        #[cfg(target_arch = "aarch64")]
        let register = &mut self.0.regs[0];
        *register = result.cast_unsigned();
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
    match unsafe { libc::syscall(libc::SYS_ptrace, which, thread, address, data) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
