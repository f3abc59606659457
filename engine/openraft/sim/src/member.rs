//! Adapts OpenRaft, on the engine's stores, to the simulator's `Member` trait. `open` opens the
//! stores, and the first `handle` starts OpenRaft. Each input spawns an async task if it needs one.
//! Tasks run only in `run_tasks`, so nothing happens between the simulator's calls.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use afterimage_engine::raft::{Change, LogView, NotLeader, Refused};
use afterimage_engine::rule::Rule;
use afterimage_engine::store::Options;
use afterimage_engine_sim::contents;
use afterimage_openraft::{LogStore, SnapshotStore, StateMachine, Stepper, position, safe};
use afterimage_sim::member::*;
use afterimage_sim::mutants::{FsBug, Plant};
use openraft::async_runtime::WatchReceiver;
use openraft::{
    BasicNode, ChangeMembers, Config, ReadPolicy, ServerState, Snapshot, SnapshotPolicy,
};

use crate::Types;
use crate::log::{ACKS_BEFORE_SYNC, Log, TRUNCATION_LEFT_OUT, VOTE_NOT_SAVED};
use crate::machine::Replica;
use crate::message::{self, Message, Response};
use crate::network::Link;
use crate::observer::{Observer, Unobserved};
use crate::runtime::Tasks;
use crate::shared::Shared;

type Machine = StateMachine<Types, Replica>;
type Raft = openraft::Raft<Types, Machine>;

pub struct OpenRaft {
    start: Start,
    /// The executor of this member's async tasks.
    tasks: Tasks,
    shared: Shared,
    observer: Arc<Observer>,
    /// Carries out the log's file operations.
    stepper: Stepper<Types>,
    snapshots: SnapshotStore<Types>,
    /// Taken by the first `handle`, so that the simulator reads `contents` before OpenRaft writes.
    stores: Option<(LogStore<Types>, Machine)>,
    /// OpenRaft, once it runs, or the reason why it does not.
    raft: Rc<OnceCell<Result<Raft, String>>>,
    /// A log error that OpenRaft has already received. The next `handle` returns it.
    failure: Option<Error>,
}

