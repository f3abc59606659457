//! One process of the example (`kv node ..`): OpenRaft on Afterimage's log and snapshots, and a TCP
//! server that answers both the other nodes and clients.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use afterimage_engine::Host;
use afterimage_engine::fs::OsFs;
use afterimage_engine::store::Options;
use afterimage_engine::threads::SystemEnv;
use afterimage_openraft::{LogStore, SnapshotData, SnapshotStore, StateMachine};
use openraft::alias::SnapshotMetaOf;
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, Config, Raft, ReadPolicy, Snapshot, SnapshotPolicy};
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};

use crate::Types;
use crate::machine::Kv;
use crate::network::Network;
use crate::wire::{Reply, Request, receive, send};

/// How long a read waits for a restarted node to recover its earlier state.
const RECOVERY_MAX: Duration = Duration::from_secs(5);

type Machine = StateMachine<Types, Kv>;

#[derive(Clone)]
struct Node {
    raft: Raft<Types, Machine>,
    kv: Kv,
    snapshots: SnapshotStore<Types>,
    members: BTreeMap<u64, BasicNode>,
}

/// The settings of the store and of OpenRaft.
pub struct Settings {
    options: Options,
    config: Config,
}

impl Settings {
    /// The default limits. The election timeout is drawn from `election_ms .. 2 * election_ms`.
    pub fn with_timeouts(heartbeat_ms: u64, election_ms: u64) -> Self {
        Settings {
            options: Options::default(),
            config: Config {
                heartbeat_interval: heartbeat_ms,
                election_timeout_min: election_ms,
                election_timeout_max: election_ms.saturating_mul(2),
                ..Config::default()
            },
        }
    }

    /// Small limits, so that even a short demonstration fills and purges segments.
    pub fn demonstration() -> Self {
        let mut settings = Settings::with_timeouts(100, 400);
        settings.options.segment_bytes = 256 << 10;
        settings.options.commit_hint_every = 50;
        settings.config.snapshot_policy = SnapshotPolicy::LogsSinceLast(500);
        settings.config.max_in_snapshot_log_to_keep = 100;
        settings
    }
}

/// Runs until it is killed, or its disk fails. `addresses`: of node 1, node 2 and so on.
pub fn run(id: u64, dir: &Path, addresses: &str, settings: Settings) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let members = (1..)
        .zip(addresses.split(',').map(BasicNode::new))
        .collect();
    runtime.block_on(serve(id, dir, members, settings))
}

async fn serve(
    id: u64,
    dir: &Path,
    members: BTreeMap<u64, BasicNode>,
    settings: Settings,
) -> Result<(), Box<dyn Error>> {
    let address = &members.get(&id).ok_or("this node has no address")?.addr;
    let listener = TcpListener::bind(address).await?;
    let host = || -> io::Result<Host> {
        Ok(Host {
            fs: Arc::new(OsFs),
            env: Arc::new(SystemEnv::unobserved()?),
        })
    };
    let Settings { options, config } = settings;
    std::fs::create_dir_all(dir)?;
    let log = LogStore::<Types>::open(host()?, &dir.join("log"), options.clone())?;
    let kv = Kv::default();
    let machine = Machine::open(host()?, &dir.join("snapshot"), options, kv.clone())?;
    let snapshots = machine.snapshots().clone();
    let config = afterimage_openraft::safe(config)?;
    let raft = Raft::new(id, config, Network, log, machine).await?;
    let node = Node {
        raft,
        kv,
        snapshots,
        members,
    };
    // OpenRaft stops for good after an error of its storage, and only a new process recovers.
    let waiting = node.raft.wait(None);
    let mut stopped = pin!(waiting.metrics(|metrics| metrics.running_state.is_err(), "an error"));
    loop {
        let (stream, _) = tokio::select! {
            accepted = listener.accept() => accepted?,
            metrics = &mut stopped => return Ok(metrics?.running_state?),
        };
        let node = node.clone();
        tokio::spawn(async move {
            // Not fatal: the peer has ended, or will reconnect.
            if let Err(error) = node.serve_connection(BufReader::new(stream)).await {
                eprintln!("node {id}: a connection failed: {error}");
            }
        });
    }
}

/// The snapshot being received on a connection: `Snapshot`, then `Piece`s, then `Install`.
type Arriving = Option<(SnapshotMetaOf<Types>, SnapshotData)>;

impl Node {
    async fn serve_connection(&self, mut stream: BufReader<TcpStream>) -> io::Result<()> {
        stream.get_mut().set_nodelay(true)?;
        let mut arriving = None;
        while let Some(request) = receive(&mut stream).await? {
            let reply = self.answer(request, &mut arriving).await;
            let reply = reply.unwrap_or_else(|error| Reply::Failed(error.to_string()));
            send(&mut stream, &reply).await?;
        }
        Ok(())
    }

    async fn answer(
        &self,
        request: Request,
        arriving: &mut Arriving,
    ) -> Result<Reply, Box<dyn Error + Send + Sync>> {
        Ok(match request {
            Request::Append(rpc) => {
                Reply::Append(self.raft.append_entries(rpc).await?.map_err(Into::into))
            }
            Request::Vote(rpc) => Reply::Vote(self.raft.vote(rpc).await?),
            Request::PreVote(rpc) => Reply::Vote(self.raft.pre_vote(rpc).await?),
            Request::Snapshot(meta) => {
                let data = self.snapshots.receive(&meta).await?;
                *arriving = Some((meta, data));
                Reply::Done
            }
            Request::Piece(piece) => {
                let (_, data) = arriving.as_mut().ok_or("no snapshot was begun")?;
                data.push::<Types>(piece).await?;
                Reply::Done
            }
            Request::Install(vote) => {
                let (meta, snapshot) = arriving.take().ok_or("no snapshot was begun")?;
                let snapshot = Snapshot { meta, snapshot };
                Reply::Install(self.raft.install_full_snapshot(vote, snapshot).await?)
            }
            Request::Initialize => {
                // A client that has timed out asks again.
                if !self.raft.is_initialized().await? {
                    self.raft.initialize(self.members.clone()).await?;
                }
                Reply::Done
            }
            // Returns once the write is applied, and durable on a majority of the nodes.
            Request::Put(put) => {
                self.raft.client_write(put).await?;
                Reply::Done
            }
            Request::Read => {
                // After a restart, the node knows only the commit index that it last saved (the
                // commit hint), which may be out of date.
                self.raft.wait_for_recovery(Some(RECOVERY_MAX)).await?;
                self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
                self.peek()
            }
            Request::Peek => self.peek(),
            Request::Status => Reply::Status {
                leader: self.raft.current_leader().await,
            },
        })
    }

    /// This node's local state, which may be stale.
    fn peek(&self) -> Reply {
        let metrics = self.raft.metrics();
        let applied = metrics
            .borrow_watched()
            .last_applied
            .map_or(0, |id| id.index);
        Reply::Map {
            map: self.kv.read(),
            applied,
        }
    }
}
