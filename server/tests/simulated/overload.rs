//! Healthy servers under more calls than their state machines can serve, for as long as a run lasts.
//! The main campaign has such loads beside its faults.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use afterimage_madsim::spend;
use afterimage_server::engine::rule::Rule;
use afterimage_server::simulation::parts::{Link, now, relay};
use afterimage_server::{
    Error, Freshness, Index, NodeId, Server, SharedClient, SnapshotSource, StateMachine, Term,
};
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::spawn;
use madsim::time::sleep;

use crate::small::{self, ELECTION_TIMEOUT, Met, pick};

pub const SERVERS: [u64; 3] = [1, 2, 3];
pub const LONG: Duration = Duration::from_secs(10);
/// The longest wait in a queue, and the time for eight commands in a third of the machine.
const ANSWER_TIME: Duration = ELECTION_TIMEOUT.saturating_mul(9);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Command,
    Read,
    StaleRead,
}

const KINDS: [Kind; 3] = [Kind::Command, Kind::Read, Kind::StaleRead];

impl Kind {
    pub fn body(self, cost: Duration) -> [u8; 3] {
        let [low, high] = (cost.as_millis() as u16).to_le_bytes();
        [self as u8, low, high]
    }
}

/// Which state machine takes ten times as long for a command.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum Limping {
    #[default]
    None,
    Server(u64),
    WhicheverLeads,
    AllBut(u64),
}

#[derive(Clone, Default)]
pub struct Cluster(Arc<Mutex<Records>>);

#[derive(Default)]
pub struct Records {
    servers: BTreeMap<u64, Server>,
    pub machines: BTreeMap<u64, madsim::task::NodeId>,
    pub limping: Limping,
    /// For the servers that start later, in place of the default.
    pub backlog_max: Option<u64>,
    /// For the servers that start later, the link from server 1.
    pub link: Option<Link>,
    /// The size of the largest commands. A segment of the log holds at least two.
    pub command_bytes: u64,
    /// The time of each state machine, by the kind of call.
    spent: BTreeMap<(u64, Kind), Duration>,
    last_applied_at: Duration,
}

struct Costly(u64, Cluster);

impl Costly {
    fn work(&self, body: &[u8]) -> Vec<u8> {
        let (kind, mut records) = (KINDS[usize::from(body[0])], self.1.get());
        let leads =
            (records.servers.get(&self.0)).is_some_and(|own| own.leadership().borrow().is_leader);
        let limps = match records.limping {
            Limping::None => false,
            Limping::Server(id) => id == self.0,
            Limping::WhicheverLeads => leads,
            Limping::AllBut(id) => id != self.0,
        };
        let cost_ms = u16::from_le_bytes([body[1], body[2]]);
        let cost = Duration::from_millis(cost_ms.into()) * if limps { 10 } else { 1 };
        *records.spent.entry((self.0, kind)).or_default() += cost;
        if kind == Kind::Command {
            records.last_applied_at = now();
        }
        spend(cost);
        Vec::new()
    }
}

impl StateMachine for Costly {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        self.work(command)
    }
    fn query(&self, request: &[u8]) -> Vec<u8> {
        self.work(request)
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(Vec::new()))
    }
    fn reset(&mut self) {}
    fn restore(&mut self, _: &[u8]) {}
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

impl Cluster {
    pub fn get(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap()
    }

    /// Returns once server 1 leads.
    pub async fn start(&self) {
        for id in SERVERS {
            let weak = Arc::downgrade(&self.0);
            let serve = move || Cluster(weak.upgrade().unwrap()).serve(id);
            let machine = small::server_machine(id, serve).id();
            self.get().machines.insert(id, machine);
        }
        let mut operator = small::client(&SERVERS, LONG, LONG);
        let free_command = Kind::Command.body(Duration::ZERO);
        operator.propose(free_command).await.unwrap();
        operator.transfer_leadership(NodeId(1)).await.unwrap();
        sleep(ELECTION_TIMEOUT).await;
    }

    async fn serve(self, id: u64) {
        let mut config = small::config(id, &SERVERS);
        config.snapshot_every = 1000;
        config.store.segment_bytes = (3 * self.get().command_bytes).max(1 << 16);
        if let Some(link) = self.get().link.filter(|_| id != 1) {
            let private = config.listen.insert(format!("10.0.0.{id}:7001"));
            spawn(relay(small::address(id), private.clone(), link));
        }
        if let Some(backlog_max) = self.get().backlog_max {
            // A snapshot would spare a follower its backlog.
            (config.backlog_max, config.snapshot_every) = (backlog_max, 100_000);
        }
        small::found_if_empty(&config).await;
        let server = Server::start(config, Costly(id, self.clone())).await;
        let server = server.unwrap();
        self.get().servers.insert(id, server.clone());
        panic!("node {id} has stopped: {:?}", server.stopped().await);
    }

