//! A node that gets arbitrary messages: each is refused by `check_message`, or handled without a
//! panic or an error. The numbers are near the node's own, so that most messages get far.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::node::session::{Command, Limits, Sessions};
use afterimage_engine::node::{Input, Node, NodeBuilder, Output, Request, RequestKind, Task};
use afterimage_engine::raft::{self, Body, LogView, Message};
use afterimage_engine::store::Options;
use afterimage_engine::{Entry, EntryKind, Host, Index, Membership, NodeId, SnapshotMeta, Term};
use afterimage_testing::{Memory, Peers};

use super::cluster::Chain;

/// Member 1 of three. Member 4 is a stranger.
fn open(disk: &Memory) -> (Node<Chain>, Peers) {
    let host = Host {
        fs: Arc::new(disk.clone()),
        env: Arc::new(CountingEnv::default()),
    };
    let config = raft::Config {
        membership: Membership::of([1, 2, 3].map(NodeId)),
        election_ticks: 3,
        ..raft::Config::default()
    };
    let builder = NodeBuilder::new(config)
        .store(Options {
            segment_bytes: 256,
            reserve_bytes: 0,
            ..Options::default()
        })
        .snapshot_every(5)
        .may_found(true);
    let open = builder.open(host, Path::new("node"), Chain::default());
    let (mut node, _) = open.run().unwrap();
    let peers = Peers::greet(&mut node, NodeId(1), &[2, 3, 4].map(NodeId));
    (node, peers)
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        // Knuth's linear congruential generator.
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1);
        (self.0 >> 33) % end
    }

    fn near(&mut self, number: u64) -> u64 {
        match self.below(40) {
            0 => u64::MAX - self.below(2),
            1 => 0,
            2..10 => (number + self.below(6)).saturating_sub(3),
            _ => number,
        }
    }

    fn entries(&mut self, mut index: Index, term: Term) -> Vec<Entry> {
        let mut next = |_| {
            index = Index(self.near(index.0.wrapping_add(1) % 1000));
            let (client, sequence, body) = (self.below(3), self.below(9), &b"x"[..]);
            let member = [1 + self.below(3), 0, 0, 0, 0, 0, 0, 0].map(|byte| byte as u8);
            let (kind, data) = match self.below(30) {
                0 => (EntryKind::Command, body.into()),
                1 => (EntryKind::Membership, body.into()),
                2 => {
                    let voter = [&[1, 0, 0, 0][..], &member, &[0; 4]].concat();
                    (EntryKind::Membership, voter.into())
                }
                3..9 => (EntryKind::Blank, body.into()),
                _ => (
                    EntryKind::Command,
                    Command {
                        client,
                        sequence,
                        body,
                    }
                    .encode(),
                ),
            };
            let entry = Entry::command(index, Term(self.near(term.0 % 1000)), data);
            Entry { kind, ..entry }
        };
        (0..3).map(&mut next).collect()
    }

    fn message(&mut self, node: &Node<Chain>) -> Message {
        let term = Term(self.near(node.term().0.max(1)));
        let index = Index(self.near(node.store().last_index().0));
        let index_term = Term(self.near(node.store().term(index).map_or(node.term().0, |t| t.0)));
        let (other, flag) = (
            Index(self.near(node.commit_index().0 + 1)),
            self.below(4) > 0,
        );
        let (last_index, last_term) = (index, index_term);
        let body = match self.below(16) {
            0 => Body::PreVote {
                last_index,
                last_term,
            },
            1 | 2 => Body::PreVoteReply { granted: flag },
            3 => Body::Vote {
                last_index,
                last_term,
                handover: flag,
            },
            4 | 5 => Body::VoteReply { granted: flag },
            6 => Body::AppendAccepted { match_index: index },
            7 => Body::AppendRejected {
                prev_index: index,
                hint_index: other,
                hint_term: index_term,
            },
            8 => Body::Heartbeat {
                commit: index,
                round: 1,
            },
            9 => Body::HeartbeatReply {
                round: self.near(1),
            },
            10 => Body::SnapshotWanted {
                last_index: other,
                offset: self.near(0),
            },
            11 => Body::TimeoutNow,
            12 => {
                // The content of a snapshot is the state machine's to judge, so this one is valid.
                let mut data = Vec::new();
                let mut sessions = Sessions::new(Limits::DEFAULT).freeze();
                while sessions.read(&mut data, 100) {}
                let meta = SnapshotMeta {
                    last_index,
                    last_term: Term(self.near(node.term().0)),
                    membership: Membership::of((1..=self.below(5)).map(NodeId)),
                };
                let offset = if flag {
                    0
                } else {
                    self.near(data.len() as u64)
                };
                Body::Snapshot {
                    meta,
                    offset,
                    data,
                    done: self.below(4) > 0,
                }
            }
            _ => Body::Append {
                prev_index: index,
                prev_term: index_term,
                commit: other,
                entries: self.entries(index, term),
            },
        };
        let is_next_term = matches!(body, Body::PreVoteReply { .. }) && flag;
        let leader = node.leader().filter(|id| id.0 != 1 && self.below(8) > 0);
        Message {
            from: leader.unwrap_or_else(|| NodeId(2 + self.below(3))),
            to: NodeId(1),
            term: Term(term.0.saturating_add(is_next_term.into())),
            body,
        }
    }
}

