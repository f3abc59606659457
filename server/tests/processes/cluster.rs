//! The fixture of `availability.rs`: server processes, their load, and long links between them.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use afterimage_server::{Client, ClientConfig, Error, NodeId, Role, Status, found};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::node::{CLUSTER, SETTINGS, Settings, serve_if_asked};
use super::{PATIENCE, patiently};
use crate::cluster::Port;

pub const FOUNDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub const SPARE: NodeId = NodeId(4);
/// A server process runs this test, up to its `Cluster::new`.
const ANY_TEST: &str = "processes::availability::a_distant_learner_is_promoted_under_load";
const POLL: Duration = Duration::from_millis(10);

pub struct Cluster {
    /// For the next start of each server.
    pub settings: BTreeMap<NodeId, Settings>,
    running: BTreeMap<NodeId, Child>,
    /// The load and the proxies.
    tasks: JoinSet<()>,
    ports: BTreeMap<NodeId, Port>,
    dir: TempDir,
}

impl Cluster {
    /// No server is running yet. All have the settings of `common`.
    pub async fn new(common: Settings) -> Self {
        serve_if_asked().await;
        let dir = tempfile::tempdir().unwrap();
        let ids = FOUNDERS.into_iter().chain([SPARE]);
        let ports: BTreeMap<_, _> = ids.map(|id| (id, Port::new())).collect();
        let settings = |&id: &NodeId| {
            let known = ports.iter().filter(|(n, _)| **n != SPARE || id == SPARE);
            let settings = Settings {
                id: id.0,
                dir: dir.path().join(id.to_string()),
                members: known.map(|(n, port)| (n.0, port.address())).collect(),
                gate: dir.path().join("gate"),
                ..common.clone()
            };
            (id, settings)
        };
        Cluster {
            settings: ports.keys().map(settings).collect(),
            running: BTreeMap::new(),
            tasks: JoinSet::new(),
            ports,
            dir,
        }
    }

    pub fn of(&mut self, id: NodeId) -> &mut Settings {
        self.settings.get_mut(&id).unwrap()
    }

    /// Starts the servers, and waits until they answer.
    pub async fn start(&mut self, ids: &[NodeId]) {
        for id in ids {
            let path = self.dir.path().join(format!("{id}.settings"));
            let is_first_start = !path.exists();
            if is_first_start && FOUNDERS.contains(id) {
                let settings = &self.settings[id];
                let founders = settings.members.iter().map(|(id, _)| NodeId(*id));
                found(CLUSTER, *id, &settings.dir, founders).await.unwrap();
            }
            std::fs::write(&path, postcard::to_vec(&self.settings[id]).unwrap()).unwrap();
            let process = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", ANY_TEST, "--nocapture"])
                .env(SETTINGS, path)
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .kill_on_drop(true)
                .spawn();
            self.running.insert(*id, process.unwrap());
        }
        for &id in ids {
            self.until(id, "an answer", |_| true).await;
        }
    }

    pub async fn kill(&mut self, ids: &[NodeId]) {
        for id in ids {
            self.running.remove(id).unwrap().kill().await.unwrap();
        }
    }

    fn client_of(&self, ids: &[NodeId], timeout: Duration) -> Client {
        let members = ids.iter().map(|id| (*id, self.ports[id].address()));
        let mut config = ClientConfig::new(CLUSTER, members);
        config.timeout = timeout;
        config.attempt_timeout = Duration::from_millis(500);
        Client::new(config).unwrap()
    }

    pub fn client(&self) -> Client {
        self.client_of(&FOUNDERS, PATIENCE)
    }

    /// The server's status, once it answers.
    pub async fn status(&mut self, id: NodeId) -> Status {
        self.until(id, "its status", |_| true).await
    }

