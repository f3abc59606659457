//! Simulates the system calls that `kernel` traps: waits, clocks, random numbers and identities. The
//! allocator makes some of them, so nothing here allocates unless it ends the run.
#![allow(non_upper_case_globals, reason = "libc's names")]

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};

use afterimage_disk::rng::SimRng;
use libc::*;

use super::baton::{self, inside, step, table};
use super::events::announce;
use super::kernel::{TRAPPED, real, real_plain};
use super::polling::CALLS_PER_YIELD;
use super::scheduler::{Id, Scheduler, Step, Wait};
use super::{atomics, process, watchdog};
use crate::linux::lock;
use crate::linux::route::unobserved;

const NS_PER_S: u64 = 1_000_000_000;
/// The wall clock of a new machine: 1 January 2024.
const EPOCH_S: u64 = 1_704_067_200;
const UPTIME_S: u64 = 1000;
/// As a mask, and as the kernel's files list them.
const CPUS: (u8, &[u8]) = (0b1111, b"0-3\n");
/// Above the ID of any real process.
const PID_MIN: u64 = 5_000_000;
/// A thread that makes this many calls in a row without waiting or working gives way.
const IDLE_CALLS_PER_YIELD: u64 = 64;

struct Machine {
    rng: Mutex<SimRng>,
    age_ns: u64,
    has_read_date: AtomicBool,
    pid: usize,
}

static MACHINE: OnceLock<Machine> = OnceLock::new();

pub(super) fn prepare(seed: u64, age_ns: u64) {
    MACHINE.get_or_init(|| Machine {
        rng: Mutex::new(SimRng::new(seed, "random")),
        age_ns,
        has_read_date: AtomicBool::new(false),
        pid: (PID_MIN + seed % PID_MIN) as usize,
    });
}

/// Whether the process has used the wall clock, which alone shows how long its machine was down.
pub(super) fn has_read_date() -> bool {
    MACHINE.wait().has_read_date.load(Relaxed)
}

/// The arguments of a system call. Its methods are unsafe because they trust the pointers among them.
#[derive(Clone, Copy)]
pub(super) struct Args(pub [usize; 6]);

/// `None` if `kernel` does not trap this call. `mask` has the signals that the caller blocks.
///
/// # Safety
///
/// The arguments are valid for this system call.
pub(in crate::linux) unsafe fn system_call(
    number: c_long,
    args: [usize; 6],
    mask: &mut u64,
) -> Option<isize> {
    // SAFETY: the caller's promise.
    TRAPPED.contains(&number).then(|| unsafe {
        match baton::me() {
            _ if number == SYS_rt_sigprocmask => Args(args).block_signals(mask),
            Some(me) => atomics::uncounted(|| Args(args).simulate(number, me)),
            None => real(number, &args),
        }
    })
}

/// `None` if the caller is not scheduled.
fn random_word() -> Option<u32> {
    baton::me().map(|_| inside(|| lock(&MACHINE.wait().rng).next_u64() as u32))
}

pub(super) fn scheduler<T>(work: impl FnOnce(&mut Scheduler) -> T) -> T {
    inside(|| work(&mut table().scheduler))
}

/// For a call that neither waits nor works. It may be that of a loop which polls.
pub(super) fn idle(result: isize) -> isize {
    if let Some(me) = baton::me().filter(|_| !baton::is_inside())
        && scheduler(|it| it.idle(me, 1)).is_multiple_of(IDLE_CALLS_PER_YIELD)
    {
        step(Step::Yield);
    }
    result
}

fn yield_now() {
    if let Some(me) = baton::me() {
        scheduler(|it| it.idle(me, CALLS_PER_YIELD));
    }
    step(Step::Yield);
}

/// What a clock showed when the process began.
fn start_ns(clock: usize) -> u64 {
    match clock as clockid_t {
        CLOCK_REALTIME | CLOCK_REALTIME_COARSE | CLOCK_TAI => {
            let machine = MACHINE.wait();
            machine.has_read_date.store(true, Relaxed);
            (EPOCH_S * NS_PER_S).saturating_add(machine.age_ns)
        }
        CLOCK_PROCESS_CPUTIME_ID | CLOCK_THREAD_CPUTIME_ID | ..0 => 0,
        _ => UPTIME_S * NS_PER_S,
    }
}

fn now_ns(clock: usize) -> u64 {
    start_ns(clock).saturating_add(scheduler(|it| it.now_ns()))
}

pub(super) fn after(ns: u64) -> u64 {
    scheduler(|it| it.now_ns()).saturating_add(ns)
}

