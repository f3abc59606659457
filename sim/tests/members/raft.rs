//! A small Raft as a `Member`, which writes and syncs its journal in each call. It tests that the
//! checkers of Raft work for an implementation other than the engine.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_sim::Campaign;
use afterimage_sim::member::*;
use serde::{Deserialize, Serialize};

/// The name of a planted bug: the journal is synced only on ticks, after messages have left.
const LAZY: &str = "lazy";
const FORGETS_VOTE: &str = "forgets-vote";

/// `last` and `prev` are the term and the index of an entry.
#[derive(Debug, Clone)]
enum Body {
    Vote {
        last: (u64, u64),
    },
    Voted {
        granted: bool,
    },
    Append {
        prev: (u64, u64),
        entries: Vec<Entry>,
        commit: u64,
    },
    /// `Ok`: the follower's log matches up to here. `Err`: it matches at most up to here.
    Appended {
        upto: Result<u64, u64>,
    },
}

/// The sender's term, and what it says.
#[derive(Debug, Clone)]
struct Message(u64, Body);

impl Wire for Message {
    /// Tells the checkers what the sender claims with this message.
    fn claim(&self, from: NodeId, to: NodeId) -> Claim {
        let Message(term, body) = self;
        let term = Term(*term);
        match body {
            Body::Vote { .. } => Claim::Votes(term, from),
            Body::Voted { granted: true } => Claim::Votes(term, to),
            Body::Append { prev, entries, .. } => {
                let (_, prev_index) = prev;
                Claim::Leads(term, Some(Index(prev_index + entries.len() as u64)))
            }
            Body::Appended { upto: Ok(upto) } => Claim::Accepts(term, Index(*upto)),
            _ => Claim::Answers(term),
        }
    }
}

#[derive(Debug, Clone)]
struct Entry {
    term: u64,
    data: Command,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Record {
    HardState {
        term: u64,
        vote: Option<u64>,
    },
    /// This entry replaces all after the first `kept`.
    Entry {
        kept: usize,
        term: u64,
        data: Command,
    },
}

/// With `SHOWS_LOG`, it reports its log and its events to the checkers of Raft.
struct Raft<const SHOWS_LOG: bool> {
    start: Start,
    journal: Journal<Record>,
    unsaved: Vec<Record>,
    unsynced: bool,
    term: u64,
    vote: Option<NodeId>,
    log: Vec<Entry>,
    role: Role,
    leader: Option<NodeId>,
    votes: BTreeSet<NodeId>,
    /// The leader's estimate of how many of its entries each follower has. Appends start there.
    known: BTreeMap<NodeId, u64>,
    /// Until the next heartbeat or election.
    ticks_left: u32,
    commit: u64,
    applied: u64,
    service: Service,
}

impl<const SHOWS_LOG: bool> Member for Raft<SHOWS_LOG> {
    const NAME: &'static str = "toy";
    type Message = Message;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member(LAZY, "it syncs with the next tick"),
        MutantInfo::of_member(FORGETS_VOTE, "a restart keeps the term, but not the vote"),
    ];

    async fn open(start: Start) -> Result<Self, Error> {
        let (journal, records) = Journal::open(&start.host.fs, "/journal")?;
        let mut raft = Raft {
            journal,
            unsaved: Vec::new(),
            unsynced: false,
            term: 0,
            vote: None,
            log: Vec::new(),
            role: Role::Follower,
            leader: None,
            votes: BTreeSet::new(),
            known: BTreeMap::new(),
            ticks_left: 0,
            commit: 0,
            applied: 0,
            service: Service::default(),
            start,
        };
        for record in records {
            raft.replay(record);
        }
        if raft.start.has(FORGETS_VOTE) {
            raft.vote = None;
        }
        raft.reset_timer();
        Ok(raft)
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        let tick = matches!(input, Input::Tick);
        match input {
            Input::Tick => self.tick(out),
            Input::Message { from, message } => self.message(from, message, out),
            Input::Request(request) if self.role == Role::Leader => {
                self.push(self.log.len(), Command::from(&request), self.term);
                self.replicate(out);
            }
            Input::Request(request) => out.refuse(&request, self.leader),
        }
        // The messages in `out` leave only after this call returns, and so after this sync.
        self.save(!self.start.has(LAZY) || tick)?;
        while self.applied < self.commit {
            let entry = &self.log[self.applied as usize];
            self.applied += 1;
            let out = (self.role == Role::Leader).then_some(&mut *out);
            self.service.apply(Index(self.applied), &entry.data, out);
            let entry = self.entry_id(self.applied);
            self.observe(|| Event::Applied { entry });
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: self.role == Role::Leader,
            term: Term(self.term),
            commit: Index(self.commit),
            applied: Index(self.applied),
        }
    }

    fn digest(&self) -> u64 {
        self.service.digest()
    }

