//! The directories of a founder (`node-1`) and of a voter that joined it (`node-2`). Their snapshots
//! have a session and the learner 3, and the log after them has another session and the learner 4.
//!
//! Since 0.1.4, the snapshots cover enough terms to need a trailer, and `on-disk` has the directory
//! of a single server with the data and the checkpoint of its `DiskMachine`.
//!
//! With `AFTERIMAGE_WRITE_GOLDEN=DIR`, the tests keep in DIR what this version writes.

use std::path::Path;
use std::time::Duration;

use afterimage_server::{Client, ClientConfig, Error, Index, NodeId, Server, Status};

use super::socket::{Socket, sized};
use super::{config, copy, golden, nowhere, patiently};
use crate::cluster::{Chain, PATIENCE, Port, found_if_missing};
use crate::machines::Stored;

const NODES: [&str; 2] = ["node-1", "node-2"];
const ON_DISK_NODE: &str = "on-disk/node-1";
const ON_DISK_MACHINE: &str = "on-disk/machine";
/// The number of terms that fit into a snapshot's header.
const HEADER_TERMS: usize = 17;
const POLL: Duration = Duration::from_millis(5);

/// A client's ID and sequence number, its command, and the answer of the state machine.
struct Command(u8, u8, &'static str, &'static str);

const IN_SNAPSHOT: Command = Command(7, 1, "in the snapshot,", "16");
const IN_LOG: Command = Command(8, 5, " in the log", "27");
const IN_CHECKPOINT: Command = Command(7, 1, "in the checkpoint", "in the checkpoint");

struct Pair {
    ports: [Port; 2],
    servers: Vec<Server>,
}

impl Pair {
    fn new() -> Self {
        Pair {
            ports: [Port::new(), Port::new()],
            servers: Vec::new(),
        }
    }

    /// Starts the next server, which is told of the first `known` ones.
    async fn start(&mut self, parent: &Path, known: usize, snapshot_every: u64) {
        let port = &self.ports[self.servers.len()];
        let id = self.servers.len() as u64 + 1;
        let addresses = self.ports.each_ref().map(Port::address);
        let mut config = config(parent, id, &addresses[..known]);
        if id == 1 {
            found_if_missing(&config).await;
        }
        config.election_timeout = Duration::from_millis(300);
        config.snapshot_every = snapshot_every;
        let server = Server::start_on(port.listen(), config, Chain::default()).await;
        self.servers.push(server.unwrap());
    }

    /// Starts the single server of `on-disk`.
    async fn start_on_disk(&mut self, parent: &Path, machine: &Stored) {
        let config = config(&parent.join("on-disk"), 1, &[self.ports[0].address()]);
        self.servers.push(machine.start(config).await.unwrap());
    }

    async fn stop(&mut self) {
        for server in self.servers.drain(..) {
            server.shutdown().await.unwrap();
        }
    }

    fn client(&self) -> Client {
        let running = self.ports.iter().take(self.servers.len());
        let members = (1..).map(NodeId).zip(running.map(Port::address));
        let mut config = ClientConfig::new("golden", members);
        config.timeout = PATIENCE;
        Client::new(config).unwrap()
    }

    /// Sends the command until a leader answers it. `Client` would choose a session of its own.
    async fn command(&self, Command(client, sequence, body, expected): Command) {
        let call = [vec![0, client, sequence], sized(body.as_bytes())].concat();
        let ask_in_turn = async {
            loop {
                for (id, port) in (1..).zip(&self.ports).take(self.servers.len()) {
                    let mut socket = Socket::client(&port.address(), id).await;
                    socket.send(&call).await;
                    if let [0, answer @ ..] = &socket.receive().await.unwrap()[..] {
                        return answer.to_vec();
                    }
                }
                tokio::time::sleep(POLL).await;
            }
        };
        let answer = patiently("a leader", ask_in_turn).await;
        assert_eq!(answer, sized(expected.as_bytes()), "{body}");
    }

    async fn until_all(&self, what: &str, is_wanted: impl Fn(&Status) -> bool) {
        let poll = async {
            for server in &self.servers {
                while !is_wanted(&server.status().await.unwrap()) {
                    tokio::time::sleep(POLL).await;
                }
            }
        };
        patiently(what, poll).await;
    }

    async fn last_index(&self) -> Index {
        self.servers[0].status().await.unwrap().last_index
    }
}

async fn write(parent: &Path) {
    let mut pair = Pair::new();
    pair.start(parent, 1, 1).await;
    pair.command(IN_SNAPSHOT).await;
    // A restart begins a new segment, so that a snapshot can purge the start of the log.
    pair.stop().await;
    pair.start(parent, 1, 1).await;
    let mut client = pair.client();
    client.add_learner(NodeId(3), nowhere(3)).await.unwrap();
    pair.start(parent, 2, 1).await;
    let address = pair.ports[1].address();
    client.add_learner(NodeId(2), address).await.unwrap();
    client.promote(NodeId(2)).await.unwrap();
    for leader in [2, 1].map(NodeId).repeat(HEADER_TERMS.div_ceil(2)) {
        client.transfer_leadership(leader).await.unwrap();
        // A read waits for the first entry of the new term.
        client.read("").await.unwrap();
    }
    let last = pair.last_index().await;
    (pair.until_all("the snapshots", |status| status.snapshot_index >= last)).await;
    pair.stop().await;

    pair.start(parent, 2, u64::MAX).await;
    pair.start(parent, 2, u64::MAX).await;
    pair.command(IN_LOG).await;
    let mut client = pair.client();
    client.add_learner(NodeId(4), nowhere(4)).await.unwrap();
    let last = pair.last_index().await;
    (pair.until_all("the log", |status| status.applied_index >= last)).await;
    pair.stop().await;
}

