//! Finds the holder of the baton in a loop without calls and atomics, with no help from the compiler.
//!
//! The watchdog signals a thread that has made no call for a while. That thread then runs one
//! instruction at a time, by the CPU's trap flag, and notes its registers after each. If they repeat,
//! the loop *spins*: only another thread can end it. How often it went round makes no difference to
//! such a loop, so the thread can give way and the run still repeats. It does so at a fixed place of
//! the cycle.
//!
//! A loop may also count its rounds, or go round a ring buffer, and so look like a computation. When
//! the watchdog's patience has run out, a thread whose instructions repeat takes a *nap*, in the same way.

use std::cell::Cell;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};
use std::{io, thread};

use libc::*;

use super::baton::{self, HOLDER, PROGRESS};
use super::kernel::real_plain;
use super::scheduler::{Step, Wait};
use super::stuck::{Halt, Waiter};
use super::{atomics, process};
use crate::linux::task::Task;
use crate::linux::trap;

/// The last real-time signal. The kernel would merge a `SIGTRAP` with that of a step or a breakpoint.
pub(super) const SIGNAL: c_int = 64;
const TRAP_FLAG: i64 = 0x100;
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The first probe follows this many instructions, and each further one four times as many.
const PROBE_LEN_MIN: usize = 128;
const PROBE_LEN_MAX: usize = 128 << 10;
/// A probe waits until the thread has had this much CPU time for each of its instructions. So most of
/// the time goes to a thread that only computes.
const CPU_TIME_PER_STEP: Duration = Duration::from_micros(100);
/// Fewer could be the flags of a counter in memory.
const CYCLES_MIN: usize = 4;
const NAP_NS: u64 = 1_000_000;

static NAPS_LEFT: AtomicUsize = AtomicUsize::new(2);

/// A hash of the registers after each instruction of the holder's probe.
static TRACE: [AtomicU64; PROBE_LEN_MAX] = [const { AtomicU64::new(0) }; PROBE_LEN_MAX];
/// The address of each of those instructions.
static PLACES: [AtomicU64; PROBE_LEN_MAX] = [const { AtomicU64::new(0) }; PROBE_LEN_MAX];
/// What the watchdog asks of the holder: a probe of this length, or one of the two verdicts.
static WANTED: AtomicUsize = AtomicUsize::new(0);
const COMPUTES: usize = usize::MAX;
const IN_KERNEL: usize = usize::MAX - 1;
/// The request is void unless `PROGRESS` is still this.
static WANTED_AT: AtomicU64 = AtomicU64::new(0);
/// `PROGRESS`, while a probe runs.
static PROBING_AT: AtomicU64 = AtomicU64::new(u64::MAX);

