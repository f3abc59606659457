//! A seccomp filter for the system calls that bypass `hooks`. It traps two kinds:
//!
//! - Any call on a simulated descriptor. glibc makes these inside `readdir`, `fwrite` and the like,
//!   and they are simulated.
//! - A call with a path that the executable's own code makes. If it concerns the simulation, it is
//!   an escape; otherwise it is repeated through libc.
//!
//! Child processes inherit the filter, but have neither those descriptors nor that code.

use std::ops::Range;
use std::sync::LazyLock;
use std::{io, mem, slice};

use libc::*;

use super::call::{Call, Shape, describe};
use super::descriptors::NUMBERS;
use super::hooks::real_syscall;
use super::route::{Via, get_errno, route, set_errno};

const AUDIT_ARCH: u32 = if cfg!(target_arch = "x86_64") {
    0xC000_003E
} else {
    0xC000_00B7
};
/// Above the number of any system call.
const NUMBERS_END: c_long = 512;

/// The addresses of the executable.
static OWN_CODE: LazyLock<Range<u64>> = LazyLock::new(|| {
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

/// For this thread, and those that it starts.
pub(super) fn install() -> io::Result<()> {
    let mut filter = filter();
    let program = sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    let (on, unused): (c_ulong, c_ulong) = (1, 0);
    // SAFETY: the handler has the type that `SA_SIGINFO` demands, and the kernel copies the program.
    let has_failed = unsafe {
        let mut action: sigaction = mem::zeroed();
        action.sa_sigaction = on_trap as *const () as usize;
        action.sa_flags = SA_SIGINFO | SA_NODEFER;
        sigaction(SIGSYS, &raw const action, std::ptr::null_mut()) != 0
            || prctl(PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) != 0
            || prctl(
                PR_SET_SECCOMP,
                c_ulong::from(SECCOMP_MODE_FILTER),
                &raw const program,
            ) != 0
    };
    if has_failed {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

fn filter() -> Vec<sock_filter> {
    let op = |code: u32, k, jt, jf| sock_filter {
        code: code as u16,
        jt,
        jf,
        k,
    };
    let load = |offset: usize| op(BPF_LD | BPF_W | BPF_ABS, offset as u32, 0, 0);
    let jump = |test, k, yes, no| op(BPF_JMP | test | BPF_K, k, yes, no);
    let [allow, trap] = [SECCOMP_RET_ALLOW, SECCOMP_RET_TRAP].map(|k| op(BPF_RET | BPF_K, k, 0, 0));
    let trap_between = |offset, first, last| {
        [
            load(offset),
            jump(BPF_JGE, first, 0, 2),
            jump(BPF_JGT, last, 1, 0),
            trap,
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
    let mut filter = vec![arch, jump(BPF_JEQ, AUDIT_ARCH, 1, 0), allow];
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
        filter.push(allow);
    }
    filter.push(allow);
    filter
}

/// The signal comes at the system call and nowhere else, so this may do what a hook may do.
unsafe extern "C" fn on_trap(_: c_int, _: *mut siginfo_t, context: *mut ucontext_t) {
    // SAFETY: the kernel passes the registers of the caller.
    let registers = unsafe { &mut (*context).uc_mcontext };
    #[cfg(target_arch = "x86_64")]
    let (number, ip, args, result) = {
        let read = |register: c_int| registers.gregs[register as usize];
        let args = [REG_RDI, REG_RSI, REG_RDX, REG_R10, REG_R8, REG_R9].map(|it| read(it) as usize);
        (
            read(REG_RAX),
            read(REG_RIP) as u64,
            args,
            &mut registers.gregs[REG_RAX as usize],
        )
    };
    #[cfg(target_arch = "aarch64")]
    let (number, ip, args, result) = {
        let args = std::array::from_fn(|index| registers.regs[index] as usize);
        (
            registers.regs[8] as c_long,
            registers.pc,
            args,
            &mut registers.regs[0],
        )
    };
    let via = if OWN_CODE.contains(&ip) {
        Via::RawSystemCall
    } else {
        Via::Libc
    };
    let errno = get_errno();
    // SAFETY: these are the arguments that the caller gave the kernel.
    let call = unsafe { Call::of_system(number, args) };
    let routed = call.and_then(|call| route(&call, via));
    // SAFETY: the same.
    *result = routed.unwrap_or_else(|| match unsafe { real_syscall(number, args) } {
        -1 => -get_errno() as isize,
        value => value as isize,
    }) as _;
    set_errno(errno);
}
