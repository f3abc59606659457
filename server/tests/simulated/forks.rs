//! Disks lose data while no witness is in reach. Histories may then fork, but no server may join
//! two of them, give one up in silence, or begin one from a membership of the past.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use afterimage_madsim::{Crash, NodeDisk};
use afterimage_server::engine::host::CountingEnv;
use afterimage_server::engine::inspect::Inspector;
use afterimage_server::engine::rule::Rule;
use afterimage_server::{Client, Config, DiskMachine, Error, Freshness, Index, NodeId, Server};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::{sleep, timeout};

use crate::small::{self, ELECTION_TIMEOUT, Met, address, draw, pick};

const LONG: Duration = Duration::from_secs(20);

#[derive(Clone, Default)]
struct Data {
    index: Index,
    checkpoint: Vec<u8>,
    /// Each command is one letter.
    letters: Vec<u8>,
}

/// Like a transactional database on a volume of its own: a kill undoes all since the last commit,
/// also a reset, and no fault of the server's disk reaches it.
struct Database {
    id: u64,
    data: Data,
    cluster: Cluster,
}

impl DiskMachine for Database {
    fn applied(&mut self) -> io::Result<(Index, Vec<u8>)> {
        Ok((self.data.index, self.data.checkpoint.clone()))
    }
    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>> {
        self.data.index = index;
        self.data.letters.extend(command);
        Ok(Vec::new())
    }
    fn query(&self, _: &[u8]) -> io::Result<Vec<u8>> {
        Ok(self.data.letters.clone())
    }
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        self.data.checkpoint = checkpoint.to_vec();
        (self.cluster.get().volumes).insert(self.id, self.data.clone());
        Ok(())
    }
    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.data.letters.clone())))
    }
    fn reset(&mut self) -> io::Result<()> {
        self.data = Data::default();
        Ok(())
    }
    fn restore(&mut self, piece: &[u8]) -> io::Result<()> {
        self.data.letters.extend(piece);
        Ok(())
    }
    fn restored(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Cluster(Arc<Mutex<Servers>>);

#[derive(Default)]
struct Servers {
    configs: BTreeMap<u64, Config>,
    machines: BTreeMap<u64, NodeHandle>,
    volumes: BTreeMap<u64, Data>,
    running: BTreeMap<u64, Server>,
    stopped: BTreeMap<u64, Error>,
    /// Before the next start of these servers, the operator accepts the loss.
    consents: BTreeSet<u64>,
    /// The founders that have not started yet.
    to_found: BTreeSet<u64>,
}

impl Cluster {
    fn get(&self) -> MutexGuard<'_, Servers> {
        self.0.lock().unwrap()
    }

    fn found(&self, config: Config) {
        self.get().to_found.insert(config.id.0);
        self.start(config);
    }

    fn start(&self, config: Config) {
        let (id, weak) = (config.id.0, Arc::downgrade(&self.0));
        self.get().configs.insert(id, config);
        let machine = small::server_machine(id, move || Cluster(weak.upgrade().unwrap()).serve(id));
        self.get().machines.insert(id, machine);
    }

    async fn serve(self, id: u64) {
        let config = self.get().configs[&id].clone();
        if self.get().to_found.remove(&id) {
            small::found_if_empty(&config).await;
        }
        if self.get().consents.remove(&id) {
            let inspector = Inspector::open_to_repair(afterimage_madsim::disk().await, &config.dir);
            let accepted = inspector.unwrap().accept_loss(&CountingEnv::default());
            accepted.unwrap();
        }
        let data = self.get().volumes.get(&id).cloned().unwrap_or_default();
        let cluster = self.clone();
        let server = Server::start_durable(config, Database { id, data, cluster }).await;
        let server = server.unwrap();
        let earlier = self.get().running.insert(id, server.clone());
        drop(earlier);
        let error = server.stopped().await.unwrap_err();
        self.get().stopped.insert(id, error);
    }

    fn machine(&self, id: u64) -> madsim::task::NodeId {
        self.get().machines[&id].id()
    }

    fn disk(&self, id: u64) -> NodeDisk {
        NodeDisk::of(self.machine(id))
    }

    fn kill(&self, ids: &[u64]) {
        for id in ids {
            self.disk(*id).kill(Crash::PowerCut);
        }
    }

    fn restart(&self, ids: &[u64]) {
        for id in ids {
            Handle::current().restart(self.machine(*id));
        }
    }

    fn server(&self, id: u64) -> Server {
        self.get().running[&id].clone()
    }
}

