//! Lets one real thread run at a time: the holder of the baton. Each other one sleeps on its seat.
//! Only the holder locks the table, so that lock is never contended.

use std::cell::Cell;
use std::ffi::c_void;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64};
use std::sync::{Mutex, MutexGuard, OnceLock};

use afterimage_disk::__private::Schedule;
use libc::*;

use super::kernel::{real, real_plain};
use super::process;
use super::scheduler::{Id, Scheduler, Step, Stuck, Wait};
use super::stuck::{Halt, Waiter};
use crate::linux::hooks::Start;
use crate::linux::lock;
use crate::linux::mount::{self, MountState};

/// The simulated duration of a file call, and of a sync.
const CALL_NS: u64 = 20_000;
const SYNC_NS: u64 = 1_000_000;

/// The values of `Seat::word`.
const SLEEP: u32 = 0;
const RUN: u32 = 1;
const REPORT: u32 = 2;

static TABLE: OnceLock<Mutex<Table>> = OnceLock::new();
/// The kernel's ID of the holder.
pub(super) static HOLDER: AtomicI32 = AtomicI32::new(0);
/// Changes whenever the holder makes a call.
pub(super) static PROGRESS: AtomicU64 = AtomicU64::new(0);
/// That of a thread which has passed the baton at its end, or 0.
static DYING: AtomicI32 = AtomicI32::new(0);

thread_local! {
    static OWN: Cell<Option<&'static Seat>> = const { Cell::new(None) };
    static IS_INSIDE: Cell<bool> = const { Cell::new(false) };
}

pub(super) struct Table {
    pub scheduler: Scheduler,
    seats: Vec<&'static Seat>,
}

type Name = [u8; 16];

struct Seat {
    id: Id,
    word: AtomicU32,
    /// The kernel's ID, once the thread has started.
    task: AtomicI32,
    /// A thread that keeps this name has none of its own.
    inherited_name: Name,
}

impl Table {
    fn add(&mut self) -> &'static Seat {
        let seat = Box::leak(Box::new(Seat {
            id: self.scheduler.add(),
            word: AtomicU32::new(SLEEP),
            task: AtomicI32::new(0),
            inherited_name: kernel_name(),
        }));
        self.seats.push(seat);
        seat
    }

    pub fn count(&self) -> usize {
        self.seats.len()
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
                _ => self.futex(FUTEX_WAIT, SLEEP),
            }
        }
        self.word.store(SLEEP, SeqCst);
        HOLDER.store(self.task.load(SeqCst), SeqCst);
        // Until the kernel has ended it, a join would still wait, and its stack is not free.
        let dying = DYING.swap(0, SeqCst) as usize;
        while dying != 0 && real_plain(SYS_tgkill, &[real_pid(), dying, 0]) == 0 {
            real_plain(SYS_sched_yield, &[]);
        }
    }

    fn take(&'static self) {
        self.task
            .store(real_plain(SYS_gettid, &[]) as pid_t, SeqCst);
        OWN.set(Some(self));
        inside(|| self.await_turn());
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

/// Such as `thread 2 "flusher"`.
pub(super) fn own_name() -> String {
    let Some(seat) = OWN.get() else {
        return "a thread that is not scheduled".to_owned();
    };
    let (name, number) = (kernel_name(), seat.id + 1);
    if name == seat.inherited_name {
        return format!("thread {number}");
    }
    let name = String::from_utf8_lossy(&name);
    format!("thread {number} {:?}", name.trim_end_matches('\0'))
}

/// `None` for a thread that is not scheduled.
pub(super) fn me() -> Option<Id> {
    OWN.get().map(|seat| seat.id)
}

pub(super) fn table() -> MutexGuard<'static, Table> {
    lock(TABLE.wait())
}

pub(super) fn prepare(schedule: Schedule) {
    let (scheduler, seats) = (Scheduler::new(schedule), Vec::new());
    TABLE.get_or_init(|| Mutex::new(Table { scheduler, seats }));
}

/// Makes this thread the first one.
pub(super) fn begin() {
    let seat = table().add();
    seat.word.store(RUN, SeqCst);
    seat.take();
}

/// Whether this thread runs our own code, where it gives way only if it must wait.
pub(super) fn is_inside() -> bool {
    IS_INSIDE.get()
}

pub(super) fn inside<T>(work: impl FnOnce() -> T) -> T {
    let outer = IS_INSIDE.replace(true);
    let value = work();
    PROGRESS.fetch_add(1, SeqCst);
    IS_INSIDE.set(outer);
    value
}

/// Returns when it is this thread's turn again: false if its wait has timed out.
pub(super) fn step(step: Step) -> bool {
    let Some(own) = OWN.get() else {
        return true;
    };
    if is_inside() && matches!(step, Step::Continue | Step::Yield) {
        return true;
    }
    inside(|| {
        let next = choose(own, step);
        if next.id != own.id {
            next.set(RUN);
            own.await_turn();
        }
        !table().scheduler.has_timed_out(own.id)
    })
}

fn choose(own: &Seat, step: Step) -> &'static Seat {
    let chosen = table().scheduler.step(own.id, step);
    match chosen {
        Ok(next) => table().seats[next],
        Err(stuck) => report_all(own, stuck),
    }
}

/// Only a thread itself can take its call stack.
fn report_all(own: &Seat, stuck: Stuck) -> ! {
    let alive = Vec::from_iter(table().scheduler.alive());
    for (id, _) in alive {
        let seat = table().seats[id];
        if id == own.id {
            report_own_wait();
            continue;
        }
        seat.set(REPORT);
        while seat.word.load(SeqCst) == REPORT {
            seat.futex(FUTEX_WAIT, REPORT);
        }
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
    if me().is_none() || is_inside() {
        return work();
    }
    step(Step::Continue);
    let value = inside(|| {
        table()
            .scheduler
            .work(if is_sync { SYNC_NS } else { CALL_NS });
        work()
    });
    step(Step::Continue);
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
            mount.adopt();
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
            let seat = table().add();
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
    // A join waits until the kernel clears the word with this ID.
    let task = own.task.load(SeqCst);
    let joins = |wait| matches!(wait, Wait::Futex { expected, .. } if expected == task as u32);
    table().scheduler.wake(usize::MAX, joins);
    let next = choose(own, Step::End);
    DYING.store(task, SeqCst);
    next.set(RUN);
}