/// A wait of more than 200 years has no end.
pub(super) fn wait(wait: Wait, deadline_ns: Option<u64>) -> bool {
    step(Step::Wait(
        wait,
        deadline_ns.filter(|ns| *ns < 200 * 365 * 86_400 * NS_PER_S),
    ))
}

/// Refuses a path in `/proc` with a simulated ID, which the kernel would not find.
pub(in crate::linux) fn check_path(path: &[u8]) {
    if baton::me().is_some()
        && let Some(rest) = path.strip_prefix(b"/proc/")
    {
        let mut numbers = rest
            .split(|it| *it == b'/')
            .filter_map(|it| str::from_utf8(it).ok()?.parse().ok());
        if numbers.any(|id| real_task(id) != id) {
            refuse("its simulated IDs in `/proc`. Use `/proc/self` or `/proc/thread-self`");
        }
    }
}

/// The kernel's ID of the thread with this simulated one. Any other number stays as it is.
fn real_task(id: usize) -> usize {
    let own = (id as u32 as usize).checked_sub(MACHINE.wait().pid);
    own.and_then(|it| inside(|| table().task_of(it)))
        .map_or(id, |it| it as usize)
}

fn fill_randomly(bytes: &mut [u8]) {
    inside(|| {
        let mut rng = lock(&MACHINE.wait().rng);
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&rng.next_u64().to_le_bytes()[..chunk.len()]);
        }
    });
}

pub(super) fn refuse(what: &str) -> isize {
    process::end_with(&format!(
        "not simulated: the scheduler does not support {what}"
    ));
    -ENOSYS as isize
}

#[allow(
    unsafe_op_in_unsafe_fn,
    reason = "each use of a pointer follows its system call's manual"
)]
impl Args {
    unsafe fn simulate(self, number: c_long, me: Id) -> isize {
        let ([a, b, c, ..], pid) = (self.0, MACHINE.wait().pid);
        match number {
            _ if self.has_invalid_time(number) => -EINVAL as isize,
            SYS_futex => self.futex(),
            SYS_sched_yield => {
                yield_now();
                0
            }
            SYS_nanosleep => self.sleep(self.ns(0).map(after)),
            SYS_clock_nanosleep if b as c_int & TIMER_ABSTIME == 0 => {
                self.sleep(self.ns(2).map(after))
            }
            SYS_clock_nanosleep => self.sleep(self.ns(2).map(|ns| ns.saturating_sub(start_ns(a)))),
            // With no descriptors, these two only sleep.
            SYS_select if a as c_int == 0 => {
                let us = self
                    .get::<[u64; 2]>(4)
                    .map(|[s, us]| s.saturating_mul(1_000_000) + us);
                self.sleep(us.map(|us| after(us.saturating_mul(1000))))
            }
            SYS_pselect6 if a as c_int == 0 => self.sleep(self.ns(4).map(after)),
            SYS_exit => {
                baton::end_thread();
                real(number, &self.0)
            }

            SYS_clock_gettime => {
                let ns = now_ns(a);
                idle(self.put(1, [ns / NS_PER_S, ns % NS_PER_S]))
            }
            SYS_gettimeofday => {
                let ns = now_ns(CLOCK_REALTIME as usize);
                self.put(1, [0_u32; 2]);
                idle(self.put(0, [ns / NS_PER_S, ns % NS_PER_S / 1000]))
            }
            SYS_time => {
                let seconds = now_ns(CLOCK_REALTIME as usize) / NS_PER_S;
                idle(self.put(0, seconds) + seconds as isize)
            }
            SYS_getrandom => {
                fill_randomly(self.buffer(0));
                idle(b as isize)
            }
            SYS_sched_getaffinity if b < 8 => -EINVAL as isize,
            SYS_sched_getaffinity => idle(self.put(2, u64::from(CPUS.0)) + 8),
            SYS_sched_setaffinity if self.get::<u8>(2).is_some_and(|cpus| cpus & CPUS.0 != 0) => {
                idle(0)
            }
            SYS_sched_setaffinity => -EINVAL as isize,
            SYS_getcpu => idle(self.put(0, 0_u32) + self.put(1, 0_u32)),
            SYS_getpid => idle(pid as isize),
            SYS_gettid => idle((pid + me) as isize),
            SYS_kill if a == pid => real(number, &[baton::real_pid(), b]),
            // Its handler would run beside the holder of the baton.
            SYS_tgkill if a == pid && c != 0 && real_task(b) != real_task(pid + me) => {
                refuse("a signal to another thread")
            }
            SYS_tgkill if a == pid => real(number, &[baton::real_pid(), real_task(b), c]),
            SYS_sched_getparam
            | SYS_sched_setparam
            | SYS_sched_getscheduler
            | SYS_sched_setscheduler => real(number, &[real_task(a), b, c]),
            SYS_getpriority | SYS_setpriority | SYS_ioprio_get | SYS_ioprio_set => {
                real(number, &[a, real_task(b), c])
            }
            SYS_kill | SYS_tgkill => real(number, &self.0),

            SYS_epoll_wait | SYS_epoll_pwait => self.poll(SYS_epoll_wait, 3, self.ms(3)),
            SYS_epoll_pwait2 => self.poll(SYS_epoll_wait, 3, self.ns(3)),
            SYS_poll => self.poll(SYS_poll, 2, self.ms(2)),
            SYS_ppoll => self.poll(SYS_poll, 2, self.ns(2)),
            SYS_read if let Some(result) = self.read_own_file() => result,
            SYS_read | SYS_readv | SYS_recvfrom | SYS_recvmsg | SYS_accept | SYS_accept4 => {
                idle(self.transfer(number))
            }
            SYS_write | SYS_writev | SYS_sendto | SYS_sendmsg => self.transfer(number),
            SYS_epoll_ctl | SYS_close | SYS_shutdown | SYS_connect => {
                announce(a, real(number, &self.0))
            }
            SYS_select | SYS_pselect6 => refuse("`select` with descriptors. Use `poll` or epoll"),
            SYS_futex_waitv => refuse("`futex_waitv`"),
            _ => refuse("the kernel's timers, such as `timerfd` and `alarm`"),
        }
    }

