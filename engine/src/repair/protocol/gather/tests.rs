//! The terms in which a snapshot is offered and fetched. A wrong one does harm only with five members,
//! several losses and a deposed leader, which no search combines.

use super::*;
use crate::entry::{HardState, SnapshotMeta};
use crate::membership::Membership;
use crate::raft::history::TermStart;
use crate::raft::{Config, LogView};
use crate::repair::memory::Memory;
use crate::repair::protocol::Disk;

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SNAPSHOT: Position = Position {
    term: Term(2),
    index: Index(5),
};

/// A directory with a snapshot that ends here, no entries, and no hard state.
struct Files(Position);

impl LogView for Files {
    fn first_index(&self) -> Index {
        self.0.index.next()
    }
    fn last_index(&self) -> Index {
        self.0.index
    }
    fn term(&self, index: Index) -> Result<Term> {
        assert_eq!(index, self.0.index);
        Ok(self.0.term)
    }
    fn entries(&self, _: Index, _: usize) -> Result<Vec<Entry>> {
        panic!("there is none")
    }
}

impl Disk for Files {
    fn snapshot_end(&self) -> Position {
        self.0
    }
    fn snapshot_terms(&self) -> Vec<TermStart> {
        Vec::new()
    }
    fn saved_doubt(&self) -> Option<Doubt> {
        Some(Doubt::Votes)
    }
    fn spans_aside(&self) -> Vec<Span> {
        Vec::new()
    }
    fn terms_aside(&self) -> Vec<TermStart> {
        Vec::new()
    }
    fn entries_aside(&self, _: Position) -> Result<Vec<Entry>> {
        Ok(Vec::new())
    }
}

/// Member 1, which doubts its votes.
pub struct Member {
    pub protocol: Protocol,
    raft: Raft,
    files: Files,
}

fn context<'a>(raft: &'a mut Raft, files: &'a Files) -> Context<'a> {
    Context {
        raft,
        log: files,
        disk: files,
        random: &|| 1,
    }
}

impl Member {
    pub fn new(end: Position, voters: &[NodeId], has_consent: bool) -> Self {
        let (files, membership) = (Files(end), Membership::of(voters.iter().copied()));
        let meta = SnapshotMeta {
            last_index: end.index,
            last_term: end.term,
            membership: membership.clone(),
        };
        let config = Config {
            membership,
            ..Config::default()
        };
        let hard_state = HardState {
            term: end.term,
            vote: None,
        };
        let snapshot = (end.index > Index(0)).then_some(&meta);
        let mut raft = Raft::new(config.clone(), hard_state, snapshot, &files, 0).unwrap();
        let mut memory = Memory::new(NodeId(1), 1, Some(Doubt::Votes));
        memory.agreed_index = has_consent.then_some(Index(0));
        let protocol = Protocol::start(&config, memory, &mut context(&mut raft, &files)).unwrap();
        Member {
            protocol,
            raft,
            files,
        }
    }

    pub fn saves(&mut self) {
        self.protocol.is_save_due = true;
        let cx = &mut context(&mut self.raft, &self.files);
        self.protocol.review(cx).unwrap();
    }

    /// The peer is in this term, and has a snapshot that it does not offer.
    pub fn hears(&mut self, id: u64, term: u64, recall: Recall) {
        let (id, protocol) = (NodeId(id), &mut self.protocol);
        protocol.memory.peers.entry(id).or_default().promised.term = Term(term);
        let session = protocol.sessions.entry(id).or_default();
        (session.is_confirmed, session.recall) = (true, recall);
        let ends = Ends::read(SNAPSHOT, &Files(SNAPSHOT)).unwrap();
        let holdings = Holdings::new(Some(Doubt::Votes), &ends, Vec::new(), false);
        let mut cx = context(&mut self.raft, &self.files);
        protocol.take_holdings(id, holdings, &mut cx).unwrap();
    }

    fn reviews(&mut self) {
        let mut cx = context(&mut self.raft, &self.files);
        self.protocol.tick_gather(&mut cx).unwrap();
    }

    fn offer(&self) -> Option<Term> {
        self.protocol.term_for_snapshot(&self.raft)
    }
}

#[test]
fn a_piece_has_the_offered_term_even_if_the_offer_has_ended() {
    let mut holder = Member::new(SNAPSHOT, &VOTERS, /* has_consent */ false);
    holder.hears(2, 4, Recall::Kept);
    holder.hears(3, 3, Recall::Kept);
    holder.reviews();
    assert_eq!(holder.offer(), Some(Term(4)));
    holder.hears(2, 0, Recall::Lost);
    assert_eq!(holder.offer(), None);
    let cx = context(&mut holder.raft, &holder.files);
    (holder.protocol).read_piece(NodeId(3), SNAPSHOT.index, 0, &cx);
    assert_eq!(holder.protocol.outputs.snapshot_reads[0].term, Term(4));
}

#[test]
fn a_snapshot_without_an_offer_is_fetched_only_in_a_term_after_its_holders() {
    for voters in [&VOTERS[..2], &[]] {
        let mut member = Member::new(Position::default(), voters, /* has_consent */ true);
        // The holder restarts in a later term.
        for term in [4, 9] {
            member.protocol.gather.forget(NodeId(2));
            member.hears(2, term, Recall::Lost);
            assert_eq!(member.protocol.snapshot_of(NodeId(2)), None);
            member.reviews();
            assert_eq!(member.protocol.snapshot_of(NodeId(2)), Some(SNAPSHOT));
            assert_eq!(member.raft.term(), Term(term + 1));
        }
    }
}

#[test]
fn a_member_with_consent_offers_its_own_term_only_if_it_has_heard_all_voters() {
    for (voters, offer) in [(&VOTERS[..2], Some(Term(5))), (&VOTERS, None), (&[], None)] {
        let mut holder = Member::new(SNAPSHOT, voters, /* has_consent */ true);
        holder.hears(2, 4, Recall::Lost);
        holder.reviews();
        assert_eq!(holder.offer(), offer);
    }
}