    /// Waits until the server's status is as wanted. Neither it nor the load may fail meanwhile.
    pub async fn until(
        &mut self,
        id: NodeId,
        what: &str,
        is_wanted: impl Fn(&Status) -> bool,
    ) -> Status {
        let mut client = self.client_of(&[id], Duration::from_secs(1));
        patiently(&format!("{what} from {id:?}"), async {
            loop {
                let exit = self.running.get_mut(&id).unwrap().try_wait().unwrap();
                assert_eq!(exit, None, "{id:?} has ended");
                assert!(self.tasks.try_join_next().is_none(), "a task has failed");
                match client.status(id).await {
                    Ok(status) if is_wanted(&status) => return status,
                    _ => tokio::time::sleep(POLL).await,
                }
            }
        })
        .await
    }

    /// Waits until a running server leads.
    pub async fn leader(&mut self) -> NodeId {
        patiently("a leader", async {
            loop {
                for id in self.running.keys().copied().collect::<Vec<_>>() {
                    if self.status(id).await.role == Role::Leader {
                        return id;
                    }
                }
                tokio::time::sleep(POLL).await;
            }
        })
        .await
    }

    pub async fn move_leader(&mut self, to: NodeId) {
        patiently("a handover", async {
            while self.leader().await != to {
                // It is refused while `to` is behind, and may be overtaken by an election.
                self.client().transfer_leadership(to).await.ok();
            }
        })
        .await;
    }

    /// Waits until the server has sent the heartbeats of a few election timeouts.
    pub async fn heartbeats(&mut self, id: NodeId) {
        let goal = self.status(id).await.metrics.messages_sent + 60;
        let is_done = |s: &Status| s.metrics.messages_sent >= goal || s.role != Role::Leader;
        self.until(id, "heartbeats", is_done).await;
    }

    /// From now on, this many clients write without a pause.
    pub fn load(&mut self, clients: usize) {
        for _ in 0..clients {
            let mut client = self.client();
            self.tasks.spawn(async move {
                loop {
                    propose(&mut client, &[1; 100]).await;
                }
            });
        }
    }

    /// An address from which all bytes reach the server after `delay`. The other servers use it
    /// from their next start on.
    pub async fn move_away(&mut self, id: NodeId, delay: Duration) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let others = self.settings.values_mut().filter(|other| other.id != id.0);
        for (member, known) in others.flat_map(|other| &mut other.members) {
            if *member == id.0 {
                known.clone_from(&address);
            }
        }
        let target = self.ports[&id].address();
        self.tasks.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (from, _) = listener.accept().await.unwrap();
                connections.spawn(forward(from, target.clone(), delay));
            }
        });
        address
    }
}

/// Ends when either side closes, or the target is down.
async fn forward(mut from: TcpStream, target: String, delay: Duration) -> std::io::Result<()> {
    let mut to = TcpStream::connect(target).await?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let ((mut requests, mut back), (mut answers, mut onward)) = (from.split(), to.split());
    let (sender, mut in_flight) = mpsc::unbounded_channel();
    let take = async {
        loop {
            let mut bytes = Vec::with_capacity(64 << 10);
            if requests.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
            sender.send((Instant::now() + delay, bytes)).unwrap();
        }
    };
    let deliver = async {
        while let Some((due, bytes)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            onward.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = take => result,
        result = deliver => result,
        result = tokio::io::copy(&mut answers, &mut back) => result.map(drop),
    }
}

fn count(answer: Vec<u8>) -> u64 {
    u64::from_le_bytes(answer.try_into().unwrap())
}

/// Returns the number of commands so far, this one included.
pub async fn propose(client: &mut Client, command: &[u8]) -> u64 {
    patiently("a command", async {
        let mut result = client.propose(command).await;
        loop {
            result = match result {
                Ok(answer) => return count(answer),
                Err(Error::Unknown(_)) => client.retry().await,
                Err(Error::Unavailable(_)) => client.propose(command).await,
                Err(error) => panic!("{error}"),
            };
        }
    })
    .await
}

/// The number of commands so far.
pub async fn read(client: &mut Client) -> u64 {
    count(client.read("").await.unwrap())
}
