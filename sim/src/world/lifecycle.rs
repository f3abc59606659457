//! How the process of a member starts and ends: by a power cut, a kill, or an error of its own.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use afterimage_engine::{Host, NodeId};

use super::machine::{Duty, Machine, ProcessState};
use super::process::{Command, Process};
use super::{SimEvent, World};
use crate::blame::{self, Blame};
use crate::disk::Fates;
use crate::env::SimEnv;
use crate::member::{Error, Member, Start, Status};
use crate::plan::{Action, Plan};
use crate::recovery_probe::RecoveryProbe;
use crate::rng::hash;
use crate::run::Mercy;
use crate::trace::TraceEvent;

/// The time from the end of a process that died by itself to its next start.
const RESTART_US: u64 = 50_000;
/// The longest such time, after several failed opens in a row.
const RESTART_US_MAX: u64 = 500_000;
/// The downtime after a power cut that no step of the plan asked for.
const DOWN_MS: u64 = 500;
/// At one boot in this many, the recovery is also tried on a copy of the disk, and compared.
const PROBE_EVERY: u64 = 3;

pub(super) fn new_machine<M>(plan: &Plan, id: NodeId) -> Machine<M> {
    Machine {
        id,
        disk: plan.new_disk(id),
        env: Arc::new(SimEnv::new(hash(&[plan.seed, id.0]), "env")),
        process: Process::Off,
        incarnation: 0,
        heard: BTreeMap::new(),
        state: ProcessState::Down,
        duty: if id.0 <= u64::from(plan.cluster.nodes) {
            Duty::Active
        } else {
            Duty::Spare
        },
        status: Status::default(),
        shows_log: false,
        due: Default::default(),
        armed_crash: None,
        recovery_crashes: VecDeque::new(),
        waiting_crash: None,
        full_steps: BTreeSet::new(),
        slow_steps: BTreeMap::new(),
        paused_until_us: 0,
        pause_recorded: true,
        busy_until_us: 0,
        tick_us: tick_us(plan, id),
        clock_ahead_ms: 0,
        failed_opens: 0,
        cache_misled_open: false,
        settled: true,
    }
}

/// The length of a tick of this member's clock, which may run faster or slower than simulated time.
fn tick_us(plan: &Plan, id: NodeId) -> u64 {
    let tick_us = u64::from(plan.cluster.tick_ms) * 1000;
    let drift = plan.cluster.drift;
    if drift.numerator == 0 {
        return tick_us;
    }
    let drift_us_max = tick_us * u64::from(drift.numerator) / u64::from(drift.denominator);
    let draw = hash(&[plan.seed, id.0, u64::from_le_bytes(*b"drift\0\0\0")]);
    (tick_us - drift_us_max + draw % (2 * drift_us_max + 1)).max(1)
}

impl<M: Member> World<M> {
    pub(super) fn boot_in(&mut self, node: NodeId, after_us: u64) {
        let time_us = self.now_us + after_us;
        self.queue.push(time_us, SimEvent::Boot { node });
    }

    /// Starts the process: a new incarnation opens its store.
    pub(super) fn boot(&mut self, node: NodeId) {
        let member = self.member(node);
        if member.state != ProcessState::Down || member.duty != Duty::Active {
            return;
        }
        let mutant = self.options.mutant;
        let seed = self.plan.seed;
        let now_us = self.now_us;
        let honest_cache = self.options.mercy == Some(Mercy::HonestCache);
        let member = self.member(node);
        if honest_cache {
            member.disk.evict();
        }
        member.heard.clear();
        member.incarnation += 1;
        member.state = ProcessState::Booting;
        member.cache_misled_open = false;
        member.due = Default::default();
        let incarnation = member.incarnation;
        let draw = hash(&[seed, node.0, incarnation, now_us]);
        let probes =
            incarnation > 1 && draw.is_multiple_of(PROBE_EVERY) && !member.disk.is_read_only();
        let copy = probes.then(|| member.disk.fork());
        let settled = std::mem::take(&mut member.settled);
        let host = Host {
            fs: crate::mutants::wrap(member.disk.boot(), mutant),
            env: member.env.clone(),
        };
        let start = self.start(node, host);
        if !self.is_healed()
            && let Some(step_index) = self.member(node).recovery_crashes.pop_front()
        {
            self.arm_crash(node, step_index);
        }
        self.record(Some(node), TraceEvent::Boot { incarnation });
        // The copy is recovered first, because this boot may be interrupted. The checkers compare
        // the next boot that succeeds with it.
        if let Some(disk) = copy {
            let probe = RecoveryProbe {
                disk,
                mutant,
                settled,
                draw: draw / PROBE_EVERY,
            };
            let start_on = |host| Start {
                host,
                ..start.clone()
            };
            let reopened = probe.reopen(&mut self.recorder, |host| M::recover(start_on(host)));
            self.record(Some(node), reopened);
        }
        let outcome = self.call(node, Command::Boot(Box::new(start)));
        if let Some(panic) = outcome.panic {
            self.recorder
                .fail(Some(node), format!("n{node} panicked: {panic}"));
        }
        let step = SimEvent::BootStep { node, incarnation };
        self.queue.push(now_us + super::WAKE_US, step);
    }

