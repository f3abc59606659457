//! A replicated key-value service and its client.
//!
//! `cargo run --example kv -- cluster` starts three nodes on loopback. In another terminal,
//! `cargo run --example kv -- put KEY VALUE` writes and `get KEY` reads.

mod command;
mod machine;
mod options;
mod processes;

use std::process::ExitCode;

use afterimage_server::engine::repair::RepairStatus;
use afterimage_server::{Client, ClientConfig, NodeId};

use crate::command::Command;
use crate::options::{Options, USAGE};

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
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let args: Option<Vec<&str>> = args.iter().map(|arg| arg.to_str()).collect();
    let args = args.ok_or("an argument is not UTF-8")?;
    let mut command = &args[..];
    let options = Options::take(&mut command)?;
    let client = || Client::new(ClientConfig::new(CLUSTER, options.members.clone()));
    match *command {
        ["cluster"] => processes::cluster(&options, &args[..args.len() - 1]).await?,
        ["node", id] => {
            let id = id.parse().map_err(|error| format!("node {id}: {error}"))?;
            processes::node(&options, NodeId(id)).await?;
        }
        ["put", key, value] => {
            let put = Command::Put { key, value };
            client()?.propose(put.encode()).await?;
        }
        ["append", key, value] => {
            let append = Command::Append { key, value };
            client()?.propose(append.encode()).await?;
        }
        ["get", key] => {
            let answer = client()?.read(key).await?;
            let value: Option<&str> = postcard::from_bytes(&answer)?;
            println!("{}", value.ok_or(format!("{key} has no value"))?);
        }
        ["status"] => status(client()?, &options).await,
        ["--help" | "-h"] => println!("{USAGE}"),
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

async fn status(mut client: Client, options: &Options) {
    for &(id, _) in &options.members {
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
