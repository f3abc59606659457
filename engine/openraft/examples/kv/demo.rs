//! Starts three nodes, writes to them, kills them, and checks that no acknowledged write is lost.

#![allow(clippy::disallowed_methods, reason = "it measures real time")]

use std::collections::BTreeMap;
use std::error::Error;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use crate::machine::{Map, Put};
use crate::wire::{Connection, Reply, Request};

const NODES: u64 = 3;
const WRITERS: u64 = 4;
/// The time limit of a call. After that it is unknown whether the call took effect.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A call is retried for this long.
const DEADLINE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);

pub struct Options {
    writes: u64,
    dir: Option<PathBuf>,
}

impl Options {
    pub fn parse(args: &[&str]) -> Option<Self> {
        let mut options = Options {
            writes: 5000,
            dir: None,
        };
        for pair in args.chunks(2) {
            match pair {
                ["--writes", n] => options.writes = n.parse().ok()?,
                ["--dir", dir] => options.dir = Some(dir.into()),
                _ => return None,
            }
        }
        Some(options)
    }
}

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

pub fn run(options: &Options) -> Fallible {
    let temporary = std::env::temp_dir().join(format!("afterimage-kv-{}", std::process::id()));
    let dir = options.dir.as_ref().unwrap_or(&temporary);
    std::fs::create_dir_all(dir)?;
    if std::fs::read_dir(dir)?.next().is_some() {
        return Err(format!("{} is not empty", dir.display()).into());
    }
    println!("three nodes, with their data in {}", dir.display());
    let mut cluster = Cluster::start(dir)?;
    let result = demonstrate(&mut cluster, options.writes);
    drop(cluster);
    if options.dir.is_none() && result.is_ok() {
        std::fs::remove_dir_all(dir)?;
    }
    result
}

fn demonstrate(cluster: &mut Cluster, writes: u64) -> Fallible {
    cluster.call(1, &Request::Initialize)?;
    let leader = cluster.leader()?;
    println!("node {leader} leads; {WRITERS} writers begin");
    let load = Load::start(&cluster.addresses, writes)?;

    load.wait_for(writes / 3)?;
    let victim = cluster.leader()?;
    let killed_at = load.acknowledged();
    cluster.kill(victim);
    println!("kill -9 of node {victim}, the leader, after {killed_at} acknowledged writes");
    let began = Instant::now();
    load.wait_for(killed_at + WRITERS)?;
    let successor = cluster.leader()?;
    println!(
        "node {successor} takes over after {} ms",
        began.elapsed().as_millis()
    );
    load.wait_for(writes * 2 / 3)?;
    cluster.spawn(victim)?;
    println!("node {victim} is started again");
    let acknowledged = load.finish()?;
    println!("{} writes were acknowledged", acknowledged.len());

    cluster.kill_all();
    println!("kill -9 of all three");
    (1..=NODES).try_for_each(|id| cluster.spawn(id))?;
    let (found, applied) = cluster.read()?;
    compare(
        "the cluster, read through its leader",
        &acknowledged,
        &found,
    )?;
    for id in 1..=NODES {
        let found = cluster.caught_up(id, applied)?;
        compare(&format!("node {id}, by itself"), &acknowledged, &found)?;
    }
    println!("nothing that was acknowledged was lost");
    Ok(())
}

/// Each writer writes each key once, so its value is known.
fn compare(who: &str, acknowledged: &Map, found: &Map) -> Fallible {
    let lost: Vec<_> = acknowledged
        .iter()
        .filter(|(key, value)| found.get(*key) != Some(value))
        .collect();
    if !lost.is_empty() {
        let (n, first) = (lost.len(), lost[0]);
        return Err(format!("{who}: {n} acknowledged writes are lost, {first:?} first").into());
    }
    // Each write was repeated until it was acknowledged, so no other key can exist.
    if found.len() > acknowledged.len() {
        return Err(format!("{who}: it has keys that were never written").into());
    }
    println!("{who}: all {} are there", acknowledged.len());
    Ok(())
}

struct Cluster {
    dir: PathBuf,
    addresses: Vec<String>,
    children: BTreeMap<u64, Child>,
    runtime: Runtime,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill_all();
    }
}

impl Cluster {
    fn start(dir: &Path) -> Fallible<Self> {
        // The ports are bound and released. Another process is unlikely to take them meanwhile.
        let listeners = (1..=NODES)
            .map(|_| TcpListener::bind("127.0.0.1:0"))
            .collect::<Result<Vec<_>, _>>()?;
        let addresses = listeners.iter().map(|l| Ok(l.local_addr()?.to_string()));
        let mut cluster = Cluster {
            dir: dir.to_owned(),
            addresses: addresses.collect::<std::io::Result<_>>()?,
            children: BTreeMap::new(),
            runtime: runtime()?,
        };
        drop(listeners);
        (1..=NODES).try_for_each(|id| cluster.spawn(id))?;
        Ok(cluster)
    }

    fn spawn(&mut self, id: u64) -> Fallible {
        let child = Command::new(std::env::current_exe()?)
            .args(["node", &id.to_string()])
            .arg(self.dir.join(format!("n{id}")))
            .arg(self.addresses.join(","))
            .spawn()?;
        self.children.insert(id, child);
        Ok(())
    }

