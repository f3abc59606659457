//! The simulated cluster: members on simulated disks, a network, clients, and the faults of a plan,
//! all on one thread.
//!
//! The dispatcher (`World::dispatch`) handles one event after the other, from a queue ordered by
//! simulated time: a message, a tick, a step of a disk job, a client's request, a fault. A member's
//! process is a value that the dispatcher calls, and a kill drops it.

mod clients;
mod converge;
mod lifecycle;
mod machine;
mod mail;
mod nemesis;
mod net;
mod op_stats;
mod operator;
mod process;
mod queue;
mod story;

use std::mem;

use afterimage_engine::{Event, Host, Membership, NodeId, Term};

use self::clients::{Client, ClientEvent};
use self::machine::{Machine, ProcessState};
use self::mail::Mail;
use self::nemesis::Followup;
use self::net::SimNet;
use self::op_stats::OpStats;
use self::operator::PendingAdmin;
use self::process::{Command, Outcome};
use self::queue::Queue;
use self::story::Story;
use crate::check::Checkers;
use crate::disk::{self, OpRecord};
use crate::member::{Input, Member, Output, Start};
use crate::plan::{Moment, Plan};
use crate::recorder::Recorder;
use crate::report::RunReport;
use crate::rng::hash;
use crate::run::RunOptions;
use crate::trace::{Record, Style, TraceEvent};
use crate::watchdog::watched;

/// After this many events, a run must be in an endless loop, and is stopped.
const EVENTS_MAX: u64 = 20_000_000;
/// The time from when a background task gets work to its first step.
const WAKE_US: u64 = 2;
/// The time until a task that found the disk full tries again.
const STALLED_US: u64 = 20_000;
/// When the clients send their first requests.
const CLIENTS_START_US: u64 = 100_000;

/// An event in the queue. One for a process is ignored if `incarnation` has ended by then.
#[derive(Debug)]
enum SimEvent<W> {
    Deliver(Mail<W>),
    Tick {
        node: NodeId,
        incarnation: u64,
    },
    Boot {
        node: NodeId,
    },
    /// The process continues to open its store.
    BootStep {
        node: NodeId,
        incarnation: u64,
    },
    /// A background task of the member does its next file operation.
    TaskStep {
        node: NodeId,
        incarnation: u64,
        task: usize,
    },
    /// The file operations of a call are done, so its outputs can leave. Only members without
    /// background tasks wait for this.
    SendOutputs {
        node: NodeId,
        incarnation: u64,
        outputs: Vec<Output<W>>,
    },
    Client {
        /// The client's place in `World::clients`.
        index: usize,
        event: ClientEvent,
    },
    /// Begins the step at this place in the plan.
    Step(usize),
    Followup(Followup),
    /// The operator tries again.
    Admin(PendingAdmin),
    Heal,
    CheckConverged,
}

impl<W> SimEvent<W> {
    /// The machine that handles this event, and delays it while it is paused or busy.
    fn machine(&self) -> Option<NodeId> {
        match self {
            SimEvent::Deliver(mail) => Some(mail.to),
            SimEvent::Tick { node, .. }
            | SimEvent::BootStep { node, .. }
            | SimEvent::TaskStep { node, .. }
            | SimEvent::Client {
                event: ClientEvent::Arrive { node, .. },
                ..
            } => Some(*node),
            _ => None,
        }
    }
}

/// Carries out `plan` with members of this kind, on this thread.
pub fn run<M: Member>(plan: &Plan, options: &RunOptions) -> RunReport {
    let _broken = options.mutant.and_then(|mutant| mutant.broken());
    let mut world = World::<M>::new(plan, options);
    world.run();
    world.report()
}

