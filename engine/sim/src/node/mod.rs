//! Adapts the engine's Raft `Node`, with a key-value state machine, to the trait `AnyMember`, through
//! which the simulated cluster drives any protocol.

mod checkpoints;
mod detached;
mod factory;
mod fitness;
mod machine;
mod message;
mod server_calls;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use afterimage_engine::job::yield_now;
use afterimage_engine::node::{self, InstallLoan, Loan, Node, ReadLoan, Task};
use afterimage_engine::raft::Change;
use afterimage_engine::repair::{Doubt, Envelope};
use afterimage_engine::store::{self, Options, Store};
use afterimage_engine::{Host, Job, NodeId, Step};
use afterimage_sim::execute::protocol::LAST_WRITERS;
use afterimage_sim::member::{Answer, Error, Input, Operate, Status};
use afterimage_sim::plan::Plan;
use afterimage_sim::protocol::{AnyMember, AnyMessage, AnyOut, TASKS_MAX};
use afterimage_sim::verdict::OWN_INVARIANT;

use self::checkpoints::Checkpoints;
use self::detached::{Detached, LOCAL_CLIENT};
pub(crate) use self::factory::EngineFactory;
use self::fitness::Fitness;
use self::machine::TimedKv;
use self::message::EngineMessage;
pub(crate) use self::message::envelope;
use self::server_calls::ServerCalls;
use crate::contents;
pub(crate) use afterimage_sim::plan::DIR;
use afterimage_sim::plan::{Cluster, Limits, NodeSetup};
use afterimage_sim::protocol::Protocol;
use afterimage_sim::trace::{Complaint, Contents};

/// The task after those of the node, which runs a lent state machine.
pub(crate) const MACHINE_TASK: usize = Task::ALL.len();
pub(crate) const READ_TASK: usize = MACHINE_TASK + 1;
/// A detached host writes the commit hint here, and runs only the upkeep as `Task::Hint`.
const HINT_TASK: usize = READ_TASK + 1;
/// A loan is given back after this many steps at the latest.
const LOAN_STEPS_MAX: u32 = 4;

/// How the nodes of a plan appear to the simulated cluster.
pub(crate) fn protocol(plan: &Plan) -> Protocol {
    Protocol {
        name: "raft",
        has_leader: true,
        mutants: &[],
        invariant_name: OWN_INVARIANT,
        tasks: HINT_TASK + 1,
        // Nodes that remember too few clients may apply a repeated command again.
        deduplicates: plan.node.sessions_max >= plan.workload.clients + LAST_WRITERS,
        ordered: false,
        panics_on_io_error: false,
        keeps_client_contract: true,
        // The lints keep the engine from real files, which spares each run the filter.
        allows_real_io: true,
    }
}

pub struct Engine {
    setup: NodeSetup,
    node: Node<TimedKv>,
    machine: TimedKv,
    /// With the number of steps that it may still take.
    loan: Option<(Loan<TimedKv>, u32)>,
    fitness: Fitness,
    /// Its file operation has been run, and the time for that is passing.
    install_loan: Option<InstallLoan>,
    /// With whether it has been run.
    read_loan: Option<(ReadLoan, bool)>,
    detached: Option<Detached>,
    server_calls: Option<ServerCalls>,
    checkpoints: Checkpoints,
    /// What the open has read back.
    contents: Contents,
    /// The node has met this damage, and ends with it once the job is done.
    closing: Option<(Job<afterimage_engine::Result<()>>, afterimage_engine::Error)>,
}