impl Member for OpenRaft {
    const NAME: &'static str = "openraft";
    type Message = Message;
    /// The one background task that the simulator steps is `stepper`. It is unrelated to `tasks`.
    const TASKS: usize = 1;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member(
            ACKS_BEFORE_SYNC,
            "the log store says that entries are durable when it was given them",
        ),
        MutantInfo::of_member(VOTE_NOT_SAVED, "the log store never writes a vote"),
        MutantInfo::of_member(
            TRUNCATION_LEFT_OUT,
            "the log store says that it has truncated, and has not",
        ),
        MutantInfo {
            plant: Plant::Fs(FsBug::NoSync("log-*")),
            ..MutantInfo::of_member(
                "ack-before-sync",
                "the engine acknowledges entries before it has synced them",
            )
        },
        MutantInfo {
            plant: Plant::Fs(FsBug::NoSync("snapshot-*")),
            ..MutantInfo::of_member(
                "snapshot-renamed-before-sync",
                "a snapshot gets its name before its data is synced",
            )
        },
        MutantInfo {
            plant: Plant::Switch(|| Box::new(Rule::DamagedTailsAreNotTorn.broken())),
            ..MutantInfo::of_member(
                "damaged-tail-cut",
                "an open discards a damaged last record, as `Store::open` does; needs a `rot` step",
            )
        },
    ];

    async fn open(start: Start) -> Result<Self, Error> {
        // The checkers get their events through `env`. `Observer` translates votes, commits and
        // memberships for them. `Unobserved` drops all events; the snapshot store always uses it.
        let env = start.host.env.clone();
        let observer = Arc::new(Observer::new(start.id, env.clone()));
        let host = |env| Host {
            fs: start.host.fs.clone(),
            env,
        };
        let cluster = &start.cluster;
        let options = Options {
            segment_bytes: cluster.segment_bytes,
            cache_bytes: cluster.cache_bytes as usize,
            chunk_bytes: cluster.chunk_bytes as usize,
            commit_hint_every: cluster.commit_hint_every,
            reserve_bytes: cluster.reserve_bytes,
            ..Options::default()
        };
        let shared = Shared::default();
        // RPC numbers start at random, so that responses from before a restart match none. The
        // shift leaves room to count up.
        shared.lock().last_rpc = env.random() >> 32;
        let replica = Replica {
            shared: shared.clone(),
            observer: observer.clone(),
            arrived: Vec::new(),
        };
        let log =
            LogStore::open_stepped(host(observer.clone()), Path::new("/log"), options.clone());
        let (log, stepper) = log?;
        let unobserved = host(Arc::new(Unobserved(env)));
        let machine = StateMachine::open(unobserved, Path::new("/snapshots"), options, replica)?;
        Ok(OpenRaft {
            tasks: Tasks::new(),
            shared,
            observer,
            stepper,
            snapshots: machine.snapshots().clone(),
            stores: Some((log, machine)),
            raft: Rc::default(),
            failure: None,
            start,
        })
    }

    fn contents(&self) -> Result<Option<Contents>, Error> {
        let contents = contents::read(self.stepper.store())?;
        self.observer.note_entries(&contents.entries);
        Ok(Some(Contents {
            // The vote as it was cast. OpenRaft may have saved the election's winner over it.
            hard_state: self.observer.with_noted_vote(contents.hard_state),
            ..contents
        }))
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        if let Some((log, machine)) = self.stores.take() {
            self.start_raft(log, machine)?;
        }
        // Until OpenRaft has started, inputs are dropped.
        if let Some(raft) = self.raft()? {
            match input {
                // The simulator advances the clock. `run_tasks` fires the timers that are due.
                Input::Tick => {}
                Input::Message { from, message } => self.receive(raft, from, message),
                Input::Request(request) => self.serve(raft, request, out),
            }
        }
        self.run_tasks(out);
        Ok(())
    }

    fn has_work(&self, _: usize) -> bool {
        self.stepper.has_work()
    }

    fn step(&mut self, _: usize, out: &mut Out<Message>) -> Result<Step, Error> {
        let step = self.stepper.step().unwrap_or_else(|error| {
            // Reported later, so that OpenRaft's reaction to the error is tested too.
            self.failure = Some(error.into());
            Step::Idle
        });
        self.run_tasks(out);
        Ok(step)
    }

    fn status(&self) -> Status {
        let Some(Ok(raft)) = self.raft.get() else {
            return Status::default();
        };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.local_committed.as_ref().map(position);
        Status {
            leader: metrics.state == ServerState::Leader,
            term: Term(metrics.current_term),
            commit: committed.map(|(index, _)| index).unwrap_or_default(),
            applied: self.shared.lock().applied.0,
        }
    }

    fn digest(&self) -> u64 {
        self.shared.lock().service.digest()
    }

    /// `None`: OpenRaft has not started yet. `Some(Err(_))`: refused. `Some(Ok(position))`: begun.
    /// A transfer writes no entry, so its position is `None`.
    fn operate(&mut self, ask: Operate, out: &mut Out<Message>) -> Result<Option<Answer>, Error> {
        let Some(raft) = self.raft()? else {
            return Ok(None);
        };
        if !self.status().leader {
            let leader = leader(&raft);
            return Ok(Some(Err(Refused::NotLeader(NotLeader { leader }))));
        }
        let agreed = match ask {
            Operate::Transfer(to) => {
                self.tasks.spawn(async move {
                    // This fails if OpenRaft has stopped, which the next call reports.
                    raft.trigger().transfer_leader(to.0).await.ok();
                });
                Ok(None)
            }
            Operate::Change(change) => self.change(raft, change).map(Some),
        };
        self.run_tasks(out);
        Ok(Some(agreed))
    }
}

