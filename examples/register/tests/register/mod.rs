use std::collections::{BTreeMap, BTreeSet};

use afterimage_sim::member::*;
use serde::{Deserialize, Serialize};

/// What each member keeps on its disk.
#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    term: u64,
    /// Whom it voted for in this term.
    vote: Option<u64>,
    /// The term of the leader whose log this is.
    of: u64,
    log: Vec<Command>,
}

/// A change of the state: the log is truncated at `at`, and `more` is appended.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    term: u64,
    vote: Option<u64>,
    of: u64,
    at: usize,
    more: Vec<Command>,
}

impl State {
    fn change(&mut self, record: Record) {
        (self.term, self.vote, self.of) = (record.term, record.vote, record.of);
        self.log.truncate(record.at);
        self.log.extend(record.more);
    }
}

#[derive(Debug, Clone)]
pub struct Message {
    term: u64,
    body: Body,
}

#[derive(Debug, Clone)]
enum Body {
    /// A vote request, with the term and the length of the candidate's log.
    Vote {
        of: u64,
        len: usize,
    },
    Voted,
    /// My log from `at` on, and how much of it is decided.
    Log {
        at: usize,
        more: Vec<Command>,
        decided: usize,
    },
    /// How much of the leader's log the sender has.
    Have {
        len: usize,
    },
}

impl Wire for Message {}

pub struct Register {
    start: Start,
    journal: Journal<Record>,
    state: State,
    leads: bool,
    leader: Option<NodeId>,
    votes: BTreeSet<NodeId>,
    /// How much of this leader's log the others have.
    have: BTreeMap<NodeId, usize>,
    /// Ticks until the next heartbeat or election.
    patience: u32,
    decided: usize,
    applied: usize,
    service: Service,
}

impl Member for Register {
    const NAME: &'static str = "register";
    type Message = Message;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member("answers-early", "it answers before it has synced"),
        MutantInfo::of_member("votes-twice", "it forgets whom it voted for"),
        MutantInfo::of_member("reads-alone", "a leader reads without asking the others"),
    ];

    async fn open(start: Start) -> Result<Self, Error> {
        let (journal, records) = Journal::open(&start.host.fs, "/register")?;
        let mut state = State::default();
        for record in records {
            state.change(record);
        }
        let mut register = Register {
            start,
            journal,
            state,
            leads: false,
            leader: None,
            votes: BTreeSet::new(),
            have: BTreeMap::new(),
            patience: 0,
            decided: 0,
            applied: 0,
            service: Service::default(),
        };
        register.wait();
        Ok(register)
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        match input {
            Input::Tick => self.tick(out)?,
            Input::Message { from, message } => self.hear(from, message, out)?,
            Input::Request(request) if !self.leads => out.refuse(&request, self.leader),
            Input::Request(request)
                if request.kind == RequestKind::Query && self.start.has("reads-alone") =>
            {
                self.service.read(&request, out);
            }
            Input::Request(request) => {
                let len = self.state.log.len();
                self.save(len, vec![Command::from(&request)])?;
                self.decide();
                self.spread(out);
            }
        }
        while self.applied < self.decided.min(self.state.log.len()) {
            let command = &self.state.log[self.applied];
            self.applied += 1;
            let index = Index(self.applied as u64);
            self.service
                .apply(index, command, self.leads.then_some(&mut *out));
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: self.leads,
            term: Term(self.state.term),
            commit: Index(self.decided as u64),
            applied: Index(self.applied as u64),
        }
    }

    fn digest(&self) -> u64 {
        self.service.digest()
    }
}

impl Register {
    /// Truncates the log at `at`, appends `more`, and makes the whole state durable.
    fn save(&mut self, at: usize, more: Vec<Command>) -> Result<(), Error> {
        let State { term, vote, of, .. } = self.state;
        let record = Record {
            term,
            vote,
            of,
            at,
            more,
        };
        self.journal.append(&record)?;
        if !self.start.has("answers-early") {
            self.journal.sync()?;
        }
        self.state.change(record);
        Ok(())
    }

