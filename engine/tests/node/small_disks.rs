//! The fixture of `space.rs`: three nodes on small simulated disks. The sizes are the server's
//! defaults, divided by 256.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use afterimage_disk::disk::{Fates, SimFs};
use afterimage_engine::host::CountingEnv;
use afterimage_engine::node::session::Command;
use afterimage_engine::node::{
    Input, Node, NodeBuilder, Output, Reply, Request, RequestKind, StateMachine, Task,
};
use afterimage_engine::raft;
use afterimage_engine::repair::Envelope;
use afterimage_engine::store::{Batch, Options, SnapshotSource, Store};
use afterimage_engine::{Entry, Host, Index, Membership, NodeId, Step, Term};
use afterimage_testing::{source, vote};

pub const KIB: u64 = 1 << 10;
pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub const SNAPSHOT_BYTES: u64 = 1024 * KIB;
pub const COMMAND_BYTES: u64 = 2 * KIB;
pub const ELECTION_TICKS: u32 = 10;
const DIR: &str = "/raft";

/// Counts its commands. Its snapshot is padded to a given size.
pub struct Counter {
    pub count: u64,
    state_bytes: u64,
    arriving: Vec<u8>,
    snapshots: Arc<AtomicU64>,
}

impl StateMachine for Counter {
    fn apply(&mut self, _: Index, _: &[u8]) -> Vec<u8> {
        self.count += 1;
        self.query(&[])
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.count.to_le_bytes().to_vec()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.snapshots.fetch_add(1, Ordering::Relaxed);
        let mut data = self.query(&[]);
        data.resize(self.state_bytes as usize, 7);
        source(data)
    }
    fn reset(&mut self) {
        self.arriving.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.arriving.extend_from_slice(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        self.count = u64::from_le_bytes(*self.arriving.first_chunk().unwrap());
        Ok(())
    }
}

pub struct Cluster {
    pub disks: BTreeMap<NodeId, SimFs>,
    pub nodes: BTreeMap<NodeId, Node<Counter>>,
    state_bytes: u64,
    network: VecDeque<Envelope>,
    /// The number of acknowledged commands.
    pub done: u64,
    /// The ticks at which a node's writer was waiting for space.
    pub stalls: u64,
    snapshots: Arc<AtomicU64>,
    starts: u64,
}

impl Cluster {
    /// No node is running yet.
    pub fn new(disk_kib: [u64; 3], state_kib: u64) -> Self {
        let disk = |(id, kib): (NodeId, u64)| {
            let disk = SimFs::new(id.0);
            disk.limit_space(Some(kib * KIB));
            (id, disk)
        };
        let disks = NODES.into_iter().zip(disk_kib).map(disk).collect();
        Cluster::on(disks, state_kib * KIB, 0)
    }

    fn on(disks: BTreeMap<NodeId, SimFs>, state_bytes: u64, done: u64) -> Self {
        Cluster {
            disks,
            nodes: BTreeMap::new(),
            state_bytes,
            network: VecDeque::new(),
            done,
            stalls: 0,
            snapshots: Arc::default(),
            starts: 0,
        }
    }

    /// A cluster on copies of the disks. In neither may a node be running.
    pub fn fork(&self) -> Self {
        let disks = self.disks.iter().map(|(&id, disk)| {
            // A fork has no limit.
            let copy = disk.fork();
            copy.limit_space(disk.boot().free_space(Path::new("/")));
            (id, copy)
        });
        Cluster {
            starts: self.starts,
            ..Cluster::on(disks.collect(), self.state_bytes, self.done)
        }
    }

    fn boot(&mut self, id: NodeId) -> Host {
        self.starts += 1;
        Host {
            fs: self.disks[&id].boot(),
            env: Arc::new(CountingEnv::after(self.starts << 32)),
        }
    }

    /// Appends the same commands to each log, without a node and so without a snapshot, until a disk
    /// is full. Returns whether any command has reached all logs.
    pub fn fill_logs(&mut self) -> bool {
        let stores = NODES.map(|id| {
            let open = Store::open(self.boot(id), Path::new(DIR), options());
            open.run().unwrap().0
        });
        let done_before = self.done;
        while stores.iter().all(|store| append(store, self.done + 1)) {
            self.done += 1;
        }
        self.done > done_before
    }

    pub fn start(&mut self, ids: &[NodeId]) {
        for &id in ids {
            let host = self.boot(id);
            let machine = Counter {
                count: 0,
                state_bytes: self.state_bytes,
                arriving: Vec::new(),
                snapshots: self.snapshots.clone(),
            };
            let opened = builder(id).open(host, Path::new(DIR), machine).run();
            self.nodes.insert(id, opened.unwrap().0);
        }
    }

