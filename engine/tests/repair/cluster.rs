//! A cluster of nodes on real files, driven by hand.

use std::assert_matches;
use std::fs;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use afterimage_engine::fs::OsFs;
use afterimage_engine::host::CountingEnv;
use afterimage_engine::node::{
    Input, Node, NodeBuilder, Output, Request, RequestKind, StateMachine, Task,
};
use afterimage_engine::repair::{Envelope, RepairEvent, RepairOptions};
use afterimage_engine::store::{Options, SnapshotSource};
use afterimage_engine::{Env, Error, Event, Host, Index, Membership, NodeId, raft};
use afterimage_testing::{Memory, Peers, files_in, segments};

pub struct Stateless;

impl StateMachine for Stateless {
    fn apply(&mut self, _: Index, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(vec![7; 3000]))
    }
    fn reset(&mut self) {}
    fn restore(&mut self, _: &[u8]) {}
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

#[derive(Default)]
pub struct Watching(Mutex<CountingEnv>, Mutex<Vec<RepairEvent>>);

impl Watching {
    /// Goes on as if this many random numbers had been drawn.
    pub fn continue_after(&self, numbers: u64) {
        *self.0.lock().unwrap() = CountingEnv::after(numbers);
    }
}

impl Env for Watching {
    fn now_ms(&self) -> i64 {
        1_700_000_000_000
    }
    fn random(&self) -> u64 {
        let number = self.0.lock().unwrap().random();
        number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8
    }
    fn observe(&self, event: Event) {
        if let Event::Repair(event) = event {
            self.1.lock().unwrap().push(*event);
        }
    }
}

/// Members in the directories `1`, `2` and so on. Messages arrive at once, by way of their bytes.
pub struct Cluster {
    dir: tempfile::TempDir,
    pub env: Arc<Watching>,
    options: RepairOptions,
    pub nodes: Vec<Option<Node<Stateless>>>,
    /// No message gets from the first member to the second.
    cut: Option<(NodeId, NodeId)>,
    /// The receiver of each fetched piece so far. Those beyond `pieces_max` for one member are lost.
    pub pieces: Vec<NodeId>,
    pub pieces_max: usize,
    /// The members with a higher ID join later.
    pub founders: u64,
    pub may_found: bool,
    pub trailing_entries: u64,
    /// Those with which nodes have stopped.
    pub errors: Vec<Error>,
}

impl Cluster {
    pub fn new(size: u64) -> Self {
        Cluster::with(size, RepairOptions::default(), None)
    }

    /// The cut begins after the handshakes.
    pub fn with(size: u64, options: RepairOptions, cut: Option<(NodeId, NodeId)>) -> Self {
        let mut cluster = Cluster {
            cut: None,
            pieces: Vec::new(),
            pieces_max: usize::MAX,
            trailing_entries: 0,
            founders: size,
            may_found: true,
            errors: Vec::new(),
            dir: tempfile::tempdir().unwrap(),
            env: Arc::default(),
            options,
            nodes: (0..size).map(|_| None).collect(),
        };
        (1..=size).for_each(|id| cluster.open(id).unwrap());
        cluster.ticks(1);
        cluster.cut = cut;
        cluster.ticks(49);
        cluster.propose(&[0; 1200]);
        cluster.propose(b"the last command");
        cluster
    }

    pub fn host(&self) -> Host {
        let (fs, env) = (Arc::new(OsFs), self.env.clone());
        Host { fs, env }
    }