    fn tick(&mut self, out: &mut Out<Message>) -> Result<(), Error> {
        self.patience = self.patience.saturating_sub(1);
        if self.patience > 0 {
            return Ok(());
        }
        if !self.leads {
            self.enter(self.state.term + 1);
            self.state.vote = Some(self.start.id.0);
            self.save(self.state.log.len(), Vec::new())?;
            let (of, len) = (self.state.of, self.state.log.len());
            for id in self.others() {
                self.tell(id, Body::Vote { of, len }, out);
            }
            self.count_vote(self.start.id)?;
        }
        self.wait();
        self.spread(out);
        Ok(())
    }

    fn hear(
        &mut self,
        from: NodeId,
        message: Message,
        out: &mut Out<Message>,
    ) -> Result<(), Error> {
        if message.term > self.state.term {
            self.enter(message.term);
        }
        if message.term < self.state.term {
            return Ok(());
        }
        match message.body {
            Body::Vote { of, len } => {
                let free = self.state.vote.is_none_or(|vote| vote == from.0);
                let newer = (of, len) >= (self.state.of, self.state.log.len());
                if (free || self.start.has("votes-twice")) && newer {
                    self.state.vote = Some(from.0);
                    self.save(self.state.log.len(), Vec::new())?;
                    self.wait();
                    self.tell(from, Body::Voted, out);
                }
            }
            Body::Voted => {
                self.count_vote(from)?;
                self.spread(out);
            }
            Body::Log { at, more, decided } => {
                self.leader = Some(from);
                self.wait();
                // A new leader's log is sent whole, and replaces the old one.
                let known = if self.state.of == message.term {
                    self.state.log.len()
                } else {
                    0
                };
                if at <= known && at + more.len() >= known {
                    self.state.of = message.term;
                    self.save(known, more[known - at..].to_vec())?;
                    self.decided = decided.max(self.decided);
                }
                if self.state.of == message.term {
                    let len = self.state.log.len();
                    self.tell(from, Body::Have { len }, out);
                }
            }
            Body::Have { len } => {
                let have = self.have.entry(from).or_default();
                *have = len.max(*have);
                self.decide();
            }
        }
        Ok(())
    }

    fn count_vote(&mut self, voter: NodeId) -> Result<(), Error> {
        self.votes.insert(voter);
        if !self.leads && self.votes.len() >= self.quorum() {
            (self.leads, self.leader) = (true, Some(self.start.id));
            self.state.of = self.state.term;
            self.save(self.state.log.len(), Vec::new())?;
            self.decide();
            self.wait();
        }
        Ok(())
    }

    /// What a quorum has of a leader's log is decided.
    fn decide(&mut self) {
        let mut lens: Vec<usize> = self.have.values().copied().collect();
        lens.push(self.state.log.len());
        lens.sort_unstable();
        if let Some(place) = lens.len().checked_sub(self.quorum()) {
            self.decided = lens[place].max(self.decided);
        }
    }

    /// Enters a term that has no leader yet.
    fn enter(&mut self, term: u64) {
        (self.state.term, self.state.vote) = (term, None);
        (self.leads, self.leader) = (false, None);
        self.votes.clear();
        self.have.clear();
    }

    fn quorum(&self) -> usize {
        self.start.members.len() / 2 + 1
    }

    /// Sends each follower the entries that it lacks.
    fn spread(&self, out: &mut Out<Message>) {
        for id in self.others().filter(|_| self.leads) {
            let at = self.have.get(&id).copied().unwrap_or(0);
            let (more, decided) = (self.state.log[at..].to_vec(), self.decided);
            self.tell(id, Body::Log { at, more, decided }, out);
        }
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        let members = self.start.members.iter().copied();
        members.filter(|id| *id != self.start.id)
    }

    fn tell(&self, to: NodeId, body: Body, out: &mut Out<Message>) {
        let term = self.state.term;
        out.send(to, Message { term, body });
    }

    fn wait(&mut self) {
        let cluster = &self.start.cluster;
        let (heartbeat, least) = (cluster.heartbeat_ticks, cluster.election_ticks);
        self.patience = if self.leads {
            heartbeat
        } else {
            least + self.start.host.env.random() as u32 % least
        };
    }
}
