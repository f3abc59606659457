//! Prepares the thread that traces: it stays on one processor, a timer interrupts its waits, and
//! `cpuid` and `rdtsc` fault in it as in its programs.
#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::{io, mem, ptr};

use afterimage_syscalls::sys::checked;
use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::thread::{CpuSet, gettid, sched_getaffinity, sched_getcpu, sched_setaffinity};

const ARCH_GET_CPUID: u64 = 0x1011;
pub const ARCH_SET_CPUID: u64 = 0x1012;
const TIMER_PERIOD_NS: i64 = 20_000_000;

/// How many tracers of this process are on each processor.
static TRACERS: Mutex<[u32; CpuSet::MAX_CPU]> = Mutex::new([0; CpuSet::MAX_CPU]);

thread_local! {
    /// Whether both instructions fault in this thread now.
    static IS_TRAPPING: Cell<bool> = const { Cell::new(false) };
    static CURRENT: RefCell<Weak<TracerThread>> = const { RefCell::new(Weak::new()) };
}

/// All machines of a thread share this, and the last one restores the thread.
pub struct TracerThread {
    allowed: CpuSet,
    cpu: usize,
    timer: libc::timer_t,
}

impl TracerThread {
    pub fn current() -> io::Result<Rc<TracerThread>> {
        trap_own_instructions();
        if let Some(current) = CURRENT.with_borrow(Weak::upgrade) {
            return Ok(current);
        }
        // Each machine takes descriptors, and the usual soft limit is too low for many jobs.
        let mut limit = getrlimit(Resource::Nofile);
        if limit.current != limit.maximum {
            limit.current = limit.maximum;
            setrlimit(Resource::Nofile, limit)?;
        }
        let (allowed, timer) = (sched_getaffinity(None)?, start_timer()?);
        let cpu = take_least_used(&allowed);
        let thread = Rc::new(TracerThread {
            allowed,
            cpu,
            timer,
        });
        // The tracer and its programs take turns, and waking another processor costs several calls.
        let mut only = CpuSet::new();
        only.set(cpu);
        sched_setaffinity(None, &only)?;
        CURRENT.set(Rc::downgrade(&thread));
        Ok(thread)
    }
}

impl Drop for TracerThread {
    fn drop(&mut self) {
        TRACERS.lock().unwrap_or_else(PoisonError::into_inner)[self.cpu] -= 1;
        set_trapping(false);
        // If those processors are gone, the thread stays where it is.
        let _ = sched_setaffinity(None, &self.allowed);
        // SAFETY: the timer exists, and nothing else refers to it.
        unsafe { libc::timer_delete(self.timer) };
    }
}

fn take_least_used(allowed: &CpuSet) -> usize {
    let mut tracers = TRACERS.lock().unwrap_or_else(PoisonError::into_inner);
    let here = sched_getcpu();
    let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
    let cpu = cpus
        .min_by_key(|cpu| (tracers[*cpu], *cpu != here))
        .unwrap_or(here);
    tracers[cpu] += 1;
    cpu
}

/// `waitpid` has no timeout, and a program may spin without a system call.
fn start_timer() -> io::Result<libc::timer_t> {
    extern "C" fn ignore(_: libc::c_int) {}
    let period = libc::timespec {
        tv_sec: 0,
        tv_nsec: TIMER_PERIOD_NS,
    };
    let times = libc::itimerspec {
        it_interval: period,
        it_value: period,
    };
    let signal = libc::SIGRTMAX();
    // SAFETY: zeros are valid for these structs, each pointer is to a local, and the handler is empty.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = ignore as *const () as usize;
        checked(libc::sigaction(signal, &raw const action, ptr::null_mut()))?;
        let mut event: libc::sigevent = mem::zeroed();
        event.sigev_notify = libc::SIGEV_THREAD_ID;
        event.sigev_signo = signal;
        event.sigev_notify_thread_id = gettid().as_raw_pid();
        let mut timer = ptr::null_mut();
        checked(libc::timer_create(
            libc::CLOCK_MONOTONIC,
            &raw mut event,
            &raw mut timer,
        ))?;
        checked(libc::timer_settime(
            timer,
            0,
            &raw const times,
            ptr::null_mut(),
        ))?;
        Ok(timer)
    }
}

/// Under a hypervisor, a switch between threads of which only one traps `cpuid` takes five times as
/// long, and `rdtsc` adds to that. So the tracer traps both too, until it next executes one, for example to
/// read its clock.
pub fn trap_own_instructions() {
    static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();
    /// The instruction is tried again. After any other fault, it then meets the previous handler.
    extern "C" fn on_fault(signal: libc::c_int) {
        if traps_any_instruction() {
            set_trapping(false);
        } else if let Some(previous) = PREVIOUS.get() {
            // SAFETY: the action is one that was in force.
            unsafe { libc::sigaction(signal, previous, ptr::null_mut()) };
        }
    }
    if IS_TRAPPING.get() {
        return;
    }
    // SAFETY: zeros are valid actions, and the handler neither allocates nor locks.
    PREVIOUS.get_or_init(|| unsafe {
        let [mut action, mut previous]: [libc::sigaction; 2] = mem::zeroed();
        action.sa_sigaction = on_fault as *const () as usize;
        action.sa_flags = libc::SA_ONSTACK;
        assert_eq!(
            libc::sigaction(libc::SIGSEGV, &raw const action, &raw mut previous),
            0
        );
        previous
    });
    set_trapping(true);
}

/// It asks the kernel, because a new thread inherits the traps of its creator.
fn traps_any_instruction() -> bool {
    let mut mode = libc::PR_TSC_ENABLE;
    // SAFETY: the kernel writes one integer.
    unsafe {
        libc::prctl(libc::PR_GET_TSC, &raw mut mode);
        mode == libc::PR_TSC_SIGSEGV
            || libc::syscall(libc::SYS_arch_prctl, ARCH_GET_CPUID, 0_u64) == 0
    }
}

fn set_trapping(is_trapping: bool) {
    IS_TRAPPING.set(is_trapping);
    let mode = if is_trapping {
        libc::PR_TSC_SIGSEGV
    } else {
        libc::PR_TSC_ENABLE
    };
    // SAFETY: no pointer is passed. The first call fails only on a processor that never traps `cpuid`.
    unsafe {
        libc::syscall(
            libc::SYS_arch_prctl,
            ARCH_SET_CPUID,
            u64::from(!is_trapping),
        );
        libc::prctl(libc::PR_SET_TSC, mode);
    }
}