    fn contents(&self) -> Result<Option<Contents>, Error> {
        if !SHOWS_LOG {
            return Ok(None);
        }
        Ok(Some(Contents {
            hard_state: self.hard_state(),
            first_index: Index(1),
            last_index: Index(self.log.len() as u64),
            entries: (1..=self.log.len() as u64)
                .map(|i| self.entry_id(i))
                .collect(),
            ..Contents::default()
        }))
    }
}

impl<const SHOWS_LOG: bool> Raft<SHOWS_LOG> {
    fn tick(&mut self, out: &mut Out<Message>) {
        self.ticks_left = self.ticks_left.saturating_sub(1);
        if self.ticks_left > 0 {
            return;
        }
        if self.role == Role::Leader {
            self.replicate(out);
            self.ticks_left = self.start.cluster.heartbeat_ticks;
            return;
        }
        self.change_role(self.term + 1, Role::Candidate, None);
        self.vote_for(self.start.id);
        self.votes = BTreeSet::from([self.start.id]);
        let last = self.last_term_and_index();
        self.send_all(out, Body::Vote { last });
    }

    fn message(&mut self, from: NodeId, Message(term, body): Message, out: &mut Out<Message>) {
        if term > self.term {
            self.change_role(term, Role::Follower, None);
        }
        let is_current_term = term == self.term;
        let answer = match body {
            Body::Vote { last } => {
                let may_vote = self.vote.is_none_or(|vote| vote == from);
                let granted = is_current_term && may_vote && last >= self.last_term_and_index();
                if granted {
                    self.vote_for(from);
                }
                Body::Voted { granted }
            }
            Body::Voted { granted } => {
                if is_current_term && granted && self.role == Role::Candidate {
                    self.votes.insert(from);
                    if self.votes.len() * 2 > self.start.members.len() {
                        self.change_role(term, Role::Leader, Some(self.start.id));
                        self.known.clear();
                        // An empty entry of its own term lets the leader commit the older ones.
                        self.push(self.log.len(), Command::default(), term);
                        self.replicate(out);
                    }
                }
                return;
            }
            // The answer only serves to tell the old leader the newer term.
            Body::Append { .. } if !is_current_term => Body::Appended { upto: Err(0) },
            Body::Append {
                prev: (prev_term, prev_index),
                entries,
                commit,
            } => {
                if self.leader != Some(from) {
                    self.change_role(term, Role::Follower, Some(from));
                }
                self.reset_timer();
                if self.term_at(prev_index) != Some(prev_term) {
                    let upto = Err(prev_index.saturating_sub(1).min(self.log.len() as u64));
                    out.send(from, Message(self.term, Body::Appended { upto }));
                    return;
                }
                let mut upto = prev_index;
                for Entry { term, data } in entries {
                    if self.term_at(upto + 1) != Some(term) {
                        self.push(upto as usize, data, term);
                    }
                    upto += 1;
                }
                self.commit_to(commit.min(upto));
                Body::Appended { upto: Ok(upto) }
            }
            Body::Appended { upto } => {
                if is_current_term && self.role == Role::Leader {
                    let known = self.known.entry(from).or_default();
                    // After an `Err`, `known` may be too high, but that commits nothing. It starts
                    // below this term's entries, and an `Err` is never above an earlier `known`.
                    // So it covers an entry of this term only if the follower has accepted that.
                    *known = upto.unwrap_or_else(|index| index);
                    if upto.is_ok() {
                        self.advance_commit();
                    } else {
                        self.append_to(from, out);
                    }
                }
                return;
            }
        };
        out.send(from, Message(self.term, answer));
    }

    /// Commits the highest index that a majority has, if that entry is from the current term.
    fn advance_commit(&mut self) {
        let mut log_lengths: Vec<u64> = self.known.values().copied().collect();
        log_lengths.push(self.log.len() as u64);
        log_lengths.sort_unstable_by(|a, b| b.cmp(a));
        if let Some(&index) = log_lengths.get(self.start.members.len() / 2)
            && self.term_at(index) == Some(self.term)
        {
            self.commit_to(index);
        }
    }

    fn commit_to(&mut self, index: u64) {
        if index > self.commit {
            self.commit = index;
            let (index, term) = (Index(index), Term(self.term));
            self.observe(|| Event::Committed { index, term });
        }
    }

    fn replicate(&mut self, out: &mut Out<Message>) {
        for to in self.start.members.clone() {
            if to != self.start.id {
                self.append_to(to, out);
            }
        }
    }

    fn append_to(&mut self, to: NodeId, out: &mut Out<Message>) {
        let last = self.log.len() as u64;
        let known = *self.known.entry(to).or_insert(last - 1); // all but the new leader's entry
        let prev = (self.term_at(known).unwrap_or(0), known);
        let missing = &self.log[known as usize..];
        let entries = missing.iter().take(50).cloned().collect();
        let append = Body::Append {
            prev,
            entries,
            commit: self.commit,
        };
        out.send(to, Message(self.term, append));
    }