    pub fn server(&self, id: u64) -> Server {
        self.get().servers[&id].clone()
    }

    /// The time that the state machine of server `id` has spent on one kind of call.
    pub fn spent(&self, id: u64, kind: Kind) -> Duration {
        let spent = self.get().spent.get(&(id, kind)).copied();
        spent.unwrap_or_default()
    }

    pub fn term(&self) -> Term {
        self.server(1).leadership().borrow().term
    }
}

/// Each caller makes its next call when the last one has ended. Stale reads go to server 1.
fn load(kind: Kind, callers: u64, cost: Duration) {
    let servers = match kind {
        Kind::StaleRead => &SERVERS[..1],
        Kind::Command | Kind::Read => &SERVERS,
    };
    load_at(servers, kind, callers, cost);
}

pub fn load_at(servers: &[u64], kind: Kind, callers: u64, cost: Duration) {
    let config = small::client_config(servers, 10 * ELECTION_TIMEOUT, 2 * ELECTION_TIMEOUT);
    let client = SharedClient::new(config).unwrap();
    for _ in 0..callers {
        let (client, body) = (client.clone(), kind.body(cost));
        spawn(async move {
            loop {
                let result = match kind {
                    Kind::Command => client.propose(body).await,
                    Kind::Read => client.read(body).await,
                    Kind::StaleRead => client.read_any(body, Freshness::Stale).await,
                };
                if let Err(error) = result {
                    assert!(matches!(error, Error::Unavailable(_) | Error::Unknown(_)));
                }
            }
        });
    }
}

/// Makes calls through the leader's own handle, which asks only once.
async fn probe(leader: Server, kind: Kind, until: Duration) -> Met {
    let (mut met, body) = (Met::new(), kind.body(Duration::ZERO));
    while now() < until {
        let began = now();
        let call = async {
            match kind {
                Kind::Command => leader.propose(body).await,
                Kind::Read => leader.read(body).await,
                Kind::StaleRead => leader.read_local(body, Freshness::Stale).await,
            }
        };
        match madsim::time::timeout(ANSWER_TIME, call).await {
            Ok(Ok(_)) => met.push("served"),
            Ok(Err(Error::Unavailable(_))) if now() < began + ELECTION_TIMEOUT / 10 => {
                met.push("refused at once");
            }
            Ok(Err(Error::Unavailable(_))) => {}
            Ok(Err(error)) => panic!("the leadership goes round: a {kind:?} gets {error}"),
            Err(_) => panic!("a {kind:?} is neither served nor refused"),
        }
        sleep(ELECTION_TIMEOUT / 4).await;
    }
    met
}

async fn share_the_machine(cluster: Cluster) -> Met {
    const LENGTH: Duration = ELECTION_TIMEOUT.saturating_mul(25);
    cluster.start().await;
    let term = cluster.term();
    let spared = pick(&[
        None,
        Some(Kind::Command),
        Some(Kind::Read),
        Some(Kind::StaleRead),
    ]);
    let loaded = Vec::from_iter(KINDS.into_iter().filter(|kind| Some(*kind) != spared));
    for kind in &loaded {
        let cost = Duration::from_millis(pick(&[10, 30]));
        load(*kind, pick(&[24, 120]), cost);
    }
    let until = now() + LENGTH;
    let probes = KINDS.map(|kind| spawn(probe(cluster.server(1), kind, until)));
    while now() < until {
        sleep(ELECTION_TIMEOUT).await;
        let idle = now() - cluster.get().last_applied_at;
        assert!(idle < 8 * ELECTION_TIMEOUT, "commands starve for {idle:?}");
        let status = cluster.server(1).status().await.unwrap();
        let backlog = status.last_index.0 - status.applied_index.0;
        assert!(
            backlog < 300,
            "{backlog} entries wait for the state machine"
        );
    }
    for kind in loaded.iter().copied() {
        let share = cluster.spent(1, kind).div_duration_f64(LENGTH);
        let fair_share = 1.0 / loaded.len() as f64;
        assert!(share > 0.6 * fair_share, "{kind:?}s starve: {share:.2}");
    }
    let mut met = Met::new();
    for (kind, probe) in KINDS.into_iter().zip(probes) {
        let outcomes = probe.await.unwrap();
        let is_always_served = !outcomes.contains(&"refused at once") && outcomes.len() > 5;
        assert!(Some(kind) != spared || is_always_served, "{kind:?}s starve");
        met.extend(outcomes);
    }
    assert_eq!(cluster.term(), term, "the leadership goes round");
    met
}

