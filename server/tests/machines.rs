//! States that serde writes, and state machines with their own data.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::fs;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use afterimage_server::{
    Config, DiskMachine, Error, InMemory, Index, NodeId, Server, State, StateMachine,
};
use serde::{Deserialize, Serialize, Serializer};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, found_if_missing};
use crate::versions::exchange;

#[path = "../examples/kv/command.rs"]
pub mod command;
#[path = "../examples/kv/machine.rs"]
mod kv;

const ID: NodeId = NodeId(1);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Notes {
    #[serde(serialize_with = "unless_bad")]
    text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    added_later: Option<u8>,
}

fn unless_bad<S: Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
    match text {
        "bad" => Err(serde::ser::Error::custom("a bad text")),
        text => text.serialize(to),
    }
}

impl State for Notes {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        self.text = String::from_utf8_lossy(command).into();
        Vec::new()
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.text.clone().into()
    }
}

fn restore<S: State>(bytes: &[u8]) -> Result<InMemory<S>, String> {
    let mut machine = InMemory::<S>::default();
    machine.restore(b"the beginning of another");
    machine.reset();
    bytes.chunks(5).for_each(|piece| machine.restore(piece));
    machine.restored().map(|()| machine)
}

#[test]
fn a_state_keeps_its_format_and_reads_no_other() {
    let golden = b"AFTIMST\x01\x81\xa4text\xa2ab";
    let mut machine = restore::<Notes>(golden).unwrap();
    let (mut frozen, mut bytes) = (machine.snapshot(), Vec::new());
    machine.apply(Index(1), b"later");
    while frozen.read(&mut bytes, 3) {}
    assert_eq!(bytes, golden);
    for len in 0..golden.len() {
        assert!(restore::<Notes>(&golden[..len]).is_err());
    }
    for (bytes, why) in [
        (&golden.repeat(20_000)[..], "bytes follow"),
        (b"AFTIMST\x02", "version 2"),
        (b"7", "migrate"),
    ] {
        assert!(restore::<Notes>(bytes).err().unwrap().contains(why));
    }
    let released = restore::<kv::Kv>(b"\x01\x01k\x02ab").unwrap();
    assert_eq!(released.query(b"k"), b"\x01\x02ab");
}

#[tokio::test]
async fn a_state_that_can_not_be_written_replaces_no_snapshot() {
    let cluster = Cluster::stopped(1);
    found_if_missing(&cluster.config(ID)).await;
    let start = || Server::start(cluster.config(ID), InMemory::<Notes>::default());
    let (server, mut client) = (start().await.unwrap(), cluster.client());
    client.propose("bad").await.unwrap();
    let error = client.snapshot(ID).await.unwrap_err();
    assert!(error.to_string().contains("a bad text"), "{error}");
    assert_eq!(server.status().await.unwrap().snapshot_index, Index(0));
    let long = "ß".repeat(100_000);
    client.propose(&*long).await.unwrap();
    client.snapshot(ID).await.unwrap();
    server.shutdown().await.unwrap();
    let _server = start().await.unwrap();
    assert_eq!(client.read("").await.unwrap(), long.as_bytes());
}

#[derive(Clone, Default)]
struct Data {
    text: Vec<u8>,
    applied: Index,
    checkpoint: Vec<u8>,
}

#[derive(Default)]
struct Disk {
    current: Data,
    committed: Data,
    calls: Vec<&'static str>,
    fails: &'static str,
}

/// Concatenates its commands, in memory that outlives the server.
#[derive(Clone, Default)]
pub struct Stored(Arc<Mutex<Disk>>);

