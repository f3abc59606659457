//! The disk of one node, and the life cycle of the processes that run on it.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use afterimage_disk::disk::{CrashReport, FailedSync, OpId, OpKind, OpOutcome, Profile, SimFs};
use afterimage_disk::rng::{SimRng, hash};
use madsim::runtime::Handle;
use madsim::task::{JoinHandle, NodeId};
use madsim::time::TimeHandle;
use tokio::sync::Notify;

use super::faults::{Faults, Fired, Rates, is_sync, outage};
use super::hangs::DiskUse;
use super::log::{Log, Site};
use super::plan::Choice;
use super::process::Process;
use super::variant::Variant;
use super::{Crash, DiskConfig, Disks, Stats, cut, lock};

/// Why a process ends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum End {
    Kill,
    /// A `restart` without a `kill`.
    Restart,
    Panic,
    /// The future of madsim's `init` has returned.
    Exit,
}

pub(super) struct Machine {
    pub node: NodeId,
    supervisor: NodeId,
    /// Of the faults and the losses.
    seed: u64,
    variant: Variant,
    pub time: TimeHandle,
    /// Locked after `state`.
    log: Arc<Mutex<Log>>,
    state: Mutex<State>,
    /// Notified when the test's crash point may no longer be armed.
    pub crash_disarmed: Notify,
    /// Notified when the disk may no longer hang.
    pub thawed: Notify,
}

pub(super) struct State {
    pub fs: SimFs,
    pub profile: Profile,
    pub config: DiskConfig,
    pub faults: Faults,
    /// The node's own stream, so that its disk does not depend on how much other nodes draw.
    pub rng: SimRng,
    pub stats: Stats,
    pub power_cuts: Vec<CrashReport>,
    /// The crashes before the node first changed its disk, if it has. Those had nothing to lose.
    crashes_before_change: Option<u64>,
    /// Whether the node or the test has looked at the files since a later crash.
    pub is_read_after_crash: bool,
    /// The profile if the configuration leaves it to the seed.
    random_profile: Profile,
    /// Whether `fs` has files or triggers, which a change of the profile would drop.
    is_used: bool,
    /// Whether a process has run since the last power cut. If not, a kill is not counted.
    is_powered: bool,
    process: Option<Process>,
    /// The number of processes so far, which is also the number of the latest.
    boots: u64,
    /// The number of processes before the last power cut.
    boots_before_cut: u64,
    /// Who called each operation since the last power cut, by process and number.
    sites: BTreeMap<(u64, u64), Site>,
    /// The operations so far. A fault is tied to the count of one kind, so that it stays on that
    /// kind when shrinking changes what comes before.
    counts: BTreeMap<OpKind, u64>,
    /// The number of power cuts that no fault or step gave a name.
    kills: u64,
    /// The name of the random crash that is under way.
    next_cut: Option<String>,
    /// Overrides `config.on_kill` for the kill that is under way.
    next_kill: Option<Crash>,
    /// The task that restarts the node after a random crash.
    restart: Option<JoinHandle<()>>,
    /// Whether the latest crash point fired in a destructor, during a panic.
    pub crashed_while_panicking: bool,
    /// When it fired.
    crashed_at: Option<Duration>,
}

