//! One simulated machine with its program, and what a run has seen of them.

use std::sync::Arc;

use afterimage_disk::disk::{OpKind, OpRecord, SimFs};
use afterimage_disk::rng::hash;
use afterimage_guest::{
    Conditions, Event, GuestError, Layer, Machine, Packet, PacketKind, Program,
};
use afterimage_host::NodeId;

use super::clients::ClientState;
use super::early_acks::Syncs;
use super::exits::Excuses;
use super::limits::CallBudget;
use super::log::LogTail;
use super::stalls::Stall;
use super::surroundings::{Hardware, ProgramWorld, find_hardware};
use super::unsynced_entries::UnsyncedEntries;
use crate::check::own_work::OwnWork;
use crate::check::supervisor::Supervisor;
use crate::model::{GuestRole, NodeTimes, Start};

/// The time until a program that may exit is started again. It grows with each start.
pub(super) const RESTART_US: u64 = 300_000;
/// A node has survived its start once it has run for this long, and has sent data.
const START_US: u64 = 1_000_000;
/// The same for a node that sends nothing, perhaps because nobody asks it.
const SILENT_START_US: u64 = 10_000_000;

/// What a machine gets its turn for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Run,
    /// Only its kernel acts, and passes the stores into maps on to the disk.
    FlushMaps,
}

/// What a machine can run, and what its new disk has.
#[derive(Clone)]
pub(super) struct Software {
    /// What the machine runs, unless the runbook chooses another program.
    pub own_program: Program,
    /// In the order of the runbook's numbers.
    pub runbook_programs: Arc<[Program]>,
    pub disk_files: Arc<Layer>,
}

pub(super) struct GuestState {
    pub id: NodeId,
    pub role: GuestRole,
    pub machine: Machine,
    pub software: Software,
    pub wake_us: Option<u64>,
    /// When its program was started, if that is running.
    pub started_us: Option<u64>,
    pub starts: u64,
    /// When it was first started again during or after the faults.
    pub first_restart_us: Option<u64>,
    /// The data directory of a machine that is no node.
    pub unfaulted_disk: Option<SimFs>,
    pub last: NodeTimes,
    /// It is a node, and has written to its data directory.
    pub has_written: bool,
    /// In any of its processes.
    pub has_sent_data: bool,
    /// Some of its data has arrived at another machine.
    pub has_reached_another: bool,
    /// When data of another machine last arrived.
    pub last_data_us: Option<u64>,
    pub own_work: OwnWork,
    /// When another machine last tried to connect to it.
    asked_us: Option<u64>,
    /// It had an open port at such a time.
    pub is_server: bool,
    pub excuses: Excuses,
    pub supervisor: Supervisor,
    pub syncs: Syncs,
    pub unsynced_entries: UnsyncedEntries,
    disk_draws: u64,
    /// The skew of the wall clock with which it ran last.
    clock_ahead_ms: i64,
    pub stall: Option<Stall>,
    pub calls: CallBudget,
    pub log: LogTail,
    pub client: ClientState,
}

impl GuestState {
    pub fn new(id: NodeId, role: GuestRole, machine: Machine, software: Software) -> Self {
        GuestState {
            id,
            role,
            machine,
            software,
            wake_us: None,
            started_us: None,
            starts: 0,
            first_restart_us: None,
            unfaulted_disk: None,
            last: NodeTimes::default(),
            has_written: false,
            has_sent_data: false,
            has_reached_another: false,
            last_data_us: None,
            own_work: OwnWork::default(),
            asked_us: None,
            is_server: false,
            excuses: Excuses::default(),
            supervisor: Supervisor::default(),
            syncs: Syncs::default(),
            unsynced_entries: UnsyncedEntries::default(),
            disk_draws: 0,
            clock_ahead_ms: 0,
            stall: None,
            calls: CallBudget::default(),
            log: LogTail::default(),
            client: ClientState::default(),
        }
    }

    pub fn is_running(&self) -> bool {
        self.started_us.is_some()
    }

    /// How long its present process has run.
    pub fn ran_us(&self, now_us: u64) -> u64 {
        self.started_us.map_or(0, |us| now_us - us)
    }

    pub fn has_exchanged_data(&self) -> bool {
        self.has_reached_another || self.last_data_us.is_some()
    }

    pub fn has_survived_start(&self, hardware: &Hardware, now_us: u64) -> bool {
        let needed_us = if hardware.is_up() {
            START_US
        } else {
            SILENT_START_US
        };
        self.started_us.is_some_and(|us| now_us >= us + needed_us)
    }

    /// Whether this node stays silent although it is still being asked.
    pub fn hangs(&self, hardware: &Hardware, now_us: u64) -> bool {
        let is_silent = !hardware.is_up() && self.has_survived_start(hardware, now_us);
        is_silent && (self.asked_us).is_some_and(|us| us + SILENT_START_US / 2 > now_us)
    }

