//! One turn of each measurement: calls, the bare loop of syncs, and a failover.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use afterimage_server::SharedClient;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use crate::Result;
use crate::cluster::{Client, Cluster, NODES, PATIENCE, System, cpu_time};

pub const KEYS: usize = 10_000;
pub const KEY_BYTES: usize = 16;
pub const VALUE_BYTES: usize = 256;
/// After a kill, each surviving node gets a new attempt this often.
const PROBE_EVERY: Duration = Duration::from_millis(10);
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

pub struct Turn {
    /// Of every answered call.
    pub latencies: Vec<Duration>,
    pub took: Duration,
    pub nodes_cpu: Duration,
    pub nodes_sleeps: u64,
    pub generator_cpu: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Calls {
    Writes,
    /// Linearizable, at the leader
    Reads,
    /// Linearizable, at one follower
    FollowerReads,
}

/// Each client makes its next call when the last one is answered. An error ends the benchmark, so
/// no failed call is counted.
pub async fn calls(
    kind: Calls,
    cluster: &mut Cluster,
    clients: usize,
    shares_connection: bool,
    length: Duration,
) -> Result<Turn> {
    let leader = cluster.leader().await?;
    let node = cluster.nodes[(leader + usize::from(kind == Calls::FollowerReads)) % NODES];
    let (mut writer, mut connected) = (cluster.nodes[leader].connect().await?, Vec::new());
    let shared = SharedClient::new(node.config())?;
    for number in 0..clients {
        let mut client = match connected.first() {
            Some(Client::Etcd(first)) if shares_connection => Client::Etcd(first.clone()),
            _ if shares_connection && cluster.system == System::Afterimage => {
                Client::Shared(shared.clone())
            }
            _ => node.connect().await?,
        };
        if kind == Calls::Writes {
            client.put("connected", "").await?;
        } else {
            writer.put(&key(number), &"v".repeat(VALUE_BYTES)).await?;
            client.get("connected").await?;
        }
        connected.push(client);
    }

    let sleeps = cluster.sleeps()?;
    let (nodes_cpu, generator_cpu) = (cluster.cpu_time()?, cpu_time(std::process::id())?);
    let began = Instant::now();
    let mut tasks = JoinSet::<Result<_>>::new();
    for (first, mut client) in connected.into_iter().enumerate() {
        tasks.spawn(async move {
            let (value, mut latencies) = ("v".repeat(VALUE_BYTES), Vec::new());
            while began.elapsed() < length {
                let sent = Instant::now();
                if kind == Calls::Writes {
                    client
                        .put(&key((first + latencies.len() * clients) % KEYS), &value)
                        .await?;
                } else if client.get(&key(first)).await? != Some(VALUE_BYTES) {
                    return Err("a read has missed its value".into());
                }
                latencies.push(sent.elapsed());
            }
            Ok(latencies)
        });
    }
    let latencies = timeout(length + PATIENCE, tasks.join_all()).await?;
    let took = began.elapsed();
    Ok(Turn {
        latencies: latencies.into_iter().collect::<Result<Vec<_>>>()?.concat(),
        took,
        nodes_cpu: cluster.cpu_time()? - nodes_cpu,
        nodes_sleeps: cluster.sleeps()?.saturating_sub(sleeps),
        generator_cpu: cpu_time(std::process::id())? - generator_cpu,
    })
}

pub fn key(number: usize) -> String {
    format!("{number:0KEY_BYTES$}")
}

/// One write of a key and a value and one fdatasync at a time, over synced zeros. `goes_on` gets the
/// time so far.
pub fn bare_syncs(dir: &Path, goes_on: impl Fn(Duration) -> bool) -> Result<Turn> {
    const FILE_BYTES: usize = 1 << 20;
    let file = tempfile::tempfile_in(dir)?;
    file.write_all_at(&vec![0; FILE_BYTES], 0)?;
    file.sync_all()?;
    let record = [b'v'; KEY_BYTES + VALUE_BYTES];
    let (began, mut latencies) = (Instant::now(), Vec::new());
    while goes_on(began.elapsed()) {
        let offset = latencies.len() % (FILE_BYTES / record.len()) * record.len();
        let sent = Instant::now();
        file.write_all_at(&record, offset as u64)?;
        file.sync_data()?;
        latencies.push(sent.elapsed());
    }
    Ok(Turn {
        latencies,
        took: began.elapsed(),
        nodes_cpu: Duration::ZERO,
        nodes_sleeps: 0,
        generator_cpu: Duration::ZERO,
    })
}

pub struct Failover {
    /// From SIGKILL of the leader until any survivor acknowledges a write.
    pub cluster: Duration,
    /// Until `afterimage_server::Client`, connected before the kill, has its answer.
    pub client: Option<Duration>,
}

pub async fn failover(cluster: &mut Cluster, settle: Duration) -> Result<Failover> {
    // The node that was restarted last must have heard from the leader.
    cluster.leader().await?;
    sleep(settle).await;
    let leader = cluster.leader().await?;
    let mut survivors = cluster.nodes.clone();
    let victim = survivors.remove(leader);
    let mut client = match cluster.system {
        System::Afterimage => Client::afterimage(&cluster.nodes)?,
        _ => victim.connect().await?,
    };
    client.put("before", "").await?;

    let killed = Instant::now();
    cluster.kill(leader)?;
    let through_client = async {
        if cluster.system != System::Afterimage {
            return Ok(None);
        }
        let put = client.put("after", "").await;
        put.map(|()| Some(killed.elapsed()))
    };
    // The attempts overlap, so that no client's timeouts and backoff are measured.
    let through_probes = timeout(PATIENCE, async {
        let (mut probes, mut ticks) = (JoinSet::new(), interval(PROBE_EVERY));
        loop {
            tokio::select! {
                Some(probe) = probes.join_next() => if matches!(probe, Ok(Ok(Ok(())))) {
                    return killed.elapsed();
                },
                _ = ticks.tick() => for &node in &survivors {
                    let put = async move { node.connect().await?.put("probe", "").await };
                    probes.spawn(timeout(PROBE_TIMEOUT, put));
                },
            }
        }
    });
    let (client, probed) = tokio::join!(through_client, through_probes);
    cluster.restart(leader)?;
    Ok(Failover {
        cluster: probed?,
        client: client?,
    })
}