pub(super) struct World<M: Member> {
    /// The plan. What it leaves open is chosen on the way and written back, for the replay.
    plan: Plan,
    options: RunOptions,
    now_us: u64,
    queue: Queue<SimEvent<M::Message>>,
    net: SimNet,
    members: Vec<Machine<M>>,
    clients: Vec<Client>,
    recorder: Recorder,
    fs_ops: u64,
    op_stats: OpStats,
    story: Story,
    /// When the faults ended.
    healed_us: Option<u64>,
    queue_len_max: u64,
    /// The members that are healed at the end of the faults; `None`: all.
    core: Option<Vec<NodeId>>,
    is_finished: bool,
    /// Empty buffers for what a member records. They are reused.
    buffers: (Vec<Event>, Vec<OpRecord>),
}

impl<M: Member> World<M> {
    fn new(plan: &Plan, options: &RunOptions) -> Self {
        let machines = plan.cluster.nodes + plan.cluster.spares;
        let members = (1..=u64::from(machines))
            .map(|id| lifecycle::new_machine(plan, NodeId(id)))
            .collect();
        let writers = u64::from(plan.workload.clients);
        let clients = (1..=writers + u64::from(plan.workload.readers))
            .map(|id| Client::new(plan.seed, id, id > writers))
            .collect();
        let mut world = World {
            plan: plan.clone(),
            options: *options,
            now_us: 0,
            queue: Queue::new(),
            net: SimNet::new(plan.seed, plan.net.clone()),
            members,
            clients,
            recorder: Recorder::new(options, Style::CLUSTER, Checkers::new()),
            fs_ops: 0,
            op_stats: OpStats::default(),
            story: Story::default(),
            healed_us: None,
            queue_len_max: 0,
            core: None,
            is_finished: false,
            buffers: Default::default(),
        };
        let founders = world.founders();
        world.record(None, TraceEvent::Members(founders));
        // Steps are queued before the boots, so that a step at time 0 precedes them.
        world.schedule(0);
        for id in 1..=world.nodes() {
            world.queue.push(0, SimEvent::Boot { node: NodeId(id) });
        }
        for index in 0..world.clients.len() {
            let event = ClientEvent::Invoke;
            world
                .queue
                .push(CLIENTS_START_US, SimEvent::Client { index, event });
        }
        let heal_us = plan.cluster.duration_ms * 1000;
        world.queue.push(heal_us, SimEvent::Heal);
        world
    }

    fn run(&mut self) {
        let mut count = 0;
        while !self.is_finished && self.recorder.violation().is_none() {
            let Some((time_us, event)) = self.queue.pop() else {
                unreachable!("the queue has at least the end of the faults, or the next check");
            };
            count += 1;
            self.queue_len_max = self.queue_len_max.max(self.queue.len() as u64 + 1);
            if count > EVENTS_MAX {
                let text = format!("no end after {EVENTS_MAX} happenings");
                self.recorder.fail(None, text);
                break;
            }
            self.now_us = time_us;
            self.dispatch(event);
        }
    }

    fn dispatch(&mut self, event: SimEvent<M::Message>) {
        if let Some(node) = event.machine()
            && let Some(until_us) = self.delay_of(node)
        {
            // Delayed events keep their order, because the queue orders equal times by insertion.
            self.queue.push(until_us, event);
            return;
        }
        match event {
            SimEvent::Deliver(mail) => self.deliver(mail),
            SimEvent::Tick { node, incarnation } => {
                if self.is_current(node, incarnation) {
                    let tick_us = self.member(node).tick_us;
                    let next = SimEvent::Tick { node, incarnation };
                    self.queue.push(self.now_us + tick_us, next);
                    self.handle(node, Input::Tick);
                }
            }
            SimEvent::Boot { node } => self.boot(node),
            SimEvent::BootStep { node, incarnation } => {
                if self.is_current(node, incarnation) {
                    self.boot_step(node);
                }
            }
            SimEvent::TaskStep {
                node,
                incarnation,
                task,
            } => {
                if self.is_current(node, incarnation) {
                    self.member(node).due[task] = false;
                    let outcome = self.call(node, Command::Step(task));
                    self.after_call(node, outcome, Some(task));
                }
            }
            SimEvent::SendOutputs {
                node,
                incarnation,
                outputs,
            } => {
                if self.is_current(node, incarnation) {
                    self.send_outputs(node, outputs);
                }
            }
            SimEvent::Client { index, event } => self.client(index, event),
            SimEvent::Step(step_index) => self.begin_step(step_index),
            SimEvent::Followup(followup) => self.follow_up(followup),
            SimEvent::Admin(pending) => self.try_admin(pending),
            // A step of the plan may have healed the cluster already.
            SimEvent::Heal if self.is_healed() => {}
            SimEvent::Heal => self.end_faults(),
            SimEvent::CheckConverged => self.check_converged(),
        }
    }

