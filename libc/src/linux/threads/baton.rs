//! Lets one real thread run at a time: the holder of the baton. Each other one sleeps on its seat.
//! Only the holder locks the table, so that lock is never contended.

use std::cell::Cell;
use std::ffi::c_void;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Mutex, MutexGuard, OnceLock};

use afterimage_disk::explore::launcher::{Access, Deed, Launch, ThreadReport};
use libc::*;

use super::blocked::EndlessWait;
use super::channel::Message;
use super::holders::{Holders, LockWord};
use super::kernel::{cpu_time_ms, real, real_plain};
use super::scheduler::{Id, Next, Place, Scheduler, Step, Stuck, Wait};
use super::strategy::THREADS_EXPECTED;
use super::stuck::{Halt, Waiter};
use super::{atomics, process};
use crate::linux::hooks::Start;
use crate::linux::lock;
use crate::linux::mount::{self, MountState};

/// The simulated duration of a file call, and of a sync.
const CALL_NS: u64 = 20_000;
const SYNC_NS: u64 = 1_000_000;

/// So many time slices without a call are a hang too. A fast machine would otherwise come to the limit
/// on steps first, and report another finding than a slow one.
const SLICES_MAX: u64 = 90_000;

/// The values of `Seat::word`.
const SLEEP: u32 = 0;
const RUN: u32 = 1;
const REPORT: u32 = 2;
const BURY: u32 = 3;
const REPORT_BLOCKED: u32 = 4;

static TABLE: OnceLock<Mutex<Table>> = OnceLock::new();
/// The kernel's ID of the holder.
pub(super) static HOLDER: AtomicI32 = AtomicI32::new(0);
/// Changes whenever the holder makes a call.
pub(super) static PROGRESS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static OWN: Cell<Option<&'static Seat>> = const { Cell::new(None) };
    static IS_INSIDE: Cell<bool> = const { Cell::new(false) };
}

pub(super) struct Table {
    pub scheduler: Scheduler,
    holders: Holders,
    seats: Vec<&'static Seat>,
    /// The thread that is ending, and how many atomics it had left.
    dying: (Id, u32),
    /// For how long the threads may run without a call, and the CPU time at which that ends.
    patience_ms: u64,
    hangs_at_ms: u64,
}

type Name = [u8; 16];

struct Seat {
    id: Id,
    word: AtomicU32,
    /// The kernel's ID, once the thread has started.
    task: AtomicI32,
    /// A thread that keeps this name has none of its own.
    inherited_name: Name,
    /// As of its first wait.
    name: OnceLock<Name>,
    /// The word that the kernel clears at the thread's end, or 0 if the kernel does not tell.
    exit_word: AtomicUsize,
}

impl Table {
    pub fn threads(&self) -> Vec<ThreadReport> {
        Vec::from_iter(self.seats.iter().map(|seat| ThreadReport {
            name: seat.title(*seat.name.get().unwrap_or(&seat.inherited_name)),
            has_used_disk: self.scheduler.has_used_disk(seat.id),
            has_ended: self.scheduler.has_ended(seat.id),
        }))
    }

    /// The thread whose end wakes this futex.
    pub fn joined_at(&self, address: usize) -> Option<Id> {
        self.seats
            .iter()
            .rposition(|seat| seat.exit_word.load(SeqCst) == address)
    }

    pub fn task_of(&self, id: Id) -> Option<pid_t> {
        Some(self.seats.get(id)?.task.load(SeqCst))
    }

    /// The thread with this ID of the kernel.
    pub fn id_of(&self, task: u32) -> Option<Id> {
        let has_it = |seat: &&Seat| task != 0 && seat.task.load(SeqCst) as u32 == task;
        self.seats.iter().rposition(has_it)
    }
}