async fn check(source: &Path) {
    let parent = tempfile::tempdir().unwrap();
    for node in NODES {
        copy(&source.join(node), &parent.path().join(node));
    }
    let mut pair = Pair::new();
    for _ in NODES {
        pair.start(parent.path(), 2, u64::MAX).await;
    }
    for server in &pair.servers {
        let status = server.status().await.unwrap();
        assert!(Index(0) < status.snapshot_index && status.snapshot_index < status.last_index);
        assert_eq!(status.membership.voters, [1, 2].map(NodeId));
        assert_eq!(status.membership.learners, [3, 4].map(NodeId));
    }

    let mut client = pair.client();
    for leader in [1, 2].map(NodeId) {
        client.transfer_leadership(leader).await.unwrap();
        // Retries get the first answer, and change nothing.
        pair.command(IN_SNAPSHOT).await;
        pair.command(IN_LOG).await;
        let state = client.read("").await.unwrap();
        assert_eq!(state, b"in the snapshot, in the log");
        // Only a server that has kept a member's address can refuse another one.
        for id in [3, 4] {
            client.add_learner(NodeId(id), nowhere(id)).await.unwrap();
            let moved = client.add_learner(NodeId(id), nowhere(9)).await;
            assert!(matches!(moved, Err(Error::Refused(_))), "{moved:?}");
        }
    }
    pair.command(Command(7, 2, "!", "28")).await;
    for server in &pair.servers {
        assert_eq!(server.status().await.unwrap().metrics.repairs_begun, 0);
    }
    pair.stop().await;
}

async fn write_on_disk(parent: &Path) {
    std::fs::create_dir(parent.join("on-disk")).unwrap();
    let machine = Stored::default();
    let mut pair = Pair::new();
    pair.start_on_disk(parent, &machine).await;
    pair.command(IN_CHECKPOINT).await;
    pair.stop().await;
    machine.save(&parent.join(ON_DISK_MACHINE));
}

async fn check_on_disk(source: &Path) {
    let parent = tempfile::tempdir().unwrap();
    copy(
        &source.join(ON_DISK_NODE),
        &parent.path().join(ON_DISK_NODE),
    );
    let machine = Stored::load(&source.join(ON_DISK_MACHINE));
    let mut pair = Pair::new();
    pair.start_on_disk(parent.path(), &machine).await;
    pair.command(IN_CHECKPOINT).await;
    assert_eq!(pair.client().read("").await.unwrap(), b"in the checkpoint");
    // The data is not rebuilt from the log, and the retry is answered from the checkpoint.
    assert_eq!(["reset", "apply"].map(|call| machine.count(call)), [0, 0]);
    pair.stop().await;
}

#[tokio::test]
async fn released_directories_keep_their_state_sessions_and_members() {
    for set in ["v1", "v3", "v5", "v5-nonces", "v5-terms", "v6"] {
        check(&golden(set)).await;
    }
}

#[tokio::test]
async fn a_machine_goes_on_from_a_released_checkpoint() {
    for set in ["v5-terms", "v6"] {
        check_on_disk(&golden(set)).await;
    }
}

#[tokio::test]
async fn new_directories_have_the_same_contents() {
    let parent = tempfile::tempdir().unwrap();
    write(parent.path()).await;
    for node in NODES {
        let snapshot = std::fs::read(parent.path().join(node).join("snapshot")).unwrap();
        assert_ne!(snapshot[68..72], [0; 4], "the length of the trailer");
    }
    check(parent.path()).await;
    write_on_disk(parent.path()).await;
    check_on_disk(parent.path()).await;
    if let Some(kept) = std::env::var_os("AFTERIMAGE_WRITE_GOLDEN") {
        std::fs::create_dir(&kept).expect("a new directory");
        for name in NODES.into_iter().chain([ON_DISK_NODE, ON_DISK_MACHINE]) {
            copy(&parent.path().join(name), &Path::new(&kept).join(name));
        }
    }
}

#[tokio::test]
async fn a_released_directory_is_refused_to_another_server() {
    let (parent, port) = (tempfile::tempdir().unwrap(), Port::new());
    copy(&golden("v1/node-2"), &parent.path().join("node-1"));
    let config = config(parent.path(), 1, &[port.address()]);
    let started = Server::start_on(port.listen(), config, Chain::default()).await;
    let why = started.unwrap_err().to_string();
    assert!(why.contains("node 2 of cluster `golden`"), "{why}");
}
