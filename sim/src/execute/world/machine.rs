//! One machine of the simulated cluster: its disk, its clock, the state of its process, and its
//! active faults. The other files of `world` update these fields. A power cut is *armed* when the
//! disk is set to trigger it at a later file operation (see `power_cuts.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use afterimage_host::NodeId;

use crate::disk::SimFs;
use crate::model::Plan;
use crate::model::member::Status;
use crate::model::plan::CountFrom;
use crate::rng::Ratio;

pub struct Machine<M> {
    pub id: NodeId,
    pub disk: SimFs,
    /// What the kind of members keeps for each machine.
    pub member: M,
    pub state: ProcessState,
    pub duty: Duty,
    pub status: Status,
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
    /// The end of the faults does not give the disk more space.
    pub stays_full: bool,
    /// The `slow` steps in force: each one's id, and how many times slower it makes the disk.
    pub slow_steps: BTreeMap<u32, u64>,
    /// The machine is paused until this time, in microseconds.
    pub paused_until_us: u64,
    /// False until the current pause first delays an event. Only then is it recorded as a fault.
    pub pause_recorded: bool,
    /// The id of the latest `pause` step.
    pub pause_step: Option<u32>,
    /// How far its wall clock is ahead.
    pub clock_ahead_ms: i64,
}

/// Whether the machine is meant to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// It is not a member, and starts only when an operator adds it.
    Spare,
    Active,
    /// Stopped for good, or its disk is lost.
    Retired,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    Down,
    Booting,
    Up,
}

impl<M> Machine<M> {
    pub fn new(plan: &Plan, id: NodeId, member: M) -> Self {
        Machine {
            id,
            disk: plan.new_disk(id),
            member,
            state: ProcessState::Down,
            duty: if id.0 <= u64::from(plan.cluster.nodes) {
                Duty::Active
            } else {
                Duty::Spare
            },
            status: Status::default(),
            armed_crash: None,
            armed_kill: None,
            recovery_crashes: VecDeque::new(),
            waiting_crash: None,
            full_steps: BTreeSet::new(),
            stays_full: false,
            slow_steps: BTreeMap::new(),
            paused_until_us: 0,
            pause_recorded: true,
            pause_step: None,
            clock_ahead_ms: 0,
        }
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
        if !self.stays_full {
            self.disk.limit_space(None);
        }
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
