//! Tests that the simulator's `Member` trait also fits a protocol without elections. The first
//! member is always the primary. It answers a client when all backups have synced the request.

use std::collections::BTreeMap;

use afterimage_sim::Campaign;
use afterimage_sim::member::*;

#[derive(Debug, Clone)]
pub enum Message {
    /// These entries come after the first `offset`. All members have the first `committed`.
    Log {
        offset: usize,
        entries: Vec<Command>,
        committed: usize,
    },
    /// The backup has this many entries.
    Have(usize),
}

impl Wire for Message {}

const PRIMARY: NodeId = NodeId(1);

pub const NEVER_SYNCS: &str = "never-syncs";

pub struct Replica {
    start: Start,
    journal: Journal<Command>,
    log: Vec<Command>,
    /// The number of entries that each backup has acknowledged to the primary.
    backups: BTreeMap<NodeId, usize>,
    committed: usize,
    applied: usize,
    service: Service,
}

impl Member for Replica {
    const NAME: &'static str = "pair";
    type Message = Message;
    const MUTANTS: &'static [MutantInfo] = &[MutantInfo::of_member(
        NEVER_SYNCS,
        "a backup answers before it has synced",
    )];

    async fn open(start: Start) -> Result<Self, Error> {
        let (journal, log) = Journal::open(&start.host.fs, "/entries")?;
        let others = start.members.iter().filter(|id| **id != start.id);
        Ok(Replica {
            journal,
            log,
            backups: others.map(|id| (*id, 0)).collect(),
            committed: 0,
            applied: 0,
            service: Service::default(),
            start,
        })
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        let leads = self.start.id == PRIMARY;
        match input {
            Input::Tick if leads => {
                for (&id, &offset) in &self.backups {
                    let entries = self.log[offset..].iter().take(50).cloned().collect();
                    let committed = self.committed;
                    let log = Message::Log {
                        offset,
                        entries,
                        committed,
                    };
                    out.send(id, log);
                }
            }
            Input::Tick => {}
            Input::Request(request) if leads => self.append(Command::from(&request))?,
            Input::Request(request) => out.refuse(&request, Some(PRIMARY)),
            Input::Message { from, message } => match message {
                Message::Log {
                    offset,
                    entries,
                    committed,
                } => {
                    if let Some(already_logged) = self.log.len().checked_sub(offset) {
                        for entry in entries.into_iter().skip(already_logged) {
                            self.append(entry)?;
                        }
                    }
                    self.committed = self.committed.max(committed);
                    out.send(from, Message::Have(self.log.len()));
                }
                Message::Have(count) => {
                    self.backups.insert(from, count);
                    let slowest = self.backups.values().copied().min().unwrap_or(0);
                    self.committed = self.committed.max(slowest.min(self.log.len()));
                }
            },
        }
        while self.applied < self.committed.min(self.log.len()) {
            let entry = &self.log[self.applied];
            self.applied += 1;
            let index = Index(self.applied as u64);
            self.service.apply(index, entry, leads.then_some(&mut *out));
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: self.start.id == PRIMARY,
            term: Term(1),
            commit: Index(self.committed as u64),
            applied: Index(self.applied as u64),
        }
    }

    fn digest(&self) -> u64 {
        self.service.digest()
    }
}

impl Replica {
    fn append(&mut self, entry: Command) -> Result<(), Error> {
        self.journal.append(&entry)?;
        if !self.start.has(NEVER_SYNCS) {
            self.journal.sync()?;
        }
        self.log.push(entry);
        Ok(())
    }
}

#[test]
fn it_survives() {
    let campaigned = Campaign::new().seeds(30).run::<Replica>();
    campaigned.assert();
    assert!(campaigned.client_ops > 5000, "{campaigned}");
}

#[test]
fn without_syncs_it_loses_what_it_acknowledged() {
    let lazy = Campaign::new().mutant(NEVER_SYNCS);
    let failure = lazy.run::<Replica>().failure.expect("it never syncs");
    let plan = failure.plan.to_string();
    let again = lazy.replay::<Replica>(&plan).failure;
    assert_eq!(again.map(|again| again.verdict), Some(failure.verdict));
    Campaign::new().replay::<Replica>(&plan).assert();
}
