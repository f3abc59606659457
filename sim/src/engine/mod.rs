//! Adapts the engine's Raft `Node`, with a key-value state machine, to the trait `Member`, through
//! which the simulated cluster drives any protocol.

mod machine;
mod message;

use std::cell::Cell;
use std::path::Path;

use afterimage_engine::job::yield_now;
use afterimage_engine::node::{self, Loan, Node, NodeBuilder, NodeConfig, Task};
use afterimage_engine::raft::{self, Change, Message};
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Host, Membership, Step};

pub(crate) use self::machine::take_machine_us;

use self::machine::TimedKv;
use crate::check::available::DEADLINE_TIMEOUTS;
use crate::member::{Answer, Error, Input, Member, Operate, Out, Start, Status};
use crate::mutants::MutantInfo;
use crate::plan::{Cluster, Heal, NamedPlan, NodeSetup, Plan};
use crate::report::RunReport;
use crate::run_options::RunOptions;
use crate::trace::Contents;
use crate::world;

/// Where a node keeps its files.
pub(crate) const DIR: &str = "/raft";

/// The task after those of the node, which runs a lent state machine.
pub(crate) const MACHINE_TASK: usize = Task::ALL.len();
/// A loan is given back after this many steps at the latest.
const LOAN_STEPS_MAX: u32 = 4;

thread_local! {
    /// That of the run on this thread. `Start` is released, and can't bring it to `open`.
    static SETUP: Cell<NodeSetup> = Cell::default();
}

/// Carries out a plan with the engine's nodes.
pub(crate) fn run(plan: &Plan, mut setup: NodeSetup, options: &RunOptions) -> RunReport {
    if options.mutant.is_some_and(MutantInfo::has_plain_nodes) {
        setup = NodeSetup {
            plain: true,
            ..NodeSetup::default()
        };
    }
    // Their steps wait for the messages of that protocol, and their traces pin it.
    setup.plain |= NamedPlan::story(&plan.scenario).is_some();
    SETUP.set(setup);
    let deadline_us = DEADLINE_TIMEOUTS * world::timeout_us(plan);
    // `--unbounded` heals nobody, and checks safety alone.
    let must_serve = !setup.plain && plan.cluster.heal != Heal::Nobody;
    world::run_with_deadline::<Engine>(plan, options, must_serve.then_some(deadline_us))
}

pub struct Engine {
    node: Node<TimedKv>,
    machine: TimedKv,
    /// With the number of steps that it may still take.
    loan: Option<(Loan<TimedKv>, u32)>,
}

impl Engine {
    /// The step's time passes after it, so a finished loan is given back only in the next one.
    fn step_machine(&mut self) -> afterimage_engine::Result<Step> {
        if let Some((loan, _)) = self.loan.take_if(|(_, steps)| *steps == 0) {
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

    fn pass_on_outputs(&mut self, out: &mut Out<Message>) {
        for output in self.node.drain_outputs() {
            match output {
                node::Output::Send(message) => out.send(message.to, message),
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
    type Message = Message;
    const TASKS: usize = MACHINE_TASK + 1;

    async fn open(start: Start) -> Result<Self, Error> {
        let mut builder = NodeBuilder::new(config(&start));
        let setup = SETUP.get();
        if !setup.plain {
            builder = builder.keep_serving().follow_space(setup.snapshot_bytes);
        }
        if setup.backlog_max > 0 {
            builder = builder.lend_machine(setup.backlog_max);
        }
        let machine = TimedKv::new(setup.apply_us);
        let (node, _report) = builder
            .open(start.host, Path::new(DIR), machine.clone())
            .await?;
        Ok(Engine {
            node,
            machine,
            loan: None,
        })
    }

    async fn recover(start: Start) -> Result<Contents, Error> {
        recover(start.host, store_options(&start.cluster)).await
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        self.node.handle(match input {
            Input::Tick => node::Input::Tick,
            Input::Message { message, .. } => node::Input::Message(message),
            Input::Request(request) => node::Input::Request(request),
        })?;
        self.pass_on_outputs(out);
        Ok(())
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

    #[inline]
    fn has_work(&self, task: usize) -> bool {
        match Task::ALL.get(task) {
            Some(task) => self.node.has_work(*task),
            None => self.loan.is_some() || self.node.has_machine_work(),
        }
    }

    fn step(&mut self, task: usize, out: &mut Out<Message>) -> Result<Step, Error> {
        let step = match Task::ALL.get(task) {
            Some(task) => self.node.step(*task)?,
            None => self.step_machine()?,
        };
        self.pass_on_outputs(out);
        Ok(step)
    }

    fn contents(&self) -> Result<Option<Contents>, Error> {
        Ok(Some(Contents::read(self.node.store())?))
    }

    fn operate(&mut self, ask: Operate, out: &mut Out<Message>) -> Result<Option<Answer>, Error> {
        // `Refused` has no variant for this. Without an answer, the operator asks again.
        if let Operate::Change(Change::Remove(id)) = ask
            && !SETUP.get().plain
            && self.node.check_removal(id).is_err()
        {
            return Ok(None);
        }
        let answer = match ask {
            Operate::Change(change) => self.node.change_membership(change)?.map(Some),
            Operate::Transfer(to) => self.node.transfer_leadership(to)?.map(|()| None),
        };
        self.pass_on_outputs(out);
        Ok(Some(answer))
    }
}

/// Opens only the store, without a node, and reads back everything in it.
pub(crate) async fn recover(host: Host, options: Options) -> Result<Contents, Error> {
    let (store, _) = Store::open(host, Path::new(DIR), options).await?;
    // The caller can cut the power here, after the recovery and before everything is read.
    yield_now().await;
    Ok(Contents::read(&store)?)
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
