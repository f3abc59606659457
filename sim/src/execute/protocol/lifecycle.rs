//! Starts and stops a member's process. The event queue calls `start_process` once, then `boot_step` until
//! the member's store is open or has failed to open. Power cuts are in `world/power_cuts.rs`.

use std::cell::Cell;

use afterimage_host::{Host, NodeId};

use super::calls::{ProcessEvent, WAKE_US};
use super::process::{CallResult, Command};
use super::{Hooks, ProtocolRun};
use crate::execute::recovery_probe::RecoveryProbe;
use crate::execute::watchdog::{Function, watched};
use crate::execute::world::{self, Duty, Members, ProcessState};
use crate::model::member::{Error, Start};
use crate::model::run::Safeguard;
use crate::model::trace::TraceEvent;
use crate::model::trace::blame::{self, Blame};
use crate::panics;
use crate::rng::hash;

/// The time from the end of a process that died by itself to its next start.
const RESTART_US: u64 = 50_000;
/// The longest such time, after several failed opens in a row.
const RESTART_US_MAX: u64 = 500_000;
/// About one restart in this many is *probed*: its recovery is compared with one on a disk copy.
const PROBE_EVERY: u64 = 3;

impl<H: Hooks> ProtocolRun<H> {
    /// Starts the process: it begins to open its store. Each start is a new *incarnation*.
    pub(super) fn start_process(&mut self, node: NodeId) {
        let mutant = self.world.options.mutant;
        let seed = self.world.plan.seed;
        let now_us = self.world.now_us;
        let honest_cache = self.world.options.safeguard == Some(Safeguard::HonestCache);
        let machine = self.world.machine(node);
        if !machine.is_down() || machine.duty != Duty::Active {
            return;
        }
        // A diagnostic rerun: does the failure go away if data that a failed sync left only in the
        // cache is dropped before the open?
        if honest_cache {
            machine.disk.evict();
        }
        machine.member.known_incarnations.clear();

        machine.member.incarnation += 1;
        machine.state = ProcessState::Booting;
        machine.member.cache_misled_open = false;
        machine.member.task_queued = Default::default();
        let incarnation = machine.member.incarnation;
        let draw = hash(&[seed, node.0, incarnation, now_us]);
        let is_probed =
            incarnation > 1 && draw.is_multiple_of(PROBE_EVERY) && !machine.disk.is_read_only();
        // `settled`: the disk has no unsynced writes, until this boot makes some. Only then may the
        // probe cut the power in the middle of its recovery and still expect the same result.
        let settled = std::mem::take(&mut machine.member.settled);
        let probe = is_probed.then(|| RecoveryProbe {
            disk: machine.disk.fork(),
            mutant,
            settled,
            draw: draw / PROBE_EVERY, // the part of the hash that `is_probed` has not used
        });
        let host = Host {
            fs: crate::model::mutants::wrap(machine.disk.boot(), mutant),
            env: machine.member.env.clone(),
        };
        machine.member.scope = H::scope_of(&host);

        let start = self.start_parameters(node, host);
        H::starts(self, &start);
        // Until the faults end, each boot arms the next power cut that the plan aims at a recovery.
        if !self.world.is_healed()
            && let Some(step_index) = self.world.machine(node).recovery_crashes.pop_front()
        {
            self.world.arm_crash(node, step_index);
        }
        self.record(Some(node), TraceEvent::Boot { incarnation });
        H::boots(self, node);
        // The copy is recovered first, because this boot may be interrupted. The checkers compare
        // the next boot that succeeds with it.
        if let Some(probe) = probe {
            let start_on = |host| Start {
                host,
                ..start.clone()
            };
            let has_refused = Cell::new(false);
            let recover = async |host: Host| {
                let scope = H::scope_of(&host);
                let recovery = scope.enter(|| self.factory.recover(start_on(host)));
                let found = scope.around(recovery).await;
                found.inspect_err(|error| has_refused.set(H::is_final(error)))
            };
            let reopen = || probe.reopen(&mut self.world.recorder, recover);
            match watched(node, Function::Open, || panics::caught(reopen)) {
                // That refusal is the right result, and `Hooks::replaces` checks it in the real open.
                Ok(_) if has_refused.get() && H::has_rightly_stopped(self, node) => {}
                Ok(reopened) => self.record(Some(node), reopened),
                Err(panic) => return self.panicked(node, &panic),
            }
        }
        let outcome = self.call(node, Command::Boot(Box::new(start)));
        if let Some(panic) = outcome.panic {
            self.panicked(node, &panic);
        }
        if let Some(error) = outcome.error {
            return self.open_failed(node, &error);
        }
        self.queue_for(node, WAKE_US, ProcessEvent::BootStep);
    }

