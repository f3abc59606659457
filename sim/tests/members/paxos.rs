//! A small Multi-Paxos, written against `docs/protocol.md`. It shows no log to the checkers of Raft.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_sim::generate::generate_with;
use afterimage_sim::member::*;
use afterimage_sim::run::Safeguard;
use afterimage_sim::{Campaign, Failure, Fault};
use serde::{Deserialize, Serialize};

const FORGETS_PROMISE: &str = "forgets-promise";
const SYNCS_LATE: &str = "syncs-late";

/// A multiple of 8, plus the id of the proposer.
type Ballot = u64;
type Slot = usize;

#[derive(Debug, Clone)]
pub enum Message {
    /// Asks for the votes from this slot on.
    Prepare(Ballot, Slot),
    Promise(Ballot, Vec<(Slot, Ballot, Command)>),
    Accept(Ballot, Slot, Command),
    Accepted(Ballot, Slot),
    Refused(Ballot),
    /// The leader knows the commands of this many slots.
    Heartbeat(Ballot, Slot),
    Missing(Slot),
    Chosen(Slot, Vec<Command>),
}

impl Wire for Message {}

#[derive(Serialize, Deserialize)]
enum Record {
    Promised(Ballot),
    Voted(Slot, Ballot, Command),
    /// Needs no sync: it can be learned again.
    Chosen(Slot, Command),
}

#[derive(Default)]
enum Phase {
    #[default]
    Following,
    /// The members that have promised, and the latest vote for each slot among them.
    Preparing(BTreeSet<NodeId>, BTreeMap<Slot, (Ballot, Command)>),
    /// The next free slot, and the open proposals with those who have accepted them.
    Leading(Slot, BTreeMap<Slot, (Command, BTreeSet<NodeId>)>),
}

/// With `CHECKED`, it states an invariant of its own.
pub struct Paxos<const CHECKED: bool = false> {
    start: Start,
    journal: Journal<Record>,
    promised: Ballot,
    votes: BTreeMap<Slot, (Ballot, Command)>,
    chosen: BTreeMap<Slot, Command>,
    applied: Slot,
    /// The highest ballot that it has heard of. Unless it follows, that is its own.
    ballot: Ballot,
    phase: Phase,
    patience: u32,
    service: Service,
}

impl<const CHECKED: bool> Member for Paxos<CHECKED> {
    const NAME: &'static str = "paxos";
    type Message = Message;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member(FORGETS_PROMISE, "a promise to another is not written"),
        MutantInfo::of_member(SYNCS_LATE, "a vote is sent before it is synced"),
    ];

    async fn open(start: Start) -> Result<Self, Error> {
        let (journal, records) = Journal::open(&start.host.fs, "/paxos")?;
        let mut paxos = Paxos {
            start,
            journal,
            promised: 0,
            votes: BTreeMap::new(),
            chosen: BTreeMap::new(),
            applied: 0,
            ballot: 0,
            phase: Phase::Following,
            patience: 0,
            service: Service::default(),
        };
        for record in records {
            paxos.remember(record);
        }
        paxos.ballot = paxos.promised;
        paxos.wait();
        Ok(paxos)
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        match input {
            Input::Tick => self.tick(out)?,
            Input::Message { from, message } => self.hear(from, message, out)?,
            Input::Request(request) if self.leads() => self.propose((&request).into(), out),
            Input::Request(request) => out.refuse(&request, Some(NodeId(self.ballot % 8))),
        }
        while let Some(command) = self.chosen.get(&self.applied) {
            self.applied += 1;
            let out = self.leads().then_some(&mut *out);
            self.service.apply(Index(self.applied as u64), command, out);
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: self.leads(),
            term: Term(self.ballot),
            commit: Index(self.applied as u64),
            applied: Index(self.applied as u64),
        }
    }

    fn digest(&self) -> u64 {
        self.service.digest()
    }

    /// A promise is never taken back, not even by a restart.
    const INVARIANT_NAME: &'static str = "promises-only-rise";

    fn invariant() -> Option<InvariantCheck<Self>> {
        let mut highest = BTreeMap::new();
        let check: InvariantCheck<Self> = Box::new(move |members| {
            for (id, member) in members {
                let promised = member.promised;
                let before = highest.insert(*id, promised).unwrap_or(0);
                if promised < before {
                    return Err(format!("n{id} had promised {before}, now {promised}"));
                }
            }
            Ok(())
        });
        CHECKED.then_some(check)
    }
}

