//! A seccomp filter for the system calls that bypass `hooks`. It traps two kinds:
//!
//! - Any call on a simulated descriptor. glibc makes these inside `readdir`, `fwrite` and the like,
//!   and they are simulated.
//! - A call with a path that the executable's own code makes, as rustix does. It is simulated if it
//!   leads into a mount, and otherwise repeated through libc.
//!
//! Child processes inherit the filter, but have neither those descriptors nor that code.

use std::ops::Range;
use std::sync::{LazyLock, OnceLock};
use std::{io, mem, slice};

use libc::*;

use super::call::{Call, Shape, describe};
use super::descriptors::NUMBERS;
use super::hooks::real_syscall;
use super::route::{get_errno, route, set_errno};
use super::threads;

pub(super) const AUDIT_ARCH: u32 = if cfg!(target_arch = "x86_64") {
    0xC000_003E
} else {
    0xC000_00B7
};
/// Our filters pass this to the handler, which tells their signals from all others.
const MARK: u32 = 0xAF71;
/// The `si_code` of a signal from a filter.
const FROM_SECCOMP: c_int = 1;
/// Above the number of any system call.
const NUMBERS_END: c_long = 512;

/// The addresses of the executable.
pub(super) static OWN_CODE: LazyLock<Range<u64>> = LazyLock::new(|| {
    unsafe extern "C" fn first(info: *mut dl_phdr_info, _: usize, out: *mut c_void) -> c_int {
        // SAFETY: the loader passes a valid description, and `out` is the range below.
        unsafe {
            let headers = slice::from_raw_parts((*info).dlpi_phdr, (*info).dlpi_phnum.into());
            let loaded = headers.iter().filter(|header| header.p_type == PT_LOAD);
            let start = loaded.clone().map(|it| it.p_vaddr).min().unwrap_or(0);
            let end = loaded.map(|it| it.p_vaddr + it.p_memsz).max().unwrap_or(0);
            *out.cast() = (*info).dlpi_addr + start..(*info).dlpi_addr + end;
        }
        1
    }
    let mut range = 0..0_u64;
    // SAFETY: see the callback. The first object is the executable.
    unsafe { dl_iterate_phdr(Some(first), (&raw mut range).cast()) };
    range
});

/// What handled `SIGSYS` before the first mount.
static FORMER_ACTION: OnceLock<sigaction> = OnceLock::new();

/// For this thread, and those that it starts.
pub(super) fn install() -> io::Result<()> {
    // SAFETY: zeros are a valid `sigaction`, and null asks only for the present one.
    FORMER_ACTION.get_or_init(|| unsafe {
        let mut former: sigaction = mem::zeroed();
        sigaction(SIGSYS, std::ptr::null(), &raw mut former);
        former
    });
    handle(SIGSYS, on_trap, SA_NODEFER, None)?;
    add_filter(&mut filter())
}

pub(super) type Handler = unsafe extern "C" fn(c_int, *mut siginfo_t, *mut ucontext_t);

/// The signal `deferred` waits while the handler runs.
pub(super) fn handle(
    signal: c_int,
    handler: Handler,
    flags: c_int,
    deferred: Option<c_int>,
) -> io::Result<()> {
    // SAFETY: zeros are a valid `sigaction`, and the handler has the type that `SA_SIGINFO` demands.
    let result = unsafe {
        let mut action: sigaction = mem::zeroed();
        (action.sa_sigaction, action.sa_flags) = (handler as usize, SA_SIGINFO | flags);
        if let Some(signal) = deferred {
            sigaddset(&raw mut action.sa_mask, signal);
        }
        sigaction(signal, &raw const action, std::ptr::null_mut())
    };
    (result == 0)
        .then_some(())
        .ok_or_else(io::Error::last_os_error)
}

pub(super) fn add_filter(filter: &mut [sock_filter]) -> io::Result<()> {
    let program = sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    let (on, unused, mode): (c_ulong, c_ulong, c_ulong) = (1, 0, SECCOMP_MODE_FILTER.into());
    // SAFETY: the kernel copies the program.
    let is_added = unsafe {
        prctl(PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) == 0
            && prctl(PR_SET_SECCOMP, mode, &raw const program) == 0
    };
    is_added.then_some(()).ok_or_else(io::Error::last_os_error)
}

const fn op(code: u32, k: u32, jt: u8, jf: u8) -> sock_filter {
    let code = code as u16;
    sock_filter { code, jt, jf, k }
}

pub(super) const ALLOW: sock_filter = op(BPF_RET | BPF_K, SECCOMP_RET_ALLOW, 0, 0);
pub(super) const TRAP: sock_filter = op(BPF_RET | BPF_K, SECCOMP_RET_TRAP | MARK, 0, 0);

/// Loads 32 bits of `seccomp_data`.
pub(super) fn load(offset: usize) -> sock_filter {
    op(BPF_LD | BPF_W | BPF_ABS, offset as u32, 0, 0)
}

