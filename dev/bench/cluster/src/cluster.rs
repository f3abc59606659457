//! Three processes of one system on loopback, and its client.

use std::fs::File;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use afterimage_server::{ClientConfig, Freshness, NodeId, Role, SharedClient};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};

use crate::{Result, Settings, command, etcd, open_raft};

pub const NODES: usize = 3;
/// How long a cluster may take to start, to elect a leader or to answer.
pub const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "lower")]
pub enum System {
    Afterimage,
    /// With the state machine of `slow_node.rs`.
    #[value(skip)]
    SlowAfterimage,
    Etcd,
    OpenRaft,
}

/// One node of a cluster, as a client sees it.
#[derive(Clone, Copy)]
pub struct Endpoint {
    system: System,
    pub id: u64,
    address: SocketAddr,
}

pub enum Client {
    Afterimage(Box<afterimage_server::Client>),
    Shared(SharedClient),
    Etcd(etcd::Client),
    OpenRaft(open_raft::Client),
}

impl Endpoint {
    pub async fn connect(self) -> Result<Client> {
        Ok(match self.system {
            System::Afterimage | System::SlowAfterimage => Client::afterimage(&[self])?,
            System::Etcd => Client::Etcd(etcd::Client::connect(self.address).await?),
            System::OpenRaft => Client::OpenRaft(open_raft::Client::connect(self.address).await?),
        })
    }

    pub fn config(self) -> ClientConfig {
        ClientConfig::new("kv", [(NodeId(self.id), self.address.to_string())])
    }

    pub async fn term(self) -> Result<u64> {
        match self.connect().await? {
            Client::Afterimage(mut client) => Ok(client.status(NodeId(self.id)).await?.term.0),
            Client::Etcd(mut client) => client.term().await,
            Client::Shared(_) | Client::OpenRaft(_) => Err("its term is not measured".into()),
        }
    }

    async fn is_leader(self) -> Result<bool> {
        Ok(match self.connect().await? {
            Client::Afterimage(mut client) => {
                client.status(NodeId(self.id)).await?.role == Role::Leader
            }
            Client::Shared(_) => unreachable!("`connect` makes none"),
            Client::Etcd(mut client) => client.is_leader().await?,
            Client::OpenRaft(mut client) => client.leader().await? == Some(self.id),
        })
    }
}

impl Client {
    pub fn afterimage(nodes: &[Endpoint]) -> Result<Self> {
        let members = nodes.iter().map(|n| (NodeId(n.id), n.address.to_string()));
        let client = afterimage_server::Client::new(ClientConfig::new("kv", members))?;
        Ok(Client::Afterimage(Box::new(client)))
    }

    /// Returns once the write is acknowledged.
    pub async fn put(&mut self, key: &str, value: &str) -> Result {
        let put = || command::Command::Put { key, value }.encode();
        let answer = match self {
            Client::Afterimage(client) => client.propose(put()).await?,
            Client::Shared(client) => client.propose(put()).await?,
            Client::Etcd(client) => return client.put(key, value).await,
            Client::OpenRaft(client) => return client.put(key, value).await,
        };
        if str::from_utf8(&answer)?.parse() != Ok(value.len()) {
            return Err(format!("an unexpected answer: {answer:?}").into());
        }
        Ok(())
    }

    /// A linearizable read at the node that this client knows. Returns the length of the value.
    pub async fn get(&mut self, key: &str) -> Result<Option<usize>> {
        let answer = match self {
            Client::Afterimage(client) => client.read_any(key, Freshness::Linearizable).await?,
            Client::Shared(client) => client.read_any(key, Freshness::Linearizable).await?,
            Client::Etcd(client) => return client.get(key).await,
            Client::OpenRaft(_) => return Err("OpenRaft's reads are not measured".into()),
        };
        Ok(postcard::from_bytes::<Option<&str>>(&answer)?.map(str::len))
    }
}

pub struct Cluster {
    pub system: System,
    pub nodes: Vec<Endpoint>,
    commands: Vec<Command>,
    children: Vec<Child>,
    /// Bound but not listening: they keep the ports for a node that is down.
    _ports: Vec<TcpSocket>,
    dir: TempDir,
}

impl Cluster {
    pub async fn start(system: System, settings: &Settings) -> Result<Self> {
        // etcd has a second port for its peers.
        let (mut ports, mut addresses) = (Vec::new(), Vec::new());
        for _ in 0..2 * NODES {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind(([127, 0, 0, 1], 0).into())?;
            addresses.push(socket.local_addr()?);
            ports.push(socket);
        }
        let mut cluster = Cluster {
            system,
            nodes: Vec::new(),
            commands: Vec::new(),
            children: Vec::new(),
            _ports: ports,
            dir: tempfile::tempdir_in(&settings.dir)?,
        };
        for (id, &address) in (1..).zip(&addresses[..NODES]) {
            let node = Endpoint {
                system,
                id,
                address,
            };
            let log = File::create(cluster.dir.path().join(format!("{id}.log")))?;
            let mut command = node_command(node, &addresses, settings)?;
            command.current_dir(&cluster.dir);
            command.stdout(log.try_clone()?).stderr(log);
            let child = command.spawn();
            let child = child.map_err(|error| format!("{:?}: {error}", command.get_program()))?;
            cluster.children.push(child);
            cluster.commands.push(command);
            cluster.nodes.push(node);
        }
        match system {
            System::Afterimage | System::SlowAfterimage => cluster.found().await?,
            System::OpenRaft => cluster.initialize_openraft().await?,
            System::Etcd => {}
        }
        Ok(cluster)
    }

