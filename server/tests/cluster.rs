//! The fixture: servers in this process, on loopback and in a temporary directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::time::Duration;

use afterimage_server::{
    Client, ClientConfig, Config, Index, NodeId, Server, SnapshotSource, StateMachine, Status,
    found,
};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpSocket};

/// Only a test that fails waits this long.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Concatenates its commands, and answers with the length so far, but `large` with the largest
/// answer. A query that is a number is answered with that many bytes, and any other with the whole
/// state.
#[derive(Default)]
pub struct Chain(Vec<u8>);

impl StateMachine for Chain {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        assert_ne!(command, b"panic", "the test has asked for this panic");
        if command == b"large" {
            return vec![0; afterimage_server::ANSWER_BYTES_MAX];
        }
        self.0.extend(command);
        self.0.len().to_string().into()
    }
    fn query(&self, query: &[u8]) -> Vec<u8> {
        assert_ne!(query, b"panic", "the test has asked for this panic");
        let len = String::from_utf8_lossy(query).parse();
        len.map_or_else(|_| self.0.clone(), |len| vec![0; len])
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(self.0.clone()))
    }
    fn reset(&mut self) {
        self.0.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.0.extend(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// A port that stays reserved while nothing listens on it.
pub struct Port(TcpSocket);

impl Port {
    pub fn new() -> Self {
        Port(bound("127.0.0.1:0"))
    }

    pub fn address(&self) -> String {
        self.0.local_addr().unwrap().to_string()
    }

    pub fn listen(&self) -> TcpListener {
        bound(&self.address()).listen(1024).unwrap()
    }
}

fn bound(address: &str) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(address.parse().unwrap()).unwrap();
    socket
}

/// Makes a server without a directory a founder, with all its `members`.
pub async fn found_if_missing(config: &Config) {
    if !config.dir.exists() {
        let founders = config.members.keys().copied();
        let founded = found(&config.cluster, config.id, &config.dir, founders);
        founded.await.unwrap();
    }
}

pub struct Cluster {
    pub dir: TempDir,
    founders: u64,
    started: BTreeSet<NodeId>,
    pub ports: BTreeMap<NodeId, Port>,
    pub servers: BTreeMap<NodeId, Server>,
}

impl Cluster {
    /// Nothing is started. There is a port for one more server than the founders.
    pub fn stopped(founders: u64) -> Self {
        Cluster {
            dir: tempfile::tempdir().unwrap(),
            founders,
            started: BTreeSet::new(),
            ports: (1..=founders + 1)
                .map(|n| (NodeId(n), Port::new()))
                .collect(),
            servers: BTreeMap::new(),
        }
    }

    pub async fn started(founders: u64) -> Self {
        let mut cluster = Cluster::stopped(founders);
        for id in (1..=founders).map(NodeId) {
            cluster.start(cluster.config(id)).await;
        }
        cluster
    }

    pub fn address(&self, id: NodeId) -> String {
        self.ports[&id].address()
    }

    fn founders(&self) -> impl Iterator<Item = (NodeId, String)> {
        (1..=self.founders).map(|n| (NodeId(n), self.address(NodeId(n))))
    }

    pub fn config(&self, id: NodeId) -> Config {
        let dir = self.dir.path().join(id.to_string());
        let mut config = Config::new("test", id, dir, self.founders());
        config.members.insert(id, self.address(id));
        config.election_timeout = Duration::from_millis(150);
        config.snapshot_every = 20;
        config.store.segment_bytes = 4096;
        config.store.chunk_bytes = 256;
        config.store.trailing_entries = 0;
        config.store.reserve_bytes = 0;
        config
    }

    /// Before a founder's first start, this makes its directory.
    pub async fn start(&mut self, config: Config) {
        self.start_with(config, Chain::default()).await;
    }

    pub async fn start_with(&mut self, config: Config, machine: impl StateMachine) {
        let id = config.id;
        if self.started.insert(id) && id.0 <= self.founders {
            found_if_missing(&config).await;
        }
        let server = Server::start_on(self.ports[&id].listen(), config, machine).await;
        self.servers.insert(id, server.unwrap());
    }

    /// Starts a server without making its directory.
    pub async fn join(&mut self, config: Config) {
        self.started.insert(config.id);
        self.start(config).await;
    }

    pub async fn stop(&mut self, id: NodeId) {
        self.servers.remove(&id).unwrap().shutdown().await.unwrap();
    }

    pub fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new("test", self.founders());
        config.timeout = PATIENCE;
        config
    }

    pub fn client(&self) -> Client {
        Client::new(self.client_config()).unwrap()
    }

    /// Waits until the server's status is as wanted.
    pub async fn until(&self, id: NodeId, is_wanted: impl Fn(&Status) -> bool) -> Status {
        until(&self.servers[&id], is_wanted).await
    }
}

pub async fn until(server: &Server, is_wanted: impl Fn(&Status) -> bool) -> Status {
    let poll = async {
        loop {
            let status = server.status().await.unwrap();
            if is_wanted(&status) {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, poll).await.expect("never")
}