    /// Forgets what belongs to the previous process. [`Self::start_program`] follows.
    pub fn note_start(&mut self, now_us: u64) {
        self.started_us = Some(now_us);
        self.excuses = Excuses::default();
        self.stall = None;
        self.own_work.note_start();
        self.syncs.has_received = false;
        self.starts += 1;
        self.last.start = Some(Start {
            role: self.role,
            incarnation: self.starts,
            at_us: now_us,
        });
        self.calls.refill();
    }

    /// Starts the runbook's program with this number, or else the machine's own.
    pub fn start_program(
        &mut self,
        now_us: u64,
        number: Option<usize>,
        disk: &SimFs,
    ) -> Result<(), GuestError> {
        let of_runbook = number.map(|number| &self.software.runbook_programs[number]);
        let program = of_runbook.unwrap_or(&self.software.own_program);
        self.machine.start(now_us, program, disk)
    }

    /// Sets `wake_us`. An adapter also wakes at its `due_us`. Returns whether a pause holds the program up.
    pub fn schedule(&mut self, world: &ProgramWorld, due_us: Option<u64>) -> bool {
        let now_us = world.now_us;
        let hardware = find_hardware(world, self.id);
        let resumes_us = hardware.map_or(0, |node| node.paused_until_us);
        let mut wake_us = self.machine.next_wake_us(false);
        let mut is_held_up = false;
        if resumes_us > now_us {
            let kernel_us = self.machine.next_wake_us(true).unwrap_or(u64::MAX);
            let paused_us = kernel_us.min(resumes_us);
            is_held_up = wake_us.is_some_and(|us| us < paused_us);
            wake_us = Some(paused_us);
        }
        // A jump of the clock may end a wait for a date at once.
        if hardware.map_or(0, |node| node.clock_ahead_ms) != self.clock_ahead_ms {
            wake_us = Some(now_us);
        }
        if self.is_running() {
            wake_us = wake_us.into_iter().chain(due_us).min();
        }
        self.wake_us = wake_us.map(|us| us.max(now_us));
        is_held_up
    }

    pub fn take_turn(
        &mut self,
        world: &ProgramWorld,
        turn: Turn,
    ) -> Result<Vec<Event>, GuestError> {
        if turn == Turn::FlushMaps {
            return self.machine.flush_maps().map(|()| Vec::new());
        }
        let hardware = find_hardware(world, self.id);
        let factor = hardware.map_or(1, Hardware::slow_factor);
        let timing = &world.plan.disk;
        self.clock_ahead_ms = hardware.map_or(0, |node| node.clock_ahead_ms);
        // Other changes only reach the page cache, so a slow disk does not hold them up.
        let mut disk_us = |is_sync| {
            let (low, high) = if is_sync {
                (timing.sync_us_min * factor, timing.sync_us_max * factor)
            } else {
                (timing.op_us_min, timing.op_us_max)
            };
            self.disk_draws += 1;
            let draw = hash(&[world.plan.seed, self.id.0, self.disk_draws]);
            low + draw % (high.saturating_sub(low) + 1)
        };
        let mut conditions = Conditions {
            is_paused: hardware.is_some_and(|node| node.paused_until_us > world.now_us),
            clock_ahead_ms: self.clock_ahead_ms,
            disk_us: &mut disk_us,
        };
        self.machine.run(world.now_us, &mut conditions)
    }

    /// The node has made this operation on its disk, when the history had so many lines.
    pub fn follow_operation(&mut self, op: &OpRecord, now_us: u64, history_lines: usize) {
        if op.kind == OpKind::Write {
            self.has_written = true;
            self.own_work.note_write(now_us);
        }
        self.excuses.follow(op.outcome);
        self.syncs.follow(op, history_lines);
        self.unsynced_entries.follow(op, now_us);
    }

    /// A machine takes packets also while its program is paused or dead.
    pub fn receive(&mut self, now_us: u64, packet: &Packet, kind: &str) {
        if packet.kind() == PacketKind::Connect {
            self.asked_us = Some(now_us);
            self.is_server |= self.machine.has_open_port();
        }
        if packet.kind() == PacketKind::Data {
            self.last_data_us = Some(now_us);
            self.client.has_new_data = true;
            self.syncs.has_received = true;
        }
        if self.stall.as_ref().is_some_and(|stall| stall.awaits(kind)) {
            self.machine.count_atomics(true);
        }
        self.machine.receive(now_us, packet.clone());
    }

    /// The time as of which an assertion on this machine sees the data. Any machine but a node knows the
    /// data only as of its last answer.
    pub fn knows_data_of_us(&self, now_us: u64) -> Option<u64> {
        if self.role.is_node() {
            Some(now_us)
        } else {
            self.last_data_us
        }
    }
}
