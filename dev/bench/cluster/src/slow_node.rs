//! A node whose state machine takes as long as each command says, and counts the commands.
//! `impatient.rs` starts it as `afterimage-slow ID ADDRESS,... ELECTION_MS`.

#![allow(
    clippy::disallowed_methods,
    reason = "the state machine takes real time"
)]

use std::time::Duration;

use afterimage_server::{Config, InMemory, Index, NodeId, Server, State};
use clap::Parser;
use serde::{Deserialize, Serialize};

#[derive(Parser)]
struct Options {
    id: u64,
    /// The addresses of node 1, 2, ...
    nodes: String,
    election_ms: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Slow {
    applied: u64,
}

impl State for Slow {
    /// The command is a number of milliseconds.
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        let Ok(cost_ms) = command.try_into().map(u64::from_le_bytes) else {
            return b"not a command".to_vec();
        };
        std::thread::sleep(Duration::from_millis(cost_ms));
        self.applied += 1;
        Vec::new()
    }

    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.applied.to_le_bytes().to_vec()
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), afterimage_server::Error> {
    let options = Options::parse();
    let members = (1..).map(NodeId).zip(options.nodes.split(','));
    let mut config = Config::new("kv", NodeId(options.id), options.id.to_string(), members);
    config.election_timeout = Duration::from_millis(options.election_ms);
    let server = Server::start(config, InMemory::<Slow>::default()).await?;
    server.stopped().await
}
