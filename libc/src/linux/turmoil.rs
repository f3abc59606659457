//! Disks for turmoil's hosts. turmoil does not say which host runs, or that it crashes. But each
//! start of a host has a tokio runtime of its own, and a crash shuts that down.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use afterimage_disk::disk::{
    Callers, CrashReport, FateRow, Fates, OpKind, OpOutcome, OpRecord, Profile, SimFs,
};
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::real_io::RealIoGuard;
use afterimage_disk::rng::hash;
use afterimage_disk::std_fs::Disk;
use tokio::runtime::{Handle, Id};

use super::mount::{self, Mount};
use super::sqlite::Seeded;
use super::task::Task;
use super::turns::Turns;

/// How many lost changes of a host a failing test prints.
const LOSSES_SHOWN: usize = 10;

thread_local! {
    static HOSTS: RefCell<Vec<Weak<RefCell<Host>>>> = const { RefCell::new(Vec::new()) };
    /// The process that died last. Its local tasks are dropped after its runtime.
    static DEAD: RefCell<Option<Disk>> = const { RefCell::new(None) };
}

impl Mount {
    /// Runs a test with turmoil under the guard of real files and servers, as `Explore` and madsim run theirs. The
    /// mount alone refuses only what a host with a [`HostDisk`] changes through libc. The guard also covers clients,
    /// other hosts, raw system calls and C streams. It needs a thread of its own, so build the `Sim` in `test`.
    ///
    /// # Panics
    ///
    /// If `test` does, if it has tried to change a real file, or if the kernel refuses a seccomp listener.
    #[track_caller]
    pub fn guarded<T: Send>(&self, test: impl FnOnce() -> T + Send) -> T {
        let listener = Task::current();
        let result = RealIoGuard::of_this_test().run(|| {
            // A thread sleeps while the listener looks at its call.
            Turns::own().add_thread(listener);
            // A refusal explains the panic that follows from it.
            catch_unwind(AssertUnwindSafe(test))
        });
        match result {
            Ok(ended) => ended.unwrap_or_else(|panic| resume_unwind(panic)),
            Err(why) => panic!(
                "vacuous: {}. Data belongs below the mount, on a `HostDisk`. `Mount::allow_real` exempts a file \
                 without data",
                safe_for_logs(&why.to_string())
            ),
        }
    }
}

/// The disk of one turmoil host. `Sim::crash` and `Sim::bounce` cut its power. A sync in `tokio::fs` or
/// `spawn_blocking` takes 1 to 10 ms of simulated time, so the power can fail before it ends.
///
/// ```text
/// let _mount = afterimage_libc::mount("/sim");
/// sim.host("db", HostDisk::new(seed).host(|| async { serve("/sim/db").await }));
/// ```
///
/// If the test panics, the disk prints what its last power cuts lost. The mount fails a test in which no
/// disk has met an I/O error, or was read after a crash: by its host, or through [`HostDisk::fs`] or
/// [`HostDisk::losses`].
#[derive(Clone)]
pub struct HostDisk(Rc<RefCell<Host>>);

struct Host {
    seed: u64,
    fs: SimFs,
    coverage: &'static Coverage,
    turns: Arc<Turns>,
    /// The latest process, and its runtime.
    process: Option<(Id, Disk)>,
    is_powered: bool,
    callers: Callers,
    /// The changes of all earlier processes.
    changes: Vec<OpRecord>,
    cuts: Vec<CrashReport>,
    /// Each with the index of its operation in `changes`.
    losses: Vec<(String, Option<usize>)>,
    _seeded: Option<Seeded>,
}

impl HostDisk {
    /// An empty disk. The seed decides how long its syncs take, and what its power cuts lose, within all that
    /// POSIX permits.
    ///
    /// # Panics
    ///
    /// If this thread has no [`mount`](crate::mount).
    #[track_caller]
    pub fn new(seed: u64) -> Self {
        HostDisk::with_profile(seed, Profile::default())
    }

