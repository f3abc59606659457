//! How long a write waits, and how much memory the leader takes, while that leader saves a snapshot
//! of a large state or sends a backup.

use std::cell::Cell;
use std::time::{Duration, Instant};

use afterimage_server::{NodeId, SharedClient};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::{Client, Cluster, System};
use crate::load::key;
use crate::{Result, Settings};

const STORED_BYTES: usize = 4000;
const FILLERS: usize = 64;
const ROUNDS: usize = 3;

pub async fn run(state_mb: usize, settings: &Settings) -> Result {
    let mut cluster = Cluster::start(System::Afterimage, settings).await?;
    let keys = (state_mb * 1_000_000 / STORED_BYTES).max(1);
    fill(&mut cluster, keys).await?;
    println!(
        "\n{keys} values of {STORED_BYTES} B, one writer; heartbeat {} ms",
        settings.heartbeat_ms()
    );
    println!("  during       took s  writes/s  p99 ms  longest ms  leader's MB: before    peak");
    for what in ["nothing", "a snapshot", "a backup"].repeat(ROUNDS) {
        let (at, dir) = (
            cluster.leader().await?,
            tempfile::tempdir_in(&settings.dir)?,
        );
        let leader = cluster.nodes[at];
        let (mut operator, mut writer) = (
            afterimage_server::Client::new(leader.config())?,
            leader.connect().await?,
        );
        // Or the last snapshot might be new enough.
        writer.put("connected", "").await?;
        cluster.take_peak_mb(at)?;
        let (before_mb, began, is_over) =
            (cluster.take_peak_mb(at)?, Instant::now(), Cell::new(false));
        let operate = async {
            match what {
                "a snapshot" => drop(operator.snapshot(NodeId(leader.id)).await?),
                "a backup" => drop(operator.backup(dir.path().join("backup")).await?),
                _ => sleep(Duration::from_secs(2)).await,
            }
            let elapsed = began.elapsed();
            // The old snapshot is freed afterwards.
            sleep(Duration::from_secs(1)).await;
            is_over.set(true);
            Result::Ok(elapsed)
        };
        let write = async {
            let (value, mut latencies) = ("v".repeat(STORED_BYTES), Vec::new());
            while !is_over.get() {
                let sent = Instant::now();
                writer
                    .put(&key(latencies.len() * 7919 % keys), &value)
                    .await?;
                latencies.push(sent.elapsed().as_secs_f64() * 1e3);
            }
            Ok(latencies)
        };
        let (took, mut ms) = tokio::try_join!(operate, write)?;
        ms.sort_by(f64::total_cmp);
        println!(
            "  {what:<12}{:>7.1}{:>10.0}{:>8.1}{:>12.1}{before_mb:>21}{:>8}",
            took.as_secs_f64(),
            ms.len() as f64 / began.elapsed().as_secs_f64(),
            ms[ms.len() * 99 / 100],
            ms[ms.len() - 1],
            cluster.take_peak_mb(at)?
        );
    }
    Ok(())
}

async fn fill(cluster: &mut Cluster, keys: usize) -> Result {
    let leader = cluster.leader().await?;
    let shared = SharedClient::new(cluster.nodes[leader].config())?;
    let fillers = (0..FILLERS).map(|first| {
        let (mut client, value) = (Client::Shared(shared.clone()), "v".repeat(STORED_BYTES));
        async move {
            for number in (first..keys).step_by(FILLERS) {
                client.put(&key(number), &value).await?;
            }
            Ok(())
        }
    });
    JoinSet::from_iter(fillers)
        .join_all()
        .await
        .into_iter()
        .collect::<Result>()?;
    // So that no node is still saving one when the measurement begins.
    for node in &cluster.nodes {
        afterimage_server::Client::new(node.config())?
            .snapshot(NodeId(node.id))
            .await?;
    }
    Ok(())
}
