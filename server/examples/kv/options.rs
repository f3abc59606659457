//! The command line: options, then a command.

use std::net::SocketAddr;
use std::path::PathBuf;

use afterimage_server::{Admin, ClientConfig, NodeId, Security, Tls};
use clap::{Parser, Subcommand};

use crate::{CLUSTER, Result};

/// A replicated key-value service and its client
#[derive(Parser)]
#[command(name = "kv", args_override_self = true)]
pub struct Options {
    /// The addresses of node 1, 2, ...
    #[arg(
        long,
        env = "KV_NODES",
        value_name = "LIST",
        default_value = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"
    )]
    nodes: String,
    /// Node ID keeps its data in DIR/ID
    #[arg(long, default_value = "kv-data")]
    pub dir: PathBuf,
    /// The election timeout
    #[arg(long, env = "KV_ELECTION_MS", value_name = "N", default_value = "1000")]
    pub election_ms: u64,
    /// Use TLS, with the files of `certificates.sh kv ID...`. Only the operator's may operate
    #[arg(long, env = "KV_TLS", value_name = "DIR")]
    pub tls: Option<PathBuf>,
    /// Listen beyond loopback without TLS. Whoever can connect controls the cluster
    #[arg(long, conflicts_with = "tls")]
    plaintext: bool,
    /// Keep the map in redb, in DIR/ID-redb. All nodes must agree on this
    #[arg(long)]
    pub redb: bool,
    /// Use small segments and frequent snapshots
    #[arg(long)]
    pub small: bool,
    /// Like --small, but so small that a few dozen commands fill a segment and cause a snapshot
    #[arg(long)]
    pub tiny: bool,
    /// Print the server's log on standard error
    #[arg(long)]
    pub log: bool,
    /// Run with this seeded bug
    #[cfg(feature = "mutants")]
    #[arg(long, env = "KV_MUTANT", value_name = "NAME")]
    pub mutant: Option<crate::mutant::Mutant>,
    /// Stop the node when its standard input closes
    #[arg(long)]
    pub supervised: bool,
    #[command(subcommand)]
    pub action: Action,
}

#[derive(Subcommand)]
pub enum Action {
    /// Run all nodes, each in its own process, until Ctrl-C
    Cluster,
    /// Run one node. A new cluster begins with `admin found`
    Node {
        id: u64,
        /// Has no effect: every node on an empty directory waits for its cluster
        #[arg(long = "joins", hide = true)]
        _joins: bool,
        /// Serve metrics in Prometheus's format here
        #[arg(long, value_name = "ADDRESS")]
        metrics: Option<SocketAddr>,
    },
    /// Set a value
    #[command(allow_hyphen_values = true, disable_help_flag = true)]
    Put {
        key: String,
        value: String,
    },
    /// Add to the end of a value
    #[command(allow_hyphen_values = true, disable_help_flag = true)]
    Append {
        key: String,
        value: String,
    },
    /// Print a value
    #[command(allow_hyphen_values = true, disable_help_flag = true)]
    Get {
        key: String,
    },
    /// Print each node's role and progress
    Status,
    /// Read and overwrite the keys k0 to k4 until Ctrl-C, and print a history for `afterimage check`
    Workload,
    /// Perform the reads and writes that `afterimage cluster` sends to standard input
    Adapter {
        /// Read what the node has applied, without asking the leader
        #[arg(long)]
        stale: bool,
    },
    /// Print the host of each new leader, until Ctrl-C
    Leaders,
    Admin(Box<Admin>),
}

impl Options {
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &str)> {
        (1..).map(NodeId).zip(self.nodes.split(','))
    }

    /// With the certificate of this name.
    pub fn security(&self, name: &str) -> Result<Security> {
        if self.plaintext {
            return Ok(Security::Plaintext);
        }
        let Some(dir) = &self.tls else {
            return Ok(Security::Loopback);
        };
        let own = |extension| dir.join(name).with_extension(extension);
        Ok(Security::Tls(Tls::from_files(
            dir.join("authority.pem"),
            own("pem"),
            own("key"),
        )?))
    }

    pub fn client_config(&self, name: &str) -> Result<ClientConfig> {
        let mut config = ClientConfig::new(CLUSTER, self.members());
        config.security = self.security(name)?;
        Ok(config)
    }
}
