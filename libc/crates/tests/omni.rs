//! omnipaxos as a `Member`. It assumes ordered connections, and panics when its storage fails.

use afterimage_sim::Campaign;
use afterimage_sim::member::*;
use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::Message;
use omnipaxos::storage::{Entry, NoSnapshot, StopSign, Storage, StorageOp, StorageResult};
use omnipaxos::util::LogEntry;
use omnipaxos::{ClusterConfig, OmniPaxos, ServerConfig};

#[derive(Debug, Clone)]
struct Item(Command);

impl Entry for Item {
    type Snapshot = NoSnapshot;
}

#[derive(Debug, Clone)]
struct Packet(Message<Item>);

impl Wire for Packet {}

type StoredBallot = (u32, u32, u32, u64);
/// The promise, the accepted round, the decided index, how many entries stay, and the new ones.
type Record = (
    Option<StoredBallot>,
    Option<StoredBallot>,
    usize,
    usize,
    Vec<Command>,
);

fn stored(ballot: Ballot) -> StoredBallot {
    (ballot.config_id, ballot.n, ballot.priority, ballot.pid)
}

fn ballot((config_id, n, priority, pid): StoredBallot) -> Ballot {
    Ballot {
        config_id,
        n,
        priority,
        pid,
    }
}

#[derive(Default)]
struct Store {
    /// `None`: it keeps nothing over a restart.
    journal: Option<Journal<Record>>,
    promise: Option<StoredBallot>,
    round: Option<StoredBallot>,
    decided: usize,
    log: Vec<Command>,
    skips_sync: bool,
}

impl Store {
    fn apply(&mut self, (promise, round, decided, kept, new): Record) {
        (self.promise, self.round, self.decided) = (promise, round, decided);
        self.log.truncate(kept);
        self.log.extend(new);
    }
}

impl Storage<Item> for Store {
    fn write_atomically(&mut self, ops: Vec<StorageOp<Item>>) -> StorageResult<()> {
        let mut record = (
            self.promise,
            self.round,
            self.decided,
            self.log.len(),
            Vec::new(),
        );
        let (promise, round, decided, kept, new) = &mut record;
        for op in ops {
            match op {
                StorageOp::AppendEntry(item) => new.push(item.0),
                StorageOp::AppendEntries(items) => new.extend(items.into_iter().map(|it| it.0)),
                StorageOp::AppendOnPrefix(len, items) => {
                    new.truncate(len.saturating_sub(*kept));
                    *kept = len.min(*kept);
                    new.extend(items.into_iter().map(|it| it.0));
                }
                StorageOp::SetPromise(to) => *promise = Some(stored(to)),
                StorageOp::SetAcceptedRound(to) => *round = Some(stored(to)),
                StorageOp::SetDecidedIndex(to) => *decided = to,
                StorageOp::SetStopsign(None) => {}
                op => unreachable!("nothing compacts or reconfigures: {op:?}"),
            }
        }
        if let Some(journal) = &mut self.journal {
            journal.append(&record)?;
            if !self.skips_sync {
                journal.sync()?;
            }
        }
        self.apply(record);
        Ok(())
    }
    fn append_entry(&mut self, item: Item) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::AppendEntry(item)])
    }
    fn append_entries(&mut self, items: Vec<Item>) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::AppendEntries(items)])
    }
    fn append_on_prefix(&mut self, len: usize, items: Vec<Item>) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::AppendOnPrefix(len, items)])
    }
    fn set_promise(&mut self, to: Ballot) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::SetPromise(to)])
    }
    fn set_decided_idx(&mut self, to: usize) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::SetDecidedIndex(to)])
    }
    fn set_accepted_round(&mut self, to: Ballot) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::SetAcceptedRound(to)])
    }
    fn set_stopsign(&mut self, to: Option<StopSign>) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::SetStopsign(to)])
    }
    fn trim(&mut self, to: usize) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::Trim(to)])
    }
    fn set_compacted_idx(&mut self, to: usize) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::SetCompactedIdx(to)])
    }
    fn set_snapshot(&mut self, to: Option<NoSnapshot>) -> StorageResult<()> {
        self.write_atomically(vec![StorageOp::SetSnapshot(to)])
    }
    fn get_decided_idx(&self) -> StorageResult<usize> {
        Ok(self.decided)
    }
    fn get_accepted_round(&self) -> StorageResult<Option<Ballot>> {
        Ok(self.round.map(ballot))
    }
    fn get_promise(&self) -> StorageResult<Option<Ballot>> {
        Ok(self.promise.map(ballot))
    }
    fn get_entries(&self, from: usize, to: usize) -> StorageResult<Vec<Item>> {
        let commands = self.log.get(from..to).unwrap_or_default();
        Ok(commands.iter().cloned().map(Item).collect())
    }
    fn get_log_len(&self) -> StorageResult<usize> {
        Ok(self.log.len())
    }
    fn get_suffix(&self, from: usize) -> StorageResult<Vec<Item>> {
        self.get_entries(from, self.log.len())
    }
    fn get_stopsign(&self) -> StorageResult<Option<StopSign>> {
        Ok(None)
    }
    fn get_compacted_idx(&self) -> StorageResult<usize> {
        Ok(0)
    }
    fn get_snapshot(&self) -> StorageResult<Option<NoSnapshot>> {
        Ok(None)
    }
}

struct Omni {
    id: u64,
    paxos: OmniPaxos<Item, Store>,
    applied: usize,
    service: Service,
}

