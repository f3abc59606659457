//! Takes the system calls that a schedule depends on away from the kernel. Interposing libc would not
//! do: its mutexes, rustix and parking_lot make them directly.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::ffi::CStr;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::{io, mem};

use libc::*;

use crate::linux::trap::{self, ALLOW, AUDIT_ARCH, TRAP, jump, load};

/// `calls` must answer each of these.
pub(super) const TRAPPED: &[c_long] = &[
    SYS_futex,
    SYS_futex_waitv,
    SYS_sched_yield,
    SYS_nanosleep,
    SYS_clock_nanosleep,
    SYS_clock_gettime,
    SYS_gettimeofday,
    SYS_time,
    SYS_getrandom,
    SYS_sched_getaffinity,
    SYS_sched_setaffinity,
    SYS_sched_getparam,
    SYS_sched_setparam,
    SYS_sched_getscheduler,
    SYS_sched_setscheduler,
    SYS_getpriority,
    SYS_setpriority,
    SYS_ioprio_get,
    SYS_ioprio_set,
    SYS_getcpu,
    SYS_getpid,
    SYS_gettid,
    SYS_kill,
    SYS_tgkill,
    SYS_rt_sigprocmask,
    SYS_exit,
    SYS_epoll_wait,
    SYS_epoll_pwait,
    SYS_epoll_pwait2,
    SYS_poll,
    SYS_ppoll,
    SYS_select,
    SYS_pselect6,
    SYS_read,
    SYS_readv,
    SYS_recvfrom,
    SYS_recvmsg,
    SYS_accept,
    SYS_accept4,
    SYS_connect,
    SYS_write,
    SYS_writev,
    SYS_sendto,
    SYS_sendmsg,
    SYS_epoll_ctl,
    SYS_close,
    SYS_shutdown,
    SYS_timerfd_settime,
    SYS_timer_settime,
    SYS_setitimer,
    SYS_alarm,
];

// The one place whose system calls the filter lets pass. It takes a number and six arguments.
std::arch::global_asm!(
    ".pushsection .text.afterimage_gate,\"ax\"",
    ".globl afterimage_gate, afterimage_gate_end",
    ".hidden afterimage_gate, afterimage_gate_end",
    "afterimage_gate:",
    ".cfi_startproc",
    "mov rax, rdi",
    "mov r11, rsi",
    "mov rdi, [r11]",
    "mov rsi, [r11 + 8]",
    "mov rdx, [r11 + 16]",
    "mov r10, [r11 + 24]",
    "mov r8, [r11 + 32]",
    "mov r9, [r11 + 40]",
    "syscall",
    "afterimage_gate_end:",
    "ret",
    ".cfi_endproc",
    ".popsection",
);

unsafe extern "C" {
    fn afterimage_gate(number: c_long, args: &[usize; 6]) -> isize;
    fn afterimage_gate_end();
}

/// Makes a system call that is not trapped. Returns a value or a negative errno.
///
/// # Safety
///
/// That of the system call. It must have no path.
pub(super) unsafe fn real(number: c_long, given: &[usize]) -> isize {
    let mut args = [0; 6];
    args[..given.len()].copy_from_slice(given);
    // SAFETY: it changes only registers that a C function may change.
    unsafe { afterimage_gate(number, &args) }
}

/// For the calls that take and return nothing but numbers.
pub(super) fn real_plain(number: c_long, args: &[usize]) -> isize {
    assert!(matches!(
        number,
        SYS_getpid | SYS_gettid | SYS_sched_yield | SYS_tgkill | SYS_lseek
    ));
    // SAFETY: none of them has a pointer.
    unsafe { real(number, args) }
}

/// The real CPU time of this process.
pub(super) fn cpu_time_ms() -> u64 {
    real_time_ms(CLOCK_PROCESS_CPUTIME_ID)
}

pub(super) fn thread_cpu_time_ms() -> u64 {
    real_time_ms(CLOCK_THREAD_CPUTIME_ID)
}

