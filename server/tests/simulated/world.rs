//! The machines of a run, and the program that runs on each server's.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::NodeDisk;
use afterimage_server::engine::store::Options;
use afterimage_server::{Client, ClientConfig, Config, Error, NodeId, Security, Server, engine};
use madsim::rand::{Rng, thread_rng};
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::NodeId as Machine;
use madsim::time::{TimeHandle, sleep};

use crate::health::Ailment;
use crate::kv::Kv;
use crate::monitor::{Monitor, Seen};
use crate::relay;
use crate::resources::Resources;
use crate::workload::{self, Recorder};

pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(200);

pub struct World {
    /// Servers 1 to this found the cluster, and the next one may join.
    pub founders: u64,
    pub resources: Resources,
    pub monitor: Arc<Monitor>,
    pub history: Recorder,
    pub servers: Mutex<BTreeMap<NodeId, Machine>>,
    /// The clients' machines that partitions may cut off.
    pub clients: Mutex<Vec<Machine>>,
    /// The handles of the servers that run.
    pub handles: Mutex<BTreeMap<NodeId, Server>>,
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
    pub fn start(founders: u64) -> Arc<World> {
        World::start_with(founders, Resources::default())
    }

    pub fn start_with(founders: u64, resources: Resources) -> Arc<World> {
        let world = Arc::new(World {
            founders,
            resources,
            monitor: Arc::default(),
            history: Recorder::default(),
            servers: Mutex::default(),
            clients: Mutex::default(),
            handles: Mutex::default(),
            is_calm: AtomicBool::new(false),
        });
        for id in world.ids() {
            // Weak, or the runtime and the world would keep each other alive.
            let (weak, config) = (Arc::downgrade(&world), world.config(id));
            let init = move || serve(weak.upgrade().unwrap(), config.clone());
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
        let members = (1..=servers).map(NodeId).map(|id| (id, address(id)));
        let mut config = ClientConfig::new("sim", members);
        config.timeout = timeout;
        config.attempt_timeout = attempt_timeout;
        Client::new(config).unwrap()
    }

    /// Small limits, so that a short run rolls, purges and sends snapshots in many pieces.
    fn config(&self, id: NodeId) -> Config {
        let members = (1..=self.founders).map(NodeId).chain([id]);
        let mut config = Config::new("sim", id, "raft", members.map(|id| (id, address(id))));
        config.joins = id.0 > self.founders;
        config.security = Security::Plaintext;
        config.election_timeout = ELECTION_TIMEOUT;
        config.snapshot_every = pick(&[8, 20, 60]);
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

/// Runs a server as a supervisor would: it starts it again whenever it has stopped.
async fn serve(world: Arc<World>, mut config: Config) {
    let (id, monitor) = (config.id, &world.monitor);
    monitor.state().health.cure(id, Ailment::Down);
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
        config.observer = Some(monitor.observer(id));
        let machine = Kv::new(monitor.clone()).with(&world.resources);
        let error = match Server::start(config.clone(), machine).await {
            Ok(server) => {
                world.handles.lock().unwrap().insert(id, server.clone());
                let stopped = tokio::select! {
                    biased;
                    stopped = server.stopped() => stopped,
                    never = workload::call_locally(&world, id, &server) => match never {},
                };
                monitor.count(match stopped {
                    Ok(()) => Seen::CleanShutdown,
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
            Some(Error::Io { what, .. }) if what.contains("identity") => {}
            // It could not save its state before the repair.
            Some(Error::Store(error)) if error.is_damage() && world.resources.has_damage => {}
            Some(error) => panic!("node {id} has failed for good: {error}"),
        }
        sleep_ms(1..100).await;
    }
}
