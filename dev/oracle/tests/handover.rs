//! A follower that recently heard from its leader (is in its *lease*) ignores vote requests, unless
//! they are part of a leadership transfer (*handover*). `Cluster::step` feeds each message to both
//! our Raft and raft-rs, and fails if they disagree.

use afterimage_engine::raft::{Body, Message};
use afterimage_engine::{Index, NodeId, Term};
use afterimage_oracle::{Cluster, Role};

fn led_by_1() -> Cluster {
    let mut cluster = Cluster::new(3);
    while cluster.standing(1).role != Role::Leader {
        cluster.tick(1).unwrap();
        deliver_all(&mut cluster);
    }
    cluster
}

fn deliver_all(cluster: &mut Cluster) {
    loop {
        let wire = cluster.take_wire();
        if wire.is_empty() {
            return;
        }
        for message in wire {
            cluster.step(message).unwrap();
        }
    }
}

/// Member 2 asks 3 for a vote in a new term, during leader 1's lease. Returns whether 3 enters it.
fn enters_new_term(handover: bool) -> bool {
    let mut cluster = led_by_1();
    let before = cluster.standing(3);
    assert_eq!(before.leader, Some(1));
    let vote = Body::Vote {
        last_index: Index(before.log.len() as u64),
        last_term: Term(before.term),
        handover,
    };
    let message = Message {
        from: NodeId(2),
        to: NodeId(3),
        term: Term(before.term + 1),
        body: vote,
    };
    cluster.step(message).unwrap();
    let after = cluster.standing(3);
    assert_eq!(after.vote, Some(if handover { 2 } else { 1 }));
    after.term > before.term
}

#[test]
fn both_grant_a_handover_vote_during_a_lease() {
    assert!(enters_new_term(true));
}

#[test]
fn both_ignore_an_ordinary_vote_request_during_a_lease() {
    assert!(!enters_new_term(false));
}
