//! Offers writes at a fixed rate, whether or not the earlier ones are answered.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use afterimage_server::SharedClient;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use crate::cluster::{Client, Cluster, System};
use crate::load::{self, Calls, KEYS, VALUE_BYTES, key};
use crate::{Result, Settings};

/// A `SharedClient` makes this many calls at once.
const CALLS_PER_CONNECTION: usize = 256;
/// Together they have more calls under way than either system takes in. A write that finds them all
/// busy is dropped by the generator.
const CONNECTIONS: usize = 32;
/// An answer that takes longer counts as a failure.
const DEADLINE: Duration = Duration::from_secs(5);
const PACE: Duration = Duration::from_millis(1);

#[derive(Default)]
struct Tally {
    idle: Vec<Client>,
    latencies: Vec<Duration>,
    failed: usize,
}

struct Outcome {
    multiple: f64,
    per_second: f64,
    tally: Tally,
    elections: u64,
    leader_mb: u64,
}

pub async fn run(cluster: &mut Cluster, settings: &Settings) -> Result {
    if settings.overload.is_empty() {
        return Ok(());
    }
    let length = Duration::from_millis(settings.overload_ms);
    let turn = load::calls(
        Calls::Writes,
        cluster,
        CALLS_PER_CONNECTION,
        true,
        length / 2,
    )
    .await?;
    let capacity = turn.latencies.len() as f64 / turn.took.as_secs_f64();
    let mut outcomes = Vec::new();
    for &multiple in &settings.overload {
        let tasks = LocalSet::new();
        outcomes.push(
            tasks
                .run_until(offer(cluster, multiple, capacity, length))
                .await?,
        );
    }
    print(cluster.system, capacity, outcomes);
    Ok(())
}

async fn offer(
    cluster: &mut Cluster,
    multiple: f64,
    capacity: f64,
    length: Duration,
) -> Result<Outcome> {
    let at = cluster.leader().await?;
    let (leader, tally) = (cluster.nodes[at], Rc::<RefCell<Tally>>::default());
    for _ in 0..CONNECTIONS {
        let (first, shared) = (leader.connect().await?, SharedClient::new(leader.config())?);
        let sharing = (0..CALLS_PER_CONNECTION).map(|_| match &first {
            Client::Etcd(first) => Client::Etcd(first.clone()),
            _ => Client::Shared(shared.clone()),
        });
        // A client's first write also begins its session.
        let first_writes = sharing.map(|client| write(client, 0, tally.clone()));
        for task in Vec::from_iter(first_writes.map(spawn_local)) {
            task.await?;
        }
    }
    tally.borrow_mut().latencies.clear();
    let term = leader.term().await?;
    cluster.take_peak_mb(at)?;

    let (began, mut offered) = (Instant::now(), 0);
    while began.elapsed() < length {
        let due = (began.elapsed().as_secs_f64() * capacity * multiple) as usize;
        for number in offered..due {
            let Some(client) = tally.borrow_mut().idle.pop() else {
                break;
            };
            spawn_local(write(client, number, tally.clone()));
        }
        offered = due;
        sleep(PACE).await;
    }
    let per_second = tally.borrow().latencies.len() as f64 / began.elapsed().as_secs_f64();
    while tally.borrow().idle.len() < CONNECTIONS * CALLS_PER_CONNECTION {
        sleep(PACE).await;
    }
    cluster.leader().await?;
    Ok(Outcome {
        multiple,
        per_second,
        elections: leader.term().await? - term,
        leader_mb: cluster.take_peak_mb(at)?,
        tally: Tally {
            idle: Vec::new(),
            ..tally.take()
        },
    })
}

async fn write(mut client: Client, number: usize, tally: Rc<RefCell<Tally>>) {
    let (key, value, sent) = (key(number % KEYS), "v".repeat(VALUE_BYTES), Instant::now());
    let answer = timeout(DEADLINE, client.put(&key, &value)).await;
    let mut tally = tally.borrow_mut();
    match answer {
        Ok(Ok(())) => tally.latencies.push(sent.elapsed()),
        Ok(Err(_)) | Err(_) => tally.failed += 1,
    }
    tally.idle.push(client);
}

fn print(system: System, capacity: f64, outcomes: Vec<Outcome>) {
    println!(
        "\n{system:?} under overload; its capacity with {CALLS_PER_CONNECTION} clients is {capacity:.0} writes/s"
    );
    println!("  offered  writes/s  of peak   p99 ms   failed  elections  leader MB");
    let rates = outcomes.iter().map(|outcome| outcome.per_second);
    let peak = rates.fold(capacity, f64::max);
    for mut outcome in outcomes {
        let latencies = &mut outcome.tally.latencies;
        latencies.sort_unstable();
        let p99 = latencies.get(latencies.len() * 99 / 100).copied();
        println!(
            "{:>8.1}x {:>9.0} {:>7.0}% {:>8.1} {:>8} {:>10} {:>10}",
            outcome.multiple,
            outcome.per_second,
            100.0 * outcome.per_second / peak,
            1000.0 * p99.unwrap_or_default().as_secs_f64(),
            outcome.tally.failed,
            outcome.elections,
            outcome.leader_mb,
        );
    }
}