    async fn found(&self) -> Result {
        let member = |node: &Endpoint| (NodeId(node.id), node.address.to_string());
        let config = ClientConfig::new("kv", self.nodes.iter().map(member));
        let operator = afterimage_server::Client::new(config)?;
        operator.found(self.dir.path().join("receipt")).await?;
        Ok(())
    }

    async fn initialize_openraft(&self) -> Result {
        let began = Instant::now();
        loop {
            match open_raft::Client::connect(self.nodes[0].address).await {
                Ok(mut client) => return client.initialize().await,
                Err(error) if began.elapsed() > PATIENCE => return Err(error),
                Err(_) => sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Waits until all nodes answer and exactly one leads. Returns its position in `nodes`.
    pub async fn leader(&mut self) -> Result<usize> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            let mut leads = Vec::new();
            for node in &self.nodes {
                if let Ok(Ok(is_leader)) = timeout(Duration::from_secs(1), node.is_leader()).await {
                    leads.push(is_leader);
                }
            }
            let leaders: Vec<_> = (0..leads.len()).filter(|&at| leads[at]).collect();
            if let (NODES, &[leader]) = (leads.len(), &leaders[..]) {
                return Ok(leader);
            }
            sleep(Duration::from_millis(20)).await;
        }
        self.dir.disable_cleanup(true);
        let (system, dir) = (self.system, self.dir.path().display());
        Err(format!("{system:?} has no leader, or a node is down: see the logs in {dir}").into())
    }

    pub fn kill(&mut self, at: usize) -> Result {
        Ok(self.children[at].kill()?)
    }

    pub fn restart(&mut self, at: usize) -> Result {
        self.children[at].wait()?;
        self.children[at] = self.commands[at].spawn()?;
        Ok(())
    }

    /// The most resident memory of a node since the last call, in MB.
    pub fn take_peak_mb(&self, at: usize) -> Result<u64> {
        let process = self.children[at].id();
        let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
        let kib = status
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:")
            .nth(1);
        std::fs::write(format!("/proc/{process}/clear_refs"), "5")?;
        Ok(kib.ok_or("no VmHWM in /proc's status")?.parse::<u64>()? * 1024 / 1_000_000)
    }

    /// How often a thread of the three processes has gone to sleep so far.
    pub fn sleeps(&self) -> Result<u64> {
        let mut count = 0;
        for child in &self.children {
            for thread in std::fs::read_dir(format!("/proc/{}/task", child.id()))? {
                // A thread may end meanwhile.
                let Ok(status) = std::fs::read_to_string(thread?.path().join("status")) else {
                    continue;
                };
                let line = status
                    .lines()
                    .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
                count += line
                    .ok_or("no switches in /proc's status")?
                    .trim()
                    .parse::<u64>()?;
            }
        }
        Ok(count)
    }

    /// The CPU time of the three processes so far.
    pub fn cpu_time(&self) -> Result<Duration> {
        self.children.iter().map(|child| cpu_time(child.id())).sum()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            if let Err(error) = child.kill().and_then(|()| child.wait()) {
                eprintln!("process {} may still run: {error}", child.id());
            }
        }
    }
}

/// Every system has its default settings, except for the two timeouts.
fn node_command(node: Endpoint, addresses: &[SocketAddr], settings: &Settings) -> Result<Command> {
    let (clients, peers) = addresses.split_at(NODES);
    let list: Vec<_> = clients.iter().map(SocketAddr::to_string).collect();
    let (id, list) = (node.id.to_string(), list.join(","));
    let election = settings.election_ms.to_string();
    let heartbeat = settings.heartbeat_ms().to_string();
    let mut command = Command::new(match node.system {
        System::Afterimage => std::env::current_exe()?.with_file_name("afterimage-kv"),
        System::SlowAfterimage => std::env::current_exe()?.with_file_name("afterimage-slow"),
        System::Etcd => settings.etcd.clone(),
        System::OpenRaft => std::env::current_exe()?.with_file_name("openraft-kv"),
    });
    match node.system {
        System::Afterimage => {
            command.args(["--nodes", &list, "--election-ms", &election, "node", &id]);
        }
        System::SlowAfterimage => {
            command.args([&id, &list, &election]);
        }
        System::OpenRaft => {
            command.args(["node", &id, &id, &list, &heartbeat, &election]);
        }
        System::Etcd => {
            let members = (1..).zip(peers).map(|(id, at)| format!("{id}=http://{at}"));
            let client_url = format!("http://{}", node.address);
            let peer_url = format!("http://{}", peers[node.id as usize - 1]);
            command
                .args(["--name", &id, "--data-dir", &id])
                .args(["--listen-client-urls", &client_url])
                .args(["--advertise-client-urls", &client_url])
                .args(["--listen-peer-urls", &peer_url])
                .args(["--initial-advertise-peer-urls", &peer_url])
                .args(["--initial-cluster", &members.collect::<Vec<_>>().join(",")])
                .args(["--heartbeat-interval", &heartbeat])
                .args(["--election-timeout", &election]);
        }
    }
    Ok(command)
}

/// A process's user and system time, with all its threads.
pub fn cpu_time(process: u32) -> Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, after_name) = stat.rsplit_once(") ").ok_or("no name in /proc's stat")?;
    let mut ticks = 0;
    for field in after_name.split(' ').skip(11).take(2) {
        ticks += field.parse::<u64>()?;
    }
    // Linux reports these in hundredths of a second, whatever its timer's frequency.
    Ok(Duration::from_millis(10 * ticks))
}
