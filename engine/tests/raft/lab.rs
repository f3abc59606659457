//! The cluster for the Raft tests: time passes and messages arrive only when the test says so.
//! Writes are durable at once, unless the member is `slow`. The [`Oracle`] panics if an invariant
//! is broken. Members are numbered from 1. Helpers that build messages are at the end.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::raft::{Body, Change, Config, LogView, Message, Raft, ReadState, Refused};
use afterimage_engine::{
    Entry, EntryKind, Index, Membership, NodeId, Result as EngineResult, Term,
};

use crate::raft::image::Image;
use crate::raft::member::{Member, Out};
use crate::raft::oracle::Oracle;

pub const ELECTION_TICKS: u32 = 10;
pub const HEARTBEAT_TICKS: u32 = 2;
/// Passed to Raft in place of a random number. It selects the longest election timeout, so that a
/// member campaigns only when a test wants it.
const MAX_JITTER: u64 = ELECTION_TICKS as u64 - 1;

pub struct Lab {
    members: BTreeMap<u64, Member>,
    /// Sent and not delivered, in order.
    pub wire: Vec<Message>,
    /// Members whose messages are lost, in both directions.
    isolated: BTreeSet<u64>,
    /// Members whose writes become durable only when the test calls `persist` or `persist_one`.
    slow: BTreeSet<u64>,
    /// Whether a fully received snapshot is installed only when the test calls `finish_install`.
    pub holds_installs: bool,
    pub oracle: Oracle,
    /// The reads that were confirmed.
    pub granted: Vec<ReadState>,
    /// The contexts of the reads that were refused.
    pub failed: Vec<u64>,
}

impl Lab {
    /// A cluster of these voters, and `spares` more servers that may join it.
    pub fn new(voters: u64, spares: u64) -> Self {
        Lab::founded_by(&Membership::of((1..=voters).map(NodeId)), voters, spares)
    }

    /// A cluster whose first `founders` servers are configured with this membership.
    pub fn founded_by(membership: &Membership, founders: u64, spares: u64) -> Self {
        let start = |id| {
            let joins = id > founders;
            let mut member = Member::new(Config {
                id: NodeId(id),
                membership: if joins {
                    Membership::default()
                } else {
                    membership.clone()
                },
                election_ticks: ELECTION_TICKS,
                heartbeat_ticks: HEARTBEAT_TICKS,
                append_bytes_max: 10,
                inflight_max: 4,
            });
            member.start(MAX_JITTER);
            (id, member)
        };
        Lab {
            members: (1..=founders + spares).map(start).collect(),
            wire: Vec::new(),
            isolated: BTreeSet::new(),
            slow: BTreeSet::new(),
            holds_installs: false,
            oracle: Oracle::default(),
            granted: Vec::new(),
            failed: Vec::new(),
        }
    }

    pub fn member(&self, id: u64) -> &Member {
        &self.members[&id]
    }

    pub fn core(&self, id: u64) -> &Raft {
        self.members[&id].core()
    }

    /// The terms of the log's entries.
    pub fn terms(&self, id: u64) -> Vec<u64> {
        let view = &self.members[&id].view;
        let indexes = view.first_index().0..=view.last_index().0;
        indexes
            .map(|index| view.entry(Index(index)).term.0)
            .collect()
    }

    /// The bodies of the undelivered messages from `id`.
    pub fn sent_by(&self, id: u64) -> Vec<Body> {
        let sent = self.wire.iter().filter(|message| message.from.0 == id);
        sent.map(|message| message.body.clone()).collect()
    }

    /// Runs `call` on the member's Raft and its log, then handles the resulting output.
    pub fn call<T>(
        &mut self,
        id: u64,
        call: impl FnOnce(&mut Raft, &Image) -> EngineResult<T>,
    ) -> T {
        let member = self.members.get_mut(&id).unwrap();
        let (answer, out) = member.call(&mut self.oracle, call);
        self.carry_out(id, out);
        answer
    }

    fn carry_out(&mut self, id: u64, mut out: Out) {
        let member = self.members.get_mut(&id).unwrap();
        self.wire.append(&mut out.messages);
        for read in out.reads {
            self.oracle.read_granted(NodeId(id), read);
            self.granted.push(read);
        }
        for context in out.failed_reads {
            self.oracle.read_failed(context);
            self.failed.push(context);
        }
        if let Some(piece) = out.piece {
            member.take_piece(&piece);
            if !piece.done {
                let more = member.piece_stored(&mut self.oracle, &piece);
                self.carry_out(id, more);
            } else if !self.holds_installs {
                self.finish_install(id);
            }
        }
        if !self.slow.contains(&id) {
            self.persist(id);
        }
    }

    /// Makes all pending writes of the member durable.
    pub fn persist(&mut self, id: u64) {
        while self.members[&id].has_pending_batches() {
            self.persist_one(id);
        }
    }

    /// Makes the member's oldest pending batch durable.
    pub fn persist_one(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        let out = member.persist(1, &mut self.oracle);
        self.carry_out(id, out);
    }

    pub fn finish_install(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        let out = member.finish_install(&mut self.oracle);
        self.carry_out(id, out);
    }

    pub fn tick(&mut self, id: u64, times: u32) {
        for _ in 0..times {
            self.call(id, |raft, log| raft.tick(log, MAX_JITTER));
        }
    }

    pub fn step(&mut self, message: Message) {
        let id = message.to.0;
        self.call(id, |raft, log| raft.step(message, log, MAX_JITTER));
    }

