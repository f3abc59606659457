//! What a machine has for a member of a protocol: its process, and what the simulator remembers of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_host::NodeId;

use super::process::Process;
use crate::execute::env::SimEnv;
use crate::execute::scope::DiskScope;
use crate::model::Plan;
use crate::model::member::erased::TASKS_MAX;
use crate::rng::hash;

pub type Machine = crate::execute::world::Machine<MemberState>;

pub struct MemberState {
    pub env: Arc<SimEnv>,
    pub process: Process,
    /// That of the latest process.
    pub(crate) scope: DiskScope,
    /// Counts the boots. Queued events of an earlier boot are ignored.
    pub incarnation: u64,
    /// For each other member, the incarnation that sent the last message received from it.
    /// `Safeguard::NoOldAnswers` drops the messages to a member that has restarted since.
    pub known_incarnations: BTreeMap<NodeId, u64>,

    /// Whether `Member::contents` returns a log, which the Raft checkers need.
    pub shows_log: bool,
    /// For each background task: whether its next turn is in the world's event queue.
    pub task_queued: [bool; TASKS_MAX],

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
}

impl MemberState {
    pub fn new(plan: &Plan, id: NodeId) -> Self {
        MemberState {
            env: Arc::new(SimEnv::new(hash(&[plan.seed, id.0]), "env")),
            process: Process::Off,
            scope: DiskScope::default(),
            incarnation: 0,
            known_incarnations: BTreeMap::new(),

            shows_log: false,
            task_queued: Default::default(),

            busy_until_us: 0,
            tick_us: tick_us(plan, id),
            failed_opens: 0,
            open_error: None,
            cache_misled_open: false,
            settled: true,
        }
    }

    /// Destructors may close files.
    pub(crate) fn drop_process(&mut self) {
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