impl OpenRaft {
    fn start_raft(&mut self, log: LogStore<Types>, machine: Machine) -> Result<(), Error> {
        let Start { id, cluster, .. } = &self.start;
        let (id, tick_ms) = (*id, u64::from(cluster.tick_ms));
        let election_ms = u64::from(cluster.election_ticks) * tick_ms;
        let config = Config {
            heartbeat_interval: u64::from(cluster.heartbeat_ticks) * tick_ms,
            election_timeout_min: election_ms,
            election_timeout_max: 2 * election_ms,
            snapshot_policy: match cluster.snapshot_every {
                0 => SnapshotPolicy::Never,
                every => SnapshotPolicy::LogsSinceLast(every),
            },
            max_in_snapshot_log_to_keep: cluster.trailing_entries,
            ..Config::default()
        };
        let config = safe(config)?;
        let mut log = Log {
            inner: log,
            observer: self.observer.clone(),
            shared: self.shared.clone(),
            id,
            term: Term(0),
            bug: self.start.mutant.map(|mutant| mutant.name),
        };
        log.report_initial_role(self.stepper.store().hard_state());
        let shared = self.shared.clone();
        // This link is only the factory of the links to other members. Its `to` is not used.
        let link = Link {
            shared: shared.clone(),
            to: id,
            election_timeout: Duration::from_millis(election_ms),
        };
        let node = |id: &NodeId| (id.0, BasicNode::default());
        let members: BTreeMap<_, _> = self.start.members.iter().map(node).collect();
        let started = self.raft.clone();
        self.tasks.spawn(async move {
            let raft = Raft::new(id.0, config, link, log, machine).await;
            let raft = raft.map_err(|fatal| fatal.to_string());
            let Ok(raft) = started.get_or_init(|| raft).clone() else {
                return;
            };
            if id == NodeId(1) {
                // Node 1 founds the cluster. On its later starts OpenRaft refuses this call.
                raft.initialize(members).await.ok();
            }
        });
        Ok(())
    }

    /// OpenRaft, if it runs. If it has stopped, the error says why.
    fn raft(&self) -> Result<Option<Raft>, Error> {
        match self.raft.get() {
            None => Ok(None),
            Some(Err(why)) => Err(self.error_from_text(why)),
            Some(Ok(raft)) => match &raft.metrics().borrow_watched().running_state {
                Ok(()) => Ok(Some(raft.clone())),
                Err(fatal) => Err(self.error_from_text(&fatal.to_string())),
            },
        }
    }

    /// OpenRaft keeps only the text of an error, but the simulator tells a bug from a fault by its
    /// type. A fault of the simulated disk, or a full disk, becomes `Poisoned`. Damage becomes the
    /// log's own error, if reading the log confirms it.
    fn error_from_text(&self, why: &str) -> Error {
        const FAULTS: [&str; 5] = [
            "injected",
            "the power is off",
            "read-only since an error",
            "is unreadable",
            "the disk is full",
        ];
        if FAULTS.iter().any(|fault| why.contains(fault)) {
            afterimage_engine::Error::Poisoned.into()
        } else if why.contains("is corrupt at offset")
            && let Err(error) = self.read_log()
        {
            error.into()
        } else {
            why.into()
        }
    }

    fn read_log(&self) -> Result<(), afterimage_engine::Error> {
        let store = self.stepper.store();
        let mut next = store.first_index();
        while next <= store.last_index() {
            next = next + store.entries(next, usize::MAX)?.len() as u64;
        }
        Ok(())
    }

    /// Runs the async tasks, and passes on their outputs.
    fn run_tasks(&mut self, out: &mut Out<Message>) {
        self.tasks.run();
        out.append(&mut self.shared.lock().out);
        if let Some(Ok(raft)) = self.raft.get() {
            let metrics = raft.metrics();
            self.observer
                .report_members(&metrics.borrow_watched().membership_config);
        }
    }