impl Seat {
    /// It may have to wait for the allocator, so it does not hold the table meanwhile.
    fn add() -> &'static Seat {
        let seat = Box::leak(Box::new(Seat {
            id: 0,
            word: AtomicU32::new(SLEEP),
            task: AtomicI32::new(0),
            inherited_name: kernel_name(),
            name: OnceLock::new(),
            exit_word: AtomicUsize::new(0),
        }));
        let mut table = table();
        seat.id = table.scheduler.add();
        table.seats.push(seat);
        seat
    }

    fn set(&self, value: u32) {
        self.word.store(value, SeqCst);
        self.futex(FUTEX_WAKE, u32::MAX >> 1);
    }

    fn futex(&self, operation: c_int, value: u32) {
        let (word, operation) = (self.word.as_ptr(), operation | FUTEX_PRIVATE_FLAG);
        // SAFETY: it gets a word that is never freed, and no timeout.
        unsafe {
            real(
                SYS_futex,
                &[word as usize, operation as usize, value as usize],
            )
        };
    }

    fn await_turn(&self) {
        loop {
            match self.word.load(SeqCst) {
                RUN => break,
                REPORT => {
                    report_own_wait();
                    self.set(SLEEP);
                }
                REPORT_BLOCKED => {
                    self.report_blocked();
                    self.set(SLEEP);
                }
                BURY => self.bury(),
                _ => self.futex(FUTEX_WAIT, SLEEP),
            }
        }
        self.word.store(SLEEP, SeqCst);
        HOLDER.store(self.task.load(SeqCst), SeqCst);
    }

    /// Has the sleeping thread make a report, because only a thread itself can take its call stack.
    fn ask_for(&self, report: u32) {
        self.set(report);
        while self.word.load(SeqCst) == report {
            self.futex(FUTEX_WAIT, report);
        }
    }

    fn report_blocked(&self) {
        let table = table();
        let wait = table.scheduler.endless_futex(self.id);
        let Some(Wait::Futex { address, .. }) = wait else {
            unreachable!("only a thread with such a wait is asked");
        };
        let wait = EndlessWait {
            thread: self.id,
            address,
            waiter: Waiter::of(wait, &table),
        };
        drop(table);
        process::report(&Message::Blocked(own_name(), wait));
    }

    /// Takes the last step of a thread that is ending. The kernel then clears the word on which a join
    /// waits, and marks each robust mutex that the thread held. Until then, its stack is not free either.
    fn bury(&self) {
        self.word.store(SLEEP, SeqCst);
        let mut guard = table();
        let (id, atomics_left) = guard.dying;
        let task = guard.seats[id].task.load(SeqCst) as usize;
        while real_plain(SYS_tgkill, &[real_pid(), task, 0]) == 0 {
            real_plain(SYS_sched_yield, &[]);
        }
        guard.scheduler.wake(usize::MAX, |wait| match wait {
            // SAFETY: a thread waits on this word, and no other thread runs.
            Wait::Futex {
                address,
                expected,
                is_shared: true,
                ..
            } => unsafe { (address as *const u32).read_volatile() != expected },
            _ => false,
        });
        let next = guard
            .scheduler
            .step(id, Step::End, Place::default(), atomics_left);
        drop(guard);
        let (next, deed) = next.unwrap_or_else(|stuck| report_all(self, stuck));
        if let Some(deed) = deed {
            process::note(id, deed);
        }
        let seat = table().seats[next];
        seat.set(RUN);
    }

    /// Lets the chosen thread run, and returns when it is this one's turn again.
    fn pass(&self, chosen: Result<Next, Stuck>) {
        let (next, deed) = chosen.unwrap_or_else(|stuck| report_all(self, stuck));
        if let Some(deed) = deed {
            process::note(self.id, deed);
        }
        if next != self.id {
            let seat = table().seats[next];
            seat.set(RUN);
            self.await_turn();
        }
        atomics::trap_after(table().scheduler.atomics_until_trap(self.id));
    }

    fn take(&'static self) {
        self.task
            .store(real_plain(SYS_gettid, &[]) as pid_t, SeqCst);
        // SAFETY: it writes one pointer. Only a report reads it, so a kernel may refuse.
        unsafe { prctl(PR_GET_TID_ADDRESS, self.exit_word.as_ptr()) };
        OWN.set(Some(self));
        inside(|| {
            self.await_turn();
            self.pass(Ok((self.id, None)));
        });
        atomics::set_counted(true);
    }

    /// Such as `thread 2 "flusher"`.
    fn title(&self, name: Name) -> String {
        let number = self.id + 1;
        if name == self.inherited_name {
            return format!("thread {number}");
        }
        let name = String::from_utf8_lossy(&name);
        format!("thread {number} {:?}", name.trim_end_matches('\0'))
    }
}