impl Engine {
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        self.node.doubt()
    }

    pub(crate) fn store_status(&self) -> store::Status {
        self.node.store().status()
    }

    pub(crate) fn unheard(&self) -> Vec<NodeId> {
        self.node.repair_status().unheard
    }

    pub(crate) fn forked(&self) -> Vec<NodeId> {
        self.node.repair_status().forked
    }

    pub(crate) fn voters(&self) -> usize {
        self.node.membership().voters.len()
    }

    pub(crate) fn lists(&self, id: NodeId) -> bool {
        let members = self.node.membership();
        members.voters.contains(&id) || members.learners.contains(&id)
    }

    /// Whether the next step of [`READ_TASK`] gives the node what was read.
    pub(crate) fn has_finished_read(&self) -> bool {
        self.read_loan.as_ref().is_some_and(|(_, has_run)| *has_run)
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    pub(crate) fn refuses(&self, envelope: &Envelope) -> bool {
        self.closing.is_none() && matches!(self.node.check_message(envelope), Ok(Err(_)))
    }

    pub(crate) fn knows_sender(&self, envelope: &Envelope) -> bool {
        self.closing.is_none() && self.node.knows_sender(envelope)
    }

    /// Ends a call. `None`: the node has met damage, and is closing.
    fn finish<T>(
        &mut self,
        result: afterimage_engine::Result<T>,
        out: &mut AnyOut,
    ) -> Result<Option<T>, Error> {
        let value = match result {
            Err(error) if error.is_damage() => {
                let loan = self.loan.take().map(|(loan, _)| loan);
                (self.install_loan, self.read_loan, self.detached) = (None, None, None);
                self.closing = Some((self.node.prepare_repair(&error, loan), error));
                None
            }
            result => Some(result?),
        };
        self.pass_on_outputs(out);
        Ok(value)
    }

    fn step_closing(&mut self) -> Result<Step, Error> {
        let (job, damage) = self.closing.as_mut().expect("the node is closing");
        match job.step() {
            None => Ok(Step::Ran),
            Some(prepared) => Err(prepared.err().unwrap_or_else(|| damage.clone()).into()),
        }
    }

    fn tick(&mut self) -> afterimage_engine::Result<()> {
        if let Some(calls) = &mut self.server_calls {
            calls.tick(&mut self.node)?;
        }
        self.node.handle(node::Input::Tick)?;
        if let Some(host) = &mut self.detached {
            host.tick(&mut self.node)?;
        }
        if self.loan.is_some() && self.setup.lends_reads() {
            self.fitness.tick(&mut self.node)?;
        }
        Ok(())
    }

    /// The step's time passes after it, so a finished loan is given back only in the next one.
    fn step_machine(&mut self) -> afterimage_engine::Result<Step> {
        self.fitness.step_begins();
        if let Some((loan, _)) = self.loan.take_if(|(_, steps)| *steps == 0) {
            self.checkpoints.store_if_due(&loan, &self.machine);
            self.node.take_machine_back(loan)?;
            return Ok(Step::Ran);
        }
        if self.loan.is_none()
            && let Some(calls) = &mut self.server_calls
            && let Some(loan) = calls.lend_for_query(&mut self.node)
        {
            self.loan = Some((loan, 0));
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

    fn step_cleaner(&mut self) -> afterimage_engine::Result<Step> {
        let Some(calls) = &self.server_calls else {
            return self.node.step(Task::Cleaner);
        };
        let first = self.node.store().status().first_index;
        let step = self.node.step(Task::Cleaner)?;
        calls.check_purge(&self.node, first);
        Ok(step)
    }

    /// Like the state machine's loan, that of an install is given back only in the next step.
    fn step_install(&mut self) -> afterimage_engine::Result<Step> {
        if let Some(loan) = self.install_loan.take() {
            self.node.take_install_back(loan)?;
        } else if let Some(loan) = self.node.lend_install() {
            let before = self.store_status().snapshot_index;
            self.install_loan.insert(loan).run();
            // On a real host, the node's thread reads the log at the same time.
            assert!(
                self.store_status().snapshot_index == before,
                "a lent install changes the log under its node"
            );
        } else {
            return self.node.step(Task::Install);
        }
        Ok(Step::Ran)
    }

    fn step_read(&mut self) -> afterimage_engine::Result<Step> {
        if let Some((loan, _)) = self.read_loan.take_if(|(_, has_run)| *has_run) {
            self.node.take_read_back(loan)?;
            return Ok(Step::Ran);
        }
        let was_lent = self.read_loan.is_some();
        if !was_lent {
            self.read_loan = self.node.lend_read().map(|loan| (loan, false));
        }
        let Some((loan, has_run)) = &mut self.read_loan else {
            return Ok(Step::Idle);
        };
        if was_lent || self.setup.read_us_max == 0 {
            loan.run();
            *has_run = true;
        }
        Ok(Step::Ran)
    }

    /// The server would drop a message that the node refuses. Here no peer sends a bad one.
    fn check_and_handle(&mut self, envelope: Envelope) -> afterimage_engine::Result<()> {
        if let Err(why) = self.node.check_message(&envelope)? {
            let (name, from) = (envelope.name(), envelope.sender());
            panic!("it refuses the {name} of n{from}: {why}");
        }
        if self.server_calls.is_some() {
            ServerCalls::check_received(&self.node, &envelope);
        }
        self.node.handle(node::Input::Message(envelope))
    }

    fn pass_on_outputs(&mut self, out: &mut AnyOut) {
        for output in self.node.outputs() {
            match output {
                node::Output::Send(envelope) => {
                    message::check_encoding(&envelope);
                    if let Some(calls) = &mut self.server_calls {
                        calls.check_sent(&envelope);
                    }
                    out.send(envelope.receiver(), Arc::new(EngineMessage(envelope)));
                }
                node::Output::Reply {
                    client: LOCAL_CLIENT,
                    reply,
                    ..
                } => {
                    if let Some(host) = &mut self.detached {
                        host.take_answer(&reply);
                    }
                }
                node::Output::Reply {
                    client,
                    sequence,
                    reply,
                } => out.reply(client, sequence, reply),
            }
        }
        if let Some(calls) = &mut self.server_calls {
            calls.end_call();
        }
    }
}

impl AnyMember for Engine {
    fn handle(&mut self, input: Input<AnyMessage>, out: &mut AnyOut) -> Result<(), Error> {
        let handled = match input.downcast::<EngineMessage>() {
            _ if self.closing.is_some() => Ok(()),
            Input::Request(request) if self.setup.detached => self.node.handle_requests([request]),
            Input::Tick => self.tick(),
            Input::Message {
                message: EngineMessage(message),
                ..
            } => self.check_and_handle(message),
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

    fn pending_tasks(&self) -> [bool; TASKS_MAX] {
        std::array::from_fn(|task| match Task::ALL.get(task) {
            _ if self.closing.is_some() => task == 0,
            Some(Task::Install) if self.install_loan.is_some() => true,
            Some(Task::Writer) if let Some(host) = &self.detached => host.is_writing(),
            Some(Task::Save) if self.detached.as_ref().is_some_and(Detached::is_saving) => true,
            Some(Task::Hint) if let Some(host) = &self.detached => host.upkeep.has_work(),
            Some(task) => self.node.has_work(*task),
            None if task == READ_TASK => self.read_loan.is_some() || self.node.has_read_work(),
            None if task == MACHINE_TASK => {
                let has_query = |calls: &ServerCalls| calls.has_query(&self.node);
                self.loan.is_some()
                    || self.node.has_machine_work()
                    || self.server_calls.as_ref().is_some_and(has_query)
            }
            None => self
                .detached
                .as_ref()
                .is_some_and(|host| host.hint_writer.has_work()),
        })
    }

    fn step(&mut self, task: usize, out: &mut AnyOut) -> Result<Step, Error> {
        if let Some(calls) = &mut self.server_calls {
            calls.note_space(&self.node);
        }
        let step = match Task::ALL.get(task) {
            _ if self.closing.is_some() && task == 0 => return self.step_closing(),
            _ if self.closing.is_some() => Ok(Step::Idle),
            Some(Task::Install) if !self.setup.plain => self.step_install(),
            Some(Task::Writer) if let Some(host) = &mut self.detached => {
                host.step_writer(&mut self.node)
            }
            Some(Task::Save) if let Some(host) = &mut self.detached => {
                host.step_save(&mut self.node)
            }
            Some(Task::Hint) if let Some(host) = &mut self.detached => host.upkeep.step(),
            Some(Task::Cleaner) => self.step_cleaner(),
            Some(task) => self.node.step(*task),
            None if task == HINT_TASK
                && let Some(host) = &mut self.detached =>
            {
                host.hint_writer.step()
            }
            None if task == READ_TASK => self.step_read(),
            None => self.step_machine(),
        };
        Ok(self.finish(step, out)?.unwrap_or(Step::Ran))
    }

    fn contents(&self) -> Result<Option<Contents>, Error> {
        Ok(Some(self.contents.clone()))
    }

    fn operate(&mut self, ask: Operate, out: &mut AnyOut) -> Result<Option<Answer>, Error> {
        // `Refused` has no variant for this. Without an answer, the operator asks again.
        if let Operate::Change(Change::Remove(id)) = ask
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
        if let (Some(calls), Ok(Ok(Some(position)))) = (&mut self.server_calls, &answer) {
            calls.proposed_change(*position);
        }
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
    let path = &complaint.blamed.as_ref()?.path;
    let files = ["/log-", "/snapshot", "/hardstate"];
    files
        .iter()
        .any(|file| path.contains(file))
        .then_some(complaint)
}

/// Opens only the store, without a node, and reads back everything in it.
pub(crate) async fn recover(host: Host, options: Options) -> Result<Contents, Error> {
    let (store, _) = Store::open(host, Path::new(DIR), options).await?;
    // The caller can cut the power here, after the recovery and before everything is read.
    yield_now().await;
    Ok(contents::read(&store)?)
}

/// The options of the engine's store, as a plan sets them. All are listed, so that a new one does not
/// compile until it is simulated.
pub(crate) fn store_options(cluster: &Cluster, limits: &Limits) -> Options {
    Options {
        segment_bytes: cluster.segment_bytes,
        cache_bytes: cluster.cache_bytes as usize,
        chunk_bytes: cluster.chunk_bytes as usize,
        trailing_entries: cluster.trailing_entries,
        commit_hint_every: cluster.commit_hint_every,
        unsynced_bytes: cluster.unsynced_bytes,
        reserve_bytes: cluster.reserve_bytes,
        open_files: limits
            .open_files
            .map_or(Options::default().open_files, |it| it as usize),
        accept_bad_slot: false,
    }
}
