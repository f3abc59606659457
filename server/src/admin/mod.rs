//! The operator's commands. They know nothing of the state machine.

mod compare;
mod overview;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use afterimage_engine::fs::{FileExt, SyncMode};
use clap::{Args, Subcommand};

use self::overview::{Overview, ask_each};
use crate::workers::on_thread;
use crate::{Backup, Client, ClientConfig, Error, Founded, Index, NodeId, Survivor, rt};

/// Operate a cluster: status, members, snapshots, backups and recovery
// To embed it, make it a variant of a `clap::Subcommand`. clap shows the line above as its help.
#[derive(Debug, Clone, Args)]
pub struct Admin {
    /// The cluster's name
    #[arg(long, global = true, env = "AFTERIMAGE_CLUSTER", value_name = "NAME")]
    cluster: Option<String>,
    /// HOST:PORT of members or of a load balancer, or ID=HOST:PORT of members
    #[arg(
        long,
        global = true,
        env = "AFTERIMAGE_SERVERS",
        value_name = "LIST",
        value_delimiter = ','
    )]
    servers: Vec<String>,
    /// For TLS: the authority's certificate
    #[arg(
        long,
        global = true,
        env = "AFTERIMAGE_TLS_AUTHORITY",
        value_name = "FILE"
    )]
    tls_authority: Option<PathBuf>,
    /// For TLS: your certificate
    #[arg(
        long,
        global = true,
        env = "AFTERIMAGE_TLS_CERTIFICATE",
        value_name = "FILE"
    )]
    tls_certificate: Option<PathBuf>,
    /// For TLS: your private key
    #[arg(long, global = true, env = "AFTERIMAGE_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// How long to retry a call, such as 90s or 5m [default: 10s]
    #[arg(long, global = true, value_name = "TIME", value_parser = humantime::parse_duration)]
    timeout: Option<Duration>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Clone, Subcommand)]