thread_local! {
    static PROBE: Cell<Option<Probe>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
struct Probe {
    progress: u64,
    /// A loop with atomics needs no probe, because its time slice ends.
    atomics_left: u32,
    /// Only the instructions' addresses are compared.
    is_for_a_nap: bool,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    Records {
        len: usize,
        wanted: usize,
    },
    /// It goes on to the place of the cycle where it gives way.
    Approaches {
        left: usize,
        cycle: Cycle,
    },
    /// It has had a turn again, and goes round once to see whether anything has changed.
    Compares {
        seen: Cycle,
        cycle: Cycle,
    },
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Cycle {
    len: usize,
    /// Of its states, whatever their order.
    sum: u64,
}

impl Cycle {
    fn and(self, state: u64) -> Self {
        let (len, sum) = (self.len + 1, self.sum.wrapping_add(state));
        Cycle { len, sum }
    }
}

pub(super) fn install() -> io::Result<()> {
    // A handler's own code may meet a breakpoint.
    trap::handle(SIGTRAP, on_signal, SA_RESTART | SA_NODEFER, Some(SIGNAL))?;
    trap::handle(SIGNAL, on_signal, SA_RESTART, None)
}

#[allow(clippy::disallowed_methods, reason = "it watches for real hangs")]
pub(super) fn watch(patience_ms: u64) -> ! {
    let patience = Duration::from_millis(patience_ms);
    loop {
        let (progress, holder) = (PROGRESS.load(SeqCst), Task(HOLDER.load(SeqCst)));
        let (mut used, mut len) = (Duration::ZERO, PROBE_LEN_MIN);
        let (mut last_cpu, mut still_since) = (holder.cpu_time(), Instant::now());
        loop {
            thread::sleep(LOOK_EVERY);
            if (PROGRESS.load(SeqCst), HOLDER.load(SeqCst)) != (progress, holder.0) {
                break;
            }
            let cpu = holder.cpu_time().filter(|_| holder.0 != 0);
            let is_free = PROBING_AT.load(SeqCst) != progress;
            // A probe's own time must not make the next one due.
            if let Some((now, before)) = cpu.zip(last_cpu).filter(|_| is_free) {
                used += now.saturating_sub(before);
            }
            if std::mem::replace(&mut last_cpu, cpu) != cpu {
                still_since = Instant::now();
            }
            let is_due = len <= PROBE_LEN_MAX && used > CPU_TIME_PER_STEP * len as u32;
            let wanted = if is_free && is_due {
                len *= 4;
                len / 4
            } else if is_free && used > patience {
                COMPUTES
            } else if cpu.is_some() && still_since.elapsed() > patience && !holder.is_running() {
                IN_KERNEL
            } else {
                continue;
            };
            PROBING_AT.store(progress, SeqCst);
            WANTED.store(wanted, SeqCst);
            WANTED_AT.store(progress, SeqCst);
            real_plain(
                SYS_tgkill,
                &[baton::real_pid(), holder.0 as usize, SIGNAL as usize],
            );
        }
    }
}

unsafe extern "C" fn on_signal(number: c_int, info: *mut siginfo_t, context: *mut ucontext_t) {
    // SAFETY: the kernel passes a description of the signal, and the registers of this thread.
    let (code, registers) = unsafe { ((*info).si_code, &mut (*context).uc_mcontext) };
    if (number, code) == (SIGTRAP, SI_KERNEL) && atomics::on_breakpoint(&mut registers.gregs) {
        return;
    }
    let is_in_store = baton::me().is_some() && !baton::is_inside();
    if number == SIGNAL || code == TRAP_TRACE {
        return atomics::uncounted(|| follow(number == SIGTRAP, is_in_store, registers));
    }
    // SAFETY: a breakpoint of the program ends it, as it would without this handler.
    unsafe {
        signal(SIGTRAP, SIG_DFL);
        raise(SIGTRAP);
    }
}

/// Takes a step of a probe, or else a request of the watchdog.
fn follow(is_step: bool, is_in_store: bool, registers: &mut mcontext_t) {
    let (progress, probe) = (PROGRESS.load(SeqCst), PROBE.get());
    let probe = probe
        .filter(|it| is_in_store && (it.progress, it.atomics_left) == (progress, atomics::left()));
    let next = match probe {
        _ if is_step => probe.and_then(|it| {
            let place = registers.gregs[REG_RIP as usize] as u64;
            let state = if it.is_for_a_nap {
                place
            } else {
                state_of(registers)
            };
            Some((
                it.is_for_a_nap,
                it.phase.next((place, state), it.is_for_a_nap)?,
            ))
        }),
        Some(_) => return,
        None if is_in_store && WANTED_AT.load(SeqCst) == progress => begin(),
        None => None,
    };
    let progress = PROGRESS.load(SeqCst);
    PROBE.set(next.map(|(is_for_a_nap, phase)| Probe {
        progress,
        atomics_left: atomics::left(),
        is_for_a_nap,
        phase,
    }));
    PROBING_AT.store(next.map_or(u64::MAX, |_| progress), SeqCst);
    let flags = &mut registers.gregs[REG_EFL as usize];
    *flags = *flags & !TRAP_FLAG | next.map_or(0, |_| TRAP_FLAG);
}

/// Returns whether the probe is for a nap, and its first phase.
fn begin() -> Option<(bool, Phase)> {
    let may_nap = || {
        let has_peers = baton::inside(|| baton::table().scheduler.alive().count() > 1);
        has_peers && (NAPS_LEFT.try_update(SeqCst, SeqCst, |it| it.checked_sub(1))).is_ok()
    };
    let records = |wanted| Phase::Records { len: 0, wanted };
    let waiter = match WANTED.load(SeqCst) {
        COMPUTES if may_nap() => return Some((true, records(PROBE_LEN_MAX))),
        COMPUTES => Waiter::Computes,
        IN_KERNEL => Waiter::InKernel,
        wanted if baton::table().scheduler.has_rival(baton::me()?) => {
            return Some((false, records(wanted)));
        }
        // With nobody to give way to, a spin is a deadlock. That is rare, so its probes come later.
        wanted => return (wanted >= 16 * PROBE_LEN_MIN).then(|| (false, records(wanted / 16))),
    };
    baton::inside(|| {
        process::report_wait(waiter);
        process::halt(Halt::Hang)
    })
}

/// The hash is linear, so that a register which stays the same drops out of a difference.
fn state_of(registers: &mcontext_t) -> u64 {
    // SAFETY: the kernel has saved the vector registers there.
    let vectors = unsafe { (*registers.fpregs)._xmm.as_ptr().cast::<[u64; 32]>().read() };
    let (mut state, mut index) = (0_u64, 0);
    // Without iterators, which are slow in a test's build.
    while index < vectors.len() {
        let general = if index <= REG_EFL as usize {
            registers.gregs[index]
        } else {
            0
        };
        state = (state.wrapping_add(general as u64)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        state = (state.wrapping_add(vectors[index])).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        index += 1;
    }
    state
}

impl Phase {
    /// `None` ends the probe.
    fn next(self, (place, state): (u64, u64), is_for_a_nap: bool) -> Option<Phase> {
        let give_way = |step, cycle| {
            baton::step(step);
            let seen = Cycle::default();
            Some(Phase::Compares { seen, cycle })
        };
        match self {
            Phase::Records { len, wanted } => {
                TRACE[len].store(state, Relaxed);
                PLACES[len].store(place, Relaxed);
                let len = len + 1;
                // An inner loop must not be taken for the whole one.
                let len_min = if is_for_a_nap {
                    wanted / 8
                } else {
                    PROBE_LEN_MIN / 4
                };
                let is_due = len >= len_min && len.is_power_of_two();
                let found = is_due.then(|| approach(len)).flatten();
                found.or((len < wanted).then_some(Phase::Records { len, wanted }))
            }
            Phase::Approaches { left: 0, .. } if is_for_a_nap => {
                let now_ns = baton::inside(|| baton::table().scheduler.now_ns());
                baton::step(Step::Wait(Wait::Time, Some(now_ns + NAP_NS)));
                None
            }
            Phase::Approaches { left: 0, cycle } => give_way(Step::Wait(Wait::Spin, None), cycle),
            Phase::Approaches { left, cycle } => Some(Phase::Approaches {
                left: left - 1,
                cycle,
            }),
            Phase::Compares { seen, cycle } => match seen.and(state) {
                seen if seen == cycle => give_way(Step::SpinAgain, cycle),
                seen => (seen.len < cycle.len).then_some(Phase::Compares { seen, cycle }),
            },
        }
    }
}

/// If the first `len` states of the trace are cycles: the way to the rotation that sorts first.
fn approach(len: usize) -> Option<Phase> {
    let at = |index: usize| TRACE[index].load(Relaxed);
    let repeats = |period: &usize| (*period..len).all(|index| at(index) == at(index - period));
    let period = (1..=len / CYCLES_MIN).find(repeats)?;
    // Not by the states themselves: a register that the loop does not use may differ in each process.
    let places = |start: usize| (start..start + period).map(|it| PLACES[it].load(Relaxed));
    let changes = |start: usize| (start..start + period).map(|it| at(it + 1).wrapping_sub(at(it)));
    let order = |a, b| (places(a).cmp(places(b))).then_with(|| changes(a).cmp(changes(b)));
    let first = (0..period).min_by(|a, b| order(*a, *b))?;
    Some(Phase::Approaches {
        left: (first + period - len % period) % period,
        cycle: (0..period).map(at).fold(Cycle::default(), Cycle::and),
    })
}