    /// Delivers the `chosen` messages in order, and leaves the others on the wire. Returns how many
    /// were chosen, including those lost because a member is cut off or down.
    pub fn deliver(&mut self, chosen: impl Fn(&Message) -> bool) -> usize {
        let (now, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.wire).into_iter().partition(chosen);
        self.wire = later;
        let count = now.len();
        for message in now {
            let lost =
                self.isolated.contains(&message.from.0) || self.isolated.contains(&message.to.0);
            if !lost && self.members[&message.to.0].raft.is_some() {
                self.step(message);
            }
        }
        count
    }

    pub fn deliver_all(&mut self) {
        while self.deliver(|_| true) > 0 {}
    }

    /// Ticks `id` until it asks for pre-votes; delivers nothing. First ticks the other followers
    /// until their leases expire: they refuse votes soon after hearing from a leader.
    pub fn campaign(&mut self, id: u64) {
        for other in 1..=self.members.len() as u64 {
            let follows = |core: &Raft| core.leader().is_some() && !core.is_leader();
            if other != id && self.members[&other].raft.as_ref().is_some_and(follows) {
                self.tick(other, ELECTION_TICKS);
            }
        }
        let is_pre_vote = |message: &Message| {
            message.from.0 == id && matches!(message.body, Body::PreVote { .. })
        };
        while !self.wire.iter().any(is_pre_vote) && !self.members[&id].is_leader() {
            self.tick(id, 1);
        }
    }

    /// Stops as soon as `id` has won, so that its first appends are still undelivered.
    pub fn campaign_until_leader(&mut self, id: u64) {
        self.campaign(id);
        while !self.members[&id].is_leader() {
            self.deliver(|_| true);
        }
    }

    pub fn elect(&mut self, id: u64) {
        self.campaign(id);
        self.deliver_all();
        assert!(self.members[&id].is_leader(), "{:?}", self.core(id));
    }

    /// Lets the leader `id` send heartbeats, and delivers all resulting messages.
    pub fn heartbeat(&mut self, id: u64) {
        self.tick(id, HEARTBEAT_TICKS);
        self.deliver_all();
    }

    pub fn propose(&mut self, id: u64, bytes: usize) {
        let data = vec![7; bytes].into();
        let kind = EntryKind::Command;
        let placed = self.call(id, |raft, log| raft.propose(kind, data, 0, log));
        placed.expect("it leads");
    }

    /// Proposes an entry to `id`. Returns whether it was accepted.
    pub fn try_propose(&mut self, id: u64) -> bool {
        let propose =
            |raft: &mut Raft, log: &Image| raft.propose(EntryKind::Command, [7].into(), 0, log);
        self.call(id, propose).is_ok()
    }

    /// Asks the leader `id` for a change of the membership.
    pub fn change(&mut self, id: u64, change: Change) -> Result<(), Refused> {
        let answer = self.call(id, |raft, log| raft.change_membership(change, 0, log));
        answer.map(drop)
    }

    /// Makes a change, and runs until all members know that it is committed.
    pub fn change_and_settle(&mut self, id: u64, change: Change) {
        let answer = self.change(id, change);
        assert_eq!(answer, Ok(()), "{change:?}");
        self.deliver_all();
        self.heartbeat(id);
        assert!(!self.core(id).change_is_pending(), "{change:?}");
    }

    pub fn hand_over(&mut self, id: u64, to: u64) -> Result<(), Refused> {
        self.call(id, |raft, _| Ok(raft.transfer_leadership(NodeId(to))))
    }

    pub fn read(&mut self, id: u64, context: u64) {
        self.oracle.read_asked(context);
        let asked = self.call(id, |raft, log| raft.read_index(context, log));
        asked.expect("it leads");
    }

    pub fn isolate(&mut self, ids: &[u64]) {
        self.isolated.extend(ids);
    }

    pub fn heal(&mut self) {
        self.isolated.clear();
    }

    pub fn slow(&mut self, id: u64) {
        self.slow.insert(id);
    }

    pub fn crash(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        member.crash(&mut self.oracle);
    }

    pub fn start(&mut self, id: u64) {
        self.members.get_mut(&id).unwrap().start(MAX_JITTER);
    }

    pub fn save_snapshot(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        member.save_snapshot();
    }
}

pub fn lab(voters: u64) -> Lab {
    Lab::new(voters, 0)
}

/// A cluster that has just elected member 1.
pub fn elected(voters: u64) -> Lab {
    let mut lab = lab(voters);
    lab.elect(1);
    lab
}

pub fn message(from: u64, to: u64, term: u64, body: Body) -> Message {
    Message {
        from: NodeId(from),
        to: NodeId(to),
        term: Term(term),
        body,
    }
}

pub fn entry(index: u64, term: u64) -> Entry {
    Entry::command(Index(index), Term(term), [index as u8])
}

pub fn append((prev_index, prev_term): (u64, u64), commit: u64, entries: Vec<Entry>) -> Body {
    Body::Append {
        prev_index: Index(prev_index),
        prev_term: Term(prev_term),
        commit: Index(commit),
        entries,
    }
}

pub fn vote_request(last_index: u64, last_term: u64) -> Body {
    Body::Vote {
        last_index: Index(last_index),
        last_term: Term(last_term),
        handover: false,
    }
}

pub fn accepted(match_index: u64) -> Body {
    Body::AppendAccepted {
        match_index: Index(match_index),
    }
}
