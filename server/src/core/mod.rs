//! The engine's node, and the calls that wait for it. The workers share it behind a lock. Nothing
//! here waits.

mod admin;
mod commands;
mod commit_time;
mod confirmations;
mod fitness;
mod horizon;
mod loans;
mod local;
mod meter;
mod needed;
mod pace;
mod queries;
mod queue;
mod report;
mod speed;
mod turns;
mod upgrade;

use std::sync::{Arc, Mutex};

use afterimage_engine::node::{Input, Loan, Node, Output, Reply, Request};
use afterimage_engine::raft::LogView;
use afterimage_engine::repair::Envelope;
use afterimage_engine::{Error, Job, Result, Term};
use tokio::sync::mpsc;
use tracing::{info, warn};

pub use self::queries::Queries;
pub use self::turns::Turn;

use self::admin::Pending;
use self::commands::Commands;
use self::commit_time::CommitTime;
use self::confirmations::Confirmations;
use self::horizon::Horizon;
use self::needed::Needed;
use self::pace::Pace;
use self::turns::Turns;
use self::upgrade::Upgrade;
use crate::activity::Doing;
use crate::call::{Answer, Call, READ_CLIENT, Session};
use crate::caller::Caller;
use crate::config::ELECTION_TICKS;
use crate::machine::{Command, Machine};
use crate::net::{Links, Shared};
use crate::workers::Work;
use crate::{Index, Membership, NodeId, lock, rt};

/// A server without a cluster first warns after so many ticks, and then once per period.
const WAITING_TICKS: u64 = 3 * ELECTION_TICKS as u64;
const WAITING_PERIOD_TICKS: u64 = 60 * ELECTION_TICKS as u64;

pub struct Core {
    pub node: Node<Machine>,
    pub has_failed: bool,
    /// The end of the log at the open.
    opened_index: Index,
    shared: Arc<Shared>,
    links: Links,
    commands: Commands,
    /// Those that begin or renew a session. Their speed says nothing about the user's commands.
    session_commands: Commands,
    confirmations: Confirmations,
    pub queries: Arc<Mutex<Queries>>,
    turns: Turns,
    /// Requests that the node gets together, so that they share a sync and a message.
    batch: Vec<Request>,
    /// Those that the node has given, until the end of the flush.
    replies: Vec<(Session, Reply)>,
    /// Changes of the members or the leader that have begun.
    pending: Vec<(Pending, Caller)>,
    /// The term in which this server led at the last `flush`.
    leading: Option<Term>,
    upgrade: Upgrade,
    ticks: u64,
    pace: Pace,
    horizon: Horizon,
    needed: Needed,
    commit_time: CommitTime,
    /// Why a snapshot on demand has failed, until its caller asks again.
    save_failure: Option<String>,
    /// As of the last tick.
    was_stalled: bool,
    was_removed: bool,
    stuck: Option<Doing>,
}

impl Core {
    pub fn new(mut node: Node<Machine>, shared: Arc<Shared>, links: Links) -> Self {
        node.hold_log(shared.comparisons.holds_log());
        Core {
            opened_index: node.store().status().last_index,
            node,
            has_failed: false,
            commands: Commands::new(&shared.config),
            session_commands: Commands::new(&shared.config),
            confirmations: Confirmations::new(&shared.config),
            queries: Arc::new(Mutex::new(Queries::new(&shared.config))),
            turns: Turns::default(),
            shared,
            links,
            batch: Vec::new(),
            replies: Vec::new(),
            pending: Vec::new(),
            leading: None,
            upgrade: Upgrade::default(),
            ticks: 0,
            pace: Pace::default(),
            horizon: Horizon::default(),
            needed: Needed::default(),
            commit_time: CommitTime::default(),
            save_failure: None,
            was_stalled: false,
            was_removed: false,
            stuck: None,
        }
    }