/// Compares them with `k`, and skips `yes` or `no` instructions.
pub(super) fn jump(test: u32, k: u32, yes: u8, no: u8) -> sock_filter {
    op(BPF_JMP | test | BPF_K, k, yes, no)
}

fn filter() -> Vec<sock_filter> {
    let trap_between = |offset, first, last| {
        [
            load(offset),
            jump(BPF_JGE, first, 0, 2),
            jump(BPF_JGT, last, 1, 0),
            TRAP,
        ]
    };
    let trap_simulated = |index: usize| {
        let offset = mem::offset_of!(seccomp_data, args) + 8 * index;
        trap_between(offset, NUMBERS.start as u32, NUMBERS.end as u32 - 1)
    };
    // A filter compares 32 bits at a time.
    let (ip, mut trap_own) = (
        mem::offset_of!(seccomp_data, instruction_pointer),
        Vec::new(),
    );
    for high in OWN_CODE.start >> 32..=OWN_CODE.end >> 32 {
        let first = OWN_CODE.start.max(high << 32);
        let last = OWN_CODE.end.min(high << 32 | 0xFFFF_FFFF);
        trap_own.extend([load(ip + 4), jump(BPF_JEQ, high as u32, 0, 4)]);
        trap_own.extend(trap_between(ip, first as u32, last as u32));
    }

    let arch = load(mem::offset_of!(seccomp_data, arch));
    let mut filter = vec![arch, jump(BPF_JEQ, AUDIT_ARCH, 1, 0), ALLOW];
    filter.push(load(mem::offset_of!(seccomp_data, nr)));
    for number in 0..NUMBERS_END {
        let checks: Vec<_> = match describe(number) {
            None => continue,
            Some((_, Shape::Descriptors(fds))) => {
                fds.iter().copied().flat_map(trap_simulated).collect()
            }
            Some((_, Shape::Paths(paths))) => {
                let dirs = paths.iter().filter_map(|(dir, _)| *dir);
                dirs.flat_map(trap_simulated)
                    .chain(trap_own.clone())
                    .collect()
            }
            Some((_, Shape::Global)) => trap_own.clone(),
        };
        filter.push(jump(BPF_JEQ, number as u32, 0, checks.len() as u8 + 1));
        filter.extend(checks);
        filter.push(ALLOW);
    }
    filter.push(ALLOW);
    filter
}

/// Treats a `SIGSYS` from `kill` or from another filter as if there were no mount.
///
/// # Safety
///
/// The arguments are those of a signal handler.
unsafe fn pass_on(info: *mut siginfo_t, context: *mut ucontext_t) {
    let former = FORMER_ACTION.wait();
    // SAFETY: `sa_flags` says which type the handler has.
    unsafe {
        match former.sa_sigaction {
            SIG_IGN => {}
            SIG_DFL => {
                signal(SIGSYS, SIG_DFL);
                raise(SIGSYS);
            }
            handler if former.sa_flags & SA_SIGINFO != 0 => {
                mem::transmute::<usize, Handler>(handler)(SIGSYS, info, context);
            }
            handler => mem::transmute::<usize, extern "C" fn(c_int)>(handler)(SIGSYS),
        }
    }
}

/// Our signal comes at the system call and nowhere else, so this may do what a hook may do.
unsafe extern "C" fn on_trap(_: c_int, info: *mut siginfo_t, context: *mut ucontext_t) {
    // SAFETY: the kernel passes a description of the signal, and these are a handler's arguments.
    unsafe {
        if ((*info).si_code, (*info).si_errno) != (FROM_SECCOMP, MARK as c_int) {
            return pass_on(info, context);
        }
    }
    // SAFETY: the kernel passes the registers of the caller.
    let registers = unsafe { &mut (*context).uc_mcontext };
    // SAFETY: and its blocked signals, of which the kernel has 64.
    let mask = unsafe { &mut *(&raw mut (*context).uc_sigmask).cast::<u64>() };
    #[cfg(target_arch = "x86_64")]
    let (number, args, result) = {
        let read = |register: c_int| registers.gregs[register as usize];
        let args = [REG_RDI, REG_RSI, REG_RDX, REG_R10, REG_R8, REG_R9].map(|it| read(it) as usize);
        (read(REG_RAX), args, &mut registers.gregs[REG_RAX as usize])
    };
    #[cfg(target_arch = "aarch64")]
    let (number, args, result) = {
        let args = std::array::from_fn(|index| registers.regs[index] as usize);
        (registers.regs[8] as c_long, args, &mut registers.regs[0])
    };
    let errno = get_errno();
    // SAFETY: these are the arguments that the caller gave the kernel.
    let call = unsafe { Call::of_system(number, args) };
    let routed = call.and_then(|call| route(&call));
    // SAFETY: the same.
    let routed = routed.or_else(|| unsafe { threads::system_call(number, args, mask) });
    // SAFETY: the same.
    *result = routed.unwrap_or_else(|| match unsafe { real_syscall(number, args) } {
        -1 => -get_errno() as isize,
        value => value as isize,
    }) as _;
    set_errno(errno);
}
