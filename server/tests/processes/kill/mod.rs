//! Three `kv` processes under load are killed with SIGKILL, and then suffer random `faults`. Afterwards
//! each node has every acknowledged write exactly once, at the position that its answer gave, and the
//! history of a `register` is linearizable.
//!
//! `AFTERIMAGE_ROUNDS` sets the number of rounds, and `AFTERIMAGE_SEED` chooses their faults. A kill
//! keeps the page cache, so a missing sync does not show here: power cuts are simulated.

mod faults;
mod register;

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use afterimage_server::{Client, ClientConfig, Error, Freshness, NodeId, Role, SharedClient};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{PATIENCE, Ports, example, patiently};
use crate::machines::command;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const WRITERS: u64 = 16;
/// The number of patterns of kills. The first rounds have one each.
const KILLS: u64 = 5;
const SIGKILL: i32 = 9;

struct Cluster {
    running: BTreeMap<NodeId, Child>,
    ports: Ports,
    dir: TempDir,
    flags: &'static [&'static str],
}

impl Cluster {
    fn client_config(&self) -> ClientConfig {
        ClientConfig::new("kv", NODES.into_iter().zip(self.ports.addresses()))
    }

    fn client(&self) -> Client {
        Client::new(self.client_config()).unwrap()
    }

    /// Starts those of the nodes that are down, and waits until they have recovered their logs.
    async fn start(&mut self, nodes: &[NodeId]) {
        for &id in nodes {
            if self.running.contains_key(&id) {
                continue;
            }
            let mut node = super::command(example("kv"))
                .args(["--nodes", &self.ports.list(), "--election-ms", "100"])
                .args(self.flags)
                .args(["--small", "--supervised", "node", &id.0.to_string()])
                .current_dir(&self.dir)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let mut lines = BufReader::new(node.stdout.take().unwrap()).lines();
            let line = patiently("a start", lines.next_line()).await.unwrap();
            assert!(line.is_some(), "{id:?} does not start");
            self.running.insert(id, node);
        }
    }

    async fn kill(&mut self, victims: &[NodeId]) {
        for id in victims {
            self.running.get_mut(id).unwrap().start_kill().unwrap();
        }
        for id in victims {
            let status = self.running.remove(id).unwrap().wait().await.unwrap();
            assert_eq!(status.signal(), Some(SIGKILL), "{id:?} ended by itself");
        }
    }
}

/// An acknowledged append of `token`, after which the value was `end` bytes long.
struct Write {
    token: String,
    end: usize,
}

/// What the writers were told.
#[derive(Default)]
struct History {
    /// By key.
    writes: BTreeMap<String, Vec<Write>>,
    count: u64,
    /// The node that gave the last acknowledgement, if its client knows that.
    leader: Option<NodeId>,
    /// The calls of `register.rs`, as lines for `afterimage check`.
    calls: Vec<String>,
    is_over: bool,
}

async fn propose(client: &mut Client, command: &command::Command<'_>) -> Vec<u8> {
    let mut result = client.propose(command.encode()).await;
    loop {
        result = match result {
            Ok(answer) => return answer,
            Err(Error::Unknown(_)) => client.retry().await,
            Err(Error::Unavailable(_)) => client.propose(command.encode()).await,
            Err(error) => panic!("{error}"),
        };
    }
}

/// Appends unique tokens to keys that all writers share, each until it is acknowledged.
async fn write(writer: u64, mut client: Client, history: watch::Sender<History>) {
    for n in 0.. {
        if history.borrow().is_over {
            return;
        }
        // A new key now and then keeps the values small enough to read.
        let key = (history.borrow().count / 5000).to_string();
        let token = format!("{writer}.{n} ");
        let append = command::Command::Append {
            key: &key,
            value: &token,
        };
        let answer = propose(&mut client, &append).await;
        let end = String::from_utf8(answer).unwrap().parse().unwrap();
        history.send_modify(|history| {
            let writes = history.writes.entry(key).or_default();
            writes.push(Write { token, end });
            history.count += 1;
            history.leader = client.leader();
        });
    }
}

/// Waits for `more` acknowledgements, and returns the leader.
async fn progress(history: &watch::Sender<History>, more: u64) -> NodeId {
    let wanted = history.borrow().count + more;
    let mut changes = history.subscribe();
    let reached = changes.wait_for(|history| history.count >= wanted && history.leader.is_some());
    let history = patiently("acknowledgements", reached).await.unwrap();
    history.leader.unwrap()
}

async fn steps_down(mut client: Client, id: NodeId) {
    while !matches!(client.status(id).await, Ok(status) if status.role != Role::Leader) {}
}