    /// Call [`Core::flush`] after the last of the work that is at hand.
    pub fn take(&mut self, work: Work) -> Result<()> {
        match work {
            Work::Call(call, caller) => self.call(call, caller),
            Work::Message(message, refuse) => self.message(*message, &refuse),
            Work::Tick(taken) => {
                let _ = taken.send(());
                self.tick()
            }
            Work::OpenSnapshot(to) => {
                drop(to.send(self.node.store().open_snapshot()?));
                Ok(())
            }
            Work::Wake => Ok(()),
        }
    }

    fn tick(&mut self) -> Result<()> {
        self.ticks += 1;
        if self.ticks.is_multiple_of(u64::from(ELECTION_TICKS)) {
            self.shared.cluster.store_is_due.notify_one();
        }
        if self.ticks.is_multiple_of(10 * u64::from(ELECTION_TICKS)) {
            self.links
                .retain(self.node.membership(), self.node.leader());
        }
        self.node.hold_log(self.shared.comparisons.holds_log());
        let now = rt::now();
        self.commands.tick(now);
        self.session_commands.tick(now);
        self.confirmations.tick();
        lock(&self.queries).tick();
        self.review_pace();
        self.review_horizon();
        self.review_need()?;
        self.review_fitness()?;
        self.node.handle(Input::Tick)?;
        self.retry_transfers()?;
        self.notice_changes();
        if self.ticks % u64::from(ELECTION_TICKS / 4) == 1 {
            self.shared.telemetry.publish(&self.status());
        }
        Ok(())
    }

    /// Acts on the changes that no event of the engine shows.
    fn notice_changes(&mut self) {
        let node = self.shared.config.id.0;
        self.shared.cluster.set_members(self.node.membership());
        if self.ticks % WAITING_PERIOD_TICKS == WAITING_TICKS
            && let Some(why) = self.shared.cluster.waiting()
        {
            warn!(node, "this server does not serve: {why}");
        }
        let is_stalled = self.node.is_disk_stalled();
        match (
            std::mem::replace(&mut self.was_stalled, is_stalled),
            is_stalled,
        ) {
            (false, true) => warn!(
                node,
                "a write has waited for two election timeouts: the disk is full or hangs"
            ),
            (true, false) => info!(node, "the disk works again"),
            _ => {}
        }
        let is_removed = self.node.is_removed();
        if !std::mem::replace(&mut self.was_removed, is_removed) && is_removed {
            warn!(
                node,
                "this server was removed from the cluster, and can be shut down"
            );
        }
    }

    /// Whether this is a founder that has started again on an empty directory. No entry names the first voters,
    /// so its node must be opened with them before it takes the log.
    fn must_learn_founders(&self) -> bool {
        self.node.membership().voters.is_empty()
            && self.node.store().status().last_index == Index(0)
            && self.shared.cluster.offered_founders().is_some()
    }

    /// Whether the file `identity` must change before the node takes another message.
    pub fn must_reopen(&self) -> bool {
        self.must_learn_founders() || self.shared.cluster.corrections.pending().is_some()
    }

    fn message(&mut self, envelope: Envelope, refuse: &mpsc::Sender<String>) -> Result<()> {
        if self.must_reopen() {
            return Ok(());
        }
        let Err(why) = self.node.check_message(&envelope)? else {
            // The engine installs no snapshot of entries that it has committed.
            let snapshot = envelope
                .snapshot_end()
                .filter(|last| *last > self.node.commit_index());
            if snapshot.is_some_and(|last| {
                !self
                    .shared
                    .comparisons
                    .admit_snapshot(envelope.sender(), last)
            }) {
                return Ok(());
            }
            if self.node.replaces_unchecked(&envelope) {
                warn!(
                    node = self.shared.config.id.0,
                    "the snapshot of node {} replaces this server's log without a check for a fork: \
                     an older release has dropped the terms that would show one",
                    envelope.sender()
                );
            }
            return self.node.handle(Input::Message(envelope));
        };
        self.shared.counters.messages_refused.add(1);
        let (from, name) = (envelope.sender(), envelope.name());
        // If this fails, the connection is ending anyway.
        let _ = refuse.try_send(format!("node {from} sent an invalid {name}: {why}"));
        Ok(())
    }