fn client(servers: &[u64]) -> Client {
    small::client(servers, LONG, 2 * ELECTION_TIMEOUT)
}

async fn write(client: &mut Client, letter: &str, count: u64) {
    for _ in 0..count {
        client.propose(letter).await.unwrap();
    }
}

async fn letters_at(id: u64, freshness: Freshness) -> String {
    let letters = client(&[id]).read_any("", freshness).await;
    String::from_utf8(letters.unwrap()).unwrap()
}

/// Servers 1 and 2 write `a`. Server 2 goes back, and writes `b` with server 3. Then 1 returns.
async fn return_late(cluster: Cluster) -> Met {
    let mut met = Met::new();
    for id in [1, 2, 3] {
        let mut config = small::config(id, &[1, 2, 3]);
        (config.snapshot_every, config.commit_every) = (1000, 1000);
        cluster.found(config);
    }
    write(&mut client(&[1, 2, 3]), "-", 1).await;
    sleep(5 * ELECTION_TIMEOUT).await;
    cluster.kill(&[1, 2, 3]);
    let copy = cluster.disk(2).copy();
    cluster.restart(&[1, 2]);

    let mut writer = client(&[1, 2]);
    write(&mut writer, "a", draw(1..5)).await;
    let transfers = pick(&[0, 0, 24, 40]);
    met.extend((transfers > 0).then_some("many terms"));
    for transfer in 0..transfers {
        let successor = NodeId(1 + transfer % 2);
        writer.transfer_leadership(successor).await.unwrap();
    }
    sleep(ELECTION_TIMEOUT).await;
    for id in [1, 2] {
        writer.snapshot(NodeId(id)).await.unwrap();
    }
    sleep(3 * ELECTION_TIMEOUT).await;
    cluster.kill(&[1, 2]);
    let first_database = cluster.get().volumes[&2].clone();
    cluster.disk(2).roll_back(&copy);
    cluster.restart(&[2, 3]);

    write(&mut client(&[2, 3]), "b", 10).await;
    sleep(2 * ELECTION_TIMEOUT).await;
    cluster.kill(&[2]);
    if pick(&[true, false]) {
        met.push("a database of the other history");
        cluster.get().volumes.insert(2, first_database);
    }
    cluster.restart(&[2]);
    let second_history = format!("-{}", "b".repeat(10));
    let letters = letters_at(2, Freshness::Linearizable).await;
    assert!(letters == second_history, "joins two histories: {letters}");

    cluster.restart(&[1]);
    sleep(10 * ELECTION_TIMEOUT).await;
    let stopped = cluster.get().stopped.clone();
    assert!(
        matches!(stopped.get(&1), Some(Error::Diverged { .. })) && stopped.len() == 1,
        "the fork goes unnoticed: {stopped:?}"
    );
    for id in [2, 3] {
        assert_eq!(letters_at(id, Freshness::Stale).await, second_history);
    }
    met
}