    unsafe fn has_invalid_time(self, number: c_long) -> bool {
        let is_bad = |index| {
            self.get::<[u64; 2]>(index)
                .is_some_and(|[s, ns]| (s as i64) < 0 || ns >= NS_PER_S)
        };
        let has_bad_clock = self.0[0] as clockid_t > CLOCK_TAI;
        match number {
            SYS_nanosleep => is_bad(0),
            SYS_clock_nanosleep => has_bad_clock || is_bad(2),
            SYS_clock_gettime => has_bad_clock,
            SYS_ppoll => is_bad(2),
            SYS_epoll_pwait2 => is_bad(3),
            SYS_futex => {
                matches!(
                    self.0[1] as c_int & FUTEX_CMD_MASK,
                    FUTEX_WAIT | FUTEX_WAIT_BITSET
                ) && is_bad(3)
            }
            SYS_pselect6 => is_bad(4),
            _ => false,
        }
    }

    unsafe fn get<T>(self, index: usize) -> Option<T> {
        (self.0[index] != 0).then(|| (self.0[index] as *const T).read_unaligned())
    }

    /// Null is for a result that is not wanted. Returns 0.
    unsafe fn put<T>(self, index: usize, value: T) -> isize {
        if self.0[index] != 0 {
            (self.0[index] as *mut T).write_unaligned(value);
        }
        0
    }

    /// Its length is the next argument.
    unsafe fn buffer<'a>(self, index: usize) -> &'a mut [u8] {
        match self.0[index..] {
            [at, len, ..] if at != 0 => std::slice::from_raw_parts_mut(at as *mut u8, len),
            _ => &mut [],
        }
    }

    unsafe fn ns(self, index: usize) -> Option<u64> {
        let [s, ns] = self.get::<[u64; 2]>(index)?;
        Some(s.saturating_mul(NS_PER_S).saturating_add(ns))
    }

    /// A timeout in milliseconds, as nanoseconds.
    fn ms(self, index: usize) -> Option<u64> {
        let ms = u64::try_from(self.0[index] as c_int).ok()?;
        Some(ms * 1_000_000)
    }

    pub fn sleep(self, deadline_ns: Option<u64>) -> isize {
        if deadline_ns.is_some_and(|ns| ns <= after(0)) {
            yield_now();
        } else {
            wait(Wait::Time, deadline_ns);
        }
        0
    }

