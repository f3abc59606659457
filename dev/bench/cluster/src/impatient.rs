//! Offers commands to a slow state machine at a fixed rate, from callers that give up. Only answers
//! count: a server that works for callers which have left applies as many commands as ever.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use afterimage_server::{Client, ClientConfig, Error, Freshness, SharedClient};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until, timeout};

use crate::cluster::{Cluster, NODES, PATIENCE, System};
use crate::{Result, Settings};

/// As many as a `SharedClient` has.
const CALLERS_PER_CONNECTION: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Callers {
    /// Each has a connection to the leader, and a timeout.
    Own,
    /// They share connections, and drop their calls without warning.
    Cancelling,
    /// Each has a connection to a follower, and a timeout.
    Forwarded,
}

#[derive(Default)]
struct Tally {
    idle: Vec<Client>,
    /// Of the answered calls.
    latencies: Vec<Duration>,
    refused: usize,
    unknown: usize,
}

struct Outcome {
    callers: Callers,
    multiple: f64,
    took: Duration,
    applied: u64,
    tally: Tally,
    elections: u64,
}

pub async fn run(settings: &Settings) -> Result {
    if settings.overload.is_empty() || settings.slow_ms == 0 {
        return Ok(());
    }
    let mut outcomes = Vec::new();
    for callers in [Callers::Own, Callers::Cancelling, Callers::Forwarded] {
        for &multiple in &settings.overload {
            // A new cluster has nothing left to do for the callers before.
            let mut cluster = Cluster::start(System::SlowAfterimage, settings).await?;
            let offered = offer(&mut cluster, callers, multiple, settings);
            outcomes.push(LocalSet::new().run_until(offered).await?);
        }
    }
    print(outcomes, settings);
    Ok(())
}

async fn offer(
    cluster: &mut Cluster,
    callers: Callers,
    multiple: f64,
    settings: &Settings,
) -> Result<Outcome> {
    let at = cluster.leader().await?;
    let (leader, follower) = (cluster.nodes[at], cluster.nodes[(at + 1) % NODES]);
    let patience = Duration::from_millis(settings.patience_ms);
    let mut config = match callers {
        Callers::Own | Callers::Cancelling => leader.config(),
        Callers::Forwarded => ClientConfig::through("kv", follower.config().members.into_values()),
    };
    if callers != Callers::Cancelling {
        config.timeout = patience;
    }
    let mut counter = Client::new(leader.config())?;
    counter.propose(0u64.to_le_bytes()).await?;
    let term = leader.term().await?;

    let tally = Rc::<RefCell<Tally>>::default();
    let measure = async {
        // By then the first callers have given up.
        sleep(2 * patience).await;
        let before = count_applied(&mut counter).await?;
        let idle = tally.take().idle;
        tally.borrow_mut().idle = idle;
        let began = Instant::now();
        sleep(Duration::from_millis(settings.overload_ms) / 2).await;
        let applied = count_applied(&mut counter).await? - before;
        Result::Ok((began.elapsed(), applied, tally.take()))
    };
    let (took, applied, tally) = tokio::select! {
        measured = measure => measured?,
        failed = generate(callers, multiple, &config, &tally, settings) => match failed? {},
    };
    cluster.leader().await?;
    Ok(Outcome {
        callers,
        multiple,
        took,
        applied,
        tally: Tally {
            idle: Vec::new(),
            ..tally
        },
        elections: leader.term().await? - term,
    })
}

async fn count_applied(client: &mut Client) -> Result<u64> {
    let count = client.read_any([], Freshness::Stale).await?;
    Ok(u64::from_le_bytes(count[..].try_into()?))
}

/// Makes a new caller whenever none is idle, so that no command is dropped.
async fn generate(
    callers: Callers,
    multiple: f64,
    config: &ClientConfig,
    tally: &Rc<RefCell<Tally>>,
    settings: &Settings,
) -> Result<!> {
    let interval = Duration::from_millis(settings.slow_ms).div_f64(multiple);
    let cancel_after = match callers {
        Callers::Cancelling => Duration::from_millis(settings.patience_ms),
        Callers::Own | Callers::Forwarded => PATIENCE,
    };
    let (mut calls, mut due) = (JoinSet::new(), tokio::time::Instant::now());
    let mut sessions = Vec::new();
    loop {
        let idle = tally.borrow_mut().idle.pop();
        let client = match idle.or_else(|| sessions.pop()) {
            Some(client) => client,
            None if callers == Callers::Cancelling => {
                let shared = SharedClient::new(config.clone())?;
                sessions.extend((1..CALLERS_PER_CONNECTION).map(|_| shared.session()));
                shared.session()
            }
            None => Client::new(config.clone())?,
        };
        calls.spawn_local(call(client, settings.slow_ms, cancel_after, tally.clone()));
        while let Some(ended) = calls.try_join_next() {
            ended??;
        }
        due += interval;
        sleep_until(due).await;
    }
}

async fn call(
    mut client: Client,
    cost_ms: u64,
    cancel_after: Duration,
    tally: Rc<RefCell<Tally>>,
) -> Result {
    let sent = Instant::now();
    let answer = timeout(cancel_after, client.propose(cost_ms.to_le_bytes())).await;
    let mut tally = tally.borrow_mut();
    match answer {
        Ok(Ok(answer)) if answer.is_empty() => tally.latencies.push(sent.elapsed()),
        Ok(Ok(answer)) => return Err(format!("an unexpected answer: {answer:?}").into()),
        Ok(Err(Error::Unavailable(_))) => tally.refused += 1,
        Ok(Err(Error::Unknown(_))) | Err(_) => tally.unknown += 1,
        Ok(Err(error)) => return Err(error.into()),
    }
    tally.idle.push(client);
    Ok(())
}

fn print(outcomes: Vec<Outcome>, settings: &Settings) {
    println!(
        "\nAfterimage with commands of {} ms, and callers that wait for {} ms",
        settings.slow_ms, settings.patience_ms
    );
    println!(
        "callers      offered  applied/s  answers/s  of peak   p50 ms  refused  unknown  elections"
    );
    let rate = |count: f64, outcome: &Outcome| count / outcome.took.as_secs_f64();
    // No caller could get more answers than the state machine has ever applied commands.
    let applied_rates = outcomes.iter().map(|it| rate(it.applied as f64, it));
    let peak = applied_rates.fold(0.0, f64::max);
    for mut outcome in outcomes {
        outcome.tally.latencies.sort_unstable();
        let latencies = &outcome.tally.latencies;
        let answers = rate(latencies.len() as f64, &outcome);
        let p50 = latencies.get(latencies.len() / 2).copied();
        println!(
            "{:<11} {:>7.1}x {:>10.1} {:>10.1} {:>7.0}% {:>8.0} {:>8} {:>8} {:>10}",
            format!("{:?}", outcome.callers),
            outcome.multiple,
            rate(outcome.applied as f64, &outcome),
            answers,
            100.0 * answers / peak,
            1000.0 * p50.unwrap_or_default().as_secs_f64(),
            outcome.tally.refused,
            outcome.tally.unknown,
            outcome.elections,
        );
    }
}
