//! Founds a cluster of running servers. `founding/mod.rs` has the rules, whose numbers appear here.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use afterimage_engine::fs::{FileExt, Fs, FsExt, SyncMode};
use afterimage_engine::rule::Rule;
use futures_util::future::join_all;

use super::{Client, ClusterPin};
use crate::call::{Answer, Call};
use crate::founding::Tickets;
use crate::workers::on_thread;
use crate::{ClientConfig, Error, NodeId, Status, rt};

const RECEIPT_HEADING: &str = "afterimage-server receipt 1";

/// The result of [`Client::found`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Founded {
    /// As in [`Status::cluster_id`].
    pub cluster_id: u64,
    /// `false` if an earlier call with this receipt has founded the cluster.
    pub is_new: bool,
}

/// A server's status, and the settings that lead to only that server.
struct Reached {
    status: Status,
    via: ClientConfig,
}

impl Client {
    /// Founds a new cluster of this client's servers. All must be running on empty directories, and
    /// each must have exactly these servers as its [`Config::members`](crate::Config::members). Give the
    /// address of each server, and not that of a load balancer.
    ///
    /// The call writes the file `receipt`, which ties it to those directories. **Keep that file.** With
    /// it, the call can be repeated after any failure, and never begins a second cluster: it fails if
    /// all directories were lost. Without it, the call fails unless every directory is empty.
    pub async fn found(&self, receipt: impl AsRef<Path>) -> Result<Founded, Error> {
        let receipt = Receipt {
            path: receipt.as_ref().to_owned(),
            cluster: self.config.cluster.clone(),
        };
        let earlier = receipt.read().await?;
        let earlier = earlier.filter(|_| Rule::FoundingsHeedTheirReceipt.is_kept());
        let servers = ask_all(&self.config).await?;
        if let Some(cluster_id) = earlier.as_ref().map(Tickets::cluster_id)
            && (servers.values()).any(|server| server.status.cluster_id == Some(cluster_id))
        {
            return Ok(Founded {
                cluster_id,
                is_new: false,
            });
        }
        let tickets = tickets_of(&servers)?;
        if let Some(earlier) = earlier.filter(|earlier| *earlier != tickets) {
            return Err(Error::Refused(format!(
                "{} is the receipt of the cluster {:016x}, whose directories these servers no longer \
                 have. Mount those directories, or restore a backup. To begin a new cluster without \
                 any data, delete the receipt",
                receipt.path.display(),
                earlier.cluster_id()
            )));
        }
        // Rule 5. Between two answers, another call may have founded a cluster and lost a member.
        if tickets_of(&ask_all(&self.config).await?)? != tickets {
            let why = "a server's directory was replaced during the call";
            return Err(Error::Unavailable(why.to_owned()));
        }
        receipt.write(&tickets).await?;
        send(&servers, &tickets).await?;
        Ok(Founded {
            cluster_id: tickets.cluster_id(),
            is_new: true,
        })
    }
}

fn client_via(config: &ClientConfig) -> Client {
    Client::on(config.clone(), None, ClusterPin::default())
}

async fn ask_all(config: &ClientConfig) -> Result<BTreeMap<NodeId, Reached>, Error> {
    let ask = async |id: NodeId| {
        let mut via = config.clone();
        via.members.retain(|other, _| *other == id);
        let mut client = client_via(&via);
        match client
            .persist(Some(&Call::Status), Error::Unavailable)
            .await
        {
            Ok(Answer::Status(status)) => {
                let status = *status;
                Ok((status.id, Reached { status, via }))
            }
            Ok(other) => Err(other.into_error()),
            Err(Error::Unavailable(why)) => Err(Error::Unavailable(format!(
                "a founding needs every server: {why}"
            ))),
            Err(error) => Err(error),
        }
    };
    let mut asked = Vec::new();
    for id in config.members.keys() {
        asked.push(ask(*id));
    }
    let servers: BTreeMap<_, _> = join_all(asked)
        .await
        .into_iter()
        .collect::<Result<_, _>>()?;
    if servers.len() < config.members.len() {
        let why = "two of the addresses lead to servers with the same ID";
        return Err(Error::Refused(why.to_owned()));
    }
    Ok(servers)
}

/// Fails unless all servers are blank, and agree that they are all.
fn tickets_of(servers: &BTreeMap<NodeId, Reached>) -> Result<Tickets, Error> {
    let ids = Vec::from_iter(servers.keys().map(|id| id.0));
    let mut tickets = BTreeMap::new();
    for (id, Reached { status, .. }) in servers {
        let why = match (&status.blank, status.cluster_id) {
            (Some(blank), _) if blank.members == ids => {
                tickets.insert(id.0, blank.ticket);
                continue;
            }
            (Some(blank), _) => format!(
                "the call names the servers {ids:?}, but the `members` of node {id} are {:?}",
                blank.members
            ),
            (None, Some(cluster_id)) => format!(
                "node {id} belongs to the cluster {cluster_id:016x}. A member that has lost its \
                 disk needs no founding: its peers repair it"
            ),
            (None, None) => format!("node {id} has not started on an empty directory"),
        };
        return Err(Error::Refused(format!("nothing is founded: {why}")));
    }
    let tickets = Tickets(tickets);
    let call = Call::Found(tickets.clone());
    call.validate().map_err(Error::Refused).map(|()| tickets)
}

