//! Tests a single follower whose disk is full. The test plays the leader.

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::node::{Input, Node, NodeBuilder, Output, Task};
use afterimage_engine::raft::{self, Body, LogView, Message};
use afterimage_engine::store::Options;
use afterimage_engine::{Host, Index, Membership, NodeId, Step, Term};
use afterimage_sim::disk::SimFs;
use afterimage_sim::kv::Kv;
use afterimage_testing::{Peers, meta};

use crate::store_faults::rig::entry;

const LEADER: NodeId = NodeId(1);

struct Follower {
    disk: SimFs,
    node: Node<Kv>,
    peers: Peers,
}

impl Follower {
    fn new() -> Self {
        let disk = SimFs::new(7);
        disk.limit_space(Some(150 * 512));
        let host = Host {
            fs: disk.boot(),
            env: Arc::<CountingEnv>::default(),
        };
        let config = raft::Config {
            id: NodeId(2),
            membership: Membership::of([LEADER, NodeId(2), NodeId(3)]),
            ..raft::Config::default()
        };
        let builder = NodeBuilder::new(config).may_found(true).store(Options {
            segment_bytes: 2048,
            chunk_bytes: 512,
            ..Options::default()
        });
        let opening = builder.open(host, Path::new("/raft"), Kv::new());
        let (mut node, _) = opening.run().unwrap();
        let peers = Peers::greet(&mut node, NodeId(2), &[LEADER, NodeId(3)]);
        Follower { disk, node, peers }
    }

    /// Delivers a message from the leader, and steps all tasks until none makes progress. Returns
    /// whether the writer is stalled on the full disk.
    fn deliver(&mut self, body: Body) -> bool {
        let message = Message {
            from: LEADER,
            to: NodeId(2),
            term: Term(1),
            body,
        };
        self.node.handle(self.peers.input(message)).unwrap();
        let mut stalled = Vec::new();
        loop {
            let mut ran = false;
            for task in Task::ALL {
                // A stalled task would retry forever.
                if !stalled.contains(&task) {
                    match self.node.step(task).unwrap() {
                        Step::Ran => ran = true,
                        Step::Idle => {}
                        Step::Stalled => stalled.push(task),
                    }
                }
            }
            if !ran {
                return stalled.contains(&Task::Writer);
            }
        }
    }

    fn append(&mut self) -> bool {
        let last = self.node.store().last_index();
        self.deliver(Body::Append {
            prev_index: last,
            prev_term: if last == Index(0) { Term(0) } else { Term(1) },
            commit: Index(0),
            entries: vec![entry(1, last.0 + 1)],
        })
    }
}

/// On a full disk, appends wait while a snapshot is being received. Here only its first piece ever
/// arrives, and the leader stays the same. The follower must time out and resume its log.
#[test]
fn a_log_does_not_wait_for_a_snapshot_that_its_leader_has_given_up() {
    let mut follower = Follower::new();
    while !follower.append() {} // until the disk is full
    follower.deliver(Body::Snapshot {
        meta: meta(1, 10_000),
        offset: 0,
        data: vec![5; 8000],
        done: false,
    });
    let asks = |output: Output| {
        let Output::Send(envelope) = output else {
            return false;
        };
        let body = envelope.into_message().map(|message| message.body);
        matches!(body, Some(Body::SnapshotWanted { offset: 8000, .. }))
    };
    assert!(follower.node.outputs().any(asks), "it is stored");
    follower.disk.limit_space(None);
    // Enough ticks for the transfer to time out.
    for round in 0..500 {
        follower.node.handle(Input::Tick).unwrap();
        follower.deliver(Body::Heartbeat {
            commit: Index(0),
            round,
        });
    }
    let store = follower.node.store();
    assert_eq!(store.durable_index(), store.last_index());
}