    fn call(&mut self, call: Call, mut caller: Caller) -> Result<()> {
        let needs_state = call.is_command() || call.is_read();
        if let Some(why) = self
            .distrust()
            .filter(|_| needs_state && self.node.is_leader())
        {
            drop(caller.send(Answer::Elsewhere(why)));
            return Ok(());
        }
        match call {
            Call::Command { session, body } => {
                self.commands
                    .add(session, Command::User(&body).encode(), caller, rt::now());
            }
            Call::Register(client) => {
                let name = Session {
                    client,
                    sequence: 0,
                };
                self.call_in_session(name, Command::Register(client), caller);
            }
            Call::Renew(name) => self.call_in_session(name, Command::Renew(name.client), caller),
            Call::CommandInSession { session, body } => {
                self.call_in_session(session, Command::InSession(session, &body), caller);
            }
            Call::Offer(bytes) if self.node.is_leader() => {
                self.commands.offer(bytes as usize, caller, rt::now());
            }
            Call::Offer(_) => drop(caller.send(self.shared.redirect(self.node.leader()))),
            Call::Read(query) | Call::ReadHere(query) => {
                caller.query = Some(query);
                self.confirmations.add(caller);
            }
            Call::ReadIndex | Call::CatchUp => self.read_index(caller)?,
            Call::ReadAfter(index, query) => self.read_after(Index(index), query, caller),
            Call::Snapshot { covering, .. } => drop(caller.send(self.snapshot(Index(covering)))),
            Call::BeginBackup | Call::NextPiece => {
                let why = "a backup needs a connection of its own".to_owned();
                drop(caller.send(Answer::Refused(why)));
            }
            Call::Withdraw(_) => {
                let why = "only a call on a shared connection can be withdrawn".to_owned();
                drop(caller.send(Answer::Refused(why)));
            }
            Call::Status | Call::StatusOf(_) => {
                drop(caller.send(Answer::Status(Box::new(self.status()))));
            }
            Call::Found(tickets) => drop(caller.send(self.shared.cluster.found(tickets))),
            Call::AddLearner(id, address) => self.add_learner(NodeId(id), address, caller)?,
            Call::Compare => self.compare(caller)?,
            Call::Promote(id) => self.promote(NodeId(id), caller)?,
            Call::Remove(id) => self.remove(NodeId(id), caller)?,
            Call::TransferLeadership(to) => self.transfer(NodeId(to), caller)?,
        }
        Ok(())
    }