    /// A spare, whose ID is above `cluster.nodes`, starts with no members: it joins later.
    fn start_parameters(&self, id: NodeId, host: Host) -> Start {
        Start {
            id,
            members: if id.0 <= u64::from(self.world.plan.cluster.nodes) && !self.hooks.joins(id) {
                self.initial_members().voters
            } else {
                Vec::new()
            },
            host,
            cluster: self.world.plan.cluster.clone(),
            mutant: self.world.options.mutant,
        }
    }

    /// Continues the open until it next yields, usually after one file operation.
    pub(super) fn boot_step(&mut self, node: NodeId) {
        let mut outcome = self.call(node, Command::BootStep);
        // `after_call` fails the run for a panic, and completes a power cut that has fired.
        if outcome.panic.is_some() || self.world.machine(node).disk.crash_fired() {
            self.after_call(node, outcome, None);
            return;
        }
        if let Some(error) = outcome.error.take() {
            self.open_failed(node, &error);
            return;
        }
        if outcome.status.is_none() {
            // The open is not done yet. `take_records` puts its file operations into the trace.
            let took_us = self.take_records(node, None);
            self.queue_for(node, took_us, ProcessEvent::BootStep);
            return;
        }
        self.finish_boot(node, outcome);
    }

    /// Records the recovered log for the checkers, and schedules the first tick. `outcome` is that
    /// of the open's last step.
    fn finish_boot(&mut self, node: NodeId, outcome: CallResult) {
        let inspected = self.call(node, Command::Inspect);
        if inspected.panic.is_some() {
            self.after_call(node, inspected, None);
            return;
        }
        let took_us = self.take_records(node, None);
        if let Some(error) = inspected.error {
            self.died(node, &error);
            return;
        }
        let (now_us, tasks) = (self.world.now_us, self.protocol.tasks);
        let machine = self.world.machine(node);
        machine.state = ProcessState::Up;
        machine.member.failed_opens = 0;

        machine.member.open_error = None;
        // A member without background tasks blocks on its disk.
        if tasks == 0 {
            machine.member.busy_until_us = now_us + took_us;
        }
        machine.member.shows_log = inspected.contents.is_some();
        let contents = *inspected.contents.unwrap_or_default();
        // `Some` if reading back found corrupt files. No restart is queued then.
        let died = TraceEvent::died_of(&contents);
        H::opens(self, node, &contents);
        self.record(Some(node), TraceEvent::Up(contents));
        if let Some(died) = died {
            world::end_process(self, node, died);
            return;
        }
        // Members do not tick in unison.
        let incarnation = self.world.machine(node).member.incarnation;
        let offset_us = hash(&[self.world.plan.seed, node.0, incarnation])
            % self.world.machine(node).member.tick_us;
        self.queue_for(node, offset_us, ProcessEvent::Tick);
        self.after_call(node, outcome, None);
    }

    /// Ends the process. It is started again later, unless it can't repair its damaged files.
    fn open_failed(&mut self, node: NodeId, error: &Error) {
        self.take_records(node, None);
        if H::replaces(self, node, error) {
            return;
        }
        let blame = match Blame::of(&**error) {
            // Not the member's fault: it may have read cached data that was then evicted unwritten.
            Blame::Member if self.world.machine(node).member.cache_misled_open => Blame::Fault,
            blame => blame,
        };
        world::end_process(self, node, blame::open_failed(&**error, blame));
        self.world.machine(node).member.open_error = Some(error.to_string());
        if blame == Blame::Corruption && !H::REPAIRS_ITSELF {
            return; // The next open would fail in the same way: the disk must be replaced.
        }
        let machine = self.world.machine(node);
        machine.member.failed_opens += 1;
        let wait_us = RESTART_US * u64::from(machine.member.failed_opens);
        self.world.boot_in(node, wait_us.min(RESTART_US_MAX));
    }

    /// The process ended by itself, for example after a failed sync or a failed read. The disk's
    /// cache survives, and the process is started again.
    pub fn died(&mut self, node: NodeId, error: &Error) {
        if H::replaces(self, node, error) {
            return;
        }
        H::dies(self, node);
        world::end_process(self, node, blame::died(&**error));
        self.world.boot_in(node, RESTART_US);
    }
}
