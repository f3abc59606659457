//! Benchmarks three nodes of `afterimage-server` beside etcd and OpenRaft, on loopback, with every
//! write synced. The systems take turns within each round, so that they see the same machine load.
//!
//! `just bench-cluster --help` lists the options. `dev/bench/README.md` describes the method.

#![allow(
    clippy::disallowed_methods,
    reason = "a benchmark measures real time and files"
)]

mod cluster;
#[path = "../../../../server/examples/kv/command.rs"]
mod command;
mod etcd;
mod heavy;
mod impatient;
mod large;
mod load;
mod open_raft;
mod overload;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, value_parser};

use crate::cluster::{Cluster, System};
use crate::load::{Calls, KEY_BYTES, KEYS, VALUE_BYTES};
use crate::report::Row;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Three nodes of afterimage-server, etcd and OpenRaft, in one interleaved run.
#[derive(Parser)]
struct Settings {
    /// Where the data goes: on the disk to measure, since a tmpfs syncs nothing
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target"))]
    dir: PathBuf,
    /// The etcd program: a name in PATH, or an absolute path
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    etcd: PathBuf,
    /// The systems to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "afterimage,etcd,openraft"
    )]
    among: Vec<System>,
    /// The numbers of concurrent clients
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "1,64",
          value_parser = value_parser!(u16).range(1..=1000))]
    clients: Vec<u16>,
    /// The calls to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "writes,reads,follower-reads"
    )]
    calls: Vec<Calls>,
    /// Offer these multiples of each system's capacity for writes; OpenRaft takes no part
    #[arg(long, value_name = "X,...", value_delimiter = ',', num_args = 0..=1,
          default_value = "0.5,1,2,5,10", value_parser = multiple)]
    overload: Vec<f64>,
    /// For how long each of those loads lasts; half of it on the slow state machine
    #[arg(long, value_name = "N", default_value = "10000", value_parser = value_parser!(u64).range(1..))]
    overload_ms: u64,
    /// Also offer those loads to a state machine of Afterimage that takes this long for a command; 0 skips that
    #[arg(long, value_name = "N", default_value = "20")]
    slow_ms: u64,
    /// After this long, a caller of that state machine, or with such a value, gives up
    #[arg(long, value_name = "N", default_value = "1000", value_parser = value_parser!(u64).range(1..=10_000))]
    patience_ms: u64,
    /// Also offer those loads to Afterimage with values of this size
    #[arg(long, value_name = "N")]
    value_kb: Option<usize>,
    /// Also measure a snapshot and a backup of Afterimage with this much state on each node
    #[arg(long, value_name = "N")]
    state_mb: Option<usize>,
    /// The rounds of calls for each number of clients, after one that is not measured
    #[arg(long, value_name = "N", default_value = "7")]
    rounds: usize,
    /// The length of one system's turn in a round
    #[arg(long, value_name = "N", default_value = "1000", value_parser = value_parser!(u64).range(1..))]
    turn_ms: u64,
    /// How often each system's leader is killed
    #[arg(long, value_name = "N", default_value = "9")]
    failovers: usize,
    /// Elections start after one to two such timeouts; heartbeats are a tenth of it apart
    #[arg(long, value_name = "N", default_value = "500")]
    election_ms: u64,
}

fn multiple(text: &str) -> Result<f64> {
    match text.parse()? {
        multiple @ 0.01..=1000.0 => Ok(multiple),
        _ => Err("it must be between 0.01 and 1000".into()),
    }
}

impl Settings {
    /// Afterimage's server fixes this ratio, which is also etcd's default.
    fn heartbeat_ms(&self) -> u64 {
        self.election_ms / 10
    }
}