    fn send_all(&self, out: &mut Out<Message>, body: Body) {
        for &to in self.start.members.iter().filter(|id| **id != self.start.id) {
            out.send(to, Message(self.term, body.clone()));
        }
    }

    fn change_role(&mut self, term: u64, role: Role, leader: Option<NodeId>) {
        if term > self.term {
            (self.term, self.vote) = (term, None);
            self.note_hard_state();
        }
        (self.role, self.leader) = (role, leader);
        self.reset_timer();
        let term = Term(term);
        self.observe(|| Event::RoleChanged {
            term,
            role,
            leader,
            why: None,
        });
    }

    fn vote_for(&mut self, candidate: NodeId) {
        self.vote = Some(candidate);
        self.note_hard_state();
        self.reset_timer();
    }

    fn reset_timer(&mut self) {
        let ticks_min = self.start.cluster.election_ticks;
        self.ticks_left = match self.role {
            Role::Leader => self.start.cluster.heartbeat_ticks,
            _ => ticks_min + self.start.host.env.random() as u32 % ticks_min,
        };
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        match index {
            0 => Some(0),
            _ => self.log.get(index as usize - 1).map(|entry| entry.term),
        }
    }

    fn last_term_and_index(&self) -> (u64, u64) {
        let term = self.log.last().map_or(0, |entry| entry.term);
        (term, self.log.len() as u64)
    }

    // --- the journal

    /// Replaces all entries after the first `kept` by this one.
    fn push(&mut self, kept: usize, data: Command, term: u64) {
        let record = Record::Entry { kept, term, data };
        self.unsaved.push(record.clone());
        self.replay(record);
        let entries = vec![self.entry_id(kept as u64 + 1)];
        self.observe(|| Event::Appended { entries });
    }

    fn note_hard_state(&mut self) {
        let (term, vote) = (self.term, self.vote.map(|id| id.0));
        self.unsaved.push(Record::HardState { term, vote });
        let hard_state = self.hard_state();
        self.observe(|| Event::HardStateSubmitted { hard_state });
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::HardState { term, vote } => (self.term, self.vote) = (term, vote.map(NodeId)),
            Record::Entry { kept, term, data } => {
                self.log.truncate(kept);
                self.log.push(Entry { term, data });
            }
        }
    }

    fn save(&mut self, sync: bool) -> Result<(), Error> {
        for record in self.unsaved.drain(..) {
            self.journal.append(&record)?;
            self.unsynced = true;
        }
        if sync && std::mem::take(&mut self.unsynced) {
            self.journal.sync()?;
            let hard_state = self.hard_state();
            self.observe(|| Event::HardStateDurable { hard_state });
            let index = Index(self.log.len() as u64);
            self.observe(|| Event::Durable { index });
        }
        Ok(())
    }

    // --- for the checkers

    fn observe(&self, event: impl FnOnce() -> Event) {
        if SHOWS_LOG {
            self.start.host.env.observe(event());
        }
    }

    fn hard_state(&self) -> HardState {
        HardState {
            term: Term(self.term),
            vote: self.vote,
        }
    }

    fn entry_id(&self, index: u64) -> EntryId {
        let entry = &self.log[index as usize - 1];
        EntryId {
            index: Index(index),
            term: Term(entry.term),
            fingerprint: crc32fast::hash(&entry.data),
        }
    }
}

#[test]
fn it_survives() {
    Campaign::new().seeds(30).run::<Raft<false>>().assert();
}

#[test]
fn it_passes_the_checkers_of_raft() {
    Campaign::new().seeds(30).run::<Raft<true>>().assert();
}

#[test]
fn the_checkers_of_raft_see_a_late_sync_at_once() {
    let lazy = Campaign::new().mutant(LAZY);
    let seen = lazy.run::<Raft<true>>().failure.expect("it syncs too late");
    assert_eq!(seen.verdict.to_string(), "fail(persist-before-send)");
    // It is found within the first seeds, and needs hardly any faults.
    assert!(seen.seed <= 2 && seen.plan.steps.len() <= 2, "{seen}");
}

#[test]
fn a_short_search_finds_a_forgotten_vote() {
    let campaign = Campaign::new().search().seeds(40).mutant(FORGETS_VOTE);
    let failure = campaign.run::<Raft<false>>().failure.expect("it is found");
    assert_eq!(failure.verdict.to_string(), "fail(election-safety)");
}

#[test]
fn a_forgotten_vote_is_found_in_the_default_seeds() {
    let failure = super::paxos::first_failure::<Raft<false>>(FORGETS_VOTE).expect("it is found");
    assert_eq!(failure.verdict.to_string(), "fail(election-safety)");
    assert_eq!(failure.hint, None, "{failure}");
}