fn real_time_ms(clock: clockid_t) -> u64 {
    let mut time = [0_u64; 2];
    // SAFETY: it gets room for a `timespec`.
    unsafe {
        real(
            SYS_clock_gettime,
            &[clock as usize, time.as_mut_ptr() as usize],
        )
    };
    time[0] * 1000 + time[1] / 1_000_000
}

/// For this thread, and the threads and processes that it starts.
pub(super) fn install() -> io::Result<()> {
    bypass_vdso()?;
    bypass_random_device()?;
    let ip = mem::offset_of!(seccomp_data, instruction_pointer);
    let gate = afterimage_gate_end as *const () as u64;
    let mut filter = vec![
        load(mem::offset_of!(seccomp_data, arch)),
        jump(BPF_JEQ, AUDIT_ARCH, 1, 0),
        ALLOW,
        load(mem::offset_of!(seccomp_data, nr)),
    ];
    for (index, number) in TRAPPED.iter().enumerate() {
        let to_check = (TRAPPED.len() - index) as u8;
        filter.push(jump(BPF_JEQ, *number as u32, to_check, 0));
    }
    filter.extend([
        ALLOW,
        load(ip),
        jump(BPF_JEQ, gate as u32, 0, 3),
        load(ip + 4),
        jump(BPF_JEQ, (gate >> 32) as u32, 0, 1),
        ALLOW,
        TRAP,
    ]);
    trap::add_filter(&mut filter)
}

/// The kernel's vDSO answers these without a system call. As rr does, we replace each by a stub.
fn bypass_vdso() -> io::Result<()> {
    // mov eax, number; syscall; ret
    let calling = |number: c_long| {
        let [a, b, ..] = number.to_le_bytes();
        [0xB8, a, b, 0, 0, 0x0F, 0x05, 0xC3]
    };
    // mov rax, -ENOSYS; ret
    let refusing = [0x48, 0xC7, 0xC0, -ENOSYS as u8, 0xFF, 0xFF, 0xFF, 0xC3];
    let stubs: [(&CStr, [u8; 8]); 5] = [
        (c"__vdso_clock_gettime", calling(SYS_clock_gettime)),
        (c"__vdso_gettimeofday", calling(SYS_gettimeofday)),
        (c"__vdso_time", calling(SYS_time)),
        (c"__vdso_getcpu", calling(SYS_getcpu)),
        (c"__vdso_getrandom", refusing),
    ];
    // SAFETY: it gets a C string, and loads nothing.
    let vdso = unsafe { dlopen(c"linux-vdso.so.1".as_ptr(), RTLD_LAZY | RTLD_NOLOAD) };
    if !vdso.is_null() {
        (stubs.iter()).try_for_each(|(name, stub)| overwrite(vdso, name, stub))?;
    }
    Ok(())
}

/// `std::random_device` of libstdc++ asks the CPU, and RocksDB draws its IDs from it. The linker
/// would not export a hook for it unless the test linked that library itself.
fn bypass_random_device() -> io::Result<()> {
    extern "C" fn word() -> u32 {
        let mut word = 0;
        // SAFETY: it gets room for four bytes.
        assert_eq!(unsafe { getentropy((&raw mut word).cast(), 4) }, 0);
        word
    }
    // mov rax, word; jmp rax
    let address = (word as *const () as u64).to_le_bytes();
    let stub = [&[0x48, 0xB8], &address[..], &[0xFF, 0xE0]].concat();
    overwrite(RTLD_DEFAULT, c"_ZNSt13random_device9_M_getvalEv", &stub)
}

/// Replaces the start of a function, if the library has it. No other thread may run.
fn overwrite(library: *mut c_void, name: &CStr, stub: &[u8]) -> io::Result<()> {
    // SAFETY: it gets a handle of `dlopen` or a pseudo-handle, and a C string.
    let address = unsafe { dlsym(library, name.as_ptr()) };
    if address.is_null() {
        return Ok(());
    }
    memory()?.write_all_at(stub, address as u64)
}

/// This file ignores that pages are read-only.
pub(super) fn memory() -> io::Result<File> {
    File::options().write(true).open("/proc/self/mem")
}