    /// The same, with the rules of one filesystem.
    #[track_caller]
    pub fn with_profile(seed: u64, profile: Profile) -> Self {
        let mount = mount::own().filter(|mount| mount.is_active());
        let mount = mount.expect(
            "no path leads to this disk: begin with `let _mount = afterimage_libc::mount(..)`",
        );
        mount.hosts.has_disk.store(true, Relaxed);
        let fs = SimFs::with_profile(seed, profile);
        fs.record_ops(true);
        let host = Rc::new(RefCell::new(Host {
            seed,
            callers: Callers::of(&fs),
            fs,
            coverage: &mount.hosts,
            turns: Turns::own(),
            process: None,
            is_powered: false,
            changes: Vec::new(),
            cuts: Vec::new(),
            losses: Vec::new(),
            _seeded: Seeded::new(seed),
        }));
        HOSTS.with_borrow_mut(|hosts| {
            hosts.retain(|host| host.strong_count() > 0);
            hosts.push(Rc::downgrade(&host));
        });
        HostDisk(host)
    }

    /// Wraps the software for `Sim::host`. All its tasks use this disk.
    ///
    /// # Panics
    ///
    /// At its start, if another host is running on the disk.
    pub fn host<F, S: Fn() -> F>(&self, software: S) -> impl Fn() -> F + use<F, S> {
        let disk = self.clone();
        move || {
            let runtime = Handle::current().id();
            disk.0.borrow_mut().boot(runtime);
            let power = Power(runtime);
            tokio::spawn(async move {
                let _power = power;
                std::future::pending::<()>().await;
            });
            software()
        }
    }

    /// The disk itself: to look at its files, to arm I/O errors, or to limit its space.
    pub fn fs(&self) -> SimFs {
        let host = self.0.borrow();
        host.note_read();
        host.fs.clone()
    }

    /// What each power cut so far kept and lost.
    pub fn power_cuts(&self) -> Vec<CrashReport> {
        self.0.borrow().cuts.clone()
    }

    /// Each lost change so far, with the source line of its operation.
    pub fn losses(&self) -> Vec<String> {
        let host = self.0.borrow();
        host.note_read();
        host.losses()
    }
}

impl Host {
    fn boot(&mut self, runtime: Id) {
        assert!(!self.is_powered, "each host needs a `HostDisk` of its own");
        self.is_powered = true;
        self.process = Some((runtime, self.fs.boot().into()));
        (self.turns).add_host(runtime, self.seed, self.cuts.len() as u64);
    }

    /// Returns whether a process was running.
    fn end_process(&mut self) -> bool {
        let was_powered = std::mem::take(&mut self.is_powered);
        if was_powered && let Some((runtime, disk)) = &self.process {
            self.turns.remove_host(*runtime);
            DEAD.set(Some(disk.clone()));
        }
        was_powered
    }

    /// A read tests something once a crash has met a disk with data.
    fn note_read(&self) {
        let is_test = !self.cuts.is_empty() && !self.changes.is_empty();
        self.coverage.has_tested_fault.fetch_or(is_test, Relaxed);
    }

    /// The operations since the last power cut.
    fn take_ops(&self) -> Vec<OpRecord> {
        let ops = self.fs.take_ops();
        let is_read = |op: &OpRecord| matches!(op.kind, OpKind::Read | OpKind::List);
        // A missing file is an answer too.
        let is_miss = |op: &OpRecord| op.outcome == OpOutcome::Refused(ErrorKind::NotFound);
        if ops.iter().any(|op| is_read(op) || is_miss(op)) {
            self.note_read();
        }
        let has_error = ops
            .iter()
            .any(|op| matches!(op.outcome, OpOutcome::Injected(_)));
        self.coverage.has_tested_fault.fetch_or(has_error, Relaxed);
        ops
    }

    fn cut_power(&mut self) {
        if !self.end_process() {
            return;
        }
        // The simulation is being dropped. A cut now has no part in the failure.
        if std::thread::panicking() {
            return self.fs.kill();
        }
        let (first, nth) = (self.changes.len(), self.cuts.len() as u64 + 1);
        let ops = self.take_ops().into_iter();
        self.changes.extend(ops.filter(|op| op.kind.mutates()));
        let fates = Fates::Random(hash(&[self.seed, nth]));
        let report = self.fs.power_cut(&fates);
        for FateRow { op, line, .. } in report.fates.iter().filter(|row| !row.kept) {
            let site =
                (first..self.changes.len()).find(|at| self.changes[*at].n == u64::from(op.n));
            self.losses.push((format!("power cut {nth}: {line}"), site));
        }
        self.cuts.push(report);
    }