fn command(client: u64) -> Request {
    Request {
        client,
        sequence: 1,
        kind: RequestKind::Command,
        body: vec![0],
    }
}

/// Returns the reasons for which messages were refused.
fn run(seed: u64) -> BTreeSet<String> {
    let (mut random, disk) = (Random(seed), Memory::default());
    let (mut node, peers) = open(&disk);
    let mut reasons = BTreeSet::new();
    for round in 0..300 {
        match random.below(10) {
            0 | 1 => node.handle(Input::Tick).unwrap(),
            2 => node.handle(Input::Request(command(round))).unwrap(),
            3..7 => {
                let task = Task::ALL[random.below(8).saturating_sub(2) as usize];
                for _ in 0..random.below(20) {
                    node.step(task).unwrap();
                }
            }
            _ => {
                let message = peers.envelope(random.message(&node));
                match node.check_message(&message).unwrap() {
                    Ok(()) => node.handle(Input::Message(message)).unwrap(),
                    Err(why) => drop(reasons.insert(why.to_string())),
                }
            }
        }
        node.outputs().for_each(drop);
    }
    drop(node);
    open(&disk);
    reasons
}

#[test]
fn a_checked_message_never_breaks_the_node() {
    let seeds = std::env::var("AFTERIMAGE_ROUNDS").map_or(300, |seeds| seeds.parse().unwrap());
    let (mut reasons, mut failed) = (BTreeSet::new(), Vec::new());
    for seed in 0..seeds {
        match std::panic::catch_unwind(|| run(seed)) {
            Ok(more) => reasons.extend(more),
            Err(_) => failed.push(seed),
        }
    }
    assert_eq!(failed, [0; 0], "the seeds that have failed");
    // All but that for an entry of 1 GiB.
    assert_eq!(reasons.len(), 14, "{reasons:#?}");
}

