//! One machine of the simulated cluster: its disk, its clock, its process (one member), and its
//! active faults. The other files of `world` update these fields. A power cut is *armed* when the
//! disk is set to trigger it at a later file operation (see `power_cuts.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use afterimage_engine::NodeId;

use super::converge::SmallPieces;
use super::failed_reads::FailedReads;
use super::process::Process;
use super::waste::Waste;
use crate::disk::SimFs;
use crate::execute::env::SimEnv;
use crate::execute::scope::DiskScope;
use crate::model::Plan;
use crate::model::member::Status;
use crate::model::member::erased::TASKS_MAX;
use crate::model::plan::CountFrom;
use crate::rng::{Ratio, hash};

pub(super) struct Machine {
    pub id: NodeId,
    pub disk: SimFs,
    pub env: Arc<SimEnv>,
    pub process: Process,
    /// That of the latest process.
    pub scope: DiskScope,
    /// Counts the boots. Queued events of an earlier boot are ignored.
    pub incarnation: u64,
    /// For each other member, the incarnation that sent the last message received from it.
    /// `Safeguard::NoOldAnswers` drops the messages to a member that has restarted since.
    pub known_incarnations: BTreeMap<NodeId, u64>,
    pub state: ProcessState,
    pub duty: Duty,
    /// It was a founder, and now starts without members, like a spare.
    pub joins: bool,
    pub status: Status,
    pub waste: Waste,
    /// Whether `Member::contents` returns a log, which the Raft checkers need.
    pub shows_log: bool,
    /// For each background task: whether its next turn is in the world's event queue.
    pub task_queued: [bool; TASKS_MAX],
    /// For each background task: see `lag.rs`.
    pub lag_free_until_us: [u64; TASKS_MAX],
    /// The index of the plan step whose power cut is armed.
    pub armed_crash: Option<usize>,
    /// The same for a `kill_after` step.
    pub armed_kill: Option<usize>,
    /// The indexes of plan steps that cut the power during recovery. Each boot arms the next one.
    pub recovery_crashes: VecDeque<usize>,
    /// The index of a plan step whose power cut will be armed when this moment comes.
    pub waiting_crash: Option<(usize, CountFrom)>,
    /// The ids of the `full` steps in force. The disk has space again when the last one ends.
    pub full_steps: BTreeSet<u32>,
    /// The last `full` step has left the disk large enough to serve: see `capacity.rs`.
    pub has_enough_space: bool,
    /// The `slow` steps in force: each one's id, and how many times slower it makes the disk.
    pub slow_steps: BTreeMap<u32, u64>,
    /// The machine is paused until this time, in microseconds.
    pub paused_until_us: u64,
    /// False until the current pause first delays an event. Only then is it recorded as a fault.
    pub pause_recorded: bool,
    /// The id of the latest `pause` step.
    pub pause_step: Option<u32>,
    /// A member without background tasks waits for its disk until this time.
    pub busy_until_us: u64,
    /// The length of one of its ticks, in microseconds of simulated time.
    pub tick_us: u64,
    /// How far its wall clock is ahead.
    pub clock_ahead_ms: i64,
    /// The number of opens that failed in a row.
    pub failed_opens: u32,
    /// Since the boot, cached data was evicted that differed from the disk. The open may have read
    /// it, so a failure of the open is not blamed on the member.
    pub cache_misled_open: bool,
    /// The disk has no pending writes: it is new, or its power was cut since the last boot. Only
    /// then can `recovery_probe` cut the power during a recovery, and expect the same result.
    pub settled: bool,
    pub small_pieces: SmallPieces,
    pub failed_reads: FailedReads,
}

/// Whether the machine is meant to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    /// It is not a member, and starts only when an operator adds it.
    Spare,
    Active,
    /// Stopped for good, or its disk is lost.
    Retired,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessState {
    Down,
    Booting,
    Up,
}

impl Machine {
    pub fn new(plan: &Plan, id: NodeId) -> Self {
        Machine {
            id,
            disk: plan.new_disk(id),
            env: Arc::new(SimEnv::new(hash(&[plan.seed, id.0]), "env")),
            process: Process::Off,
            scope: DiskScope::default(),
            incarnation: 0,
            known_incarnations: BTreeMap::new(),
            state: ProcessState::Down,
            duty: if id.0 <= u64::from(plan.cluster.nodes) {
                Duty::Active
            } else {
                Duty::Spare
            },
            joins: false,
            status: Status::default(),
            shows_log: false,
            waste: Waste::default(),
            task_queued: Default::default(),
            lag_free_until_us: Default::default(),
            armed_crash: None,
            armed_kill: None,
            recovery_crashes: VecDeque::new(),
            waiting_crash: None,
            full_steps: BTreeSet::new(),
            has_enough_space: false,
            slow_steps: BTreeMap::new(),
            paused_until_us: 0,
            pause_recorded: true,
            pause_step: None,
            busy_until_us: 0,
            tick_us: tick_us(plan, id),
            clock_ahead_ms: 0,
            failed_opens: 0,
            cache_misled_open: false,
            settled: true,
            failed_reads: FailedReads::default(),
            small_pieces: SmallPieces::default(),
        }
    }

    /// Destructors may close files.
    pub fn drop_process(&mut self) {
        self.scope.enter(|| self.process = Process::Off);
    }

    pub fn is_down(&self) -> bool {
        self.state == ProcessState::Down
    }

    pub fn is_up(&self) -> bool {
        self.state == ProcessState::Up
    }

    /// How many times slower than normal the disk is. The slowest of its faults counts.
    pub fn slow_factor(&self) -> u64 {
        self.slow_steps.values().copied().max().unwrap_or(1)
    }

    /// Ends a `full` or a `slow` step. Returns whether it was in force.
    pub fn mend(&mut self, step_id: u32) -> bool {
        let was_full = self.full_steps.remove(&step_id);
        if was_full && self.full_steps.is_empty() {
            self.disk.limit_space(None);
        }
        was_full || self.slow_steps.remove(&step_id).is_some()
    }

    /// Ends the faults that are in force, and drops those that are armed.
    pub fn end_faults(&mut self) {
        self.paused_until_us = 0;
        self.disk.disarm_crash();
        self.disk.disarm_fails();
        self.disk.limit_space(None);
        self.disk.short_io(Ratio::NEVER);
        self.armed_crash = None;
        self.armed_kill = None;
        self.recovery_crashes.clear();
        self.waiting_crash = None;
        self.full_steps.clear();
        self.slow_steps.clear();
    }

    pub fn leads(&self) -> bool {
        self.is_up() && self.status.leader
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.drop_process();
    }
}

/// The length of this member's tick: the plan's, with a drift that is drawn from the seed.
fn tick_us(plan: &Plan, id: NodeId) -> u64 {
    let tick_us = u64::from(plan.cluster.tick_ms) * 1000;
    let drift = plan.cluster.drift;
    let drift_us_max = tick_us * u64::from(drift.numerator) / u64::from(drift.denominator);
    let draw = hash(&[plan.seed, id.0, u64::from_le_bytes(*b"drift\0\0\0")]);
    (tick_us - drift_us_max + draw % (2 * drift_us_max + 1)).max(1)
}