    /// Begins a change of the members, unless there is nothing to change. Returns the index and
    /// term that its entry will get.
    fn change(&self, raft: Raft, change: Change) -> Result<(Index, Term), Refused> {
        let metrics = raft.metrics().borrow_watched().clone();
        let members = &metrics.membership_config;
        let committed = metrics.local_committed.as_ref().map(position);
        // OpenRaft's joint consensus does not need a commit in the leader's term first. But the
        // checkers assume single-server changes, which do.
        if committed.map(|(_, term)| term).unwrap_or_default() != Term(metrics.current_term) {
            return Err(Refused::CommitUnknown);
        }
        if members.get_joint_config().len() > 1 {
            let at = members.log_id().as_ref().map(position);
            let (index, _) = at.unwrap_or_default();
            return Err(Refused::ChangePending { index });
        }
        let is_voter = |id: NodeId| members.voter_ids().any(|voter| voter == id.0);
        let is_member = |id: NodeId| members.get_node(&id.0).is_some();
        let asked = match change {
            Change::AddLearner(id) if is_member(id) => return Err(Refused::IsMember(id)),
            Change::AddLearner(id) => {
                ChangeMembers::AddNodes([(id.0, BasicNode::default())].into())
            }
            Change::Promote(id) if !is_member(id) || is_voter(id) => {
                return Err(Refused::NotLearner(id));
            }
            Change::Promote(id) => ChangeMembers::AddVoterIds([id.0].into()),
            Change::Remove(id) if !is_member(id) => return Err(Refused::NotMember(id)),
            Change::Remove(id) if !is_voter(id) => ChangeMembers::RemoveNodes([id.0].into()),
            Change::Remove(id) if members.voter_ids().count() == 1 => {
                return Err(Refused::LastVoter(id));
            }
            Change::Remove(id) => ChangeMembers::RemoveVoters([id.0].into()),
        };
        self.tasks.spawn(async move {
            // The operator asks again until the change is made.
            let retain_as_learner = false;
            raft.change_membership(asked, retain_as_learner).await.ok();
        });
        // The new entry follows the last one. OpenRaft's indexes start at 0, the engine's at 1.
        let last = metrics.last_log_index.map_or(0, |last| last + 1);
        Ok((Index(last + 1), Term(metrics.current_term)))
    }

    fn receive(&self, raft: Raft, from: NodeId, message: Message) {
        let (shared, snapshots) = (self.shared.clone(), self.snapshots.clone());
        let answer = move |number, response| {
            let message = Message::Answer(number, response);
            shared.lock().out.send(from, message);
        };
        match message {
            Message::Append(number, rpc) => self.tasks.spawn(async move {
                let (term, end) = message::term_and_last_index(&rpc);
                if let Ok(done) = raft.append_entries(rpc).await {
                    // The checkers know only the log's store, which learns of a snapshot later.
                    let saved = snapshots.store().snapshot();
                    let is_covered = saved.is_some_and(|meta| end <= meta.last_index);
                    let end = if is_covered { Index(0) } else { end };
                    answer(number, Response::Append(done, term, end));
                }
            }),
            Message::Vote(number, rpc) => self.tasks.spawn(async move {
                if let Ok(done) = raft.vote(rpc).await {
                    answer(number, Response::Vote(done));
                }
            }),
            Message::Snapshot(number, vote, meta, data) => self.tasks.spawn(async move {
                let Ok(mut snapshot) = snapshots.receive(&meta).await else {
                    return;
                };
                if snapshot.push::<Types>(data.0.to_vec()).await.is_err() {
                    return;
                }
                let snapshot = Snapshot { meta, snapshot };
                if let Ok(done) = raft.install_full_snapshot(vote, snapshot).await {
                    answer(number, Response::Snapshot(done));
                }
            }),
            Message::TransferLeader(number, rpc) => self.tasks.spawn(async move {
                if let Ok(done) = raft.handle_transfer_leader(rpc).await {
                    answer(number, Response::TransferLeader(done));
                }
            }),
            Message::Answer(number, response) => {
                let waiter = self.shared.lock().waiters.remove(&number);
                if let Some(waiter) = waiter {
                    // The task that asked may have given up.
                    waiter.send(response).ok();
                }
            }
        }
    }

    fn serve(&self, raft: Raft, request: Request, out: &mut Out<Message>) {
        if !self.status().leader {
            return out.refuse(&request, leader(&raft));
        }
        let shared = self.shared.clone();
        match request.kind {
            // The client is answered when the command is applied. If that fails, the client asks
            // again.
            RequestKind::Command => self.tasks.spawn(async move {
                raft.client_write(Command::from(&request)).await.ok();
            }),
            RequestKind::Query => self.tasks.spawn(async move {
                let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                let state = &mut *shared.lock();
                if confirmed.is_ok() {
                    state.service.read(&request, &mut state.out);
                }
            }),
        }
    }
}

/// The leader, if it is another node. A leader that was removed goes on naming itself.
fn leader(raft: &Raft) -> Option<NodeId> {
    let leader = raft.metrics().borrow_watched().current_leader;
    leader.filter(|id| id != raft.node_id()).map(NodeId)
}
