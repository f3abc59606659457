//! The key-value state machine, with calls that take simulated time, and with snapshots that differ
//! between members and between saves.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};

use afterimage_engine::node::StateMachine;
use afterimage_engine::store::SnapshotSource;
use afterimage_engine::{Env, Index, NodeId};
use afterimage_sim::kv::Kv;
use afterimage_sim::plan::NodeSetup;
use afterimage_sim::rng::hash;
use afterimage_sim::trace::blame::AfterFault;

/// Freezing the state takes as long as this many commands: several election timeouts.
pub(super) const SNAPSHOT_COMMANDS: u64 = 30;
/// On a detached node, this snapshot of each process fails.
const FAILING_SNAPSHOT: u64 = 9;

/// The simulated time that the state machines of a run have taken. Clones share it.
#[derive(Clone, Default)]
pub(super) struct MachineTime(Arc<AtomicU64>);

impl MachineTime {
    /// The time since the last call.
    pub fn take_us(&self) -> u64 {
        // A run has one thread, so this needs no atomic swap, which each event would pay for.
        let spent_us = self.0.load(Relaxed);
        self.0.store(0, Relaxed);
        spent_us
    }
}

/// Clones share the state, so that it can be looked at while the node has lent it.
#[derive(Clone)]
pub(super) struct TimedKv {
    kv: Arc<Mutex<Kv>>,
    commands: Arc<AtomicU64>,
    is_half_restored: Arc<AtomicBool>,
    apply_us: u64,
    time: MachineTime,
    /// Counts the snapshots, if some of them are to fail.
    snapshots: Option<Arc<AtomicU64>>,
    id: NodeId,
    /// Only its clock is read: a random number would shift the node's own draws.
    env: Arc<dyn Env>,
}

/// A frozen state that can't be read.
struct FailingSource;

impl SnapshotSource for FailingSource {
    fn read(&mut self, _: &mut Vec<u8>, _: usize) -> bool {
        false
    }

    fn try_read(&mut self, _: &mut Vec<u8>, _: usize) -> io::Result<bool> {
        Err(io::Error::other(AfterFault(
            "the state machine fails".to_owned(),
        )))
    }
}

impl TimedKv {
    pub fn new(setup: &NodeSetup, time: MachineTime, id: NodeId, env: Arc<dyn Env>) -> Self {
        TimedKv {
            id,
            env,
            kv: Arc::new(Mutex::new(Kv::new())),
            commands: Arc::default(),
            is_half_restored: Arc::default(),
            apply_us: setup.apply_us,
            snapshots: setup.detached.then(Arc::default),
            time,
        }
    }

    pub fn kv(&self) -> MutexGuard<'_, Kv> {
        self.kv.lock().expect("a panic ends the run")
    }

    /// How many it has applied.
    pub fn commands(&self) -> u64 {
        self.commands.load(Relaxed)
    }

    pub fn is_half_restored(&self) -> bool {
        self.is_half_restored.load(Relaxed)
    }

    fn spend(&self, commands: u64) {
        self.time.0.fetch_add(commands * self.apply_us, Relaxed);
    }
}

impl StateMachine for TimedKv {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        self.spend(1);
        self.commands.fetch_add(1, Relaxed);
        self.kv().apply(index, command)
    }
    fn query(&self, request: &[u8]) -> Vec<u8> {
        self.kv().query(request)
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.spend(SNAPSHOT_COMMANDS);
        match &self.snapshots {
            Some(count) if count.fetch_add(1, Relaxed) == FAILING_SNAPSHOT => {
                Box::new(FailingSource)
            }
            _ => {
                let stamp = hash(&[self.id.0, self.env.now_ms().cast_unsigned()]);
                self.kv().stamped_snapshot(stamp as u32)
            }
        }
    }
    fn reset(&mut self) {
        self.is_half_restored.store(false, Relaxed);
        self.kv().reset();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.is_half_restored.store(true, Relaxed);
        self.kv().restore(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        self.is_half_restored.store(false, Relaxed);
        self.kv().restored()
    }
}
