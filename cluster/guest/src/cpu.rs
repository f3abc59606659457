//! What a program can do without a system call, and still must repeat: instructions that read the
//! processor's state, and loops that wait for another thread.

use std::arch::x86_64::{__cpuid_count, CpuidResult};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};

use crate::breakpoints::BREAKPOINT;
use crate::interface::GuestError;
use crate::tracee::{Registers, SYSCALL_INSTRUCTION, Stop, Tracee};
use crate::tracer_thread::ARCH_SET_CPUID;

const CYCLES_PER_NS: u64 = 2;
/// In hundredths of a second: when a thread is first suspected of spinning, and when it is given up.
const SUSPECT_TICKS: u64 = 2;
const COMPUTE_TICKS_MAX: u64 = 1000;
const SPIN_INSTRUCTIONS_MAX: usize = 1000;

/// Makes `cpuid` fault, until the next `exec`. Not every processor can do that.
pub fn trap_cpuid(tracee: Tracee) -> io::Result<()> {
    match tracee.inject(libc::SYS_arch_prctl, [ARCH_SET_CPUID, 0, 0, 0, 0, 0]) {
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(()),
        result => result.map(drop),
    }
}

/// Carries out the instruction at which a thread has faulted, if it is one of ours.
pub fn emulate(tracee: Tracee, now_ns: u64) -> io::Result<bool> {
    let mut all = tracee.registers()?;
    let cycles = now_ns * CYCLES_PER_NS;
    let counter = (cycles & 0xffff_ffff, cycles >> 32);
    match tracee.memory().get::<[u8; 3]>(all.rip) {
        Ok([0x0f, 0x31, _]) => (all.rax, all.rdx) = counter, // rdtsc
        Ok([0x0f, 0x01, 0xf9]) => {
            (all.rax, all.rdx) = counter; // rdtscp
            (all.rcx, all.rip) = (0, all.rip + 1);
        }
        Ok([0x0f, 0xa2, _]) => {
            [all.rax, all.rbx, all.rcx, all.rdx] =
                cpuid(all.rax as u32, all.rcx as u32).map(u64::from);
        }
        _ => return Ok(false),
    }
    all.rip += 2;
    tracee.set_registers(all)?;
    Ok(true)
}

/// At a fault while `SIGSEGV` is blocked or ignored, Linux unblocks it and resets its `action`.
pub fn restore_action(tracee: Tracee, action: [u64; 4]) -> io::Result<()> {
    const BIT: u64 = 1 << (libc::SIGSEGV - 1);
    if action[0] == libc::SIG_DFL as u64 {
        return Ok(());
    }
    let status = tracee.status()?;
    if status.sigcgt & BIT == 0 {
        let (memory, at) = (tracee.memory(), tracee.registers()?.rsp & !31);
        let saved: [u64; 4] = memory.get(at)?;
        memory.put(at, action)?;
        tracee.inject(
            libc::SYS_rt_sigaction,
            [libc::SIGSEGV as u64, at, 0, 8, 0, 0],
        )?;
        memory.put(at, saved)?;
        if action[0] != libc::SIG_IGN as u64 {
            tracee.replace_signal_mask(status.sigblk | BIT)?;
        }
    }
    Ok(())
}

/// Hides the number of the core, and the instructions whose results can't be repeated.
fn cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    const RDRAND: u32 = 1 << 30;
    const RDSEED_AND_TRANSACTIONS: u32 = 1 << 18 | 1 << 11 | 1 << 4;
    const RDPID_AND_TPAUSE: u32 = 1 << 22 | 1 << 5;
    static KNOWN: Mutex<BTreeMap<(u32, u32), CpuidResult>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let mut id = *known
        .entry((leaf, subleaf))
        .or_insert_with(|| __cpuid_count(leaf, subleaf));
    match (leaf, subleaf) {
        (1, _) => (id.ebx, id.ecx) = (id.ebx & 0xff_ffff, id.ecx & !RDRAND),
        (7, 0) => {
            (id.ebx, id.ecx) = (
                id.ebx & !RDSEED_AND_TRANSACTIONS,
                id.ecx & !RDPID_AND_TPAUSE,
            );
        }
        (0xb | 0x1f, _) => id.edx = 0,
        (0x1a | 0x8000_001e, _) => return [0; 4],
        _ => {}
    }
    [id.eax, id.ebx, id.ecx, id.edx]
}

/// Waits for a running thread. [`Stop::Interrupted`] means that it spins.
///
/// Real time decides only when the thread is examined. Each round of a spin is the same, and the
/// thread is left at a fixed place of the round, so the run still repeats. The exception is a spin
/// that counts its rounds in memory: the count varies, and the digest shows that once it matters.
pub fn next_stop(tracee: Tracee, is_interrupted: fn() -> bool) -> Result<Stop, GuestError> {
    let (mut first_ticks, mut patience) = (None, SUSPECT_TICKS);
    loop {
        match tracee.wait_briefly()? {
            Some((_, Stop::Interrupted)) => match find_spin(tracee)? {
                Some(stop) => return Ok(stop),
                None => tracee.resume(0)?,
            },
            Some((_, stop)) => return Ok(stop),
            None if is_interrupted() => return Err(GuestError::Interrupted),
            None => {
                let [user, system] = tracee.ticks()?;
                let [first_user, first_system] = *first_ticks.get_or_insert([user, system]);
                let used = user - first_user;
                // A loop over calls that never stop, such as `munmap`, spends its time in the kernel.
                if used + (system - first_system) > COMPUTE_TICKS_MAX {
                    return Err(GuestError::Unsupported(format!(
                        "a thread ({}) has computed for {} s without a system call that is \
                         simulated, and no other thread can run meanwhile",
                        tracee.name()?,
                        COMPUTE_TICKS_MAX / 100
                    )));
                }
                if used >= patience {
                    patience = 4 * used;
                    tracee.interrupt()?;
                }
            }
        }
    }
}

/// Steps until the registers have gone twice through a cycle, and then to its lowest state.
fn find_spin(tracee: Tracee) -> io::Result<Option<Stop>> {
    let (mut states, mut lowest) = (Vec::new(), None);
    while states.len() < if lowest.is_some() { 3 } else { 2 } * SPIN_INSTRUCTIONS_MAX {
        let all = tracee.registers()?;
        let is_in_call = all.orig_rax.cast_signed() >= 0;
        // The trap of a breakpoint would look like the end of a step.
        let next = tracee.memory().get::<[u8; 2]>(all.rip);
        if is_in_call || matches!(next, Ok(SYSCALL_INSTRUCTION | [BREAKPOINT, _])) {
            break;
        }
        let state = state_of(&all);
        if lowest == Some(state) {
            return Ok(Some(Stop::Interrupted));
        }
        states.push(state);
        let (first, second) = states.split_at(states.len() / 2);
        if first == second {
            lowest = first.iter().min().copied();
        }
        match tracee.step(0)? {
            Stop::Signal(libc::SIGTRAP) => {}
            Stop::Interrupted => break,
            stop => return Ok(Some(stop)),
        }
    }
    Ok(None)
}

/// The flags are left out, because stepping changes them.
#[rustfmt::skip]
fn state_of(all: &Registers) -> [u64; 17] {
    [
        all.rip, all.rsp, all.rbp, all.rax, all.rbx, all.rcx, all.rdx, all.rsi, all.rdi,
        all.r8, all.r9, all.r10, all.r11, all.r12, all.r13, all.r14, all.r15,
    ]
}