    fn losses(&self) -> Vec<String> {
        let lines = self.losses.iter().map(|(row, site)| {
            let place = site.and_then(|site| {
                let (earlier, op) = (&self.changes[..site], &self.changes[site]);
                let equal = earlier.iter().filter(|other| *other == op);
                self.callers.place(op, equal.count())
            });
            place.map_or_else(|| row.clone(), |place| format!("{row}  at {place}"))
        });
        lines.collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.losses.is_empty() {
            let (all, seed) = (self.losses(), self.seed);
            let last = &all[all.len().saturating_sub(LOSSES_SHOWN)..];
            let (count, rows) = (last.len(), safe_for_logs(&last.join("\n")));
            eprintln!(
                "the last {count} of {} losses of the disk with seed {seed}:\n{rows}",
                all.len()
            );
        }
        self.take_ops();
        // `Sim` drops a host's software before its tasks.
        if self.end_process() {
            self.fs.kill();
        }
    }
}

/// What the hosts of one mount have tested, in all of its simulations.
#[derive(Default)]
pub(super) struct Coverage {
    has_disk: AtomicBool,
    has_tested_fault: AtomicBool,
    allows_unfired_faults: AtomicBool,
}

impl Coverage {
    pub fn allow_unfired_faults(&self) {
        self.allows_unfired_faults.store(true, Relaxed);
    }

    /// At the end of the mount: why the test could not have seen a loss.
    pub fn blind_gap(&self) -> Option<String> {
        const GAP: &str = "no `HostDisk` has met an I/O error, or was read after a crash";
        // A simulation may outlive the mount.
        let hosts =
            HOSTS.with_borrow(|hosts| Vec::from_iter(hosts.iter().filter_map(Weak::upgrade)));
        for host in hosts {
            host.borrow().take_ops();
        }
        if !self.has_disk.load(Relaxed) || self.has_tested_fault.load(Relaxed) {
            return None;
        }
        if self.allows_unfired_faults.load(Relaxed) {
            println!("excused by `allow_unfired_faults`: {GAP}");
            return None;
        }
        Some(format!(
            "vacuous: {GAP}, so no loss could have been seen. `bounce` a host that has saved data, and let it \
             read that data. For a test without faults, set `Mount::allow_unfired_faults`"
        ))
    }
}

/// Dropped with the tasks of this runtime.
struct Power(Id);

impl Drop for Power {
    fn drop(&mut self) {
        if let Some(host) = host_of(self.0) {
            host.borrow_mut().cut_power();
        }
    }
}

fn host_of(runtime: Id) -> Option<Rc<RefCell<Host>>> {
    let runs = |host: &Rc<RefCell<Host>>| {
        host.borrow()
            .process
            .as_ref()
            .is_some_and(|(id, _)| *id == runtime)
    };
    HOSTS
        .try_with(|hosts| hosts.borrow().iter().filter_map(Weak::upgrade).find(runs))
        .ok()?
}

pub(super) fn is_host() -> bool {
    Handle::try_current().is_ok_and(|runtime| host_of(runtime.id()).is_some())
}

/// The disk of the calling host. Must precede each of its calls.
pub(super) fn host_disk() -> Option<Disk> {
    if HOSTS.try_with(|hosts| hosts.borrow().is_empty()).ok()? {
        return None;
    }
    let runtime = Handle::try_current().ok();
    let host = runtime.as_ref().and_then(|runtime| host_of(runtime.id()));
    // A runtime drops its tasks in any order, and cancels new ones at once while it does.
    let is_dying = match runtime {
        Some(runtime) => runtime.spawn(async {}).is_finished(),
        None => tokio::task::try_id().is_some(),
    };
    if is_dying {
        if let Some(host) = host {
            host.borrow_mut().cut_power();
        }
        return DEAD.with_borrow(Clone::clone);
    }
    host?.borrow().process.clone().map(|(_, disk)| disk)
}