impl Machine {
    pub fn new(disks: &Disks, node: NodeId, supervisor: NodeId, time: TimeHandle) -> Self {
        let mut config = lock(&disks.config).clone();
        if node == supervisor {
            config.rates = Rates::default();
        }
        let variant = disks.variant;
        let mut rng = SimRng::new(variant.seed, &format!("disk of node {node}"));
        let random_profile = *rng.pick(&Profile::ALL);
        let profile = config.profile.unwrap_or(random_profile);
        let seed = rng.next_u64();
        let fs = empty_disk(&mut rng, profile);
        if let Some(seed) = variant.reseed(seed) {
            rng = SimRng::new(seed, "timing");
        }
        let state = State {
            fs,
            profile,
            config,
            faults: Faults::default(),
            rng,
            stats: Stats::default(),
            power_cuts: Vec::new(),
            crashes_before_change: None,
            is_read_after_crash: false,
            random_profile,
            is_used: false,
            is_powered: false,
            process: None,
            boots: 0,
            boots_before_cut: 0,
            sites: BTreeMap::new(),
            counts: BTreeMap::new(),
            kills: 0,
            next_cut: None,
            next_kill: None,
            restart: None,
            crashed_while_panicking: false,
            crashed_at: None,
        };
        Machine {
            node,
            supervisor,
            seed,
            variant,
            time,
            log: disks.log.clone(),
            state: Mutex::new(state),
            crash_disarmed: Notify::new(),
            thawed: Notify::new(),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn is_supervisor(&self) -> bool {
        self.node == self.supervisor
    }

    #[track_caller]
    pub fn configure(&self, config: DiskConfig) {
        let state = &mut *self.state();
        let profile = config.profile.unwrap_or(state.random_profile);
        if profile != state.profile {
            assert!(
                !state.is_used,
                "the disk of node {} is in use as {}: change the profile to {profile} before the \
                 node runs, and before arming faults",
                self.node, state.profile
            );
            state.fs = empty_disk(&mut state.rng, profile);
            state.profile = profile;
        }
        config.rates.expect(&mut lock(&self.log));
        state.config = config;
    }

    pub fn arm(&self, arm: impl FnOnce(&mut Faults, &SimFs, &mut Log)) {
        let state = &mut *self.state();
        state.is_used = true;
        arm(&mut state.faults, &state.fs, &mut lock(&self.log));
    }

    /// Adds a line to the events that a failure shows.
    pub fn note(&self, text: &str) {
        lock(&self.log).event(self.time.elapsed(), self.node, text);
    }

    pub fn stop_faults(&self) {
        let state = &mut *self.state();
        state.config.rates = Rates::default();
        state.faults.clear(&state.fs);
        self.thawed.notify_waiters();
        self.crash_disarmed.notify_waiters();
    }

    /// madsim's `restart` kills the node's tasks without telling its plugins. This makes up for that
    /// kill, and must precede every use or inspection of the disk. Not for destructors: madsim
    /// may run them while it holds the lock that this needs.
    pub fn notice_restart(&self) {
        let process = self.state().process.clone();
        // madsim never restarts the supervisor.
        if !self.is_supervisor() && process.is_some_and(|process| process.is_replaced()) {
            self.end_process(End::Restart);
        }
    }

    /// The process of the calling task, which must be a live one of this node. Starts the process
    /// if this is its first use of the disk.
    pub fn process(self: &Arc<Self>) -> Process {
        self.notice_restart();
        let mut state = self.state();
        if let Some(process) = &state.process {
            return process.clone();
        }
        state.boots += 1;
        (state.is_used, state.is_powered) = (true, true);
        let process = Process::start(self.clone(), state.boots, state.fs.boot());
        state.process.insert(process).clone()
    }

    /// The age of the running process.
    pub fn uptime(&self) -> Option<Duration> {
        Some(self.time.elapsed() - self.state().process.as_ref()?.began)
    }

    pub fn kill(&self, crash: Crash) {
        self.state().next_kill = Some(crash);
        Handle::current().kill(self.node);
    }

    /// Ends the process. Its destructors run later, and find their files fenced.
    pub fn end_process(&self, end: End) {
        let state = &mut *self.state();
        // Whoever kills the node now decides when it comes back.
        if let Some(restart) = state.restart.take() {
            restart.abort();
        }
        let was_running = state.process.take().is_some();
        let (now, mut log) = (self.time.elapsed(), lock(&self.log));
        let name = state.next_cut.take().or_else(|| {
            // When a restart is noticed depends on who looks at the disk, which must change nothing.
            let step = log.current_step(now).filter(|_| end == End::Kill)?;
            Some(format!("n{}.at.{step}", self.node))
        });
        let mut crash = state.next_kill.take().unwrap_or(match end {
            End::Kill | End::Restart => state.config.on_kill,
            End::Panic | End::Exit => Crash::Process,
        });
        // Only a reboot ends an aborted journal. Without one, a random sync error would be for ever.
        if state.profile.failed_sync() == FailedSync::AbortsJournal && state.fs.is_read_only() {
            crash = Crash::PowerCut;
        }
        match crash {
            Crash::PowerCut if state.is_powered => self.cut_power(state, name, &mut log),
            Crash::Process if was_running => {
                state.fs.kill();
                state.stats.process_crashes += u64::from(end != End::Exit);
                let what = match end {
                    End::Kill | End::Restart => "process crash",
                    End::Panic => "panic",
                    End::Exit => "exit",
                };
                log.event(now, self.node, &format!("{what}: the page cache survives"));
            }
            Crash::PowerCut | Crash::Process => {}
        }
        log.mix(state.fs.image_hash());
    }

    /// The cut's name decides what it loses. It is named after its cause, so that it stays the same
    /// when earlier cuts are left out.
    fn cut_power(&self, state: &mut State, name: Option<String>, log: &mut Log) {
        let (now, node) = (self.time.elapsed(), self.node);
        let name = name.unwrap_or_else(|| {
            state.kills += 1;
            format!("n{node}.kill.{}", state.kills)
        });
        let seed = self.variant.reseed(self.seed).unwrap_or(self.seed);
        let report = cut::power_cut(&state.fs, seed, &name, &log.plan);
        state.is_powered = false;
        state.stats.power_cuts += 1;
        state.stats.lost_changes += report.lost as u64;
        state.stats.torn_files += report.torn.len() as u64;
        let sites = mem::take(&mut state.sites);
        let earlier = mem::replace(&mut state.boots_before_cut, state.boots);
        log.power_cut(now, node, &name, &report, |op: OpId| {
            let process = match op.boot {
                0 => state.boots,
                boot => earlier + u64::from(boot),
            };
            sites
                .get(&(process, op.n.into()))
                .cloned()
                .unwrap_or_default()
        });
        state.power_cuts.push(report);
    }

    /// Carries out an operation of the process with this number. If a crash point fires in it, the
    /// node is dead when this returns.
    pub fn operate<T>(&self, process: u64, kind: OpKind, operation: impl FnOnce() -> T) -> T {
        let mut guard = self.state();
        let (state, now) = (&mut *guard, self.time.elapsed());
        if !state.is_current(process) {
            // The disk refuses it, and no fault is wasted on it.
            return operation();
        }
        let count = state.counts.entry(kind).or_default();
        *count += 1;
        let count = self.variant.unshifted(*count);
        let name = || format!("n{}.{kind}.{count}", self.node);
        let seed = hash(&[self.seed, kind as u64, count]);
        let is_allowed = || lock(&self.log).take(Choice::Fault(name()));
        let State { fs, faults, .. } = state;
        faults.expire(fs, now);
        faults.draw(fs, kind, &state.config, seed, now, is_allowed);
        let result = operation();
        let fired = self.record(state, now);
        let on_kill = state.config.on_kill;
        drop(guard);
        match fired {
            None => {}
            Some(Fired::Armed) => {
                self.kill(on_kill);
                self.crash_disarmed.notify_waiters();
            }
            Some(Fired::Drawn(crash)) => {
                self.state().next_cut = Some(name());
                self.kill(crash);
                self.restart_later(seed);
            }
        }
        result
    }

    fn record(&self, state: &mut State, now: Duration) -> Option<Fired> {
        let log = &mut lock(&self.log);
        for op in state.fs.take_ops() {
            match op.outcome {
                OpOutcome::Fenced => continue,
                OpOutcome::Injected(fault) => {
                    state.faults.injected(&op, fault, &mut state.stats, log);
                }
                OpOutcome::Crash(_) => {
                    state.stats.crash_points += 1;
                    state.crashed_at = Some(now);
                    state.crashed_while_panicking = std::thread::panicking();
                }
                OpOutcome::Ok | OpOutcome::Refused(_) => {}
            }
            // A crash point or an injected error stands in place of a change.
            if op.kind.mutates()
                && !is_sync(op.kind)
                && !matches!(op.outcome, OpOutcome::Refused(_))
            {
                state
                    .crashes_before_change
                    .get_or_insert(state.stats.crashes());
            }
            log.files.extend(op.new_name().map(str::to_owned));
            state.stats.operations += 1;
            DiskUse::count(op.kind);
            if matches!(op.kind, OpKind::Read | OpKind::List) {
                state.note_read();
            }
            state.stats.syncs += u64::from(is_sync(op.kind));
            if log.stacks.is_some() && op.kind.mutates() {
                state.sites.insert((state.boots, op.n), log.site());
            }
            log.operation(now, self.node, &op, state.faults.is_drawn());
        }
        state.faults.finish(&state.fs, log)
    }

    /// Whether the task that has just panicked met a crash point first, in the same poll. A real
    /// process would not have lived to see that operation's error.
    pub fn excuses_panic(&self) -> bool {
        let mut state = self.state();
        state.crashed_at.take() == Some(self.time.elapsed()) && !state.crashed_while_panicking
    }

    fn restart_later(&self, seed: u64) {
        let state = &mut *self.state();
        let (node, outage) = (self.node, outage(seed, &state.config));
        let supervisor = Handle::current().get_node(self.supervisor);
        let restart = supervisor.expect("it is never removed").spawn(async move {
            madsim::time::sleep(outage).await;
            let handle = Handle::current();
            if handle.is_exit(node) {
                handle.restart(node);
            }
        });
        state.restart = Some(restart);
    }

    /// Ends a full disk's outage if it is due, which otherwise waits for the next operation.
    pub fn expire_faults(&self) {
        let state = &mut *self.state();
        state.faults.expire(&state.fs, self.time.elapsed());
    }

    /// Ends the run for this disk: nothing later is counted.
    pub fn close(&self) -> Stats {
        let mut state = self.state();
        let mut log = lock(&self.log);
        log.mix(state.fs.image_hash());
        // It explains a run that waited for this crash until its time limit.
        if let Some(name) = state.faults.armed_crash() {
            let text = format!("{name} has not fired");
            log.event(self.time.elapsed(), self.node, &text);
        }
        state.fs.kill();
        // This also breaks the reference cycle between the machine and its process.
        state.process = None;
        state.is_powered = false;
        state.stats
    }
}

impl State {
    pub fn note_read(&mut self) {
        self.is_read_after_crash |=
            (self.crashes_before_change).is_some_and(|before| self.stats.crashes() > before);
    }

    /// Whether a fault has met a disk that the node changes.
    pub fn is_struck(&self) -> bool {
        self.crashes_before_change.is_some() && self.stats.has_fault()
    }

    pub fn is_current(&self, process: u64) -> bool {
        self.process.is_some() && self.boots == process
    }
}

fn empty_disk(rng: &mut SimRng, profile: Profile) -> SimFs {
    let fs = SimFs::with_profile(rng.next_u64(), profile);
    fs.record_ops(true);
    fs
}