pub(super) fn real_pid() -> usize {
    real_plain(SYS_getpid, &[]) as usize
}

fn kernel_name() -> Name {
    let mut name = Name::default();
    // SAFETY: it writes at most 16 bytes.
    unsafe { prctl(PR_GET_NAME, name.as_mut_ptr()) };
    name
}

pub(super) fn own_name() -> String {
    OWN.get().map_or_else(
        || "a thread that is not scheduled".to_owned(),
        |seat| seat.title(kernel_name()),
    )
}

/// `None` for a thread that is not scheduled.
pub(super) fn me() -> Option<Id> {
    OWN.get().map(|seat| seat.id)
}

pub(super) fn table() -> MutexGuard<'static, Table> {
    lock(TABLE.wait())
}

pub(super) fn prepare(launch: &Launch, patience_ms: u64, watched: &[LockWord]) {
    let scheduler = Scheduler::new(launch, !watched.is_empty());
    let seats = Vec::with_capacity(THREADS_EXPECTED);
    TABLE.get_or_init(|| {
        Mutex::new(Table {
            scheduler,
            holders: Holders::new(watched),
            seats,
            dying: (0, 0),
            patience_ms,
            hangs_at_ms: 0,
        })
    });
}

/// Makes this thread the first one.
pub(super) fn begin() {
    let seat = Seat::add();
    seat.word.store(RUN, SeqCst);
    seat.take();
}

/// Whether this thread runs our own code, where it gives way only if it must wait.
pub(super) fn is_inside() -> bool {
    IS_INSIDE.get()
}

pub(super) fn inside<T>(work: impl FnOnce() -> T) -> T {
    let (outer, is_counted) = (IS_INSIDE.replace(true), atomics::set_counted(false));
    let value = work();
    PROGRESS.fetch_add(1, SeqCst);
    IS_INSIDE.set(outer);
    atomics::set_counted(is_counted);
    value
}

/// Returns when it is this thread's turn again: false if its wait has timed out.
pub(super) fn step(step: Step) -> bool {
    step_at(step, Access::Calls)
}

fn step_at(step: Step, access: Access) -> bool {
    let Some(own) = OWN.get() else {
        return true;
    };
    if is_inside() && matches!(step, Step::Continue | Step::Yield) {
        return true;
    }
    inside(|| {
        if matches!(step, Step::Wait(..)) {
            own.name.get_or_init(kernel_name);
        }
        let place = Place {
            context: atomics::context(0, (&raw const step).addr()),
            access,
            ..Place::default()
        };
        let chosen = table().scheduler.step(own.id, step, place, atomics::left());
        own.pass(chosen);
        !table().scheduler.has_timed_out(own.id)
    })
}

/// Returns when the thread may carry out the atomic instruction at which it has trapped.
pub(super) fn at_atomic(place: Place) {
    let own = OWN
        .get()
        .expect("only a scheduled thread counts its atomics");
    inside(|| {
        let mut guard = table();
        let slices = guard.scheduler.slices;
        let chosen = guard.scheduler.at_atomic(own.id, place);
        let hangs = guard.scheduler.slices > slices && {
            if slices == 0 {
                guard.hangs_at_ms = cpu_time_ms() + guard.patience_ms;
            }
            slices >= SLICES_MAX || cpu_time_ms() > guard.hangs_at_ms
        };
        drop(guard);
        if hangs {
            process::report_wait(Waiter::Computes);
            process::halt(Halt::Hang);
        }
        own.pass(chosen);
        // SAFETY: this thread has the baton again, and its atomic comes next.
        unsafe { (table().holders).before_atomic(own.id, place.address as usize) };
    });
}

/// Lets the other threads and their timers go on for a while, after the closure has returned.
pub(super) fn linger() {
    if let Some(wait) = inside(|| table().scheduler.linger()) {
        inside(|| process::note(0, Deed::Lingers));
        step(wait);
    }
}