impl<const CHECKED: bool> Paxos<CHECKED> {
    fn tick(&mut self, out: &mut Out<Message>) -> Result<(), Error> {
        self.patience -= 1;
        if self.patience > 0 {
            return Ok(());
        }
        if let Phase::Leading(_, open) = &self.phase {
            self.tell_all(&Message::Heartbeat(self.ballot, self.applied), out);
            for (slot, (command, _)) in open.iter().take(4) {
                self.tell_all(&Message::Accept(self.ballot, *slot, command.clone()), out);
            }
        } else {
            // On the disk first, so that no ballot is used twice.
            self.ballot = (self.ballot / 8 + 1) * 8 + self.start.id.0;
            self.save(Record::Promised(self.ballot), true)?;
            self.phase = Phase::Preparing(BTreeSet::new(), BTreeMap::new());
            self.tell_all(&Message::Prepare(self.ballot, self.applied), out);
        }
        self.wait();
        Ok(())
    }

    fn hear(
        &mut self,
        from: NodeId,
        message: Message,
        out: &mut Out<Message>,
    ) -> Result<(), Error> {
        use Message::*;
        if let Prepare(ballot, _) | Accept(ballot, ..) | Heartbeat(ballot, _) | Refused(ballot) =
            message
        {
            if ballot < self.ballot {
                if !matches!(message, Refused(_)) {
                    out.send(from, Refused(self.ballot));
                }
                return Ok(());
            }
            if ballot > self.ballot {
                (self.ballot, self.phase) = (ballot, Phase::Following);
            }
            if let Phase::Following = self.phase {
                self.wait();
            }
        }
        match message {
            Prepare(ballot, first) => {
                if self.start.has(FORGETS_PROMISE) {
                    self.remember(Record::Promised(ballot));
                } else {
                    self.save(Record::Promised(ballot), true)?;
                }
                let votes = self.votes.range(first..);
                let votes = votes.map(|(slot, (at, command))| (*slot, *at, command.clone()));
                out.send(from, Promise(ballot, votes.collect()));
            }
            Promise(ballot, votes) if ballot == self.ballot => self.count_promise(from, votes, out),
            Accept(ballot, slot, command) => {
                if self.votes.get(&slot).is_none_or(|(at, _)| *at < ballot) {
                    let sync = !self.start.has(SYNCS_LATE);
                    self.save(Record::Voted(slot, ballot, command), sync)?;
                }
                out.send(from, Accepted(ballot, slot));
            }
            Accepted(ballot, slot) if ballot == self.ballot => {
                if let Phase::Leading(_, open) = &mut self.phase
                    && let Some((command, voters)) = open.get_mut(&slot)
                    && voters.insert(from)
                    && 2 * voters.len() > self.start.members.len()
                {
                    let record = Record::Chosen(slot, command.clone());
                    open.remove(&slot);
                    self.save(record, false)?;
                }
            }
            Heartbeat(_, known) if known > self.applied => out.send(from, Missing(self.applied)),
            Missing(first) if first < self.applied => {
                let commands = self.chosen.range(first..self.applied).map(|(_, c)| c);
                out.send(from, Chosen(first, commands.take(50).cloned().collect()));
            }
            Chosen(first, commands) => {
                for (slot, command) in (first..).zip(commands) {
                    if !self.chosen.contains_key(&slot) {
                        self.save(Record::Chosen(slot, command), false)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn count_promise(
        &mut self,
        from: NodeId,
        votes: Vec<(Slot, Ballot, Command)>,
        out: &mut Out<Message>,
    ) {
        let Phase::Preparing(voters, latest) = &mut self.phase else {
            return;
        };
        for (slot, ballot, command) in votes {
            if latest.get(&slot).is_none_or(|(known, _)| *known < ballot) {
                latest.insert(slot, (ballot, command));
            }
        }
        if voters.insert(from) && 2 * voters.len() > self.start.members.len() {
            let mut latest = std::mem::take(latest);
            let end = latest.last_key_value().map_or(0, |(slot, _)| slot + 1);
            self.phase = Phase::Leading(self.applied, BTreeMap::new());
            self.wait();
            for slot in self.applied..end {
                let (_, command) = latest.remove(&slot).unwrap_or_default();
                self.propose(command, out);
            }
        }
    }

    fn propose(&mut self, command: Command, out: &mut Out<Message>) {
        if let Phase::Leading(next, open) = &mut self.phase {
            open.insert(*next, (command.clone(), BTreeSet::new()));
            let accept = Message::Accept(self.ballot, *next, command);
            *next += 1;
            self.tell_all(&accept, out);
        }
    }

    fn save(&mut self, record: Record, sync: bool) -> Result<(), Error> {
        self.journal.append(&record)?;
        if sync {
            self.journal.sync()?;
        }
        self.remember(record);
        Ok(())
    }

    fn remember(&mut self, record: Record) {
        match record {
            Record::Promised(ballot) => self.promised = ballot,
            Record::Voted(slot, ballot, command) => {
                self.promised = ballot;
                self.votes.insert(slot, (ballot, command));
            }
            Record::Chosen(slot, command) => drop(self.chosen.insert(slot, command)),
        }
    }

    /// Sends to itself too: each member is an acceptor.
    fn tell_all(&self, message: &Message, out: &mut Out<Message>) {
        for id in &self.start.members {
            out.send(*id, message.clone());
        }
    }

    fn leads(&self) -> bool {
        matches!(self.phase, Phase::Leading(..))
    }

    fn wait(&mut self) {
        let least = self.start.cluster.election_ticks;
        self.patience = if self.leads() {
            self.start.cluster.heartbeat_ticks
        } else {
            least + self.start.host.env.random() as u32 % least
        };
    }
}

/// A run of the default campaign that breaks a rule, not shrunk.
pub fn first_failure<M: Member>(mutant: &str) -> Option<Failure> {
    // The other seeds take longer, and do not aim at restarts between competing leaders.
    (4..=100).step_by(4).find_map(|seed| {
        let plan = generate_with(M::NAME, true, 3, seed, Fault::DEFAULT).to_string();
        Campaign::new().mutant(mutant).replay::<M>(&plan).failure
    })
}

#[test]
fn it_survives_competing_leaders() {
    // This seed finds the forgotten promise.
    let plan = generate_with("paxos", true, 3, 4, Fault::DEFAULT).to_string();
    Campaign::new().replay::<Paxos<true>>(&plan).assert();
}

/// Its answers outlive restarts, and some of its records need no sync. Neither is the cause.
#[test]
fn a_forgotten_promise_is_found_in_the_default_seeds_and_gets_no_hint() {
    let failure = first_failure::<Paxos>(FORGETS_PROMISE).expect("it is found");
    assert_eq!(failure.verdict.to_string(), "fail(fresh-reads)");
    assert_eq!(failure.hint, None, "{failure}");
    assert!(!failure.to_string().contains("Fix:"), "{failure}");
}

#[test]
fn its_own_invariant_sees_a_forgotten_promise() {
    let failure = first_failure::<Paxos<true>>(FORGETS_PROMISE).expect("it is found");
    assert_eq!(failure.verdict.to_string(), "fail(state-machine-safety)");
    assert!(failure.what.contains("`promises-only-rise`"), "{failure}");
    assert!(failure.what.contains("had promised"), "{failure}");
}

#[test]
fn a_vote_that_is_sent_before_its_sync_is_named() {
    let cuts = (1..=3).map(|n| format!("s{n} @700 crash n{n} op=* nth=0 down=5 keep=none\n"));
    let plan = format!(
        "plan 1\nscenario paxos-3\ncluster duration_ms=1000\n{}",
        String::from_iter(cuts)
    );
    let failure = Campaign::new()
        .mutant(SYNCS_LATE)
        .replay::<Paxos>(&plan)
        .failure
        .unwrap();
    assert_eq!(
        failure.hint,
        Some(Safeguard::NothingLost.hint()),
        "{failure}"
    );
}