    pub fn cut_power(&mut self, seed: u64) {
        for disk in self.disks.values() {
            disk.power_cut_unreported(&Fates::Random(seed));
        }
        self.nodes.clear();
        self.network.clear();
    }

    /// The number of snapshots that all nodes together have begun to save.
    pub fn snapshots(&self) -> u64 {
        self.snapshots.load(Ordering::Relaxed)
    }

    /// One tick, then all the work that follows from it, in at most `steps` steps.
    fn round(&mut self, steps: &mut u64) {
        for node in self.nodes.values_mut() {
            self.stalls += u64::from(node.store().status().is_stalled);
            node.handle(Input::Tick).unwrap();
        }
        // A task that has stalled waits for the next tick, as in the server.
        let mut stalled = Vec::new();
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for (&id, node) in &mut self.nodes {
                for task in Task::ALL {
                    if *steps > 0 && node.has_work(task) && !stalled.contains(&(id, task)) {
                        *steps -= 1;
                        is_busy = true;
                        if node.step(task).unwrap() == Step::Stalled {
                            stalled.push((id, task));
                        }
                    }
                }
                for output in node.outputs() {
                    match output {
                        Output::Send(message) => self.network.push_back(message),
                        Output::Reply {
                            sequence,
                            reply: Reply::Done(count),
                            ..
                        } => {
                            assert_eq!(count, sequence.to_le_bytes(), "lost or applied twice");
                            self.done = self.done.max(sequence);
                        }
                        Output::Reply { .. } => {}
                    }
                }
            }
            for message in self.network.drain(..) {
                is_busy = true;
                if let Some(node) = self.nodes.get_mut(&message.receiver()) {
                    node.handle(Input::Message(message)).unwrap();
                }
            }
        }
    }

    /// Sends the next command until it is acknowledged, or for `ticks`. Returns whether it was.
    pub fn write(&mut self, ticks: u32) -> bool {
        self.write_in_steps(ticks, &mut { u64::MAX })
    }

    /// Like `write`, but also ends when it has used up `steps`.
    pub fn write_in_steps(&mut self, ticks: u32, steps: &mut u64) -> bool {
        let sequence = self.done + 1;
        let mut sent_in = None;
        for _ in 0..ticks {
            let leaders = self.nodes.values_mut().filter(|node| node.is_leader());
            if let Some(leader) = leaders.max_by_key(|node| node.term())
                && sent_in.replace(leader.term()) != Some(leader.term())
            {
                let request = Request {
                    client: 1,
                    sequence,
                    kind: RequestKind::Command,
                    body: vec![1; COMMAND_BYTES as usize],
                };
                leader.handle(Input::Request(request)).unwrap();
            }
            self.round(steps);
            if self.done == sequence || *steps == 0 {
                break;
            }
        }
        self.done == sequence
    }

    /// Writes commands of this total size. Each may take ten election timeouts.
    #[track_caller]
    pub fn write_kib(&mut self, kib: u64) {
        for _ in 0..kib * KIB / COMMAND_BYTES {
            let is_done = self.write(10 * ELECTION_TICKS);
            let stores: Vec<_> = self.nodes.values().map(Node::store).collect();
            let statuses = || stores.iter().map(|s| s.status()).collect::<Vec<_>>();
            assert!(is_done, "stuck after {}: {:#?}", self.done, statuses());
        }
    }
}

/// Appends the command of this number, unless the log has it. Returns whether it is durable.
fn append(store: &Store, sequence: u64) -> bool {
    if store.status().last_index < Index(sequence) {
        let command = Command {
            client: 1,
            sequence,
            body: &[1; COMMAND_BYTES as usize],
        };
        let entry = Entry::command(Index(sequence), Term(1), command.encode());
        let mut batch = Batch::from(vec![entry]);
        batch.hard_state = (sequence == 1).then(|| vote(1, 1));
        store.submit(batch).unwrap();
    }
    let mut writer = store.writer();
    while writer.step().unwrap() == Step::Ran {}
    store.durable_index() >= Index(sequence)
}

fn options() -> Options {
    Options {
        segment_bytes: 128 * KIB,
        reserve_bytes: 256 * KIB,
        chunk_bytes: 8 << 10,
        trailing_entries: 5000,
        ..Options::default()
    }
}

fn builder(id: NodeId) -> NodeBuilder {
    let config = raft::Config {
        id,
        membership: Membership::of(NODES),
        election_ticks: ELECTION_TICKS,
        append_bytes_max: 4 << 10,
        ..raft::Config::default()
    };
    NodeBuilder::new(config)
        .store(options())
        .snapshot_every(100_000)
        .follow_space(SNAPSHOT_BYTES)
        .may_found(true)
}