/// The cluster moves from its sole founder to server 3, which never meets the founder. An empty
/// server with the founder's ID is added, and is cut off when it has the founder's membership.
async fn add_the_founder_again(cluster: Cluster) -> Met {
    let config = |id, joins| {
        // After a loss, a joiner must be able to reach the servers that its log does not name yet.
        let known = if joins { &[1, 2, 3][..] } else { &[id] };
        let mut config = small::config(id, known);
        (config.snapshot_every, config.append_bytes_max) = (1000, 1);
        config
    };
    let mut operator = client(&[1, 2, 3]);
    cluster.found(config(1, false));
    for id in [2, 3] {
        cluster.start(config(id, true));
        operator.add_learner(NodeId(id), address(id)).await.unwrap();
        write(&mut operator, "-", if id == 2 { 150 } else { 1 }).await;
        operator.promote(NodeId(id)).await.unwrap();
        operator.remove(NodeId(id - 1)).await.unwrap();
        write(&mut operator, "-", 1).await;
        cluster.kill(&[id - 1]);
    }
    cluster.disk(1).wipe();
    cluster.get().volumes.remove(&1);
    cluster.get().configs.insert(1, config(1, true));
    cluster.restart(&[1]);
    sleep(ELECTION_TIMEOUT).await;
    operator.add_learner(NodeId(1), address(1)).await.unwrap();

    let voters = async || cluster.server(1).status().await.unwrap().membership.voters;
    while voters().await.is_empty() {
        sleep(Duration::from_micros(200)).await;
    }
    NetSim::current().clog_node(cluster.machine(1));
    sleep(ELECTION_TIMEOUT / 2).await;
    let mut met = Met::from_iter((voters().await == [NodeId(1)]).then_some("a past membership"));
    if pick(&[true, false]) {
        met.push("a restart while joining");
        cluster.kill(&[1]);
        cluster.restart(&[1]);
    }
    sleep(6 * ELECTION_TIMEOUT).await;
    let written = timeout(LONG, cluster.server(1).propose("x")).await;
    assert!(!matches!(written, Ok(Ok(_))), "an empty server leads alone");

    if met.contains(&"a past membership") && pick(&[true, false]) {
        met.push("an accepted loss");
        lose_the_only_voter(&cluster).await;
        return met;
    }

    // Once it has caught up, it must be able to lead.
    NetSim::current().unclog_node(cluster.machine(1));
    operator.promote(NodeId(1)).await.unwrap();
    operator.remove(NodeId(3)).await.unwrap();
    write(&mut client(&[1]), "-", 1).await;
    assert!(cluster.get().stopped.is_empty());
    met
}

/// The beginning of the log that server 1 has received is then the only copy, and names it as the
/// only voter. It must lead once the operator has accepted the loss.
async fn lose_the_only_voter(cluster: &Cluster) {
    cluster.kill(&[3]);
    for id in [2, 3] {
        cluster.disk(id).wipe();
        cluster.get().volumes.remove(&id);
    }
    NetSim::current().unclog_node(cluster.machine(1));
    cluster.restart(&[2, 3]);
    sleep(10 * ELECTION_TIMEOUT).await;
    assert_eq!(cluster.server(1).status().await.unwrap().leader, None);

    cluster.kill(&[1, 2, 3]);
    cluster.get().consents.extend([1, 2, 3]);
    cluster.restart(&[1, 2, 3]);
    let written = client(&[1]).propose("x").await;
    assert!(written.is_ok(), "no leader after the loss: {written:?}");
    assert!(cluster.get().stopped.is_empty());
}

async fn run<F: Future<Output = Met> + Send + 'static>(episode: fn(Cluster) -> F) -> Met {
    let cluster = Cluster::default();
    let met = small::client_machine(1).spawn(episode(cluster.clone()));
    let met = met.await.unwrap();
    // The servers' handles refer to the cluster.
    let running = std::mem::take(&mut cluster.get().running);
    drop(running);
    met
}

#[test]
fn a_late_witness_is_noticed_after_any_number_of_terms() {
    let required = ["many terms", "a database of the other history"];
    small::campaign(8, &required, || run(return_late));
}

#[test]
fn a_server_that_began_empty_does_not_lead_alone() {
    let required = [
        "a past membership",
        "a restart while joining",
        "an accepted loss",
    ];
    small::campaign(8, &required, || run(add_the_founder_again));
}

#[test]
fn seeded_bugs_are_detected() {
    let bug = Rule::CheckpointsNameTheirLeader;
    small::detect(bug, 0, "joins two histories", || run(return_late));
    let bug = Rule::EmptyDirectoriesAreDoubted;
    small::detect(bug, 0, "leads alone", || run(add_the_founder_again));
}
