//! The machines of a run, and the program that runs on each server's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::{NodeDisk, blocking, disk, quietly};
use madsim::rand::{Rng, thread_rng};
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::NodeId as Machine;
use madsim::time::{TimeHandle, sleep};

use super::checked::{Checked, Infallible};
use super::dice::{Dice, Stream};
use super::monitor::{Monitor, Seen};
use super::relay;
use super::resources::Resources;
use super::service::Service;
use super::workload;
use crate::engine::store::Options;
use crate::{Client, ClientConfig, Config, Error, NodeId, Security, Server, engine};

pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(200);
const SAMPLE_QUERIES: u64 = 16;

pub struct World {
    /// Servers 1 to this found the cluster, and the next one may join.
    pub founders: u64,
    pub resources: Resources,
    pub monitor: Arc<Monitor>,
    pub service: Service,
    /// Replicas are compared by their answers to these.
    pub sample_queries: BTreeSet<Vec<u8>>,
    pub servers: Mutex<BTreeMap<NodeId, Machine>>,
    /// The clients' machines that partitions may cut off.
    pub clients: Mutex<Vec<Machine>>,
    /// The handles of the servers that run.
    pub handles: Mutex<BTreeMap<NodeId, Server>>,
    /// The servers that have started since they were founded.
    started: Mutex<BTreeSet<NodeId>>,
    is_calm: AtomicBool,
}

pub fn now() -> Duration {
    TimeHandle::current().elapsed()
}

pub fn draw(range: Range<u64>) -> u64 {
    thread_rng().gen_range(range)
}

pub fn pick<T: Clone>(choices: &[T]) -> T {
    choices[draw(0..choices.len() as u64) as usize].clone()
}

pub async fn sleep_ms(range: Range<u64>) {
    sleep(Duration::from_millis(draw(range))).await;
}

pub fn address(id: NodeId) -> String {
    format!("10.0.0.{id}:7000")
}

impl World {
    pub fn start(service: Service, founders: u64) -> Arc<World> {
        World::start_with(service, founders, Resources::default())
    }

    pub fn start_with(service: Service, founders: u64, resources: Resources) -> Arc<World> {
        let world = Arc::new(World {
            founders,
            resources,
            monitor: Arc::default(),
            sample_queries: (0..SAMPLE_QUERIES)
                .map(|number| (service.queries)(&mut Dice::new(Stream::Queries, number)))
                .collect(),
            service,
            servers: Mutex::default(),
            clients: Mutex::default(),
            handles: Mutex::default(),
            started: Mutex::default(),
            is_calm: AtomicBool::new(false),
        });
        for id in world.ids() {
            // Weak, or the runtime and the world would keep each other alive.
            let (weak, config) = (Arc::downgrade(&world), world.config(id));
            let init = move || quietly(serve(weak.upgrade().unwrap(), config.clone()));
            let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 0, id.0 as u8));
            let node = Handle::current().create_node().ip(ip).init(init).build();
            world.servers.lock().unwrap().insert(id, node.id());
            if let Some(bytes) = world.resources.disk_bytes {
                NodeDisk::of(node.id()).limit_space(Some(bytes));
            }
        }
        world
    }

    pub fn ids(&self) -> Vec<NodeId> {
        (1..=self.founders + 1).map(NodeId).collect()
    }

    pub fn machine(&self, id: NodeId) -> Machine {
        self.servers.lock().unwrap()[&id]
    }

    /// Empties a server's disk. For an even ID, the operator wrongly makes a founder's directory again,
    /// which only a witness can show.
    pub fn wipe(&self, id: NodeId) {
        NodeDisk::of(self.machine(id)).wipe();
        if id.0.is_multiple_of(2) {
            self.started.lock().unwrap().remove(&id);
        }
    }

    /// Whether the faults and the workload have ended.
    pub fn is_calm(&self) -> bool {
        self.is_calm.load(Relaxed)
    }

    pub fn calm_down(&self) {
        self.is_calm.store(true, Relaxed);
    }

    pub fn add_client_machine(&self) -> NodeHandle {
        let mut clients = self.clients.lock().unwrap();
        let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1 + clients.len() as u8));
        let node = Handle::current().create_node().ip(ip).build();
        clients.push(node.id());
        node
    }

    /// A machine that no partition cuts off.
    pub fn add_probe_machine(&self) -> NodeHandle {
        let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 1));
        Handle::current().create_node().ip(ip).build()
    }

    /// A client that knows the first `servers`.
    pub fn client(&self, servers: u64, timeout: Duration) -> Client {
        let attempt_timeout = Duration::from_millis(pick(&[40, 150, 400]));
        self.client_with(servers, timeout, attempt_timeout)
    }

    /// A client that knows all servers, with the default proportion of its timeouts to theirs.
    pub fn patient_client(&self) -> Client {
        self.client_with(
            self.founders + 1,
            10 * ELECTION_TIMEOUT,
            2 * ELECTION_TIMEOUT,
        )
    }

    pub fn client_with(
        &self,
        servers: u64,
        timeout: Duration,
        attempt_timeout: Duration,
    ) -> Client {
        Client::new(self.client_config(servers, timeout, attempt_timeout)).unwrap()
    }

    pub fn client_config(
        &self,
        servers: u64,
        timeout: Duration,
        attempt_timeout: Duration,
    ) -> ClientConfig {
        let members = (1..=servers).map(NodeId).map(|id| (id, address(id)));
        let mut config = ClientConfig::new("sim", members);
        config.timeout = timeout;
        config.attempt_timeout = attempt_timeout;
        config
    }

    /// Small limits, so that a short run rolls, purges and sends snapshots in many pieces.
    fn config(&self, id: NodeId) -> Config {
        let members = (1..=self.founders).map(NodeId).chain([id]);
        let mut config = Config::new("sim", id, "raft", members.map(|id| (id, address(id))));
        config.security = Security::Plaintext;
        config.election_timeout = ELECTION_TIMEOUT;
        config.snapshot_every = pick(&[8, 20, 60]);
        config.commit_every = config.snapshot_every / 4;
        config.backlog_max = pick(&[4, 30, 8192]);
        config.append_bytes_max = pick(&[1, 1000, 1 << 20]);
        config.store = Options {
            segment_bytes: pick(&[2048, 8192]),
            cache_bytes: pick(&[512, 1 << 20]),
            chunk_bytes: pick(&[32, 512]),
            trailing_entries: pick(&[0, 0, 10]),
            commit_hint_every: pick(&[0, 0, 10]),
            reserve_bytes: pick(&[0, 0, 4096]),
            ..Options::default()
        };
        self.resources.adjust(&mut config);
        config
    }
}

