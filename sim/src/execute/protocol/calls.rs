//! The simulated world calls a member's process here, and then applies the effects: it charges time
//! for the file operations, sends messages and replies, and schedules the background tasks.

use std::mem;

use afterimage_host::{NodeId, Term};

use super::clients::ClientEvent;
use super::process::{CallResult, Command};
use super::{ClusterWorld, Hooks, ProtocolRun};
use crate::check::Fact;
use crate::check::available::Condition;
use crate::disk::{OpKind, OpRecord};
use crate::execute::states::Trigger;
use crate::execute::watchdog::watched;
use crate::execute::world::{self, Members};
use crate::model::member::erased::{AnyMessage, AnyOut};
use crate::model::member::{Input, Out, Output, Status};
use crate::model::plan::CountFrom;
use crate::model::trace::TraceEvent;
use crate::rng::hash;

/// The time from when a background task gets work to its first step.
pub const WAKE_US: u64 = 2;
/// The time until a task that found the disk full tries again.
const STALLED_US: u64 = 20_000;

/// An event that the world has queued for a process.
#[derive(Debug)]
pub enum ProcessEvent {
    Tick,
    /// It continues to open its store.
    BootStep,
    /// This background task does its next file operation.
    TaskStep(usize),
    /// The file operations of a call are done, so its outputs can leave. Only members without
    /// background tasks wait for this.
    SendOutputs(AnyOut),
}

impl<H: Hooks> ProtocolRun<H> {
    pub fn resume(&mut self, node: NodeId, event: ProcessEvent) {
        match event {
            ProcessEvent::Tick => {
                let tick_us = self.world.machine(node).member.tick_us;
                self.queue_for(node, tick_us, ProcessEvent::Tick);
                H::ticks(self, node);
                self.handle(node, Input::Tick);
            }
            ProcessEvent::BootStep => self.boot_step(node),
            ProcessEvent::TaskStep(task) if let Some(held_us) = H::holds_task(self, node, task) => {
                self.queue_for(node, held_us, ProcessEvent::TaskStep(task));
            }
            ProcessEvent::TaskStep(task) => {
                self.world.machine(node).member.task_queued[task] = false;
                let outcome = self.call(node, Command::Step(task));
                self.after_call(node, outcome, Some(task));
            }
            ProcessEvent::SendOutputs(out) => self.send_outputs(node, out.0),
        }
    }

    /// Calls the process under the watchdog. The outcome is not acted on here: see `after_call`.
    pub(super) fn call(&mut self, node: NodeId, command: Command) -> CallResult {
        if let Some(walkthrough) = self.world.recorder.walkthrough() {
            walkthrough.call(
                node,
                matches!(command, Command::Handle(Input::Message { .. })),
            );
        }
        let now_us = self.world.now_us;
        let machine = &mut self.world.machines[node.0 as usize - 1];
        machine.member.env.set_now(now_us, machine.clock_ahead_ms);
        let mut outcome = CallResult::default();
        watched(node, command.function(), || {
            let call = || {
                machine
                    .member
                    .process
                    .call(&*self.factory, command, &mut self.out, &mut outcome);
            };
            machine.member.scope.enter(call);
        });
        H::returns(self, node, &mut outcome);
        outcome
    }

    pub fn handle(&mut self, node: NodeId, input: Input<AnyMessage>) {
        if let Input::Message { message, .. } = &input
            && H::refuses(self, node, message)
        {
            return;
        }
        let outcome = self.call(node, Command::Handle(input));
        self.after_call(node, outcome, None);
    }

    pub(super) fn handle_client(&mut self, index: usize, event: ClientEvent) {
        let leader = matches!(event, ClientEvent::Timeout(_))
            .then(|| self.leader())
            .flatten();
        if let Some((node, request)) = self.clients.handle(&mut self.world, index, event, leader)
            && self.world.machine(node).is_up()
        {
            self.world.recorder.fact(node, Fact::Request(&request));
            self.note_state(node, Trigger::Request(request.kind));
            self.handle(node, Input::Request(request));
        }
    }

    /// Acts on the outcome of a call: ends the process if it crashed, or else sends its outputs and
    /// schedules its tasks. `ran` is the background task that the call stepped, if any.
    pub(super) fn after_call(&mut self, node: NodeId, outcome: CallResult, ran: Option<usize>) {
        let fs_ops = self.world.fs_ops;
        let disk_us = self.take_records(node, ran);
        let used_disk = self.world.fs_ops > fs_ops;
        let took_us = H::call_us(self, node, ran, disk_us, used_disk);
        if self.world.machine(node).disk.crash_fired() {
            // What the process did and sent after the power cut is lost, including a panic.
            let step_index = self.world.machine(node).armed_crash.take();
            world::cut_power(self, node, step_index);
            return;
        }
        if let Some(panic) = outcome.panic {
            self.panicked(node, &panic);
            return;
        }
        if let Some(error) = outcome.error {
            self.died(node, &error);
            return;
        }
        // A member with background tasks never waits for its
        // disk here. One without gets no further event until `busy_until_us`.
        if self.protocol.tasks > 0 {
            self.send_outputs(node, outcome.outputs);
        } else {
            // The call took as long as its file operations.
            let done_us =
                (self.world.now_us + took_us).max(self.world.machine(node).member.busy_until_us);
            self.world.machine(node).member.busy_until_us = done_us;
            let send = ProcessEvent::SendOutputs(Out(outcome.outputs));
            self.queue_for(node, done_us - self.world.now_us, send);
        }
        let Some(status) = outcome.status else {
            return; // still opening
        };
        self.update_status(node, status);
        H::survives(self, node);
        self.check_invariant(node);
        for task in 0..self.protocol.tasks {
            let machine = self.world.machine(node);
            if !outcome.has_work[task] || machine.member.task_queued[task] {
                continue;
            }
            machine.member.task_queued[task] = true;
            // A step runs in zero simulated time. Its disk time is charged before the next one.
            let delay_us = match ran {
                Some(ran) if ran == task && outcome.is_stalled => STALLED_US,
                Some(ran) if ran == task => took_us,
                _ => H::wake_us(self, node, task),
            };
            let lag_us = H::lag_us(self, node, task);
            self.queue_for(node, delay_us + lag_us, ProcessEvent::TaskStep(task));
        }
    }