enum Action {
    /// Found a new cluster: of all running --servers, or offline by making one founder's directory
    Found {
        /// For running servers: the file that keeps a repeated call from founding a second cluster
        #[arg(
            long,
            value_name = "FILE",
            conflicts_with_all = ["id", "founders", "to"],
            required_unless_present_any = ["id", "founders", "to"]
        )]
        receipt: Option<PathBuf>,
        /// Offline, and only once: the member's ID
        #[arg(long, requires = "founders")]
        id: Option<u64>,
        /// Offline: the IDs of all first voters
        #[arg(long, value_name = "LIST", value_delimiter = ',', requires = "to")]
        founders: Vec<u64>,
        /// Offline: the member's directory, which is created
        #[arg(long, value_name = "DIR", requires = "id")]
        to: Option<PathBuf>,
    },
    /// Show each member's role, progress and problems. Fails if none leads
    Status {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// List or change the members
    Members {
        #[command(subcommand)]
        change: Option<Change>,
    },
    /// Hand the leadership to a voter
    Transfer { id: u64 },
    /// Have a member save a snapshot now
    Snapshot { id: u64 },
    /// Compare the members' states now. Fails unless all agree
    Compare,
    /// Save the command of one entry in a stopped member's log to a new file
    Entry {
        /// The member's directory, which is not changed
        dir: PathBuf,
        index: u64,
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Write a backup of the running cluster to a new file
    Backup { file: PathBuf },
    /// Check a backup, offline
    Verify { file: PathBuf },
    /// Make the first member of a new cluster from a backup, offline
    Restore {
        file: PathBuf,
        /// The member's ID
        #[arg(long)]
        id: u64,
        /// The member's directory, which is created
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
        /// Give the new cluster another name than the backup has
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// Add this to the first term, which is at least the time in milliseconds since 1970
        #[arg(long, value_name = "TERMS", default_value_t = 0)]
        term_margin: u64,
    },
    /// After a majority is lost: show what a stopped survivor has, or make a new cluster from it
    Recover {
        /// The survivor's directory, which is not changed
        survivor: PathBuf,
        /// The survivor's new directory, which is created
        #[arg(long, value_name = "DIR")]
        to: Option<PathBuf>,
        /// Agree that acknowledged commands may be lost
        #[arg(long, requires = "to")]
        accept_loss: bool,
        /// Add this to the first term, which is at least the time in milliseconds since 1970
        #[arg(long, value_name = "TERMS", default_value_t = 0)]
        term_margin: u64,
        /// Leave out the commands of these entries, which the state machine can't apply
        #[arg(long, value_name = "LIST", value_delimiter = ',')]
        skip: Vec<u64>,
    },
}

#[derive(Debug, Clone, Subcommand)]
enum Change {
    /// Add a server that was started on an empty directory, as a learner
    Add { id: u64, address: String },
    /// Make a learner a voter, once it has caught up
    Promote { id: u64 },
    /// Remove a voter or a learner
    Remove { id: u64 },
}

impl Admin {
    /// Runs the command, and prints its result to `out`. A service that has this as a variant of its
    /// `clap::Subcommand` can pass its own settings as `defaults`, which the options override.
    pub async fn run(
        &self,
        defaults: Option<ClientConfig>,
        mut out: impl Write,
    ) -> Result<(), Error> {
        let mut print = |text: &str| writeln!(out, "{text}").map_err(Error::io("print"));
        let config = || self.config(defaults.clone());
        let client = || async {
            let config = config()?;
            ask_each(&config).await?;
            Client::new(config)
        };
        let founded = |id, dir: &PathBuf| {
            format!(
                "{} is node {id}, the only member of a new cluster",
                dir.display()
            )
        };
        let result = match &self.action {
            Action::Found {
                receipt: Some(receipt),
                ..
            } => found_running(config()?, receipt).await?,
            Action::Found {
                id, founders, to, ..
            } => {
                let (id, to) = id.zip(to.as_ref()).expect("clap requires them");
                let default = defaults.as_ref().map(|config| &config.cluster);
                let cluster = self.cluster.as_ref().or(default);
                let cluster = cluster.ok_or(Error::Config("--cluster is needed".to_owned()))?;
                let ids = founders.iter().copied().map(NodeId);
                crate::found(cluster, NodeId(id), to, ids).await?;
                format!("{} is node {id}, a founder of `{cluster}`", to.display())
            }
            Action::Status { json } => {
                let overview = Overview::gather(config()?).await?;
                print(&if *json {
                    overview.json()
                } else {
                    overview.table()
                })?;
                return overview.check_has_leader();
            }
            Action::Members { change: None } => {
                let overview = Overview::gather(config()?).await?;
                print(&overview.members())?;
                return overview.check_has_leader();
            }
            Action::Members {
                change: Some(change),
            } => change.make(client().await?).await?,
            Action::Transfer { id } => {
                client().await?.transfer_leadership(NodeId(*id)).await?;
                format!("node {id} leads")
            }
            Action::Snapshot { id } => {
                let index = client().await?.snapshot(NodeId(*id)).await?;
                format!("node {id} has a snapshot up to entry {index}")
            }
            Action::Compare => return compare::run(client().await?, config()?, print).await,
            Action::Entry { dir, index, to } => save_entry(dir, Index(*index), to).await?,
            Action::Backup { file } => format!("wrote {}", client().await?.backup(file).await?),
            Action::Verify { file } => format!("verified {}", Backup::verify(file).await?),
            Action::Restore {
                file,
                id,
                to,
                rename,
                term_margin,
            } => {
                let mut backup = Backup::verify(file).await?.term_margin(*term_margin);
                print(&format!("verified {backup}"))?;
                backup.cluster = rename.clone().unwrap_or(backup.cluster);
                backup.restore(NodeId(*id), to).await?;
                founded(*id, to)
            }
            Action::Recover {
                survivor,
                to,
                accept_loss,
                term_margin,
                skip,
            } => {
                let mut survivor = Survivor::examine(survivor).await?.term_margin(*term_margin);
                for index in skip {
                    survivor.skip(Index(*index)).await?;
                }
                print(&survivor.to_string())?;
                let (id, Some(to)) = (survivor.id.0, to) else {
                    return print("nothing was changed; to recover, add --to DIR --accept-loss");
                };
                if !accept_loss {
                    return Err(Error::Refused(
                        "nothing was changed without --accept-loss".to_owned(),
                    ));
                }
                survivor.recover_accepting_loss(to).await?;
                founded(id, to)
            }
        };
        print(&result)
    }

    fn config(&self, defaults: Option<ClientConfig>) -> Result<ClientConfig, Error> {
        let invalid = |why: &str| Err(Error::Config(why.to_owned()));
        let mut config = defaults.unwrap_or_else(|| ClientConfig::through("", [""; 0]));
        config.cluster = self.cluster.clone().unwrap_or(config.cluster);
        config.timeout = self.timeout.unwrap_or(config.timeout);
        let servers = Vec::from_iter(
            self.servers
                .iter()
                .map(|it| it.trim())
                .filter(|it| !it.is_empty()),
        );
        if !servers.is_empty() {
            config.is_balanced = !servers.iter().any(|server| server.contains('='));
            let parse = |(number, server): (u64, &&str)| match server.split_once('=') {
                Some((id, address)) => Some((NodeId(id.parse().ok()?), address.to_owned())),
                None => config
                    .is_balanced
                    .then(|| (NodeId(number), (*server).to_owned())),
            };
            config.members = (1..).zip(&servers).filter_map(parse).collect();
            if config.members.len() < servers.len() {
                return invalid("in --servers, give each address an ID of its own, or none an ID");
            }
        }
        if config.cluster.is_empty() || config.members.is_empty() {
            return invalid("this command needs --cluster and --servers");
        }
        match (&self.tls_authority, &self.tls_certificate, &self.tls_key) {
            (None, None, None) => {}
            #[cfg(feature = "tls")]
            (Some(authority), Some(certificate), Some(key)) => {
                config.security =
                    crate::Security::Tls(crate::Tls::from_files(authority, certificate, key)?);
            }
            _ if cfg!(feature = "tls") => {
                return invalid("TLS needs --tls-authority, --tls-certificate and --tls-key");
            }
            _ => return invalid("this program was built without the feature `tls`"),
        }
        Ok(config)
    }
}

async fn found_running(config: ClientConfig, receipt: &Path) -> Result<String, Error> {
    let Founded { cluster_id, is_new } = Client::new(config)?.found(receipt).await?;
    Ok(if is_new {
        let receipt = receipt.display();
        format!("founded the new, empty cluster {cluster_id:016x}; keep {receipt}")
    } else {
        format!("the cluster {cluster_id:016x} was founded before; nothing was changed")
    })
}

async fn save_entry(dir: &Path, index: Index, to: &Path) -> Result<String, Error> {
    let command = Survivor::examine(dir).await?.command(index).await?;
    let (fs, to) = (rt::disk().await, to.to_owned());
    on_thread(move || {
        let written = rt::create_private_file(&*fs, &to).and_then(|file| {
            file.write_all_at(&command, 0)?;
            file.sync(SyncMode::All)
        });
        written.map_err(Error::io(format!("write {}", to.display())))?;
        Ok(format!(
            "wrote the {} bytes of entry {index} to {}",
            command.len(),
            to.display()
        ))
    })
    .await
}

impl Change {
    async fn make(&self, mut client: Client) -> Result<String, Error> {
        let (id, result, state) = match self {
            Change::Add { id, address } => (
                id,
                client.add_learner(NodeId(*id), address).await,
                "a member",
            ),
            Change::Promote { id } => (id, client.promote(NodeId(*id)).await, "a voter"),
            Change::Remove { id } => {
                // A mistyped ID succeeds too, and must not look like a removal.
                let members = client.any_status().await?.membership;
                let was_known = [members.voters, members.learners]
                    .concat()
                    .contains(&NodeId(*id));
                let state = if was_known { "removed" } else { "no member" };
                (id, client.remove(NodeId(*id)).await, state)
            }
        };
        result.map(|()| format!("node {id} is {state}"))
    }
}