async fn start(world: &Arc<World>, config: Config) -> Result<Server, Error> {
    let id = config.id;
    if id.0 <= world.founders && !world.started.lock().unwrap().contains(&id) {
        let founders = (1..=world.founders).map(NodeId);
        match crate::found(&config.cluster, id, &config.dir, founders).await {
            // An interrupted attempt has left the identity.
            Ok(()) | Err(Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let (in_world, name, fs) = (world.clone(), format!("node {}", config.id), disk().await);
    let machine = blocking(move || Checked::open(&in_world, name, in_world.resources.clone(), fs));
    let mut machine = machine
        .await
        .map_err(|error| Error::Machine(error.into()))?;
    (machine.server, machine.version) = (Some(config.id), config.state_version);
    if world.service.is_durable {
        Server::start_durable(config, machine).await
    } else {
        Server::start(config, Infallible(machine)).await
    }
}

/// Runs a server as a supervisor would: it starts it again whenever it has stopped.
async fn serve(world: Arc<World>, mut config: Config) {
    let (id, monitor) = (config.id, &world.monitor);
    monitor.state().health.faults.start(id, now());
    world.handles.lock().unwrap().remove(&id);
    monitor.state().health.trouble(id);
    if let Some((_, link)) = world
        .resources
        .distant
        .filter(|(distant, _)| *distant == id)
    {
        let private = config.listen.insert(format!("10.0.0.{id}:7001"));
        madsim::task::spawn(relay::run(address(id), private.clone(), link));
    }
    loop {
        config.state_version = monitor.state().health.member(id).version;
        config.observer = Some(monitor.observer(id));
        let error = match start(&world, config.clone()).await {
            Ok(server) => {
                world.started.lock().unwrap().insert(id);
                world.handles.lock().unwrap().insert(id, server.clone());
                let stopped = tokio::select! {
                    biased;
                    stopped = server.stopped() => stopped,
                    never = workload::call_locally(&world, id, &server) => match never {},
                };
                monitor.count(match stopped {
                    Ok(()) => Seen::CleanShutdown,
                    Err(Error::Panicked) => {
                        assert!(
                            server.failed_entry().is_some(),
                            "node {id} stops over a panic, and names no entry"
                        );
                        Seen::StoppedByPanic
                    }
                    Err(_) => Seen::StoppedByDiskError,
                });
                stopped.err()
            }
            Err(error) => Some(error),
        };
        if error.is_none() {
            monitor.state().health.trouble(id);
        }
        monitor.state().health.member(id).process = Default::default();
        match error {
            // The injected error itself, and not only its consequence, `Poisoned`.
            None | Some(Error::Store(engine::Error::Io { .. })) => {}
            Some(Error::Io { what, .. })
                if ["set up", "identity", "outvoted", "comparison"]
                    .iter()
                    .any(|it| what.contains(it)) => {}
            // `Checked` has seen the fault that explains it.
            Some(Error::Machine(_) | Error::Panicked) => {}
            // It could not save its state before the repair.
            Some(Error::Store(error)) if error.is_damage() && world.resources.has_damage => {}
            Some(error) => panic!("node {id} has failed for good: {error}"),
        }
        sleep_ms(1..100).await;
    }
}
