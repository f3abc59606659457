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
