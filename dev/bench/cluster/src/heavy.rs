//! Writes of large values, from more callers than the cluster can serve within their patience. A refusal
//! costs CPU time too, because the server must receive the whole value first.

use std::rc::Rc;
use std::time::{Duration, Instant};

use afterimage_server::{Client, ClientConfig, Error};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until};

use crate::cluster::{Cluster, PATIENCE, System, cpu_time};
use crate::command::Command;
use crate::{Result, Settings};

/// The peak is the best rate of so many callers, which never give up.
const PATIENT_CALLERS: [usize; 2] = [4, 16];

#[derive(Default)]
struct Tally {
    answers: usize,
    refused: usize,
    unknown: usize,
}

struct Outcome {
    callers: usize,
    tally: Tally,
    took: Duration,
    nodes_cpu: Duration,
    generator_cpu: Duration,
    elections: u64,
}

impl Outcome {
    fn rate(&self) -> f64 {
        self.tally.answers as f64 / self.took.as_secs_f64()
    }
}

pub async fn run(value_kb: usize, settings: &Settings) -> Result {
    let (key, value) = ("heavy", &"v".repeat(1000 * value_kb));
    let command: Rc<[u8]> = Command::Put { key, value }.encode().into();
    let patience = Duration::from_millis(settings.patience_ms);
    let measure = async |callers: usize, timeout: Duration| {
        let offered = offer(&command, callers, timeout, settings);
        LocalSet::new().run_until(offered).await
    };
    let mut outcomes = Vec::new();
    for callers in PATIENT_CALLERS {
        outcomes.push(measure(callers, PATIENCE).await?);
    }
    let peak = outcomes.iter().map(Outcome::rate).fold(0.0, f64::max);
    for multiple in &settings.overload {
        let callers = (multiple * peak * patience.as_secs_f64()).ceil() as usize;
        outcomes.push(measure(callers, patience).await?);
    }
    println!("\nAfterimage with values of {value_kb} kB, and callers that wait for {patience:?}");
    print(&outcomes, peak);
    Ok(())
}

async fn offer(
    command: &Rc<[u8]>,
    callers: usize,
    timeout: Duration,
    settings: &Settings,
) -> Result<Outcome> {
    // A new cluster has nothing left to do for the callers before.
    let mut cluster = Cluster::start(System::Afterimage, settings).await?;
    let at = cluster.leader().await?;
    let leader = cluster.nodes[at];
    let (term, mut config) = (leader.term().await?, leader.config());
    config.timeout = timeout;
    // By then the first callers have given up.
    let began = Instant::now() + 2 * Duration::from_millis(settings.patience_ms);
    let took = Duration::from_millis(settings.overload_ms);
    let mut tasks = JoinSet::new();
    for _ in 0..callers {
        tasks.spawn_local(call(config.clone(), command.clone(), began, began + took));
    }
    sleep_until(began.into()).await;
    let (nodes_before, own_before) = (cluster.cpu_time()?, cpu_time(std::process::id())?);
    sleep(took).await;
    let nodes_cpu = cluster.cpu_time()? - nodes_before;
    let generator_cpu = cpu_time(std::process::id())? - own_before;
    let mut tally = Tally::default();
    while let Some(ended) = tasks.join_next().await {
        let own = ended??;
        tally.answers += own.answers;
        tally.refused += own.refused;
        tally.unknown += own.unknown;
    }
    cluster.leader().await?;
    Ok(Outcome {
        callers,
        tally,
        took,
        nodes_cpu,
        generator_cpu,
        elections: leader.term().await? - term,
    })
}

/// Makes each call when the last one has ended, and counts those that end between the two times.
async fn call(
    config: ClientConfig,
    command: Rc<[u8]>,
    began: Instant,
    end: Instant,
) -> Result<Tally> {
    let (mut client, mut tally) = (Client::new(config)?, Tally::default());
    while Instant::now() < end {
        let count = match client.propose(command.to_vec()).await {
            Ok(_) => &mut tally.answers,
            Err(Error::Unavailable(_)) => &mut tally.refused,
            Err(Error::Unknown(_)) => &mut tally.unknown,
            Err(error) => return Err(error.into()),
        };
        *count += usize::from((began..end).contains(&Instant::now()));
    }
    Ok(tally)
}

fn print(outcomes: &[Outcome], peak: f64) {
    println!(
        "callers  answers/s  of peak  refused  unknown  nodes' cores  generator's cores  elections"
    );
    for outcome in outcomes {
        println!(
            "{:>7} {:>10.1} {:>7.0}% {:>8} {:>8} {:>13.2} {:>18.2} {:>10}",
            outcome.callers,
            outcome.rate(),
            100.0 * outcome.rate() / peak,
            outcome.tally.refused,
            outcome.tally.unknown,
            outcome.nodes_cpu.div_duration_f64(outcome.took),
            outcome.generator_cpu.div_duration_f64(outcome.took),
            outcome.elections,
        );
    }
}
