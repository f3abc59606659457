use super::*;
use crate::entry::{Entry, HardState};
use crate::error::Error;
use crate::membership::Membership;
use crate::raft::{Config, Message};

struct EmptyLog;

impl LogView for EmptyLog {
    fn first_index(&self) -> Index {
        Index(1)
    }
    fn last_index(&self) -> Index {
        Index(0)
    }
    fn term(&self, index: Index) -> Result<Term> {
        let last = Index(0);
        (index == last)
            .then_some(Term(0))
            .ok_or(Error::Unavailable { last })
    }
    fn entries(&self, _: Index, _: usize) -> Result<Vec<Entry>> {
        panic!("there is none")
    }
}

#[test]
fn a_leaders_snapshot_takes_the_place_of_one_fetched_from_a_joiner() {
    let founders = Membership::of([1, 2, 3].map(NodeId));
    let config = Config {
        membership: founders.clone(),
        ..Config::default()
    };
    let mut raft = Raft::new(config, HardState::default(), None, &EmptyLog, 0).unwrap();
    let meta = |membership| SnapshotMeta {
        last_index: Index(5),
        last_term: Term(1),
        membership,
    };
    let fetched = Piece {
        term: Term(2),
        meta: meta(Membership::default()),
        offset: 0,
        data: [7].into(),
        done: false,
    };
    assert!(raft.adopt_piece(NodeId(4), fetched, &EmptyLog).unwrap());
    let to_store = raft.ready(&EmptyLog).unwrap().snapshot_piece.unwrap();
    assert_eq!(to_store.meta.membership, founders);
    raft.snapshot_stored(NodeId(4), Index(5), 1);

    let of_leader = |membership| Message {
        from: NodeId(3),
        to: NodeId(1),
        term: Term(2),
        body: Body::Snapshot {
            meta: meta(membership),
            offset: 0,
            data: vec![7],
            done: false,
        },
    };
    let first = of_leader(founders);
    assert_eq!(raft.check_message(&first, &EmptyLog).unwrap(), Ok(()));
    raft.step(first, &EmptyLog, 0).unwrap();
    let to_store = raft.ready(&EmptyLog).unwrap().snapshot_piece.unwrap();
    assert_eq!(to_store.from, NodeId(3));
    let other = of_leader(Membership::default());
    assert!(raft.check_message(&other, &EmptyLog).unwrap().is_err());
}

fn piece(term: u64, offset: u64) -> Piece {
    Piece {
        term: Term(term),
        meta: SnapshotMeta {
            last_index: Index(5),
            last_term: Term(1),
            membership: Membership::of([1, 2, 3].map(NodeId)),
        },
        offset,
        data: [7].into(),
        done: false,
    }
}

/// A member in term 2 that has stored the first byte of member 2's snapshot.
fn fetching() -> Raft {
    let mut raft = Raft::new(Config::default(), HardState::default(), None, &EmptyLog, 0).unwrap();
    assert!(raft.adopt_piece(NodeId(2), piece(2, 0), &EmptyLog).unwrap());
    raft.ready(&EmptyLog).unwrap();
    raft.snapshot_stored(NodeId(2), Index(5), 1);
    raft
}

#[test]
fn a_fetch_outlasts_a_new_term_but_not_a_restart_of_its_sender() {
    let mut raft = fetching();
    raft.enter_term_after(Term(2));
    assert_eq!(raft.wanted_piece(), Some((NodeId(2), Index(5), 1)));
    assert!(raft.adopt_piece(NodeId(2), piece(4, 1), &EmptyLog).unwrap());
    assert!(raft.term() == Term(4) && raft.is_fetching_snapshot());

    let mut raft = fetching();
    raft.sender_restarted(NodeId(2));
    raft.enter_term_after(Term(2));
    assert!(raft.wanted_piece().is_none() && !raft.is_fetching_snapshot());
}

#[test]
fn a_fetch_ends_if_the_log_has_reached_the_end_of_the_snapshot() {
    let mut raft = fetching();
    let entries = Vec::from_iter((1..=5).map(|index| Entry {
        index: Index(index),
        term: Term(1),
        kind: crate::entry::EntryKind::Blank,
        timestamp_ms: 0,
        data: [].into(),
    }));
    raft.adopt(Term(1), &entries, &EmptyLog).unwrap();
    let mut older = piece(2, 0);
    older.meta.last_index = Index(4);
    assert!(!raft.adopt_piece(NodeId(3), older, &EmptyLog).unwrap());
    assert!(raft.wanted_piece().is_some());
    assert!(!raft.adopt_piece(NodeId(2), piece(2, 1), &EmptyLog).unwrap());
    assert_eq!(raft.wanted_piece(), None);
}