    /// Sends SIGKILL, so that the node cannot clean up.
    fn kill(&mut self, id: u64) {
        if let Some(mut child) = self.children.remove(&id) {
            // The node may have ended by itself. Its data is checked all the same.
            child.kill().and_then(|()| child.wait().map(drop)).ok();
        }
    }

    fn kill_all(&mut self) {
        (1..=NODES).for_each(|id| self.kill(id));
    }

    /// Sends the request again and again, until the node accepts it.
    fn call(&self, id: u64, request: &Request) -> Fallible<Reply> {
        let mut connection = Connection::to(&self.addresses[id as usize - 1]);
        let began = Instant::now();
        loop {
            let call = connection.call(request, CALL_TIMEOUT);
            match self.runtime.block_on(call) {
                Ok(Reply::Failed(why)) if began.elapsed() > DEADLINE => return Err(why.into()),
                Err(error) if began.elapsed() > DEADLINE => return Err(error.into()),
                Ok(Reply::Failed(_)) | Err(_) => std::thread::sleep(PAUSE),
                Ok(reply) => return Ok(reply),
            }
        }
    }

    /// Waits until some node names a leader that is running.
    fn leader(&self) -> Fallible<u64> {
        let began = Instant::now();
        while began.elapsed() < DEADLINE {
            for id in self.children.keys() {
                if let Reply::Status {
                    leader: Some(leader),
                } = self.call(*id, &Request::Status)?
                    && self.children.contains_key(&leader)
                {
                    return Ok(leader);
                }
            }
            std::thread::sleep(PAUSE);
        }
        Err("there is no leader".into())
    }

    /// Reads the map and its applied index from the leader. After a restart the nodes may still name
    /// an old leader, so this is retried.
    fn read(&self) -> Fallible<(Map, u64)> {
        let began = Instant::now();
        loop {
            let mut connection = Connection::to(&self.addresses[self.leader()? as usize - 1]);
            match self
                .runtime
                .block_on(connection.call(&Request::Read, CALL_TIMEOUT))
            {
                Ok(Reply::Map { map, applied }) => return Ok((map, applied)),
                Ok(Reply::Failed(why)) if began.elapsed() > DEADLINE => return Err(why.into()),
                Err(error) if began.elapsed() > DEADLINE => return Err(error.into()),
                Ok(Reply::Failed(_)) | Err(_) => std::thread::sleep(PAUSE),
                Ok(other) => return Err(format!("an unexpected reply: {other:?}").into()),
            }
        }
    }

    /// A node's own map, once it has applied the log up to the index `wanted`.
    fn caught_up(&self, id: u64, wanted: u64) -> Fallible<Map> {
        let began = Instant::now();
        while began.elapsed() < DEADLINE {
            match self.call(id, &Request::Peek)? {
                Reply::Map { map, applied } if applied >= wanted => return Ok(map),
                _ => std::thread::sleep(PAUSE),
            }
        }
        Err(format!("node {id} does not catch up").into())
    }
}

fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

/// Writes `count` keys. Each write goes to one node after another until it is acknowledged.
/// Repeating a write is harmless, because a key always gets the same value.
fn write_keys(
    writer: u64,
    count: u64,
    mut nodes: Vec<Connection>,
    acknowledged: &Mutex<Map>,
) -> Result<(), String> {
    let runtime = runtime().map_err(|e| e.to_string())?;
    let mut target = writer as usize % nodes.len();
    for n in 0..count {
        let put = Put {
            key: format!("w{writer}-{n}"),
            value: (writer << 32 | n).to_string(),
        };
        let request = Request::Put(put.clone());
        let began = Instant::now();
        while !matches!(
            runtime.block_on(nodes[target].call(&request, CALL_TIMEOUT)),
            Ok(Reply::Done)
        ) {
            if began.elapsed() > DEADLINE {
                return Err(format!("{put} is never acknowledged"));
            }
            target = (target + 1) % nodes.len();
            std::thread::sleep(PAUSE / 4);
        }
        let mut map = acknowledged.lock().map_err(|e| e.to_string())?;
        map.insert(put.key, put.value);
    }
    Ok(())
}

/// Writers in threads of their own, and what was acknowledged to them.
#[derive(Default)]
struct Load {
    acknowledged: Arc<Mutex<Map>>,
    writers: Vec<std::thread::JoinHandle<Result<(), String>>>,
}

impl Load {
    fn start(addresses: &[String], writes: u64) -> Fallible<Self> {
        let mut load = Load::default();
        for writer in 0..WRITERS {
            let nodes = addresses.iter().map(|a| Connection::to(a)).collect();
            let acknowledged = load.acknowledged.clone();
            let work = move || write_keys(writer, writes / WRITERS, nodes, &acknowledged);
            load.writers.push(std::thread::Builder::new().spawn(work)?);
        }
        Ok(load)
    }

    fn acknowledged(&self) -> u64 {
        self.acknowledged.lock().map_or(0, |map| map.len() as u64)
    }

    fn wait_for(&self, writes: u64) -> Fallible {
        let began = Instant::now();
        while self.acknowledged() < writes {
            if began.elapsed() > DEADLINE || self.writers.iter().all(|w| w.is_finished()) {
                return Err(format!("only {} of {writes} writes", self.acknowledged()).into());
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn finish(self) -> Fallible<Map> {
        for writer in self.writers {
            writer.join().map_err(|_| "a writer panicked")??;
        }
        let mut writes = self.acknowledged.lock().map_err(|e| e.to_string())?;
        Ok(std::mem::take(&mut *writes))
    }
}