    /// Until when the machine handles no events, because it is paused or waits for its disk. The
    /// first event that a pause delays records the pause as a fault.
    fn delay_of(&mut self, node: NodeId) -> Option<u64> {
        let now_us = self.now_us;
        let member = self.member(node);
        let (paused_until_us, busy_until_us) = (member.paused_until_us, member.busy_until_us);
        if paused_until_us > now_us {
            if !mem::replace(&mut member.pause_recorded, true) {
                self.record(Some(node), TraceEvent::Fault { kind: "pause" });
            }
            return Some(paused_until_us);
        }
        (busy_until_us > now_us).then_some(busy_until_us)
    }

    /// The number of members at the beginning.
    fn nodes(&self) -> u64 {
        u64::from(self.plan.cluster.nodes)
    }

    /// The number of members at the beginning plus the spares.
    fn machines(&self) -> u64 {
        self.members.len() as u64
    }

    /// The members at the beginning.
    fn founders(&self) -> Membership {
        Membership::of((1..=self.nodes()).map(NodeId))
    }

    fn member(&mut self, id: NodeId) -> &mut Machine<M> {
        &mut self.members[id.0 as usize - 1]
    }

    /// The leader of the highest term, if there is a leader.
    fn leader(&self) -> Option<NodeId> {
        self.members
            .iter()
            .filter(|m| m.leads())
            .max_by_key(|m| m.status.term)
            .map(|m| m.id)
    }

    fn is_current(&mut self, node: NodeId, incarnation: u64) -> bool {
        let member = self.member(node);
        member.incarnation == incarnation && member.state != ProcessState::Down
    }

    fn is_healed(&self) -> bool {
        self.healed_us.is_some()
    }

    fn record(&mut self, node: Option<NodeId>, what: TraceEvent) {
        self.watch_milestone(node, &what);
        self.recorder.record(&Record {
            time_us: self.now_us,
            node,
            what,
        });
    }

    fn call(&mut self, node: NodeId, command: Command<M>) -> Outcome<M> {
        let now_us = self.now_us;
        let member = self.member(node);
        member.env.set_now(now_us, member.clock_ahead_ms);
        watched(node, command.name_index(), || member.process.call(command))
    }

    fn handle(&mut self, node: NodeId, input: Input<M::Message>) {
        let outcome = self.call(node, Command::Handle(input));
        self.after_call(node, outcome, None);
    }

    /// Handles everything that follows from a call of a process: its end, its outputs, and the next
    /// steps of its background tasks. `ran` is the task whose step the call was.
    fn after_call(&mut self, node: NodeId, outcome: Outcome<M>, ran: Option<usize>) {
        let took_us = self.take_records(node);
        if self.member(node).disk.crash_fired() {
            // What the process did and sent after the power cut is lost, including a panic.
            let step_index = self.member(node).armed_crash.take();
            self.cut_power(node, step_index);
            return;
        }
        if let Some(panic) = outcome.panic {
            self.recorder
                .fail(Some(node), format!("n{node} panicked: {panic}"));
            return;
        }
        if let Some(error) = outcome.error {
            self.died(node, &error);
            return;
        }
        if M::TASKS > 0 {
            self.send_outputs(node, outcome.outputs);
        } else {
            // The call took as long as its file operations.
            let done_us = self.now_us + took_us;
            let member = self.member(node);
            let done_us = done_us.max(member.busy_until_us);
            member.busy_until_us = done_us;
            let send = SimEvent::SendOutputs {
                node,
                incarnation: member.incarnation,
                outputs: outcome.outputs,
            };
            self.queue.push(done_us, send);
        }
        let Some(status) = outcome.status else {
            return; // still opening
        };
        let now_us = self.now_us;
        let member = self.member(node);
        let before = mem::replace(&mut member.status, status);
        // The first status after a boot restores a term that the member knew before.
        if status.term > before.term && before.term > Term(0) {
            self.arm_waiting_crash(node, Moment::NewTerm);
        }
        // A member that shows its log records its role by itself.
        let led_before = before.leader && before.term == status.term;
        if status.leader && !led_before && !self.member(node).shows_log {
            let term = status.term;
            self.record(Some(node), TraceEvent::Leads { term });
        }
        for task in 0..M::TASKS {
            let member = self.member(node);
            if !outcome.has_work[task] || member.due[task] {
                continue;
            }
            member.due[task] = true;
            let next = SimEvent::TaskStep {
                node,
                incarnation: member.incarnation,
                task,
            };
            let delay_us = match ran {
                Some(ran) if ran == task && outcome.is_stalled => STALLED_US,
                Some(ran) if ran == task => took_us,
                _ => WAKE_US,
            };
            self.queue.push(now_us + delay_us, next);
        }
    }