async fn read_from(cluster: &Cluster, id: NodeId, key: &str) -> String {
    let mut config = cluster.client_config();
    config.members.retain(|member, _| *member == id);
    config.timeout = PATIENCE;
    let answer = Client::new(config)
        .unwrap()
        .read_any(key, Freshness::Linearizable)
        .await;
    let value: Option<String> = postcard::from_bytes(&answer.unwrap()).unwrap();
    value.unwrap_or_default()
}

fn check(id: NodeId, value: &str, writes: &[Write]) {
    let mut ends: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    let mut end = 0;
    for token in value.split_inclusive(' ') {
        end += token.len();
        ends.entry(token).or_default().push(end);
    }
    let mut moved = Vec::new();
    for Write { token, end } in writes {
        match ends.remove(token.as_str()).unwrap_or_default()[..] {
            [] => panic!("{id:?} lost the acknowledged write {token}"),
            [found] if found == *end => {}
            [_] => moved.push(token),
            _ => panic!("{id:?} applied the write {token}more than once"),
        }
    }
    assert!(ends.is_empty(), "{id:?} has writes of no one: {ends:?}");
    assert!(moved.is_empty(), "{id:?} contradicts answers: {moved:?}");
}

#[tokio::test]
async fn every_acknowledged_write_is_applied_exactly_once() {
    kill_under_load(&[]).await;
}

#[tokio::test]
async fn that_holds_for_a_state_in_redb() {
    kill_under_load(&["--redb"]).await;
}

async fn kill_some(
    cluster: &mut Cluster,
    history: &watch::Sender<History>,
    round: u64,
    leader: NodeId,
) {
    let followers = [0, 1].map(|n| NodeId((leader.0 + (round + n) % 2) % 3 + 1));
    match round % KILLS {
        kind @ (0 | 1) => {
            let victim = if kind == 0 { leader } else { followers[0] };
            cluster.kill(&[victim]).await;
            // The other two go on, far enough that the victim will need a snapshot.
            progress(history, 300).await;
        }
        2 => cluster.kill(&NODES).await,
        3 => cluster.kill(&[leader, followers[0]]).await,
        _ => {
            // Whatever the leader acknowledges while it is alone, the others will overwrite.
            cluster.kill(&followers).await;
            patiently("a resignation", steps_down(cluster.client(), leader)).await;
            cluster.kill(&[leader]).await;
            cluster.start(&followers).await;
            progress(history, 3 * WRITERS).await;
        }
    }
}

async fn kill_under_load(flags: &'static [&'static str]) {
    let rounds: u64 = std::env::var("AFTERIMAGE_ROUNDS").map_or(KILLS + 4, |n| n.parse().unwrap());
    let mut cluster = Cluster {
        running: BTreeMap::new(),
        ports: Ports::reserve(),
        dir: tempfile::tempdir().unwrap(),
        flags,
    };
    cluster.start(&NODES).await;
    let mut operator = cluster.client_config();
    operator.timeout = PATIENCE;
    let receipt = cluster.dir.path().join("receipt");
    Client::new(operator).unwrap().found(receipt).await.unwrap();
    let history = watch::Sender::new(History::default());
    let [shared, balanced] = [
        cluster.client_config(),
        ClientConfig::through("kv", cluster.ports.addresses()),
    ]
    .map(|config| SharedClient::new(config).unwrap());
    let client = |writer| match writer % 4 {
        0 => shared.session(),
        1 => balanced.session(),
        _ => cluster.client(),
    };
    let writers = (0..WRITERS).map(|writer| write(writer, client(writer), history.clone()));
    let mut writers: JoinSet<()> = writers.collect();
    for process in 0..4 {
        writers.spawn(register::call(process, client(process), history.clone()));
    }

    for round in 0..rounds {
        // The count varies, so that kills fall on all phases of a snapshot.
        let leader = progress(&history, 3 * WRITERS + round * 37 % 200).await;
        if round < KILLS {
            kill_some(&mut cluster, &history, round, leader).await;
        } else {
            faults::strike(&mut cluster, &history, round, leader).await;
        }
        cluster.start(&NODES).await;
    }
    history.send_modify(|history| history.is_over = true);
    patiently("the last answers", writers.join_all()).await;

    let History {
        writes,
        count,
        calls,
        ..
    } = history.send_replace(History::default());
    let mut client = cluster.client();
    for id in NODES {
        for (key, writes) in &writes {
            let value = read_from(&cluster, id, key).await;
            check(id, &value, writes);
        }
        let snapshot_index = client.status(id).await.unwrap().snapshot_index;
        assert!(snapshot_index.0 > 0, "{id:?} never had a snapshot");
    }
    cluster.kill(&NODES).await;
    println!("{rounds} rounds; all {count} acknowledged writes are on each node once");
    register::check(&calls, cluster.dir.path());
}
