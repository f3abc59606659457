//! The threads of a machine, and their scheduler. All are stopped under ptrace, except at most one,
//! which runs up to its next system call. A call takes a microsecond, and computing takes no time.

mod calls;
mod cores;
mod faults;
mod lifecycle;
mod preemption;
mod proc_files;
mod resume;
mod sites;
mod stalls;
mod turns;

use std::collections::BTreeMap;
use std::process::ExitStatus;
use std::rc::Rc;

use crate::breakpoints::Breakpoints;
use crate::data_dir::{DataDir, DataFile};
use crate::identity::Identity;
use crate::interface::GuestError;
use crate::machine::Hardware;
use crate::objects::{ObjectId, Progress, Table};
use crate::sandbox::Sandbox;
use crate::tracee::{Registers, Tracee};
use crate::vdso::SharedClock;
use calls::{Aio, FutexKey, SyncedWrite};
pub use cores::Cores;
use faults::CaughtFault;
use preemption::Preemption;
use stalls::Stall;
use turns::Turn;
pub use turns::Turns;

const NEVER: u64 = u64::MAX;
/// How far a machine may run ahead of the others.
const SLICE_NS: u64 = 100_000;
/// At one call in this many, another thread may take over from one that could go on.
const PREEMPT_EVERY: u64 = 8;

/// What a thread does when it is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Its call is looked at, perhaps once more.
    Called,
    /// It goes on as it is. If it is at a call, the real kernel carries that out.
    Continues,
    Returns(i64),
    /// It makes the call again. The real kernel can be asked only once at each stop.
    Repeats,
    /// Its call returns `EINTR`, or starts again if the handler has `SA_RESTART`.
    Restartable,
    /// Its wait times out. A signal can end the wait before that.
    Waits(Wait),
    /// It is never due: it waits for the `exec` of this child of `vfork`.
    Lends(Tracee),
    /// It is never due: it has exited before the rest of its process, or the power is off.
    Parked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// For a change of the simulated descriptors after the one with the number `seen`.
    Objects {
        seen: u64,
        restarts: bool,
        mask_at: u64,
    },
    Futex {
        key: FutexKey,
        bits: u32,
        since_ns: u64,
    },
    Sleep {
        remaining_at: u64,
    },
    /// For one of the signals in `wanted`, or for any that is handled.
    Signal {
        wanted: u64,
        mask_at: u64,
    },
    /// For the end of a child.
    Child,
    FileLock,
}

struct Thread {
    tracee: Tracee,
    /// The ID that the program sees.
    id: u64,
    /// The first thread of its process.
    process: Tracee,
    /// At its last stop.
    registers: Registers,
    state: State,
    due_ns: u64,
    /// The end of its latest wait for a sync, which it is still in if `due_ns` is the same.
    sync_end_ns: Option<u64>,
    /// For a call that is looked at several times.
    progress: Progress,
    deadline_ns: Option<u64>,
    synced_write: Option<SyncedWrite>,
    /// A signal may be pending for it.
    is_signalled: bool,
    /// The number of times that it has given way since it last waited for an event.
    yields: u32,
    /// The futex that is cleared at its exit.
    exit_futex: u64,
    /// The time of the wall clock at which its wait ends, if that is how the wait was given.
    awaited_date_ns: Option<u64>,
    started_ns: u64,
    stall: Stall,
    /// When it last had a turn.
    ran_ns: u64,
    /// Since when it has done nothing but spin.
    spins_since_ns: Option<u64>,
    /// The signal at whose delivery it has stopped, or 0.
    undelivered: i32,
    fault: Option<CaughtFault>,
}

#[derive(Clone, Default)]
struct Process {
    /// As the machine's programs see it.
    id: u32,
    /// The real kernel has an unused placeholder under each of these numbers.
    objects: Table,
    /// The open files of the data directory, and those of a container's layer that may be changed.
    files: BTreeMap<i32, Rc<DataFile>>,
    auxv: Vec<[u64; 2]>,
    has_shared_maps: bool,
    /// The `sigaction` of `SIGSEGV`: the handler, the flags, the restorer and the mask.
    fault_action: [u64; 4],
    parent: Option<Tracee>,
    /// The number of the job to which it belongs. The job's first process has no parent.
    job: Option<u64>,
    identity: Identity,
    parent_death_signal: i32,
    /// It adopts its orphaned descendants.
    is_subreaper: bool,
    /// When the next `SIGALRM` is due, and the period.
    alarm_ns: Option<(u64, u64)>,
    /// It runs in the memory of its parent, as a child of `vfork` does until its `exec`.
    borrows_memory: bool,
    /// Present while they are in its code.
    breakpoints: Option<Breakpoints>,
}

/// What exists from the start of a machine's program to its end.
pub struct System {
    /// In the order of their creation. Indexes change when a thread ends.
    threads: Vec<Thread>,
    /// The host's IDs may wrap around, so the order of this map must never matter.
    processes: BTreeMap<Tracee, Process>,
    /// The index of the thread that has its turn.
    current: usize,
    exit: Option<ExitStatus>,
    /// The standard input of the first process.
    pub input: Option<ObjectId>,
    has_used_disk: bool,
    /// The host's devices in the order in which programs saw them. Their real numbers vary.
    devices: Vec<u64>,
    /// The same for the inodes of a container, by their real devices and numbers.
    inodes: BTreeMap<(u64, u64), u64>,
    data: DataDir,
    aio: Aio,
    /// Decides the order of the entries of directories.
    listing_salt: u64,
    preemption: Option<Preemption>,
    /// The latest call may have added a real file with assertions.
    may_have_assertion_files: bool,
    clock: SharedClock,
    sandbox: Sandbox,
}