    /// The end of a signal handler restores the mask, so that one is changed. A blocked signal of ours
    /// would end the process.
    unsafe fn block_signals(self, mask: &mut u64) -> isize {
        let new = match (self.get::<u64>(1), self.0[0] as c_int) {
            (None, _) => *mask,
            (Some(set), SIG_BLOCK) => *mask | set,
            (Some(set), SIG_UNBLOCK) => *mask & !set,
            (Some(set), SIG_SETMASK) => set,
            _ => return -EINVAL as isize,
        };
        let ours = 1 << (SIGSYS - 1) | 1 << (SIGTRAP - 1) | 1 << (watchdog::SIGNAL - 1);
        self.put(2, std::mem::replace(mask, new & !ours))
    }

    unsafe fn futex(self) -> isize {
        let (address, operation, value) = (self.0[0], self.0[1] as c_int, self.0[2] as u32);
        let command = operation & !(FUTEX_PRIVATE_FLAG | FUTEX_CLOCK_REALTIME);
        let has_bits = matches!(command, FUTEX_WAIT_BITSET | FUTEX_WAKE_BITSET);
        let bits = if has_bits { self.0[5] as u32 } else { u32::MAX };
        match command {
            FUTEX_WAIT | FUTEX_WAIT_BITSET if self.get(0) != Some(value) => idle(-EAGAIN as isize),
            FUTEX_WAIT | FUTEX_WAIT_BITSET => {
                let clock = match operation & FUTEX_CLOCK_REALTIME {
                    0 => CLOCK_MONOTONIC,
                    _ => CLOCK_REALTIME,
                };
                let deadline_ns = self.ns(3).map(|ns| match command {
                    FUTEX_WAIT => after(ns),
                    _ => ns.saturating_sub(start_ns(clock as usize)),
                });
                if deadline_ns.is_some_and(|ns| ns <= after(0)) {
                    return self.sleep(deadline_ns) - ETIMEDOUT as isize;
                }
                let expected = value;
                let futex = Wait::Futex {
                    address,
                    expected,
                    bits,
                    is_shared: operation & FUTEX_PRIVATE_FLAG == 0,
                };
                if wait(futex, deadline_ns) {
                    0
                } else {
                    -ETIMEDOUT as isize
                }
            }
            FUTEX_WAKE | FUTEX_WAKE_BITSET | FUTEX_REQUEUE | FUTEX_CMP_REQUEUE => {
                // A new thread that has not taken its seat yet waits in the kernel.
                if baton::is_inside() {
                    real(SYS_futex, &self.0);
                }
                // Those that would be moved to another futex are woken too, as they always may be.
                let wakes_all = matches!(command, FUTEX_REQUEUE | FUTEX_CMP_REQUEUE);
                let count = if wakes_all {
                    usize::MAX
                } else {
                    value as usize
                };
                let is_meant = |wait| {
                    matches!(wait, Wait::Futex { address: at, bits: own, .. }
                        if at == address && own & bits != 0)
                };
                let woken = scheduler(|it| it.wake(count, is_meant));
                step(Step::Continue);
                woken as isize
            }
            _ => refuse("futexes with priority inheritance, or `FUTEX_WAKE_OP`"),
        }
    }

    /// `None` unless it reads one of the kernel's files about random numbers or the CPUs.
    unsafe fn read_own_file(self) -> Option<isize> {
        let (fd, mut link, mut path) = (self.0[0], [0; 32], [0; 64]);
        write!(&mut link[..], "/proc/self/fd/{}", fd as c_int).ok()?;
        let len = unobserved(|| readlink(link.as_ptr().cast(), path.as_mut_ptr().cast(), 64));
        let (buffer, mut uuid) = (self.buffer(1), *b"xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx\n");
        let text: &[u8] = match path.get(..usize::try_from(len).ok()?)? {
            b"/dev/urandom" | b"/dev/random" => {
                fill_randomly(buffer);
                return Some(idle(buffer.len() as isize));
            }
            b"/proc/sys/kernel/random/uuid" | b"/proc/sys/kernel/random/boot_id" => {
                for digit in uuid.iter_mut().filter(|digit| **digit == b'x') {
                    *digit = b"0123456789abcdef"[random_word()? as usize % 16];
                }
                &uuid
            }
            b"/sys/devices/system/cpu/online" | b"/sys/devices/system/cpu/possible" => CPUS.1,
            // Without a control group, no quota lowers the number of CPUs.
            path if path.starts_with(b"/proc/") && path.ends_with(b"/cgroup") => b"",
            _ => return None,
        };
        let at = real_plain(SYS_lseek, &[fd, 0, SEEK_CUR as usize]) as usize;
        let rest = text.get(at..).unwrap_or_default();
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        real_plain(SYS_lseek, &[fd, len, SEEK_CUR as usize]);
        Some(idle(len as isize))
    }
}