impl Stored {
    /// Writes the committed data into a new directory.
    pub fn save(&self, dir: &Path) {
        let data = &self.disk().committed;
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("text"), &data.text).unwrap();
        fs::write(dir.join("applied"), data.applied.0.to_string()).unwrap();
        fs::write(dir.join("checkpoint"), &data.checkpoint).unwrap();
    }

    pub fn load(dir: &Path) -> Self {
        let applied = fs::read_to_string(dir.join("applied")).unwrap();
        let machine = Stored::default();
        machine.disk().current = Data {
            text: fs::read(dir.join("text")).unwrap(),
            applied: Index(applied.parse().unwrap()),
            checkpoint: fs::read(dir.join("checkpoint")).unwrap(),
        };
        machine
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.0.lock().unwrap()
    }

    fn call<T>(&self, name: &'static str, work: impl FnOnce(&mut Data) -> T) -> io::Result<T> {
        let mut disk = self.disk();
        disk.calls.push(name);
        if disk.fails == name {
            return Err(io::Error::other(name));
        }
        Ok(work(&mut disk.current))
    }

    pub fn count(&self, name: &str) -> usize {
        self.disk()
            .calls
            .iter()
            .filter(|call| **call == name)
            .count()
    }

    pub async fn start(&self, config: Config) -> Result<Server, Error> {
        self.disk().calls.clear();
        found_if_missing(&config).await;
        Server::start_durable(config, self.clone()).await
    }
}

impl Read for Stored {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.call("read", |_| 0)
    }
}

impl DiskMachine for Stored {
    fn applied(&mut self) -> io::Result<(Index, Vec<u8>)> {
        self.call("applied", |data| (data.applied, data.checkpoint.clone()))
    }
    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>> {
        self.call("apply", |data| {
            data.applied = index;
            data.text.extend(command);
            data.text.clone()
        })
    }
    fn query(&self, _: &[u8]) -> io::Result<Vec<u8>> {
        self.call("query", |data| data.text.clone())
    }
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        self.call("commit", |data| data.checkpoint = checkpoint.into())?;
        let disk = &mut *self.disk();
        disk.committed = disk.current.clone();
        Ok(())
    }
    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        let text = self.call("snapshot", |data| data.text.clone())?;
        Ok(Box::new(Cursor::new(text).chain(self.clone())))
    }
    fn reset(&mut self) -> io::Result<()> {
        self.call("reset", |data| *data = Data::default())
    }
    fn restore(&mut self, piece: &[u8]) -> io::Result<()> {
        self.call("restore", |data| data.text.extend(piece))
    }
    fn restored(&mut self) -> io::Result<()> {
        self.call("restored", |_| ())
    }
}

/// Sends these frames once the server leads, and returns the last answer.
async fn send(cluster: &Cluster, calls: &[&[u8]]) -> Vec<u8> {
    cluster.client().read("").await.unwrap();
    let mut stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
    let mut answer = exchange(&mut stream, b"aftrimge\x06\x04test\x01\0").await;
    for call in calls {
        answer = exchange(&mut stream, call).await;
    }
    answer
}

#[tokio::test]
async fn a_machine_goes_on_from_its_own_data_with_the_sessions() {
    let (cluster, machine) = (Cluster::stopped(1), Stored::default());
    let mut config = cluster.config(ID);
    (config.commit_every, config.snapshot_every) = (2, 1000);
    let (server, mut client) = (
        machine.start(config.clone()).await.unwrap(),
        cluster.client(),
    );
    for command in ["a", "b", "c"] {
        client.propose(command).await.unwrap();
    }
    let before_the_snapshot = machine.disk().committed.clone();
    server.snapshot().await.unwrap();
    let at_the_snapshot = machine.disk().committed.clone();
    let (register, command, renew): (&[u8], &[u8], &[u8]) =
        (&[7, 7], b"\x09\x07\x01\x01d", &[8, 8, 1]);
    let answer = send(&cluster, &[register, &[7, 8], command]).await;
    for command in ["e", "f"] {
        client.propose(command).await.unwrap();
    }
    let rolled_back = machine.disk().committed.clone();
    let not_rolled_back = machine.disk().current.clone();
    server.shutdown().await.unwrap();
    let clean = machine.disk().committed.clone();

    for (data, restores_and_applies) in [
        (clean, [0, 0]),
        (rolled_back, [0, 1]),
        (at_the_snapshot, [0, 3]),
        (not_rolled_back, [1, 3]),
        (before_the_snapshot, [1, 3]),
        (Data::default(), [1, 3]),
    ] {
        machine.disk().current = data;
        let server = machine.start(config.clone()).await.unwrap();
        assert_eq!(send(&cluster, &[command]).await, answer, "a retry");
        assert_eq!(send(&cluster, &[renew]).await, [7], "still registered");
        assert_eq!(client.read("").await.unwrap(), b"abcdef");
        assert_eq!(
            ["restored", "apply"].map(|name| machine.count(name)),
            restores_and_applies
        );
        server.shutdown().await.unwrap();
    }

    // Neither an empty directory nor another cluster's may cost it its data.
    let mut other = Cluster::started(1).await;
    other
        .client()
        .backup(other.dir.path().join("backup"))
        .await
        .unwrap()
        .restore(ID, other.dir.path().join("used"))
        .await
        .unwrap();
    other.stop(ID).await;
    for name in ["empty", "empty", "used"] {
        config.dir = other.dir.path().join(name);
        let error = machine.start(config.clone()).await.unwrap_err();
        assert!(
            error.to_string().contains("whose log is not here"),
            "{error}"
        );
        assert_eq!(machine.disk().calls, ["applied"]);
    }
    // Beside an empty directory, the data shows that the cluster is not new.
    config.dir = other.dir.path().join("blank");
    let _waiting = Server::start_durable(config, machine.clone())
        .await
        .unwrap();
    let receipt = other.dir.path().join("receipt");
    let refusal = cluster.client().found(receipt).await.unwrap_err();
    assert!(refusal.to_string().contains("belongs to"), "{refusal}");
    assert_eq!(machine.count("reset"), 0);
}