    fn send_outputs(&mut self, node: NodeId, outputs: Vec<Output<M::Message>>) {
        for output in outputs {
            match output {
                Output::Send { to, message } => self.send(node, to, message),
                Output::Reply {
                    client,
                    sequence,
                    reply,
                } => self.send_reply(node, client, sequence, reply),
            }
        }
    }

    /// Records what the process and its disk did. Returns how long the file operations took, in
    /// microseconds.
    fn take_records(&mut self, node: NodeId) -> u64 {
        let (mut events, mut ops) = mem::take(&mut self.buffers);
        let member = self.member(node);
        member.env.swap_events(&mut events);
        member.disk.swap_ops(&mut ops);
        // Without a log to compare them with, the checkers can't judge events.
        if member.is_up() && !member.shows_log {
            events.clear();
        }
        let op_count = member.disk.op_count();
        let slow_factor = member.slow_factor();
        let opening = !member.is_up();
        for event in events.drain(..) {
            self.watch_phase(node, &event);
            self.record(Some(node), TraceEvent::Engine(event));
        }
        let timing = &self.plan.disk;
        let (mut took_us, mut stalled_us) = (0, 0);
        let n = ops.len() as u64;
        for (i, op) in ops.iter().enumerate() {
            let is_sync = matches!(op.kind, disk::OpKind::Sync | disk::OpKind::SyncDir);
            let (low, high) = if is_sync {
                (timing.sync_us_min, timing.sync_us_max)
            } else {
                (timing.op_us_min, timing.op_us_max)
            };
            let op_number = op_count - n + i as u64;
            let draw = |what| hash(&[self.plan.seed, node.0, op_number, what]);
            took_us += low + draw(0) % (high.saturating_sub(low) + 1);
            if !timing.stall.is_never() && !self.is_healed() && timing.stall.holds(draw(1)) {
                stalled_us += draw(2) % (timing.stall_us_max + 1);
                self.recorder.fault("disk-stall");
            }
        }
        self.fs_ops += n;
        for op in ops.drain(..) {
            self.op_stats.count(opening, &op);
            self.record(Some(node), TraceEvent::Disk(op));
        }
        self.buffers = (events, ops);
        // A slow disk does not prolong stalls: one of many seconds would outlast the faults.
        took_us.max(WAKE_US) * slow_factor + stalled_us
    }

    /// The parameters with which this member's process is started.
    fn start(&self, id: NodeId, host: Host) -> Start {
        Start {
            id,
            members: if id.0 <= self.nodes() {
                self.founders().voters
            } else {
                Vec::new()
            },
            host,
            cluster: self.plan.cluster.clone(),
            mutant: self.options.mutant,
        }
    }

    fn report(mut self) -> RunReport {
        self.recorder.raise("queue", self.queue_len_max);
        self.recorder
            .into_report(self.plan, self.fs_ops, self.now_us)
    }
}