/// All that a system call needs.
pub struct Kernel<'a> {
    pub hardware: &'a mut Hardware,
    pub system: &'a mut System,
    pub disk_us: &'a mut dyn FnMut(bool) -> u64,
}

impl Thread {
    /// When it may run.
    fn ready_ns(&self, changes: u64) -> u64 {
        self.wanted_ns(changes).max(self.stall.until_ns)
    }

    /// When it would run without a stall.
    fn wanted_ns(&self, changes: u64) -> u64 {
        match self.state {
            State::Waits(_) if self.is_signalled => 0,
            State::Waits(Wait::Objects { seen, .. }) if seen != changes => 0,
            State::Lends(_) | State::Parked => NEVER,
            _ => self.due_ns,
        }
    }

    fn describe(&self) -> String {
        // Only a thread that was killed from outside has no name, and its next turn reports that.
        match self.tracee.name() {
            Ok(name) => format!("thread {} ({name})", self.id),
            Err(_) => format!("thread {}", self.id),
        }
    }

    fn await_sync(&mut self, end_ns: u64) {
        (self.due_ns, self.sync_end_ns) = (end_ns, Some(end_ns));
    }

    fn wake(&mut self, state: State) {
        (self.state, self.due_ns) = (state, 0);
    }
}

impl System {
    /// Moves the end of each wait for a date that had not come before the wall clock jumped.
    pub fn follow_wall_clock(&mut self, now_ns: u64, wall_offset_ns: u64) {
        for thread in &mut self.threads {
            if let (State::Waits(_), Some(date_ns)) = (thread.state, thread.awaited_date_ns)
                && thread.due_ns > now_ns
            {
                thread.due_ns = date_ns.saturating_sub(wall_offset_ns);
            }
        }
    }

    pub fn move_syncs(&mut self, end_ns: impl Fn(u64) -> u64) {
        for thread in &mut self.threads {
            if thread.sync_end_ns == Some(thread.due_ns) {
                thread.await_sync(end_ns(thread.due_ns));
            }
        }
        self.aio.move_requests(end_ns);
    }

    pub fn next_due_ns(&self, changes: u64) -> Option<u64> {
        let threads = self.threads.iter().map(|thread| {
            if thread.stall.is_unnoticed {
                thread.wanted_ns(changes)
            } else {
                thread.ready_ns(changes)
            }
        });
        let alarms = self
            .processes
            .values()
            .filter_map(|it| Some(it.alarm_ns?.0));
        threads
            .chain(alarms)
            .chain(self.aio.next_due_ns())
            .min()
            .filter(|due_ns| *due_ns != NEVER)
    }
}

impl Kernel<'_> {
    /// Returns the status of the first process, if it has ended.
    pub fn run(&mut self) -> Result<Option<ExitStatus>, GuestError> {
        let end_ns = self.now_ns() + SLICE_NS;
        self.system.has_used_disk = self.system.data.disk.crash_fired();
        self.ring_alarms();
        self.advance_aio()?;
        while self.now_ns() < end_ns
            && !self.system.has_used_disk
            && self.system.exit.is_none()
            && self.choose()
        {
            self.take_turn()?;
            let events = self.hardware.objects.take_events();
            if !events.is_empty() {
                self.hardware.events.extend(events);
                self.write_back_small_maps()?;
                break;
            }
        }
        Ok(self.system.exit)
    }

    /// Sets the current thread. Returns false if none is ready.
    fn choose(&mut self) -> bool {
        self.notice_stalls();
        let (changes, now_ns) = (self.hardware.objects.changes(), self.now_ns());
        let (
            System {
                threads, current, ..
            },
            rng,
        ) = (&mut *self.system, &mut self.hardware.rng);
        let mut ready = Vec::new();
        for (index, thread) in threads.iter().enumerate() {
            if thread.ready_ns(changes) > now_ns {
                continue;
            }
            // As in Linux, the first thread gets a signal of its process if it wants it.
            if thread.is_signalled {
                *current = index;
                return true;
            }
            ready.push(index);
        }
        if !ready.is_empty() && (!ready.contains(current) || rng.below(PREEMPT_EVERY) == 0) {
            *current = *rng.pick(&ready);
        }
        !ready.is_empty()
    }

    fn take_turn(&mut self) -> Result<(), GuestError> {
        if self.thread().is_signalled {
            self.announce_signals()?;
        }
        let (changes, now_ns) = (self.hardware.objects.changes(), self.now_ns());
        let thread = self.thread();
        match thread.state {
            State::Waits(Wait::Objects { seen, .. }) if seen != changes => return self.dispatch(),
            State::Waits(wait) if thread.due_ns > now_ns => return self.interrupt(wait),
            State::Waits(Wait::Futex { .. }) => {
                thread.wake(State::Returns(-i64::from(libc::ETIMEDOUT)));
            }
            State::Waits(Wait::Sleep { .. }) => thread.wake(State::Returns(0)),
            State::Called | State::Waits(_) => return self.dispatch(),
            _ => {}
        }
        self.resume()
    }

    fn now_ns(&self) -> u64 {
        self.hardware.now_ns
    }

    fn wall_ns(&self) -> u64 {
        self.now_ns() + self.hardware.wall_offset_ns
    }

    /// The monotonic clock.
    fn uptime_ns(&self) -> u64 {
        self.now_ns() - self.hardware.boot.at_ns
    }

    fn thread(&mut self) -> &mut Thread {
        &mut self.system.threads[self.system.current]
    }

    fn tracee(&self) -> Tracee {
        self.system.threads[self.system.current].tracee
    }

    fn process(&mut self) -> &mut Process {
        let process = self.thread().process;
        self.system
            .processes
            .get_mut(&process)
            .expect("a thread has a process")
    }
}
