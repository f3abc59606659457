//! The fixture of the node tests: a cluster in one thread, each node on a real directory. Time
//! passes only in `round`. Messages arrive in order, unless either end is in `cut_off`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use afterimage_engine::fs::OsFs;
use afterimage_engine::host::CountingEnv;
use afterimage_engine::node::{
    Input, Loan, Node, NodeBuilder, Output, Reply, Request, RequestKind, StateMachine, Task,
};
use afterimage_engine::raft::{self, Change, Refused};
use afterimage_engine::repair::Envelope;
use afterimage_engine::store::{Options, SnapshotSource};
use afterimage_engine::{Env, Event, Host, Index, Membership, NodeId, Step};
use afterimage_testing::source;

/// A state machine that appends each command to `applied`, and answers with all of that. So an
/// answer shows the order of the commands, and whether one was applied twice.
#[derive(Debug, Default, PartialEq, Eq, Clone)]
pub struct Chain {
    applied: Vec<u8>,
}

impl StateMachine for Chain {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        self.applied.extend_from_slice(command);
        self.applied.clone()
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.applied.clone()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        source(self.applied.clone())
    }
    fn reset(&mut self) {
        self.applied.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.applied.extend_from_slice(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

#[derive(Debug)]
struct TestEnv {
    random: CountingEnv,
    events: Mutex<Vec<Event>>,
}

impl Env for TestEnv {
    fn now_ms(&self) -> i64 {
        0
    }
    fn random(&self) -> u64 {
        self.random.random()
    }
    fn observe(&self, event: Event) {
        self.events.lock().unwrap().push(event);
    }
}

pub struct Cluster {
    dir: tempfile::TempDir,
    pub members: Vec<NodeId>,
    /// The voters at the very beginning.
    founders: Vec<NodeId>,
    nodes: BTreeMap<NodeId, Node<Chain>>,
    envs: BTreeMap<NodeId, Arc<TestEnv>>,
    network: VecDeque<Envelope>,
    pub cut_off: BTreeSet<NodeId>,
    /// Set if the nodes lend their state machines.
    backlog_max: Option<u64>,
    pub loans: BTreeMap<NodeId, Loan<Chain>>,
    /// The nodes whose lent state machines make no progress.
    pub stuck: BTreeSet<NodeId>,
    /// By (client, sequence).
    pub replies: BTreeMap<(u64, u64), Vec<Reply>>,
}

impl Cluster {
    pub fn new(members: u64) -> Self {
        Cluster::with_spares(members, 0)
    }

    pub fn lending(members: u64, backlog_max: u64) -> Self {
        let mut cluster = Cluster::new(members);
        cluster.backlog_max = Some(backlog_max);
        cluster.restart_all();
        cluster
    }

    /// With `spares` more nodes that may join.
    pub fn with_spares(founders: u64, spares: u64) -> Self {
        let mut cluster = Cluster {
            dir: tempfile::tempdir().unwrap(),
            members: (1..=founders + spares).map(NodeId).collect(),
            founders: (1..=founders).map(NodeId).collect(),
            nodes: BTreeMap::new(),
            envs: BTreeMap::new(),
            network: VecDeque::new(),
            cut_off: BTreeSet::new(),
            backlog_max: None,
            loans: BTreeMap::new(),
            stuck: BTreeSet::new(),
            replies: BTreeMap::new(),
        };
        cluster.open_all();
        cluster
    }

    fn open_all(&mut self) {
        for id in self.members.clone() {
            let env = Arc::new(TestEnv {
                // Each node draws other numbers, so that their election timeouts differ.
                random: CountingEnv::after(id.0 << 32),
                events: Mutex::default(),
            });
            let host = Host {
                fs: Arc::new(OsFs),
                env: env.clone(),
            };
            let config = raft::Config {
                id,
                membership: if self.founders.contains(&id) {
                    Membership::of(self.founders.clone())
                } else {
                    Membership::default()
                },
                append_bytes_max: 4096,
                inflight_max: 4,
                ..raft::Config::default()
            };
            let dir = self.dir.path().join(format!("n{id}"));
            let mut builder = NodeBuilder::new(config)
                .store(Options {
                    segment_bytes: 4096,
                    cache_bytes: 1024,
                    chunk_bytes: 256,
                    ..Options::default()
                })
                .snapshot_every(50)
                .may_found(!dir.exists());
            if let Some(max) = self.backlog_max {
                builder = builder.lend_machine(max);
            }
            let (node, _) = builder.open(host, &dir, Chain::default()).run().unwrap();
            self.nodes.insert(id, node);
            self.envs.insert(id, env);
        }
    }

    /// Ends all nodes, and opens them again on their directories.
    pub fn restart_all(&mut self) {
        self.nodes.clear();
        self.loans.clear();
        self.network.clear();
        self.open_all();
    }

    fn is_cut(&self, message: &Envelope) -> bool {
        self.cut_off.contains(&message.sender()) || self.cut_off.contains(&message.receiver())
    }

    /// One tick for each node, then steps and messages until nothing is left to do.
    pub fn round(&mut self) {
        for id in self.members.clone() {
            self.node(id).handle(Input::Tick).unwrap();
        }
        for _ in 0..100_000 {
            let mut quiet = true;
            for id in self.members.clone() {
                for task in Task::ALL {
                    if self.node(id).has_work(task) {
                        quiet &= self.node(id).step(task).unwrap() != Step::Ran;
                    }
                }
                quiet &= !self.run_machine(id);
                self.take_outputs(id);
            }
            if let Some(message) = self.network.pop_front() {
                quiet = false;
                if !self.is_cut(&message) {
                    let to = message.receiver();
                    self.node(to).handle(Input::Message(message)).unwrap();
                    self.take_outputs(to);
                }
            }
            if quiet {
                return;
            }
        }
        panic!("the cluster never comes to rest");
    }

    /// Returns whether it has made a step. A loan lasts while other work is done.
    fn run_machine(&mut self, id: NodeId) -> bool {
        if let Some(loan) = self.node(id).lend_machine().unwrap() {
            assert!(self.loans.insert(id, loan).is_none());
            return true;
        }
        if self.stuck.contains(&id) {
            return false;
        }
        let Some(mut loan) = self.loans.remove(&id) else {
            return false;
        };
        loan.step();
        self.node(id).take_machine_back(loan).unwrap();
        true
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node<Chain> {
        self.nodes.get_mut(&id).unwrap()
    }

    fn take_outputs(&mut self, id: NodeId) {
        for output in self.nodes.get_mut(&id).unwrap().outputs() {
            match output {
                Output::Send(message) => self.network.push_back(message),
                Output::Reply {
                    client,
                    sequence,
                    reply,
                } => self
                    .replies
                    .entry((client, sequence))
                    .or_default()
                    .push(reply),
            }
        }
    }

    /// Runs rounds until `done`. `what` names the condition if it is never met.
    pub fn run_until(&mut self, what: &str, mut done: impl FnMut(&Cluster) -> bool) {
        for _ in 0..1000 {
            if done(self) {
                return;
            }
            self.round();
        }
        panic!("never: {what}");
    }

    /// The leader with the highest term among the nodes that are not cut off.
    pub fn leader(&self) -> Option<NodeId> {
        self.nodes
            .iter()
            .filter(|(id, node)| node.is_leader() && !self.cut_off.contains(id))
            .max_by_key(|(_, node)| node.term())
            .map(|(&id, _)| id)
    }

    pub fn wait_for_leader(&mut self) -> NodeId {
        self.run_until("a leader", |cluster| cluster.leader().is_some());
        self.leader().unwrap()
    }

    /// Makes the change at the leader, and waits until it is committed there.
    pub fn change(&mut self, change: Change) {
        let leader = self.wait_for_leader();
        for _ in 0..100 {
            let answer = self.node(leader).change_membership(change).unwrap();
            match answer {
                Ok((index, _)) => {
                    return self.run_until("the change is committed", |cluster| {
                        cluster.nodes[&leader].commit_index() >= index
                    });
                }
                Err(Refused::NotCaughtUp(_) | Refused::CommitUnknown) => self.round(),
                Err(refused) => panic!("{refused:?}"),
            }
        }
        panic!("never made: {change:?}");
    }

    /// Hands a client's request to a node, and collects its immediate outputs. No time passes.
    pub fn request(
        &mut self,
        to: NodeId,
        (client, sequence): (u64, u64),
        kind: RequestKind,
        body: &[u8],
    ) {
        let request = Request {
            client,
            sequence,
            kind,
            body: body.to_vec(),
        };
        self.node(to).handle(Input::Request(request)).unwrap();
        self.take_outputs(to);
    }

    /// Sends the request to the leader, again and again, until it is done.
    fn call(&mut self, client: u64, sequence: u64, kind: RequestKind, body: &[u8]) -> Vec<u8> {
        for _ in 0..100 {
            let leader = self.wait_for_leader();
            self.replies.remove(&(client, sequence));
            self.request(leader, (client, sequence), kind, body);
            self.run_until("an answer", |cluster| {
                cluster.replies.contains_key(&(client, sequence))
            });
            let mut replies = self.replies.remove(&(client, sequence)).unwrap();
            assert_eq!(replies.len(), 1, "one request, one answer");
            if let Some(Reply::Done(answer)) = replies.pop() {
                return answer;
            }
        }
        panic!("the request is never done");
    }

    pub fn command(&mut self, client: u64, sequence: u64, body: &[u8]) -> Vec<u8> {
        self.call(client, sequence, RequestKind::Command, body)
    }

    pub fn query(&mut self) -> Vec<u8> {
        self.call(u64::MAX, 1, RequestKind::Query, b"")
    }

    /// Runs until the state machine of every member has these commands.
    pub fn run_until_applied(&mut self, applied: &[u8]) {
        self.run_until("all members agree", |cluster| {
            let mut nodes = cluster.nodes.values();
            nodes.all(|node| node.machine().applied == applied)
        });
    }

    /// How often the node has restored its state from a snapshot since it was opened.
    pub fn restore_count(&self, id: NodeId) -> usize {
        let events = self.envs[&id].events.lock().unwrap();
        let restored = |event: &&Event| matches!(event, Event::Restored { .. });
        events.iter().filter(restored).count()
    }
}
