//! Adapts the engine's Raft `Node`, with a key-value state machine, to the trait `Member`, through
//! which the simulated cluster drives any protocol.

mod checkpoints;
pub(crate) mod copies;
mod machine;
mod message;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use afterimage_engine::__private::ServerPreset;
use afterimage_engine::job::yield_now;
use afterimage_engine::node::session::Limits;
use afterimage_engine::node::{
    self, InstallLoan, Loan, Node, NodeBuilder, NodeConfig, ReadLoan, Task,
};
use afterimage_engine::raft::{self, Change};
use afterimage_engine::repair::{Doubt, Envelope, RepairOptions};
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Host, Job, Membership, NodeId, Step};

pub(crate) use self::machine::take_machine_us;

use self::checkpoints::Checkpoints;
use self::machine::TimedKv;
use crate::check::available::DEADLINE_TIMEOUTS;
use crate::member::{Answer, Error, Input, Member, Operate, Out, Start, Status};
use crate::plan::{Cluster, Heal, NodeKind, NodeSetup, Plan};
use crate::report::RunReport;
use crate::run_options::RunOptions;
use crate::trace::{Complaint, Contents};
use crate::world;

/// Where a node keeps its files.
pub(crate) const DIR: &str = "/raft";

/// The task after those of the node, which runs a lent state machine.
pub(crate) const MACHINE_TASK: usize = Task::ALL.len();
const READ_TASK: usize = MACHINE_TASK + 1;
/// A loan is given back after this many steps at the latest.
const LOAN_STEPS_MAX: u32 = 4;

thread_local! {
    /// That of the run on this thread. `Start` is released, and can't bring it to `open`.
    static SETUP: Cell<NodeSetup> = Cell::default();
}

/// Carries out a plan with the engine's nodes.
pub(crate) fn run(plan: &Plan, setup: NodeSetup, options: &RunOptions) -> RunReport {
    let setup = setup.for_run(&plan.scenario, options.mutant);
    SETUP.set(setup);
    checkpoints::clear();
    let deadline_us = DEADLINE_TIMEOUTS * world::timeout_us(plan);
    // `--unbounded` heals nobody, and checks safety alone.
    let must_serve = !setup.plain && plan.cluster.heal != Heal::Nobody;
    let deadline_us = must_serve.then_some(deadline_us);
    world::run_nodes::<Engine>(plan, options, deadline_us, setup, setup.repairs())
}

pub struct Engine {
    node: Node<TimedKv>,
    machine: TimedKv,
    /// With the number of steps that it may still take.
    loan: Option<(Loan<TimedKv>, u32)>,
    /// Its file operation has been run, and the time for that is passing.
    install_loan: Option<InstallLoan>,
    read_loan: Option<ReadLoan>,
    checkpoints: Checkpoints,
    /// What the open has read back, on a node that repairs itself.
    contents: Option<Contents>,
    /// The node has met this damage, and ends with it once the job is done.
    closing: Option<(Job<afterimage_engine::Result<()>>, afterimage_engine::Error)>,
}

