//! What a machine has for a member of a protocol: its process, and what the simulator remembers of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_engine::NodeId;

use super::converge::SmallPieces;
use super::failed_reads::FailedReads;
use super::process::Process;
use super::waste::Waste;
use crate::execute::env::SimEnv;
use crate::execute::scope::DiskScope;
use crate::model::Plan;
use crate::model::member::erased::TASKS_MAX;
use crate::rng::hash;

pub(super) type Machine = crate::execute::world::Machine<MemberState>;

pub(super) struct MemberState {
    pub env: Arc<SimEnv>,
    pub process: Process,
    /// That of the latest process.
    pub scope: DiskScope,
    /// Counts the boots. Queued events of an earlier boot are ignored.
    pub incarnation: u64,
    /// For each other member, the incarnation that sent the last message received from it.
    /// `Safeguard::NoOldAnswers` drops the messages to a member that has restarted since.
    pub known_incarnations: BTreeMap<NodeId, u64>,
    /// It belongs to the disk, as the server's file `identity` does.
    pub founding: Founding,
    pub waste: Waste,
    /// Whether `Member::contents` returns a log, which the Raft checkers need.
    pub shows_log: bool,
    /// For each background task: whether its next turn is in the world's event queue.
    pub task_queued: [bool; TASKS_MAX],
    /// For each background task: see `lag.rs`.
    pub lag_free_until_us: [u64; TASKS_MAX],
    /// The last `full` step has left the disk large enough to serve: see `capacity.rs`.
    pub has_enough_space: bool,
    /// A member without background tasks waits for its disk until this time.
    pub busy_until_us: u64,
    /// The length of one of its ticks, in microseconds of simulated time.
    pub tick_us: u64,
    /// The number of opens that failed in a row.
    pub failed_opens: u32,
    /// The error of the last of them.
    pub open_error: Option<String>,
    /// Since the boot, cached data was evicted that differed from the disk. The open may have read
    /// it, so a failure of the open is not blamed on the member.
    pub cache_misled_open: bool,
    /// The disk has no pending writes: it is new, or its power was cut since the last boot. Only
    /// then can `recovery_probe` cut the power during a recovery, and expect the same result.
    pub settled: bool,
    pub small_pieces: SmallPieces,
    pub failed_reads: FailedReads,
}

impl MemberState {
    pub fn new(plan: &Plan, id: NodeId) -> Self {
        MemberState {
            env: Arc::new(SimEnv::new(hash(&[plan.seed, id.0]), "env")),
            process: Process::Off,
            scope: DiskScope::default(),
            incarnation: 0,
            known_incarnations: BTreeMap::new(),
            founding: Founding::Founds,
            waste: Waste::default(),
            shows_log: false,
            task_queued: Default::default(),
            lag_free_until_us: Default::default(),
            has_enough_space: false,
            busy_until_us: 0,
            tick_us: tick_us(plan, id),
            failed_opens: 0,
            open_error: None,
            cache_misled_open: false,
            settled: true,
            small_pieces: SmallPieces::default(),
            failed_reads: FailedReads::default(),
        }
    }

    /// Destructors may close files.
    pub fn drop_process(&mut self) {
        self.scope.enter(|| self.process = Process::Off);
    }
}

impl Drop for MemberState {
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

/// What one of the first members is told at its start. A spare is never told the founders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Founding {
    /// No open has succeeded yet.
    Founds,
    /// On an empty disk, the server learns the founders from its peers.
    KnowsFounders,
    /// It has lost its first disk, and learns the members from a leader's log.
    Joins,
}

impl MemberState {
    /// Whether it was a founder, and is no longer told the first members.
    pub fn joins(&self) -> bool {
        self.founding == Founding::Joins
    }
}