async fn send(servers: &BTreeMap<NodeId, Reached>, tickets: &Tickets) -> Result<(), Error> {
    let call = Call::Found(tickets.clone());
    for (done, (id, server)) in servers.iter().enumerate() {
        match client_via(&server.via).call(Some(&call)).await {
            Ok(_) => {}
            Err(error) if done == 0 => return Err(error),
            Err(error) => {
                return Err(Error::Unknown(format!(
                    "the cluster is founded, but node {id} has not confirmed that: {error}"
                )));
            }
        }
    }
    Ok(())
}

#[derive(Clone)]
struct Receipt {
    path: PathBuf,
    cluster: String,
}

impl Receipt {
    fn text(&self, tickets: &Tickets) -> String {
        let (cluster, cluster_id) = (&self.cluster, tickets.cluster_id());
        let mut text =
            format!("{RECEIPT_HEADING}\ncluster {cluster}\ncluster-id {cluster_id:016x}\n");
        for (id, ticket) in &tickets.0 {
            text += &format!("founder {id} {ticket:016x}\n");
        }
        text
    }

    fn parse(&self, text: &str) -> Option<Tickets> {
        let founder = |line: &str| {
            let (id, ticket) = line.trim().strip_prefix("founder ")?.split_once(' ')?;
            Some((id.parse().ok()?, u64::from_str_radix(ticket, 16).ok()?))
        };
        let tickets = Tickets(text.lines().filter_map(founder).collect());
        // The cluster's ID serves as the checksum. An editor may have changed the ends of the lines.
        let expected = self.text(&tickets);
        let found = text.trim_start_matches('\u{feff}').split_whitespace();
        found.eq(expected.split_whitespace()).then_some(tickets)
    }

    async fn read(&self) -> Result<Option<Tickets>, Error> {
        let (fs, path) = (rt::read_only_disk().await, self.path.clone());
        let bytes = on_thread(move || match fs.read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => (read.map(Some)).map_err(Error::io(format!("read {}", path.display()))),
        });
        let Some(bytes) = bytes.await? else {
            return Ok(None);
        };
        let tickets = self.parse(&String::from_utf8_lossy(&bytes));
        tickets.map(Some).ok_or_else(|| {
            Error::Refused(format!(
                "{} exists, but is no intact receipt of the cluster `{}`. A call that was \
                 interrupted while it wrote this file has sent nothing: delete the file then. If the \
                 cluster has ever run, use a copy of its receipt",
                self.path.display(),
                self.cluster
            ))
        })
    }

    /// Never changes a file's content.
    async fn write(&self, tickets: &Tickets) -> Result<(), Error> {
        let (fs, receipt, tickets) = (rt::disk().await, self.clone(), tickets.clone());
        on_thread(move || {
            let stored = receipt.store(&*fs, &tickets);
            stored.map_err(Error::io(format!("write {}", receipt.path.display())))
        })
        .await
    }

    fn store(&self, fs: &dyn Fs, tickets: &Tickets) -> io::Result<()> {
        let (file, bytes) = match fs.create_new(&self.path) {
            Ok(file) => (file, self.text(tickets).into_bytes()),
            // An earlier call may have failed to sync it, and only a new write makes it dirty again.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let bytes = fs.read(&self.path)?;
                let is_same =
                    self.parse(&String::from_utf8_lossy(&bytes)).as_ref() == Some(tickets);
                if !is_same && Rule::FoundingsHeedTheirReceipt.is_kept() {
                    return Err(error);
                }
                (fs.open(&self.path)?, bytes)
            }
            Err(error) => return Err(error),
        };
        file.write_all_at(&bytes, 0)?;
        file.sync(SyncMode::All)?;
        let parent = self.path.parent().filter(|parent| *parent != Path::new(""));
        fs.sync_dir(parent.unwrap_or(Path::new(".")))
    }
}

#[cfg(all(test, not(madsim)))]
#[test]
fn the_golden_receipt_is_what_a_client_writes() {
    let (fs, dir) = (afterimage_engine::fs::OsFs, tempfile::tempdir().unwrap());
    let receipt = Receipt {
        path: dir.path().join("receipt"),
        cluster: "golden".to_owned(),
    };
    let tickets = Tickets([(1, 0x6d1f_03a4_9be2_5c77), (2, 0x00c4_e87b_5a9d_1036)].into());
    receipt.store(&fs, &tickets).unwrap();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v6-tickets/receipt");
    assert_eq!(fs.read(&receipt.path).unwrap(), fs.read(&golden).unwrap());
}