    pub fn path(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub fn close(&mut self, id: u64) -> PathBuf {
        self.nodes[id as usize - 1] = None;
        self.path(id)
    }

    pub fn node(&self, id: u64) -> &Node<Stateless> {
        self.nodes[id as usize - 1].as_ref().unwrap()
    }

    pub fn open(&mut self, id: u64) -> Result<(), Error> {
        let founders = (1..=self.founders).filter(|_| id <= self.founders);
        let config = raft::Config {
            id: NodeId(id),
            membership: Membership::of(founders.map(NodeId)),
            election_ticks: 10,
            ..raft::Config::default()
        };
        let builder = NodeBuilder::new(config)
            .store(Options {
                segment_bytes: 2048,
                reserve_bytes: 0,
                chunk_bytes: 1024,
                trailing_entries: self.trailing_entries,
                ..Options::default()
            })
            .snapshot_every(1000)
            .repair_itself(self.options)
            .may_found(self.may_found);
        let dir = self.close(id);
        self.nodes[id as usize - 1] = Some(builder.open(self.host(), &dir, Stateless).run()?.0);
        Ok(())
    }

    pub fn settle(&mut self) {
        loop {
            let mut mail = Vec::new();
            for node in self.nodes.iter_mut().flatten() {
                run_tasks(node);
                mail.extend(node.outputs().filter_map(|output| match output {
                    Output::Send(envelope) => Some(envelope),
                    Output::Reply { .. } => None,
                }));
            }
            if mail.is_empty() {
                return;
            }
            for sent in mail {
                let (from, to, bytes) = (sent.sender(), sent.receiver(), sent.attachment());
                let history = sent.history();
                let parts = |bytes| {
                    Envelope::from_parts(from, to, sent.message().cloned(), bytes, &history)
                };
                assert_eq!(parts(&bytes).as_ref(), Some(&sent));
                assert!((1..bytes.len()).all(|len| parts(&bytes[..len]).is_none()));
                if sent.name() == "fetched-piece" {
                    if self.pieces_to(to) == self.pieces_max {
                        continue;
                    }
                    self.pieces.push(to);
                }
                if let Some(node) = &mut self.nodes[to.0 as usize - 1]
                    && self.cut != Some((from, to))
                {
                    node.check_message(&sent).unwrap().unwrap();
                    node.handle(Input::Message(sent)).unwrap();
                }
            }
        }
    }

    pub fn pieces_to(&self, id: NodeId) -> usize {
        self.pieces.iter().filter(|to| **to == id).count()
    }

    pub fn ticks(&mut self, count: u32) {
        for _ in 0..count {
            for place in &mut self.nodes {
                if let Some(Err(error)) = place.as_mut().map(|node| node.handle(Input::Tick)) {
                    assert_matches!(error, Error::Forked { .. });
                    self.errors.push(error);
                    *place = None;
                }
            }
            self.settle();
        }
    }

    pub fn leader(&mut self) -> Option<&mut Node<Stateless>> {
        self.nodes.iter_mut().flatten().find(|it| it.is_leader())
    }

    pub fn change(&mut self, change: raft::Change) {
        let changed = self.leader().unwrap().change_membership(change);
        changed.unwrap().unwrap();
        self.ticks(10);
    }

    pub fn transfer(&mut self, to: u64) {
        self.leader()
            .unwrap()
            .transfer_leadership(NodeId(to))
            .unwrap()
            .ok();
        self.ticks(2);
        assert!(self.node(to).is_leader());
    }

    pub fn save_snapshot(&mut self, id: u64) {
        let node = self.nodes[id as usize - 1].as_mut().unwrap();
        node.request_snapshot(node.applied_index());
        self.settle();
    }

    pub fn add_learner(&mut self) -> NodeId {
        self.nodes.push(None);
        let id = NodeId(self.nodes.len() as u64);
        self.open(id.0).unwrap();
        self.change(raft::Change::AddLearner(id));
        // A joiner is in doubt until a new entry is committed.
        self.ticks(10);
        id
    }

    /// Of a member that runs.
    pub fn back_up(&self, id: u64) {
        copy_files(&self.path(id), &self.path(100 + id));
    }

    pub fn roll_back(&mut self, id: u64) {
        fs::remove_dir_all(self.close(id)).unwrap();
        copy_files(&self.path(100 + id), &self.path(id));
    }

    /// Whether there is a leader, and all members are repaired and have applied its log.
    pub fn is_sound(&mut self) -> bool {
        let last = self.leader().map(|it| it.store().status().last_index);
        let is_sound = |it: &Node<_>| it.doubt().is_none() && Some(it.applied_index()) == last;
        self.nodes
            .iter()
            .all(|it| it.as_ref().is_some_and(is_sound))
    }

    pub fn propose(&mut self, body: &[u8]) {
        let leader = self.leader().unwrap();
        let request = Request {
            client: 1,
            sequence: leader.store().status().last_index.0,
            kind: RequestKind::Command,
            body: body.to_vec(),
        };
        leader.handle(Input::Request(request)).unwrap();
        self.ticks(10);
    }

    /// Closes the member, and flips a bit in its last entry.
    pub fn damage(&mut self, id: u64) -> PathBuf {
        self.damage_entry(id, b"the last")
    }

    pub fn damage_entry(&mut self, id: u64, start: &[u8; 8]) -> PathBuf {
        let dir = self.close(id);
        let found = segments(&dir).into_iter().rev().find_map(|path| {
            let bytes = fs::read(&path).unwrap();
            let at = bytes.windows(8).position(|it| it == start)?;
            Some((path, bytes, at))
        });
        let (path, mut bytes, at) = found.unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
        dir
    }

    pub fn take_events(&self) -> Vec<RepairEvent> {
        std::mem::take(&mut self.env.1.lock().unwrap())
    }
}

/// Member 1 of two, whose peer is played by the test.
pub fn lone_follower(disk: &Memory, backlog_max: Option<u64>) -> (Node<Stateless>, Peers) {
    let config = raft::Config {
        membership: Membership::of([1, 2].map(NodeId)),
        ..raft::Config::default()
    };
    let mut builder = NodeBuilder::new(config).may_found(true).store(Options {
        segment_bytes: 2048,
        reserve_bytes: 0,
        ..Options::default()
    });
    if let Some(max) = backlog_max {
        builder = builder.lend_machine(max);
    }
    let host = Host {
        fs: Arc::new(disk.clone()),
        env: Arc::<Watching>::default(),
    };
    let (mut node, _) = builder.open(host, "1".as_ref(), Stateless).run().unwrap();
    let peers = Peers::greet(&mut node, NodeId(1), &[NodeId(2)]);
    (node, peers)
}

pub fn run_tasks(node: &mut Node<Stateless>) {
    while let Some(task) = Task::ALL.into_iter().find(|task| node.has_work(*task)) {
        node.step(task).unwrap();
    }
}

pub fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in files_in(from).iter().filter(|file| !file.ends_with("LOCK")) {
        fs::copy(file, to.join(file.file_name().unwrap())).unwrap();
    }
}
