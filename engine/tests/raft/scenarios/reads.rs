//! Linearizable reads: a leader grants one only after a quorum has answered later heartbeats.
//! `elected(3)` is a cluster led by 1. `read(node, context)` requests a read with the ID `context`.
//! `deliver` delivers only messages that are on the wire already, not the answers to them.

use afterimage_engine::Index;
use afterimage_engine::raft::{Body, Message};

use crate::raft::lab::{ELECTION_TICKS, Lab, elected};

#[test]
fn a_read_at_a_deposed_leader_fails() {
    let mut lab = elected(3);
    lab.isolate(&[1]);
    lab.read(1, 1);
    lab.deliver_all();
    lab.elect(2);
    lab.propose(2, /* bytes */ 8); // entry 3, after the blank entries of both leaders
    lab.deliver_all();
    assert!(lab.granted.is_empty());
    for _ in 0..ELECTION_TICKS {
        lab.heartbeat(1);
    }
    assert_eq!(lab.failed, [1]);
    lab.read(2, 2);
    lab.deliver_all();
    assert_eq!(
        (lab.granted[0].context, lab.granted[0].index),
        (2, Index(3))
    );
}

#[test]
fn a_read_waits_for_the_new_leaders_first_commit() {
    let mut lab = elected(3);
    lab.propose(1, /* bytes */ 8);
    lab.deliver_all();
    lab.campaign_until_leader(2);
    // The new leader has entry 2, but does not know yet that it is committed.
    assert!(lab.core(2).commit_index() < Index(2));
    lab.read(2, 1);
    let heartbeats = |message: &Message| message.body.name().starts_with("heartbeat");
    lab.deliver(heartbeats);
    lab.deliver(heartbeats); // the replies; the appends are still held back
    assert!(lab.granted.is_empty());
    lab.deliver_all();
    assert_eq!(lab.granted[0].index, Index(3)); // the new leader's blank entry
}

#[test]
fn a_round_under_way_does_not_confirm_a_later_read() {
    let mut lab = elected(3);
    lab.read(1, 1);
    // The answers to the first round are on the wire when the second read comes.
    lab.deliver(|_| true);
    lab.read(1, 2);
    lab.deliver(|message| message.body == Body::HeartbeatReply { round: 1 });
    let contexts = |lab: &Lab| Vec::from_iter(lab.granted.iter().map(|read| read.context));
    assert_eq!(contexts(&lab), [1]);
    lab.deliver_all();
    assert_eq!(contexts(&lab), [1, 2]);
}
