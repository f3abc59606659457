//! How long a write waits, and how much memory the leader takes, while that leader saves a snapshot
//! of a large state, compares it or sends a backup. A bare sync beside them shows what the disk adds.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use afterimage_server::{NodeId, SharedClient, Verdict};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::{Client, Cluster, System};
use crate::load::{bare_syncs, key};
use crate::{Result, Settings};

const STORED_BYTES: usize = 4000;
const FILLERS: usize = 64;
const ROUNDS: usize = 3;
const PAUSE: Duration = Duration::from_millis(10);

pub async fn run(state_mb: usize, settings: &Settings) -> Result {
    let mut cluster = Cluster::start(System::Afterimage, settings).await?;
    let keys = (state_mb * 1_000_000 / STORED_BYTES).max(1);
    fill(&mut cluster, keys).await?;
    println!(
        "\n{keys} values of {STORED_BYTES} B, one writer; heartbeat {} ms",
        settings.heartbeat_ms()
    );
    println!(
        "  during       took s  writes/s  p99 ms  longest ms  bare sync's  leader's MB: before    peak"
    );
    for what in ["nothing", "a snapshot", "a comparison", "a backup"].repeat(ROUNDS) {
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
        let (before_mb, began, is_over) = (
            cluster.take_peak_mb(at)?,
            Instant::now(),
            Arc::new(OnceLock::new()),
        );
        // It also ends if this function fails.
        let (probed, end) = (settings.dir.clone(), Arc::downgrade(&is_over));
        let probe = tokio::task::spawn_blocking(move || {
            bare_syncs(&probed, |_| {
                std::thread::sleep(PAUSE);
                end.upgrade().is_some_and(|end| end.get().is_none())
            })
        });
        let operate = async {
            match what {
                "a snapshot" => drop(operator.snapshot(NodeId(leader.id)).await?),
                "a comparison" => compare(&mut operator, NodeId(leader.id)).await?,
                "a backup" => drop(operator.backup(dir.path().join("backup")).await?),
                _ => sleep(Duration::from_secs(2)).await,
            }
            let elapsed = began.elapsed();
            // The old snapshot is freed afterwards.
            sleep(Duration::from_secs(1)).await;
            is_over.get_or_init(|| ());
            Result::Ok(elapsed)
        };
        let write = async {
            let (value, mut latencies) = ("v".repeat(STORED_BYTES), Vec::new());
            while is_over.get().is_none() {
                let sent = Instant::now();
                writer
                    .put(&key(latencies.len() * 7919 % keys), &value)
                    .await?;
                latencies.push(sent.elapsed().as_secs_f64() * 1e3);
            }
            Ok(latencies)
        };
        let (took, mut ms) = tokio::try_join!(operate, write)?;
        let bare = probe
            .await??
            .latencies
            .into_iter()
            .max()
            .unwrap_or_default();
        ms.sort_by(f64::total_cmp);
        println!(
            "  {what:<12}{:>7.1}{:>10.0}{:>8.1}{:>12.1}{:>13.1}{before_mb:>21}{:>8}",
            took.as_secs_f64(),
            ms.len() as f64 / began.elapsed().as_secs_f64(),
            ms[ms.len() * 99 / 100],
            ms[ms.len() - 1],
            bare.as_secs_f64() * 1e3,
            cluster.take_peak_mb(at)?
        );
    }
    Ok(())
}

async fn compare(operator: &mut afterimage_server::Client, id: NodeId) -> Result {
    let marker = operator.compare_states().await?;
    loop {
        let last = operator.status(id).await?.comparisons.pop();
        match last.filter(|it| it.index >= marker).map(|it| it.verdict) {
            None | Some(Verdict::Pending) => sleep(PAUSE).await,
            Some(Verdict::Agreed) => return Ok(()),
            Some(verdict) => return Err(format!("the comparison ends as {verdict:?}").into()),
        }
    }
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