    /// Proposes what is due, and passes on all that the node has to say.
    pub fn flush(&mut self) -> Result<()> {
        self.upgrade()?;
        self.submit()?;
        self.pass_on_outputs();
        // The answers may have made room. This thread may not be the one that writes the log.
        while self.submit()? {
            self.pass_on_outputs();
            self.shared.inbox.wake_log();
        }
        self.query_unless_lent();
        self.send_query_answers();
        self.settle_pending();
        let leading = self.node.is_leader().then(|| self.node.term());
        if std::mem::replace(&mut self.leading, leading) != leading && leading.is_none() {
            // The node would answer once it learns of their fate, which a partition can prevent.
            self.dismiss_callers_of_leader(&Answer::Unknown(
                "the leader has stepped down".to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns whether the node has got any request.
    fn submit(&mut self) -> Result<bool> {
        let room = self.node.is_leader().then(|| {
            let last_index = self.node.store().last_index();
            self.commit_time
                .observe(last_index, self.node.commit_index());
            self.horizon.room_after(last_index)
        });
        let now = rt::now();
        // The commands of sessions cost the followers no time.
        (self.session_commands).release(room.and(Some(usize::MAX)), &mut self.batch, now);
        let proposed = self.commands.release(room, &mut self.batch, now);
        self.horizon.count_proposed(proposed);
        self.batch.extend(self.confirmations.release());
        if self.batch.is_empty() {
            return Ok(false);
        }
        self.node.handle_requests(self.batch.drain(..))?;
        Ok(true)
    }

    fn pass_on_outputs(&mut self) {
        self.send_envelopes();
        self.announce();
        let mut replies = std::mem::take(&mut self.replies);
        for (session, reply) in replies.drain(..) {
            self.reply(session, reply);
        }
        self.replies = replies;
    }

    fn send_query_answers(&mut self) {
        let answered = std::mem::take(&mut lock(&self.queries).answered);
        for (caller, answer) in answered {
            if let Some(why) = self.distrust() {
                let _ = caller.send(Answer::Unknown(why));
            } else {
                self.shared.counters.reads.add(1);
                let _ = caller.send_held(answer);
            }
        }
    }

    fn dismiss_callers_of_leader(&mut self, answer: &Answer) {
        self.commands.dismiss(answer);
        self.session_commands.dismiss(answer);
        self.confirmations.dismiss(answer);
    }

    /// Sends the node's messages, and keeps its replies for `pass_on_outputs`.
    fn send_envelopes(&mut self) {
        let comparisons = &self.shared.comparisons;
        let envelopes = self.node.outputs().filter_map(|output| match output {
            Output::Send(envelope) => envelope
                .snapshot_end()
                .is_none_or(|last| comparisons.release_snapshot(envelope.receiver(), last))
                .then_some(envelope),
            Output::Reply {
                client,
                sequence,
                reply,
            } => {
                self.replies.push((Session { client, sequence }, reply));
                None
            }
        });
        self.links.send(&self.shared, envelopes);
    }

    /// Whether a peer, or else the state machine, has what the disk may have lost.
    pub fn has_other_copy(&self) -> bool {
        *self.node.membership() != Membership::of([self.shared.config.id])
            || self.node.applied_index() >= self.opened_index
    }

    /// See [`Node::prepare_repair`].
    pub fn prepare_repair(
        &mut self,
        cause: &Error,
        loan: Option<Loan<Machine>>,
    ) -> Job<Result<()>> {
        let job = self.node.prepare_repair(cause, loan);
        self.send_envelopes();
        self.announce();
        let answer = Answer::Unknown("the server repairs its disk".to_owned());
        for (_, caller) in self.pending.drain(..) {
            let _ = caller.send(answer.clone());
        }
        self.dismiss_callers_of_leader(&answer);
        lock(&self.queries).dismiss(&answer);
        job
    }

    pub fn close_links(&mut self) {
        self.links.retain(&Membership::of([]), None);
    }

    /// Closes the node. `None` if the state machine is lent.
    pub fn into_parts(self) -> Option<(Machine, Links)> {
        Some((self.node.into_machine()?, self.links))
    }

    fn reply(&mut self, session: Session, reply: Reply) {
        let answer = self.answer_for(reply);
        let now = rt::now();
        if session.client == READ_CLIENT {
            let callers = self.confirmations.finish(session.sequence);
            let mut queries = lock(&self.queries);
            for caller in callers {
                if matches!(answer, Answer::Done(_)) && caller.query.is_some() {
                    queries.add(Turn::Reads, caller);
                } else {
                    let _ = caller.send(answer.clone());
                }
            }
        } else if let Some(caller) = (self.commands.finish(session, &answer, now))
            .or_else(|| self.session_commands.finish(session, &answer, now))
        {
            if let Answer::Done(body) = &answer {
                self.shared
                    .counters
                    .commands
                    .add(caller.is_applied(body).into());
            }
            let _ = caller.send(answer);
        }
    }

    fn answer_for(&self, reply: Reply) -> Answer {
        match reply {
            Reply::Done(_) if let Some(why) = self.distrust() => Answer::Unknown(why),
            Reply::Done(answer) => Answer::Done(answer),
            Reply::NotLeader { leader } if leader == Some(self.shared.config.id) => {
                Answer::Busy("too many calls wait at the leader".to_owned())
            }
            Reply::NotLeader { leader } => self.shared.redirect(leader),
            Reply::Unknown => Answer::Unknown("its entry was replaced or is outdated".to_owned()),
        }
    }
}
