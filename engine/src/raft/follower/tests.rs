use super::*;
use crate::entry::HardState;
use crate::membership::Membership;
use crate::raft::{Config, Message};

/// A log without space: it takes the core's entries, and never reports them durable.
#[derive(Default)]
struct FullLog(Vec<Entry>);

impl LogView for FullLog {
    fn first_index(&self) -> Index {
        Index(1)
    }
    fn last_index(&self) -> Index {
        Index(self.0.len() as u64)
    }
    fn term(&self, index: Index) -> Result<Term> {
        let terms = self.0.iter().map(|entry| entry.term);
        let term = [Term(0)].into_iter().chain(terms).nth(index.0 as usize);
        let last = self.last_index();
        term.ok_or(Error::Unavailable { last })
    }
    fn entries(&self, from: Index, _: usize) -> Result<Vec<Entry>> {
        Ok(self.0[from.0 as usize - 1..].to_vec())
    }
}

fn receive(raft: &mut Raft, log: &mut FullLog, leader: u64, term: u64, body: Body) {
    let message = Message {
        from: NodeId(leader),
        to: NodeId(1),
        term: Term(term),
        body,
    };
    raft.step(message, log, 0).unwrap();
    let ready = raft.ready(log).unwrap();
    log.0.extend(ready.entries);
}

/// A follower of n2 in term 1, whose entries 1 to 3 wait for space.
fn follower(commit: u64) -> (Raft, FullLog) {
    let config = Config {
        membership: Membership::of([1, 2, 3].map(NodeId)),
        ..Config::default()
    };
    let stored = HardState {
        term: Term(1),
        vote: None,
    };
    let mut log = FullLog::default();
    let mut raft = Raft::new(config, stored, None, &log, 0).unwrap();
    let entries = [1, 2, 3].map(|index| Entry::command(Index(index), Term(1), [7]));
    let append = Body::Append {
        prev_index: Index(0),
        prev_term: Term(0),
        commit: Index(commit),
        entries: entries.into(),
    };
    receive(&mut raft, &mut log, 2, 1, append);
    (raft, log)
}

#[test]
fn a_new_term_drops_the_unwritten_entries_that_are_not_committed() {
    let (mut raft, mut log) = follower(1);
    assert_eq!(
        raft.drop_unwritten(&log, false),
        None,
        "its leader may commit them"
    );
    let probe = Body::Append {
        prev_index: Index(3),
        prev_term: Term(1),
        commit: Index(0),
        entries: Vec::new(),
    };
    receive(&mut raft, &mut log, 3, 2, probe);
    assert_eq!(raft.matched_index(), Index(3));
    assert_eq!(raft.drop_unwritten(&log, false), Some(Index(2)));
    assert_eq!(raft.matched_index(), Index(1));
    assert_eq!(raft.history.last, Index(1));
    raft.persisted(1, &log).unwrap();
    assert_eq!(raft.durable_index(), Index(1));
}

#[test]
fn a_snapshot_of_the_leader_drops_the_unwritten_entries_too() {
    let (mut raft, log) = follower(1);
    assert_eq!(raft.drop_unwritten(&log, true), Some(Index(2)));
    assert_eq!(raft.matched_index(), Index(1));
}

#[test]
fn a_candidate_that_drops_entries_gives_up_its_election() {
    let (mut raft, mut log) = follower(0);
    receive(&mut raft, &mut log, 2, 1, Body::TimeoutNow);
    assert!(matches!(raft.state, State::Candidate(_)));
    assert_eq!(raft.drop_unwritten(&log, false), Some(Index(1)));
    assert!(matches!(raft.state, State::Follower));
}