#[test]
fn requests_that_are_handled_together_share_a_batch_and_a_message() {
    let (mut node, peers) = open(&Memory::default());
    // The host runs the writer itself.
    let mut writer = node.store().writer();
    let mut deliver = |node: &mut Node<Chain>, body| {
        let (from, to, term) = (NodeId(2), NodeId(1), Term(1));
        let message = Message {
            from,
            to,
            term,
            body,
        };
        node.handle(peers.input(message)).unwrap();
        while writer.has_work() {
            writer.step().unwrap();
        }
        node.handle_persisted().unwrap();
    };
    for _ in 0..6 {
        node.handle(Input::Tick).unwrap();
    }
    deliver(&mut node, Body::PreVoteReply { granted: true });
    deliver(&mut node, Body::VoteReply { granted: true });
    deliver(
        &mut node,
        Body::AppendAccepted {
            match_index: Index(1),
        },
    );
    node.outputs().for_each(drop);

    // The first window of a link has no room for many more.
    node.handle_requests((0..6).map(command)).unwrap();
    assert_eq!(node.store().status().queued, 1);
    let [Output::Send(envelope)] = &Vec::from_iter(node.outputs())[..] else {
        panic!("not one message");
    };
    assert_eq!(envelope.entries().len(), 6);
    deliver(
        &mut node,
        Body::AppendAccepted {
            match_index: Index(7),
        },
    );
    assert_eq!(node.outputs().count(), 6, "the answers");

    let save = node.begin_save().unwrap();
    assert!(node.begin_save().is_none() && !node.has_work(Task::Save));
    node.end_save(save.run()).unwrap();
    assert_eq!(node.store().status().snapshot_index, Index(7));
}

#[test]
fn a_snapshot_with_a_session_from_its_future_is_an_error() {
    let mut sessions = Sessions::new(Limits::DEFAULT);
    sessions.record(Index(6), 1, 1, [].into());
    let (mut frozen, mut data) = (sessions.freeze(), Vec::new());
    while frozen.read(&mut data, 100) {}
    let meta = afterimage_testing::meta(1, 5);
    let body = Body::Snapshot {
        meta,
        offset: 0,
        data,
        done: true,
    };
    let (from, to, term) = (NodeId(2), NodeId(1), Term(1));
    let (mut node, peers) = open(&Memory::default());
    node.handle(peers.input(Message {
        from,
        to,
        term,
        body,
    }))
    .unwrap();
    let mut tasks = [Task::Writer, Task::Install].into_iter().cycle().take(1000);
    let error = tasks.find_map(|task| node.step(task).err()).unwrap();
    assert!(
        error.to_string().contains("newer than the snapshot"),
        "{error}"
    );
}

/// A log of three entries, which a cleaner on another thread purges after `first_index` was read.
struct PurgedMeanwhile;

impl LogView for PurgedMeanwhile {
    fn first_index(&self) -> Index {
        Index(1)
    }
    fn last_index(&self) -> Index {
        Index(3)
    }
    fn term(&self, index: Index) -> afterimage_engine::Result<Term> {
        let purged = afterimage_engine::Error::Purged { first: Index(4) };
        (index == Index(3)).then_some(Term(1)).ok_or(purged)
    }
    fn entries(&self, _: Index, _: usize) -> afterimage_engine::Result<Vec<Entry>> {
        unreachable!("a follower reads no entries")
    }
}

#[test]
fn a_follower_accepts_entries_that_are_purged_while_it_compares_them() {
    let snapshot = SnapshotMeta {
        last_index: Index(3),
        last_term: Term(1),
        membership: Membership::of([1, 2].map(NodeId)),
    };
    let (config, state) = (raft::Config::default(), afterimage_testing::vote(1, 2));
    let mut raft = raft::Raft::new(config, state, Some(&snapshot), &PurgedMeanwhile, 0).unwrap();
    let body = Body::Append {
        prev_index: Index(1),
        prev_term: Term(1),
        commit: Index(3),
        entries: vec![Entry::command(Index(2), Term(1), [])],
    };
    let (from, to, term) = (NodeId(2), NodeId(1), Term(1));
    let message = Message {
        from,
        to,
        term,
        body,
    };
    raft.step(message, &PurgedMeanwhile, 0).unwrap();
    let sent = raft.ready(&PurgedMeanwhile).unwrap().messages;
    assert_eq!(
        sent[0].body,
        Body::AppendAccepted {
            match_index: Index(3)
        }
    );
}