    /// `message` is from `panics::caught`.
    pub fn panicked(&mut self, node: NodeId, message: &str) {
        let detail = format!("n{node} {}", panic_in_words(message));
        self.world.recorder.fail(Some(node), detail);
    }

    fn update_status(&mut self, node: NodeId, status: Status) {
        let before = mem::replace(&mut self.world.machine(node).status, status);
        // A planned power cut may wait for a new term. A rise from 0 is not one: after a boot, the
        // member only restores its old term.
        if status.term > before.term && before.term > Term(0) {
            self.world.arm_waiting_crash(node, CountFrom::NewTerm);
        }
        // A member that exposes its log to the Raft checkers emits its own role events.
        let led_before = before.leader && before.term == status.term;
        if status.leader && !led_before && !self.world.machine(node).member.shows_log {
            let term = status.term;
            self.record(Some(node), TraceEvent::Leads { term });
        }
    }

    fn send_outputs(&mut self, node: NodeId, mut outputs: Vec<Output<AnyMessage>>) {
        if outputs.is_empty() {
            return;
        }
        for output in outputs.drain(..) {
            match output {
                Output::Uses { to, connection } => {
                    self.connections.use_connection((node, to), connection);
                }
                Output::Send { to, message } => self.send(node, to, message),
                Output::Reply {
                    client,
                    sequence,
                    reply,
                } => self
                    .clients
                    .send_reply(&mut self.world, node, client, sequence, reply),
            }
        }
        self.out.0 = outputs;
    }

    /// Records what the process and its disk did. Returns how long the file operations took, in
    /// microseconds. `ran` is the background task that made them, if any.
    pub fn take_records(&mut self, node: NodeId, ran: Option<usize>) -> u64 {
        let machine = &self.world.machines[node.0 as usize - 1];
        machine.member.env.swap_events(&mut self.events);
        machine.disk.swap_ops(&mut self.ops);
        // Without a log to compare them with, the checkers can't judge events.
        if machine.is_up() && !machine.member.shows_log {
            self.events.clear();
        }
        if !self.events.is_empty() {
            self.record_events(node);
        }
        let (took_us, stalled_us) = if self.ops.is_empty() {
            (0, 0)
        } else {
            let (took_us, stalled_us) = self.record_ops(node);
            let us = took_us + stalled_us;
            self.report_condition(Condition::Waits { node, us });
            if stalled_us > 0 {
                H::stalls(self, node, ran, stalled_us);
            }
            (took_us, stalled_us)
        };
        // Stalls are not multiplied: they could then outlast the phase of the run that has faults.
        took_us.max(WAKE_US) * self.world.machine(node).slow_factor() + stalled_us
    }

    fn record_events(&mut self, node: NodeId) {
        let mut events = mem::take(&mut self.events);

        for event in events.drain(..) {
            // Arms or disarms a planned power cut that aims at a phase, such as a segment roll.
            self.world.watch_phase(node, &event);
            H::before_event(self, node, &event);
            self.record(Some(node), TraceEvent::Engine(event));
        }
        self.events = events;
        H::after_events(self, node);
    }

    /// Returns the result of `draw_duration_us`.
    fn record_ops(&mut self, node: NodeId) -> (u64, u64) {
        let mut ops = mem::take(&mut self.ops);
        let opening = !self.world.machine(node).is_up();
        let duration_us = draw_duration_us(&mut self.world, node, &ops);
        self.world.fs_ops += ops.len() as u64;
        for op in ops.drain(..) {
            self.world.op_stats.count(opening, &op);
            H::record_op(self, node, op, opening);
        }
        self.ops = ops;
        duration_us
    }
}

/// How long `ops`, the latest operations of this node's disk, take together, and how long the
/// disk stalls besides.
fn draw_duration_us<H: Hooks>(
    world: &mut ClusterWorld<H>,
    node: NodeId,
    ops: &[OpRecord],
) -> (u64, u64) {
    let first_number = world.machine(node).disk.op_count() - ops.len() as u64;
    let timing = &world.plan.disk;
    let (mut took_us, mut stalled_us) = (0, 0);
    for (op_number, op) in (first_number..).zip(ops) {
        let (low, high) = match op.kind {
            OpKind::Sync | OpKind::SyncDir => (timing.sync_us_min, timing.sync_us_max),
            _ => (timing.op_us_min, timing.op_us_max),
        };
        let draw = |nth_draw| hash(&[world.plan.seed, node.0, op_number, nth_draw]);
        took_us += low + draw(0) % (high.saturating_sub(low) + 1);
        if !timing.stall.is_never() && !world.is_healed() && timing.stall.holds(draw(1)) {
            stalled_us += draw(2) % (timing.stall_us_max + 1);
            world.recorder.fault("disk-stall");
        }
    }
    (took_us, stalled_us)
}

/// `panicked at FILE:LINE:COLUMN: MESSAGE`. The place is unknown if the user has replaced the hook.
pub(super) fn panic_in_words(message: &str) -> String {
    if message.starts_with("panicked at ") {
        message.to_owned()
    } else {
        format!("panicked: {message}")
    }
}