/// A handover is right if it helps, and must become rare if it does not.
async fn limp(cluster: Cluster) -> Met {
    cluster.start().await;
    let term = cluster.term();
    let cases = [
        (Limping::Server(1), 1..=1, 15, "a handover that helps"),
        (Limping::WhicheverLeads, 1..=8, 80, "futile handovers"),
    ];
    let (limping, terms, length, met) =
        cases[Handle::current().seed() as usize % cases.len()].clone();
    cluster.get().limping = limping;
    load(Kind::Command, 24, Duration::from_millis(3));
    sleep(length * ELECTION_TIMEOUT).await;
    let handovers = cluster.term().0 - term.0;
    assert!(terms.contains(&handovers), "{met}: {handovers} handovers");
    vec![met]
}

/// The leader forgets its callers with its quorum. It is elected again, and applies their commands
/// while their retries wait in its queue.
async fn lose_the_quorum(cluster: Cluster) -> Met {
    cluster.start().await;
    let machines = cluster.get().machines.clone();
    let mut leadership = cluster.server(1).leadership();
    let free_command = Kind::Command.body(Duration::ZERO);
    let (net, cut_at) = (NetSim::current(), now() + ELECTION_TIMEOUT);
    let calls = Vec::from_iter((0..30).map(|_| {
        spawn(async move {
            let mut writer = small::client(&SERVERS[..1], LONG, LONG);
            writer.propose(free_command).await.unwrap();
            sleep(cut_at + ELECTION_TIMEOUT / 10 - now()).await;
            writer.propose(free_command).await.unwrap();
        })
    }));
    sleep(cut_at - now()).await;
    for (from, to) in [(1, 2), (1, 3), (2, 3), (3, 2)] {
        net.clog_link(machines[&from], machines[&to]);
    }
    sleep(4 * ELECTION_TIMEOUT).await;
    net.unclog_link(machines[&1], machines[&2]);
    let elected = async { leadership.wait_for(|it| it.is_leader).await.is_ok() };
    if madsim::time::timeout(LONG / 4, elected).await.is_err() {
        return Met::new();
    }
    // The retries must arrive before the commit.
    net.clog_link(machines[&2], machines[&1]);
    sleep(ELECTION_TIMEOUT / 2).await;
    net.unclog_link(machines[&2], machines[&1]);
    let began = now();
    for call in calls {
        call.await.unwrap();
    }
    let waited = now() - began;
    assert!(waited < 2 * ELECTION_TIMEOUT, "a retry waits {waited:?}");
    vec!["elected again"]
}

/// The other kinds of calls make up for the time of a long command, but not for all of it.
async fn follow_a_long_command(cluster: Cluster) -> Met {
    cluster.start().await;
    load(Kind::StaleRead, 4, Duration::from_millis(20));
    let mut writer = small::client(&SERVERS, LONG, LONG);
    let long_command = Kind::Command.body(15 * ELECTION_TIMEOUT);
    writer.propose(long_command).await.unwrap();
    let (began, free_command) = (now(), Kind::Command.body(Duration::ZERO));
    writer.propose(free_command).await.unwrap();
    let waited = now() - began;
    assert!(waited < 3 * ELECTION_TIMEOUT, "a write waits {waited:?}");
    Met::new()
}

pub async fn run<F: Future<Output = Met> + Send + 'static>(episode: fn(Cluster) -> F) -> Met {
    let (cluster, machine) = (Cluster::default(), small::client_machine(1));
    let met = machine.spawn(episode(cluster.clone())).await.unwrap();
    // The servers' handles refer to the cluster.
    let servers = std::mem::take(&mut cluster.get().servers);
    drop(servers);
    met
}

#[test]
fn each_kind_of_call_keeps_its_share_and_the_leader_stays() {
    small::campaign(3, &["served", "refused at once"], || run(share_the_machine));
}

#[test]
fn a_leader_hands_over_for_lag_while_that_helps() {
    let required = ["a handover that helps", "futile handovers"];
    small::campaign(3, &required, || run(limp));
}

#[test]
fn a_leader_that_is_elected_again_serves_the_retries() {
    small::campaign(6, &["elected again"], || run(lose_the_quorum));
}

#[test]
fn a_long_command_does_not_cost_the_writes_as_much_again() {
    small::campaign(2, &[], || run(follow_a_long_command));
}

#[test]
fn seeded_bugs_are_detected() {
    for (bug, seed, message) in [
        (Rule::CallsShareTheMachine, 0, "starve"),
        (Rule::LagsCountOnlyApplies, 0, "goes round"),
        (Rule::ProposalsFollowTheMachine, 0, "starve"),
        (Rule::OverloadIsRefused, 0, "neither served nor refused"),
    ] {
        small::detect(bug, seed, message, || run(share_the_machine));
    }
    let bug = Rule::LaggingLeadersHandOver;
    small::detect(bug, 0, "helps: 0 handovers", || run(limp));
    small::detect(Rule::FutileHandoversBackOff, 1, "futile", || run(limp));
}