#[derive(Clone, Copy)]
enum Contestant {
    BareLoop,
    /// A position in the list of clusters, and whether its clients share one connection.
    Cluster(usize, bool),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let settings = Settings::parse();
    // Dropping the run kills its nodes and removes their data.
    let result = tokio::select! {
        result = run(&settings) => result,
        _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(settings: &Settings) -> Result {
    std::fs::create_dir_all(&settings.dir)?;
    println!(
        "in {}; {KEYS} keys of {KEY_BYTES} B, values of {VALUE_BYTES} B; {} rounds of {} ms",
        settings.dir.display(),
        settings.rounds,
        settings.turn_ms
    );
    print_load_average()?;
    let mut clusters = Vec::new();
    for &system in &settings.among {
        clusters.push(Cluster::start(system, settings).await?);
    }
    if settings.rounds > 0 {
        for &kind in &settings.calls {
            for &clients in &settings.clients {
                calls(kind, &mut clusters, clients.into(), settings).await?;
            }
        }
    }
    for cluster in clusters
        .iter_mut()
        .filter(|cluster| cluster.system != System::OpenRaft)
    {
        overload::run(cluster, settings).await?;
    }
    if settings.failovers > 0 {
        failovers(&mut clusters, settings).await?;
    }
    drop(clusters);
    if settings.among.contains(&System::Afterimage) {
        impatient::run(settings).await?;
    }
    if let Some(value_kb) = settings.value_kb {
        heavy::run(value_kb, settings).await?;
    }
    if let Some(state_mb) = settings.state_mb {
        large::run(state_mb, settings).await?;
    }
    println!();
    print_load_average()
}

fn print_load_average() -> Result {
    let load = std::fs::read_to_string("/proc/loadavg")?;
    let averages: Vec<_> = load.split(' ').take(3).collect();
    println!("load average: {}", averages.join(" "));
    Ok(())
}

async fn calls(
    kind: Calls,
    clusters: &mut [Cluster],
    clients: usize,
    settings: &Settings,
) -> Result {
    let (mut contestants, mut rows) = (Vec::new(), Vec::new());
    let mut enter = |contestant, name| {
        contestants.push(contestant);
        let turns = Vec::new();
        rows.push(Row { name, turns });
    };
    enter(Contestant::BareLoop, "bare sync loop".to_owned());
    for (at, Cluster { system, .. }) in clusters.iter().enumerate() {
        if *system == System::OpenRaft && kind != Calls::Writes {
            continue;
        }
        enter(Contestant::Cluster(at, false), format!("{system:?}"));
        // Both can multiplex, which saves system calls.
        if *system == System::Afterimage || (*system == System::Etcd && clients > 1) {
            let name = format!("{system:?}, one connection");
            enter(Contestant::Cluster(at, true), name);
        }
    }
    let length = Duration::from_millis(settings.turn_ms);
    for round in 0..=settings.rounds {
        // The order rotates, so that no one always pays for work left over from another's turn.
        for at in (0..rows.len()).map(|turn| (round + turn) % contestants.len()) {
            let turn = match contestants[at] {
                Contestant::BareLoop => {
                    load::bare_syncs(&settings.dir, |so_far| so_far < length / 4)
                }
                Contestant::Cluster(cluster, shares) => {
                    load::calls(kind, &mut clusters[cluster], clients, shares, length).await
                }
            };
            let turn = turn.map_err(|error| format!("{}: {error}", rows[at].name))?;
            if round > 0 {
                rows[at].turns.push(turn);
            }
        }
    }
    let count = |row: &&Row| -> usize { row.turns.iter().map(|turn| turn.latencies.len()).sum() };
    let etcd = rows.iter().filter(|row| row.name.starts_with("Etcd"));
    report::print_calls(
        kind,
        clients,
        &rows,
        etcd.max_by_key(count).unwrap_or(&rows[0]),
    );
    Ok(())
}

async fn failovers(clusters: &mut [Cluster], settings: &Settings) -> Result {
    let (mut times, mut client_times) = (vec![Vec::new(); clusters.len()], Vec::new());
    let settle = Duration::from_millis(settings.election_ms);
    for _ in 0..settings.failovers {
        for (cluster, times) in clusters.iter_mut().zip(&mut times) {
            let failover = load::failover(cluster, settle).await;
            let failover = failover.map_err(|error| format!("{:?}: {error}", cluster.system))?;
            times.push(failover.cluster);
            client_times.extend(failover.client);
        }
    }
    println!(
        "\nfailover in ms: median and range of {} kills; election timeout {} ms, heartbeat {} ms",
        settings.failovers,
        settings.election_ms,
        settings.heartbeat_ms()
    );
    for (cluster, times) in clusters.iter().zip(&times) {
        report::print_failovers(&format!("{:?}", cluster.system), times);
    }
    if !client_times.is_empty() {
        report::print_failovers("Afterimage's Client", &client_times);
    }
    Ok(())
}