impl Engine {
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        self.node.doubt()
    }

    pub(crate) fn unheard(&self) -> Vec<NodeId> {
        self.node.repair_status().unheard
    }

    pub(crate) fn knows_sender(&self, envelope: &Envelope) -> bool {
        self.closing.is_none() && self.node.knows_sender(envelope)
    }

    async fn open_node(start: Start) -> Result<Self, Error> {
        let setup = SETUP.get();
        let (machine, checkpoints) = (
            TimedKv::new(setup.apply_us),
            Checkpoints::new(start.id, setup),
        );
        let (node, _report) = builder(config(&start), setup)
            .open(start.host, Path::new(DIR), machine.clone())
            .await?;
        let mut engine = Engine {
            node,
            machine,
            loan: None,
            install_loan: None,
            read_loan: None,
            checkpoints,
            contents: None,
            closing: None,
        };
        if setup.repairs() {
            engine.read_back().await?;
        }
        Ok(engine)
    }

    /// The checkers need all that the store has. Damage found this way is met as any other.
    async fn read_back(&mut self) -> Result<(), Error> {
        match Contents::read_unless_damaged(self.node.store()) {
            Ok(contents) => self.contents = Some(contents),
            Err(error) => {
                if error.is_damage() {
                    self.node.prepare_repair(&error, None).await?;
                }
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Ends a call. `None`: the node has met damage, and is closing.
    fn finish<T>(
        &mut self,
        result: afterimage_engine::Result<T>,
        out: &mut Out<Envelope>,
    ) -> Result<Option<T>, Error> {
        let value = match result {
            Err(error) if error.is_damage() && self.contents.is_some() => {
                let loan = self.loan.take().map(|(loan, _)| loan);
                (self.install_loan, self.read_loan) = (None, None);
                self.closing = Some((self.node.prepare_repair(&error, loan), error));
                None
            }
            result => Some(result?),
        };
        self.pass_on_outputs(out);
        Ok(value)
    }

    fn step_closing(&mut self) -> Result<Step, Error> {
        let Some(prepared) = self.closing.as_mut().and_then(|(job, _)| job.step()) else {
            return Ok(Step::Ran);
        };
        let (_, damage) = self.closing.take().expect("its job has ended");
        Err(prepared.err().unwrap_or(damage).into())
    }

    /// The step's time passes after it, so a finished loan is given back only in the next one.
    fn step_machine(&mut self) -> afterimage_engine::Result<Step> {
        if let Some((loan, _)) = self.loan.take_if(|(_, steps)| *steps == 0) {
            self.checkpoints.store_if_due(&loan, &self.machine);
            self.node.take_machine_back(loan)?;
            return Ok(Step::Ran);
        }
        if self.loan.is_none() {
            self.loan = self.node.lend_machine()?.map(|loan| (loan, LOAN_STEPS_MAX));
        }
        let Some((loan, steps)) = &mut self.loan else {
            return Ok(Step::Idle);
        };
        *steps = if loan.step() { *steps - 1 } else { 0 };
        Ok(Step::Ran)
    }

    /// Like the state machine's loan, that of an install is given back only in the next step.
    fn step_install(&mut self) -> afterimage_engine::Result<Step> {
        if let Some(loan) = self.install_loan.take() {
            self.node.take_install_back(loan)?;
        } else if let Some(loan) = self.node.lend_install() {
            self.install_loan.insert(loan).run();
        } else {
            return self.node.step(Task::Install);
        }
        Ok(Step::Ran)
    }

    fn step_read(&mut self) -> afterimage_engine::Result<Step> {
        if let Some(loan) = self.read_loan.take() {
            self.node.take_read_back(loan)?;
        } else if let Some(loan) = self.node.lend_read() {
            self.read_loan.insert(loan).run();
        } else {
            return Ok(Step::Idle);
        }
        Ok(Step::Ran)
    }

    /// The server would drop a message that the node refuses. Here no peer sends a bad one.
    fn check_and_handle(&mut self, envelope: Envelope) -> afterimage_engine::Result<()> {
        if let Err(why) = self.node.check_envelope(&envelope)? {
            let (name, from) = (envelope.name(), envelope.sender());
            panic!("it refuses the {name} of n{from}: {why}");
        }
        self.node.handle_envelope(envelope)
    }

    fn pass_on_outputs(&mut self, out: &mut Out<Envelope>) {
        for envelope in self.node.drain_envelopes() {
            out.send(envelope.receiver(), envelope);
        }
        for output in self.node.drain_outputs() {
            match output {
                node::Output::Send(message) => out.send(message.to, message.into()),
                node::Output::Reply {
                    client,
                    sequence,
                    reply,
                } => out.reply(client, sequence, reply),
            }
        }
    }
}

impl Member for Engine {
    const NAME: &'static str = "raft";
    type Message = Envelope;
    const TASKS: usize = READ_TASK + 1;

    async fn open(start: Start) -> Result<Self, Error> {
        let mut engine = Self::open_node(start).await?;
        (engine.checkpoints).resume(&mut engine.node, &engine.machine)?;
        Ok(engine)
    }

    async fn recover(start: Start) -> Result<Contents, Error> {
        if !SETUP.get().repairs() {
            return recover(start.host, store_options(&start.cluster)).await;
        }
        let contents = Self::open_node(start).await?.contents;
        // No time passes on a copy of the disk.
        take_machine_us();
        Ok(contents.expect("the open has read them"))
    }

    fn handle(&mut self, input: Input<Envelope>, out: &mut Out<Envelope>) -> Result<(), Error> {
        let handled = match input {
            _ if self.closing.is_some() => Ok(()),
            Input::Tick => self.node.handle(node::Input::Tick),
            Input::Message { message, .. } if SETUP.get().is_server() => {
                self.check_and_handle(message)
            }
            Input::Message { message, .. } => self.node.handle_envelope(message),
            Input::Request(request) => self.node.handle(node::Input::Request(request)),
        };
        self.finish(handled, out).map(drop)
    }

    fn status(&self) -> Status {
        Status {
            leader: self.node.is_leader(),
            term: self.node.term(),
            commit: self.node.commit_index(),
            applied: self.node.applied_index(),
        }
    }

    fn digest(&self) -> u64 {
        self.machine.kv().digest()
    }

    fn fingerprint(&self) -> u64 {
        let doubt = match self.doubt() {
            None => 0,
            Some(Doubt::Votes) => 1,
            Some(_) => 2,
        };
        doubt << 1 | u64::from(self.node.is_disk_stalled())
    }

    #[inline]
    fn has_work(&self, task: usize) -> bool {
        match Task::ALL.get(task) {
            _ if self.closing.is_some() => task == 0,
            Some(Task::Install) if self.install_loan.is_some() => true,
            Some(task) => self.node.has_work(*task),
            None if task == READ_TASK => self.read_loan.is_some() || self.node.has_read_work(),
            None => self.loan.is_some() || self.node.has_machine_work(),
        }
    }

    fn step(&mut self, task: usize, out: &mut Out<Envelope>) -> Result<Step, Error> {
        let step = match Task::ALL.get(task) {
            _ if self.closing.is_some() && task == 0 => return self.step_closing(),
            _ if self.closing.is_some() => Ok(Step::Idle),
            Some(Task::Install) if SETUP.get().is_server() => self.step_install(),
            Some(task) => self.node.step(*task),
            None if task == READ_TASK => self.step_read(),
            None => self.step_machine(),
        };
        Ok(self.finish(step, out)?.unwrap_or(Step::Ran))
    }

    fn contents(&self) -> Result<Option<Contents>, Error> {
        match &self.contents {
            Some(contents) => Ok(Some(contents.clone())),
            None => Ok(Some(Contents::read(self.node.store())?)),
        }
    }

    fn operate(&mut self, ask: Operate, out: &mut Out<Envelope>) -> Result<Option<Answer>, Error> {
        // `Refused` has no variant for this. Without an answer, the operator asks again.
        if let Operate::Change(Change::Remove(id)) = ask
            && !SETUP.get().plain
            && self.node.check_removal(id).is_err()
        {
            return Ok(None);
        }
        let answer = match ask {
            _ if self.closing.is_some() => return Ok(None),
            Operate::Change(change) => self.node.change_membership(change).map(|it| it.map(Some)),
            Operate::Transfer(to) => self
                .node
                .transfer_leadership(to)
                .map(|it| it.map(|()| None)),
        };
        self.finish(answer, out)
    }
}

/// Why the log, the snapshot or the hard state can't be read completely, if that is so.
pub(crate) fn unreadable_file(host: Host, options: Options) -> Option<Complaint> {
    let mut reading = pin!(recover(host, options));
    let complaint = loop {
        match reading
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(Ok(contents)) => break contents.unreadable?,
            Poll::Ready(Err(error)) => break Complaint::of(&*error),
            Poll::Pending => {}
        }
    };
    let text = complaint.to_string();
    let files = ["/log-", "/snapshot", "/hardstate"];
    files
        .iter()
        .any(|file| text.contains(file))
        .then_some(complaint)
}

/// Opens only the store, without a node, and reads back everything in it.
pub(crate) async fn recover(host: Host, options: Options) -> Result<Contents, Error> {
    let (store, _) = Store::open(host, Path::new(DIR), options).await?;
    // The caller can cut the power here, after the recovery and before everything is read.
    yield_now().await;
    Ok(Contents::read(&store)?)
}

fn builder(config: NodeConfig, setup: NodeSetup) -> NodeBuilder {
    let repair = RepairOptions::default();
    if setup.is_server() {
        let preset = ServerPreset {
            backlog_max: setup.backlog_max,
            snapshot_bytes: setup.snapshot_bytes,
            repair,
            lends_reads: setup.lends_reads,
            session_limits: Limits {
                clients_max: setup.sessions_max as usize,
                ..Limits::DEFAULT
            },
        };
        return preset.builder(config);
    }
    // Plain nodes, and those of older plans. They get no further switch.
    let mut builder = NodeBuilder::new(config);
    if !setup.plain {
        builder = builder.keep_serving().follow_space(setup.snapshot_bytes);
    }
    if setup.kind != NodeKind::Server && setup.backlog_max > 0 {
        builder = builder.lend_machine(setup.backlog_max);
    }
    if setup.repairs() {
        builder = builder.repair_itself(repair);
    }
    builder
}

fn config(start: &Start) -> NodeConfig {
    let cluster = &start.cluster;
    NodeConfig {
        raft: raft::Config {
            id: start.id,
            // Empty for a node that joins later: it learns the members from a leader.
            membership: Membership::of(start.members.clone()),
            election_ticks: cluster.election_ticks,
            heartbeat_ticks: cluster.heartbeat_ticks,
            append_bytes_max: cluster.append_bytes_max as usize,
            inflight_max: cluster.inflight_max as usize,
        },
        store: store_options(cluster),
        snapshot_every: cluster.snapshot_every,
    }
}

/// The options of the engine's store, as a plan sets them.
pub(crate) fn store_options(cluster: &Cluster) -> Options {
    Options {
        segment_bytes: cluster.segment_bytes,
        cache_bytes: cluster.cache_bytes as usize,
        chunk_bytes: cluster.chunk_bytes as usize,
        trailing_entries: cluster.trailing_entries,
        commit_hint_every: cluster.commit_hint_every,
        unsynced_bytes: cluster.unsynced_bytes,
        reserve_bytes: cluster.reserve_bytes,
        ..Options::default()
    }
}