    /// Goes on with the open until its next pause, usually after one file operation.
    pub(super) fn boot_step(&mut self, node: NodeId) {
        let mut outcome = self.call(node, Command::BootStep);
        let incarnation = self.member(node).incarnation;
        let opened = outcome.status.is_some();
        if outcome.panic.is_some() || self.member(node).disk.crash_fired() {
            self.after_call(node, outcome, None);
            return;
        }
        if let Some(error) = outcome.error.take() {
            self.open_failed(node, &error);
            return;
        }
        if !opened {
            let took_us = self.take_records(node);
            let step = SimEvent::BootStep { node, incarnation };
            self.queue.push(self.now_us + took_us, step);
            return;
        }
        let inspected = self.call(node, Command::Inspect);
        let took_us = self.take_records(node);
        if let Some(error) = inspected.error {
            self.died(node, &error);
            return;
        }
        let now_us = self.now_us;
        let member = self.member(node);
        member.state = ProcessState::Up;
        member.failed_opens = 0;
        if M::TASKS == 0 {
            member.busy_until_us = now_us + took_us;
        }
        member.shows_log = inspected.contents.is_some();
        let contents = inspected.contents.unwrap_or_default();
        let died = TraceEvent::died_of(&contents);
        self.record(Some(node), TraceEvent::Up(contents));
        if let Some(died) = died {
            self.end_process(node, died);
            return;
        }
        let tick = SimEvent::Tick { node, incarnation };
        // Members do not tick in unison.
        let phase = hash(&[self.plan.seed, node.0, incarnation]) % self.member(node).tick_us;
        self.queue.push(self.now_us + phase, tick);
        self.after_call(node, outcome, None);
    }

    /// Ends the process. It is started again later, unless its files are damaged.
    fn open_failed(&mut self, node: NodeId, error: &Error) {
        self.take_records(node);
        let blame = match Blame::of(&**error) {
            // An open may fail if cached data was dropped meanwhile, but must not report corruption.
            Blame::Member if self.member(node).cache_misled_open => Blame::Fault,
            blame => blame,
        };
        self.end_process(node, blame::open_failed(&**error, blame));
        if blame == Blame::Decay {
            return; // The next open would fail in the same way: the disk must be replaced.
        }
        let member = self.member(node);
        member.failed_opens += 1;
        let wait_us = RESTART_US * u64::from(member.failed_opens);
        self.boot_in(node, wait_us.min(RESTART_US_MAX));
    }

    /// The process ended by itself, for example after a failed sync or a failed read. The disk's
    /// cache survives, and the process is started again.
    pub(super) fn died(&mut self, node: NodeId, error: &Error) {
        self.end_process(node, blame::died(&**error));
        self.boot_in(node, RESTART_US);
    }

    /// Cuts the power of a member, or finishes the cut if an armed one has already fired.
    /// `step_index` is the step of the plan that asked for it.
    pub(super) fn cut_power(&mut self, node: NodeId, step_index: Option<usize>) {
        let fates = match step_index {
            _ if self.options.mercy == Some(Mercy::NothingLost) => Fates::KeepAll,
            Some(step_index) => self.plan.fates(step_index),
            None => Fates::Random(hash(&[self.plan.seed, node.0, self.now_us])),
        };
        self.stop_process(node);
        let member = self.member(node);
        let report = member.disk.power_cut(&fates);
        member
            .waiting_crash
            .take_if(|(waiting, _)| Some(*waiting) == step_index);
        member.settled = true;
        let mut down_ms = DOWN_MS;
        if let Some(index) = step_index
            && let Action::Crash {
                keep,
                down_ms: planned_ms,
                ..
            } = &mut self.plan.steps[index].action
        {
            *keep = Some(report.keep.clone());
            down_ms = *planned_ms;
        }
        self.record(Some(node), TraceEvent::PowerCut(report));
        self.boot_in(node, down_ms * 1000);
    }

    /// Stops the process, and records why.
    pub(super) fn end_process(&mut self, node: NodeId, why: TraceEvent) {
        self.stop_process(node);
        self.record(Some(node), why);
    }

    /// Kills the process and drops all that it holds. The disk's cache survives.
    pub(super) fn stop_process(&mut self, node: NodeId) {
        let member = self.member(node);
        member.state = ProcessState::Down;
        member.status = Default::default();
        member.busy_until_us = 0;
        // What the process's destructors still do must not reach the disk.
        member.disk.kill();
        member.process = Process::Off;
    }
}