#[tokio::test]
async fn any_error_of_a_machine_stops_the_server_and_loses_nothing() {
    let (cluster, machine) = (Cluster::stopped(1), Stored::default());
    let mut text = Vec::new();
    for name in [
        "applied", "reset", "restore", "restored", "commit", "query", "apply", "snapshot", "read",
    ] {
        machine.disk().fails = "";
        let server = machine.start(cluster.config(ID)).await.unwrap();
        text.push(b'a');
        assert_eq!(cluster.client().propose("a").await.unwrap(), text);
        server.snapshot().await.unwrap();
        server.shutdown().await.unwrap();

        *machine.disk() = Disk {
            fails: name,
            ..Disk::default()
        };
        let stopped = async {
            let server = machine.start(cluster.config(ID)).await?;
            server.leadership().wait_for(|it| it.is_leader).await.ok();
            let calls = async {
                assert_eq!(server.read("").await?, text);
                assert_eq!(server.propose("").await?, text);
                server.snapshot().await
            };
            calls.await.unwrap_err();
            server.stopped().await
        };
        let error = stopped.await.unwrap_err();
        assert!(
            matches!(&error, Error::Machine(cause) if cause.to_string() == name),
            "{name}: {error}"
        );
        assert_eq!(machine.disk().calls.last(), Some(&name));
    }
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "a test's own files are real")]
async fn a_sole_founder_with_peers_repairs_its_whole_log_beside_its_data() {
    let (mut cluster, machine) = (Cluster::stopped(3), Stored::default());
    let mut founder = cluster.config(ID);
    founder.members.retain(|id, _| *id == ID);
    founder.snapshot_every = 1000;
    let (server, mut client) = (
        machine.start(founder.clone()).await.unwrap(),
        cluster.client(),
    );
    for id in [2, 3].map(NodeId) {
        cluster.join(cluster.config(id)).await;
        client.add_learner(id, cluster.address(id)).await.unwrap();
        client.promote(id).await.unwrap();
    }
    client.transfer_leadership(ID).await.unwrap();
    client.propose("a").await.unwrap();
    // It must have stored that it has peers.
    let peers = || std::fs::read(founder.dir.join("member")).unwrap()[2 * 512 + 32];
    crate::cluster::until(&server, |_| peers() > 0).await;
    server.shutdown().await.unwrap();

    let paths = std::fs::read_dir(&founder.dir)
        .unwrap()
        .map(|it| it.unwrap().path());
    let first = paths
        .filter(|it| it.extension().is_some_and(|it| it == "seg"))
        .min()
        .unwrap();
    let mut bytes = std::fs::read(&first).unwrap();
    bytes[520] ^= 1;
    std::fs::write(first, bytes).unwrap();
    let _server = machine.start(founder).await.unwrap();
    client.transfer_leadership(ID).await.unwrap();
    assert_eq!(client.read("").await.unwrap(), b"a");
}
