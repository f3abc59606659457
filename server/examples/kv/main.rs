//! A replicated key-value service and its client.
//!
//! `cargo run --example kv -- cluster` starts three nodes on loopback. In another terminal,
//! `cargo run --example kv -- put KEY VALUE` writes and `get KEY` reads.

mod adapter;
mod command;
mod machine;
#[cfg(feature = "mutants")]
mod mutant;
mod on_redb;
mod options;
mod processes;
mod prometheus;
mod redb_file;
mod workload;

use std::process::ExitCode;

use afterimage_server::engine::repair::RepairStatus;
use afterimage_server::{Client, Freshness, NodeId};
use clap::Parser;

use crate::command::Command;
use crate::options::{Action, Options};

const CLUSTER: &str = "kv";

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("kv: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result {
    let options = match Options::try_parse() {
        Err(help) if !help.use_stderr() => return Ok(help.print()?),
        parsed => parsed?,
    };
    if options.log {
        tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .with_ansi(false)
            .init();
    }
    #[cfg(feature = "mutants")]
    let _broken = options.mutant.map(mutant::Mutant::seed);
    let client = || -> Result<_> { Ok(Client::new(options.client_config("client")?)?) };
    match &options.action {
        Action::Cluster => processes::cluster(&options).await?,
        Action::Node { id, metrics, .. } => {
            // Before the server starts, which registers its metrics.
            if let Some(address) = metrics {
                prometheus::serve(*address).await?;
            }
            processes::node(&options, NodeId(*id)).await?;
        }
        Action::Put { key, value } => {
            let put = Command::Put { key, value };
            client()?.propose(put.encode()).await?;
        }
        Action::Append { key, value } => {
            let append = Command::Append { key, value };
            client()?.propose(append.encode()).await?;
        }
        Action::Get { key } => {
            let answer = client()?.read(&**key).await?;
            let value: Option<&str> = postcard::from_bytes(&answer)?;
            println!("{}", value.ok_or(format!("{key} has no value"))?);
        }
        Action::Status => status(client()?, &options).await,
        Action::Workload => workload::run(&options).await?,
        Action::Adapter { stale: false } => adapter::run(&options, Freshness::Linearizable).await?,
        Action::Adapter { stale: true } => adapter::run(&options, Freshness::Stale).await?,
        Action::Leaders => workload::print_leaders(&options).await?,
        Action::Admin(admin) => {
            admin
                .run(Some(options.client_config("operator")?), std::io::stdout())
                .await?;
        }
    }
    Ok(())
}

async fn status(mut client: Client, options: &Options) {
    for (id, _) in options.members() {
        match client.status(id).await {
            Ok(status) => {
                println!(
                    "node {}: {:?} in term {}, applied up to {}",
                    id.0, status.role, status.term.0, status.applied_index.0
                );
                if status.repair != RepairStatus::default() {
                    println!("  {}", status.repair);
                }
            }
            Err(error) => println!("node {}: {error}", id.0),
        }
    }
}