/// Reports the threads that wait without a timeout at the end, and the holders of the watched locks.
pub(super) fn report_blocked() {
    let count = table().seats.len();
    for id in 1..count {
        let (seat, wait) = {
            let table = table();
            (table.seats[id], table.scheduler.endless_futex(id))
        };
        if wait.is_some() {
            seat.ask_for(REPORT_BLOCKED);
        }
    }
    if table().holders.is_watching() {
        // SAFETY: this run repeats one at whose end threads waited for those locks. If it has taken
        // another course, a wrong read can only end this process, whose report is then not used.
        let holders = unsafe { table().holders.finish() };
        process::report(&Message::Holders(holders));
    }
}

fn report_all(own: &Seat, stuck: Stuck) -> ! {
    let alive = Vec::from_iter(table().scheduler.alive());
    for (id, _) in alive {
        let seat = table().seats[id];
        if id == own.id {
            report_own_wait();
            continue;
        }
        seat.ask_for(REPORT);
    }
    process::halt(match stuck {
        Stuck::Deadlock => Halt::Deadlock,
        Stuck::Livelock => Halt::Livelock,
    })
}

fn report_own_wait() {
    let waiter = {
        let table = table();
        let own = table.scheduler.alive().find(|(id, _)| Some(*id) == me());
        Waiter::of(own.and_then(|(_, wait)| wait), &table)
    };
    process::report_wait(waiter);
}

/// Another thread may run before the call and after it, as it may while the kernel works.
pub(in crate::linux) fn file_call<T>(is_sync: bool, work: impl FnOnce() -> T) -> T {
    let Some(me) = me().filter(|_| !is_inside()) else {
        return work();
    };
    let access = if is_sync {
        Access::Syncs
    } else {
        Access::Calls
    };
    step_at(Step::Continue, access);
    let value = inside(|| {
        table()
            .scheduler
            .work(me, if is_sync { SYNC_NS } else { CALL_NS });
        work()
    });
    step_at(Step::Continue, access);
    value
}

struct NewThread {
    seat: OnceLock<&'static Seat>,
    mount: Option<&'static MountState>,
    start: Start,
    arg: *mut c_void,
}

/// `pthread_create`, if the caller is scheduled.
///
/// # Safety
///
/// `start` may be called with `arg` on another thread, and `create` does that with its arguments.
pub(in crate::linux) unsafe fn create(
    start: Start,
    arg: *mut c_void,
    create: &dyn Fn(Start, *mut c_void) -> c_int,
) -> Option<c_int> {
    /// It runs beside the holder until it has taken its seat, so it must not allocate before.
    unsafe extern "C-unwind" fn enter(new: *mut c_void) -> *mut c_void {
        // SAFETY: it is the value from below, which is never freed.
        let new = unsafe { &*new.cast::<NewThread>() };
        new.seat.wait().take();
        if let Some(mount) = new.mount {
            inside(|| mount.adopt());
        }
        // SAFETY: the caller's promise.
        unsafe { (new.start)(new.arg) }
    }
    me()?;
    let error = inside(|| {
        let (seat, mount) = (OnceLock::new(), mount::own());
        let new: &NewThread = Box::leak(Box::new(NewThread {
            seat,
            mount,
            start,
            arg,
        }));
        let error = create(enter, std::ptr::from_ref(new).cast_mut().cast());
        if error == 0 {
            let seat = Seat::add();
            new.seat.get_or_init(|| seat);
        }
        error
    });
    step(Step::Continue);
    Some(error)
}

/// Must directly precede the system call that ends this thread.
pub(super) fn end_thread() {
    let Some(own) = OWN.get() else {
        return;
    };
    IS_INSIDE.set(true);
    own.name.get_or_init(kernel_name);
    let mut guard = table();
    guard.dying = (own.id, atomics::left());
    let other = guard.scheduler.alive().find(|(id, _)| *id != own.id);
    let other = guard.seats[other.expect("the first thread ends with its process").0];
    drop(guard);
    other.set(BURY);
}