impl Omni {
    fn flush(&mut self, out: &mut Out<Packet>) {
        let mut messages = Vec::new();
        self.paxos.take_outgoing_messages(&mut messages);
        for message in messages {
            out.send(NodeId(message.get_receiver()), Packet(message));
        }
        let leads = self.status().leader;
        for entry in self
            .paxos
            .read_decided_suffix(self.applied)
            .unwrap_or_default()
        {
            let LogEntry::Decided(Item(command)) = entry else {
                break;
            };
            self.applied += 1;
            self.service.apply(
                Index(self.applied as u64),
                &command,
                leads.then_some(&mut *out),
            );
        }
    }
}

fn server(pid: u64, nodes: Vec<u64>, ticks: u64, store: Store) -> OmniPaxos<Item, Store> {
    let cluster = ClusterConfig {
        configuration_id: 1,
        nodes,
        flexible_quorum: None,
    };
    let server = ServerConfig {
        pid,
        election_tick_timeout: ticks / 2,
        resend_message_tick_timeout: ticks,
        buffer_size: 16,
        ..ServerConfig::default()
    };
    cluster.build_for_server(server, store).unwrap()
}

impl Member for Omni {
    const NAME: &'static str = "omni";
    const ORDERED: bool = true;
    const PANICS_ON_IO_ERROR: bool = true;
    const MUTANTS: &'static [MutantInfo] =
        &[MutantInfo::of_member("no-sync", "the storage never syncs")];
    type Message = Packet;

    async fn open(start: Start) -> Result<Self, Error> {
        let (journal, records) = Journal::open(&start.host.fs, "/omni")?;
        let mut store = Store {
            journal: Some(journal),
            skips_sync: start.has("no-sync"),
            ..Store::default()
        };
        for record in records {
            store.apply(record);
        }
        let (id, nodes) = (start.id.0, start.members.iter().map(|id| id.0).collect());
        let paxos = server(id, nodes, start.cluster.election_ticks.into(), store);
        Ok(Omni {
            id,
            paxos,
            applied: 0,
            service: Service::default(),
        })
    }

    fn connection(
        &mut self,
        peer: NodeId,
        change: Connection,
        out: &mut Out<Packet>,
    ) -> Result<(), Error> {
        if change == Connection::Opened {
            self.paxos.reconnected(peer.0);
            self.flush(out);
        }
        Ok(())
    }

    fn handle(&mut self, input: Input<Packet>, out: &mut Out<Packet>) -> Result<(), Error> {
        match input {
            Input::Tick => self.paxos.tick(),
            Input::Message { message, .. } => self.paxos.handle_incoming(message.0),
            Input::Request(request) if self.status().leader => {
                self.paxos.append(Item(Command::from(&request))).unwrap();
            }
            Input::Request(request) => {
                let leader = self.paxos.get_current_leader();
                out.refuse(&request, leader.map(|(id, _)| NodeId(id)));
            }
        }
        self.flush(out);
        Ok(())
    }

    fn status(&self) -> Status {
        let (promise, applied) = (self.paxos.get_promise(), Index(self.applied as u64));
        Status {
            leader: self.paxos.get_current_leader() == Some((self.id, true)),
            term: Term(u64::from(promise.n) * 10 + promise.pid),
            commit: applied,
            applied,
        }
    }

    fn digest(&self) -> u64 {
        self.service.digest()
    }
}

#[test]
fn it_passes_a_campaign() {
    Campaign::new().seeds(12).run::<Omni>().assert();
}

#[test]
fn a_storage_that_does_not_sync_is_found() {
    let plan = "plan 1\nscenario omni-3\ncluster nodes=3 duration_ms=2500\n\
        s1 @1500 crash n1 keep=none\ns2 @1500 crash n2 keep=none\ns3 @1500 crash n3 keep=none";
    Campaign::new().replay::<Omni>(plan).assert();
    let failure = Campaign::new()
        .mutant("no-sync")
        .replay::<Omni>(plan)
        .failure
        .unwrap();
    assert!(failure.to_string().contains("fail("), "{failure}");
}

/// What a longer campaign reports as `converges`, without the simulator. No data is lost.
#[test]
fn a_server_that_dies_before_it_announces_its_ballot_stays_behind() {
    type Servers = [OmniPaxos<Item, Store>; 3];
    fn settle(servers: &mut Servers) {
        for _ in 0..2000 {
            let mut messages = Vec::new();
            for server in &mut *servers {
                server.tick();
                server.take_outgoing_messages(&mut messages);
            }
            for message in messages {
                servers[message.get_receiver() as usize - 1].handle_incoming(message);
            }
        }
    }
    let start = |pid, store| server(pid, vec![1, 2, 3], 10, store);
    for was_candidate in [false, true] {
        let mut servers = [1, 2, 3].map(|pid| start(pid, Store::default()));
        settle(&mut servers);
        let round = Some(stored(servers[0].get_promise()));
        if was_candidate {
            servers[0].try_become_leader();
        }
        let promise = Some(stored(servers[0].get_promise()));
        servers[0] = start(
            1,
            Store {
                promise,
                round,
                ..Store::default()
            },
        );
        for peer in [2, 3] {
            servers[0].reconnected(peer);
            servers[peer as usize - 1].reconnected(1);
        }
        settle(&mut servers);
        assert_eq!(servers[2].get_current_leader(), Some((3, true)));
        assert_eq!(
            servers[0].get_current_leader() == Some((3, true)),
            !was_candidate
        );
    }
}
