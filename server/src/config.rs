//! The settings of a server and of a client.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use afterimage_engine::node::NodeBuilder;
use afterimage_engine::node::session::Limits;
use afterimage_engine::repair::RepairOptions;
use afterimage_engine::store::Options;
use afterimage_engine::{Event, Membership, NodeId, raft};

use crate::Error;

pub(crate) const ELECTION_TICKS: u32 = 20;
/// A thread that is held up for this long counts as stuck.
pub(crate) const STUCK_TICKS: u32 = 2 * ELECTION_TICKS;
const HEARTBEAT_TICKS: u32 = 2;
/// With the overhead of the smallest entries, a message of this much data still fits in a frame.
const MESSAGE_DATA_BYTES_MAX: usize = 4 << 20;
pub(crate) const SESSIONS_MAX: u64 = 1 << 16;
const ADDRESS_BYTES_MAX: usize = 260;

/// How connections are protected. All servers and clients of a cluster must agree on TLS.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub enum Security {
    /// No encryption or authentication. A server refuses to listen anywhere but on loopback.
    #[default]
    Loopback,
    /// No encryption or authentication, on any address. Whoever can connect controls the cluster.
    Plaintext,
    /// Mutual TLS.
    #[cfg(feature = "tls")]
    Tls(crate::Tls),
}

/// The settings of a [`Server`](crate::Server). Call [`Config::new`], then assign fields.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// The cluster's name: up to 63 of `a-z`, `0-9` and `-`. Connections and directories of another
    /// cluster are refused.
    pub cluster: String,
    /// This server. One whose directory was lost may start again with its ID, and is repaired.
    pub id: NodeId,
    /// Where the log and the snapshot are. It is created if its parent exists.
    pub dir: PathBuf,
    /// The `host:port` of this server and of the others. They override the addresses that the cluster
    /// has stored. They make nobody a member: only a founding ([`Client::found`](crate::Client::found),
    /// [`found`](crate::found)) and [`add_learner`](crate::Client::add_learner) do.
    pub members: BTreeMap<NodeId, String>,
    /// Has no effect. On an empty directory, every server waits to be founded, added or repaired.
    #[deprecated = "no server founds a cluster at its start, so this has no effect"]
    pub joins: bool,
    /// Where to listen. Default: this server's address in `members`.
    pub listen: Option<String>,
    /// Default: [`Security::Loopback`].
    pub security: Security,
    /// With TLS, only a certificate with the DNS name `operator.CLUSTER` may found the cluster, change
    /// the members or the leader, and ask for snapshots, backups and comparisons. Without TLS, nothing
    /// tells an operator from a client. Default: `true`.
    pub operators_only: bool,
    /// An election begins after one to two times this without a leader. Heartbeats are sent ten
    /// times as often. Default: 1 s.
    pub election_timeout: Duration,
    /// A snapshot is saved after this many entries. Default: 100,000.
    pub snapshot_every: u64,
    /// A snapshot is also saved after this many bytes of log, or twice the size of the last
    /// snapshot if that is more, and earlier if the disk is short of space. The entries that are
    /// kept before a snapshot have the same limits. Default: 256 MiB.
    pub snapshot_bytes: u64,
    /// A [`DiskMachine`](crate::DiskMachine) commits after about this many commands, which a crash
    /// makes it apply again. Default: 10,000.
    pub commit_every: u64,
    /// Once the state machine has fallen behind by this many entries, the server takes further ones
    /// only as fast as it applies them. An entry counts once more for each 16 KiB. Default: 8,192.
    pub backlog_max: u64,
    /// The most data of entries in one message, but at least one entry. Default: 1 MiB.
    pub append_bytes_max: usize,
    /// The most clients that are connected at once. Beyond it, only `status` and the changes of
    /// members and leader are served. The same holds once the process has used three quarters of its
    /// limit of open files. Default: 1,024.
    pub clients_max: usize,
    /// Default: the engine's, but 5,000 entries are kept before a snapshot for slow followers.
    pub store: Options,
    /// The log and the snapshot are read in the background at this rate, to find damage early. 0
    /// switches that off. Default: 8 MiB.
    pub scrub_bytes_per_second: u64,
    /// How much of the damaged files is kept after a repair. Default: 256 MiB.
    pub damaged_bytes_max: u64,
    /// Once one call of the state machine has taken this long, or a committed entry has waited this long
    /// for it, the server reports that, and hands the leadership to a voter that has got further.
    /// Default: `None`, which is two election timeouts.
    pub machine_timeout: Option<Duration>,
    /// Compare the members' states this often, on command, and for each backup. A server that a
    /// majority outvotes rebuilds its state. Set it on every server, and only if equal states give equal
    /// [canonical snapshots](crate::StateMachine::canonical_snapshot). Default: `None`, never.
    pub compare_every: Option<Duration>,
    /// Only members with the same number compare their states. Raise it in a program whose canonical
    /// snapshots differ from the last one's. Default: 0.
    pub state_version: u32,
    /// Sees the decisions of Raft and of the store. Default: none.
    pub observer: Option<Observer>,
    /// How many sessions a cluster keeps if this server switches them on.
    pub(crate) sessions_max: u64,
    /// The engine's table of last answers.
    pub(crate) answers: Limits,
}

impl Config {
    /// The default settings for server `id` of these `members`.
    pub fn new(
        cluster: impl Into<String>,
        id: NodeId,
        dir: impl Into<PathBuf>,
        members: impl IntoIterator<Item = (NodeId, impl Into<String>)>,
    ) -> Self {
        Config {
            cluster: cluster.into(),
            id,
            dir: dir.into(),
            members: collect_members(members),
            #[expect(deprecated, reason = "every field needs a value")]
            joins: false,
            listen: None,
            security: Security::default(),
            operators_only: true,
            election_timeout: Duration::from_secs(1),
            snapshot_every: 100_000,
            snapshot_bytes: NodeBuilder::SNAPSHOT_BYTES,
            commit_every: 10_000,
            backlog_max: NodeBuilder::BACKLOG_MAX,
            append_bytes_max: 1 << 20,
            clients_max: 1024,
            store: Options {
                trailing_entries: 5000,
                ..Options::default()
            },
            scrub_bytes_per_second: 8 << 20,
            damaged_bytes_max: RepairOptions::default().aside_bytes_max,
            machine_timeout: None,
            compare_every: None,
            state_version: 0,
            observer: None,
            sessions_max: SESSIONS_MAX,
            answers: Limits::DEFAULT,
        }
    }

    /// For tests: makes the tables of registered sessions and of last answers small enough to
    /// overflow. All servers of a cluster need the same limits.
    pub fn limit_sessions(&mut self, sessions_max: u64, answers_max: usize) {
        self.sessions_max = sessions_max;
        self.answers.clients_max = answers_max;
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        validate_cluster(&self.cluster, &self.members)?;
        let timeouts = Duration::from_millis(20)..=Duration::from_hours(1);
        let problem = if !self.members.contains_key(&self.id) {
            format!("`members` has no address for this server, node {}", self.id)
        } else if !timeouts.contains(&self.election_timeout) {
            format!("`election_timeout` must be in {timeouts:?}")
        } else if self.append_bytes_max.max(self.store.chunk_bytes) > MESSAGE_DATA_BYTES_MAX {
            "`append_bytes_max` and `store.chunk_bytes` must not be above 4 MiB".to_owned()
        } else if [self.machine_timeout, self.compare_every].contains(&Some(Duration::ZERO)) {
            "`machine_timeout` and `compare_every` must not be 0".to_owned()
        } else if self.snapshot_every == 0 {
            "`snapshot_every` must not be 0".to_owned()
        } else {
            return self.security.check_identity(&self.cluster, self.id);
        };
        Err(Error::Config(problem))
    }

    pub(crate) fn tick(&self) -> Duration {
        self.election_timeout / ELECTION_TICKS
    }

    /// How often a server asks its peers for their status, while it waits for them.
    pub(crate) fn poll_period(&self) -> Duration {
        self.election_timeout / 4
    }

    pub(crate) fn machine_ticks(&self) -> u32 {
        // One more, because the first tick may come at once.
        let ticks = |time: Duration| (time.div_duration_f64(self.tick()).ceil() + 1.0) as u32;
        self.machine_timeout.map_or(STUCK_TICKS, ticks)
    }

    /// The limit for a call that may have to copy, sort or sync the whole state.
    pub(crate) fn whole_state_ticks(&self) -> u32 {
        const MACHINE_TIMEOUTS: u32 = 15;
        self.machine_ticks().saturating_mul(MACHINE_TIMEOUTS)
    }

    pub(crate) fn repair_options(&self) -> RepairOptions {
        let per_tick = self.scrub_bytes_per_second as f64 * self.tick().as_secs_f64();
        let mut options = RepairOptions::default();
        options.scrub_bytes_per_tick = per_tick.ceil() as u64;
        options.aside_bytes_max = self.damaged_bytes_max;
        options
    }

    pub(crate) fn for_node(&self, founders: &[NodeId]) -> NodeBuilder {
        NodeBuilder::new(self.for_raft(founders))
            .store(self.store.clone())
            .snapshot_every(self.snapshot_every)
            .follow_space(self.snapshot_bytes)
            .repair_itself(self.repair_options())
            .session_limits(self.answers)
            .lend_machine(self.backlog_max)
            .lend_reads()
    }

    fn for_raft(&self, founders: &[NodeId]) -> raft::Config {
        raft::Config {
            id: self.id,
            membership: Membership::of(founders.iter().copied()),
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: HEARTBEAT_TICKS,
            append_bytes_max: self.append_bytes_max,
            ..raft::Config::default()
        }
    }
}

/// A function that is called with each [`Event`], on the thread that causes it. It must be quick,
/// and must not wait for the server.
#[derive(Clone)]
pub struct Observer(pub(crate) Arc<dyn Fn(&Event) + Send + Sync>);

impl Observer {
    /// Wraps the function.
    pub fn new(observe: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        Observer(Arc::new(observe))
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Observer")
    }
}

/// The settings of a [`Client`](crate::Client). Call [`ClientConfig::new`], then assign fields.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClientConfig {
    /// As in [`Config::cluster`].
    pub cluster: String,
    /// The `host:port` of at least one server. A leader that is missing here is found by redirect.
    pub members: BTreeMap<NodeId, String>,
    /// Default: no TLS.
    pub security: Security,
    /// How long a call may take, with its retries. Default: 10 s.
    pub timeout: Duration,
    /// How long to wait for one server's answer before trying the next. Within a call, it doubles
    /// for a server each time that it runs out. It begins anew whenever the server reports progress.
    /// A slow handshake is not waited for. Default: 2 s.
    pub attempt_timeout: Duration,
    /// The IDs in `members` only number the addresses.
    pub(crate) is_balanced: bool,
}

impl ClientConfig {
    /// The default settings for a client of these `members`.
    pub fn new(
        cluster: impl Into<String>,
        members: impl IntoIterator<Item = (NodeId, impl Into<String>)>,
    ) -> Self {
        ClientConfig {
            cluster: cluster.into(),
            members: collect_members(members),
            security: Security::default(),
            timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(2),
            is_balanced: false,
        }
    }

    /// The default settings for addresses that lead to any member, such as that of a TCP load
    /// balancer. The client connects to no others: the member that it reaches forwards its calls.
    pub fn through(
        cluster: impl Into<String>,
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        ClientConfig {
            is_balanced: true,
            ..ClientConfig::new(cluster, (1..).map(NodeId).zip(addresses))
        }
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        if self.timeout.is_zero() || self.attempt_timeout.is_zero() {
            return Err(Error::Config("a timeout must not be 0".to_owned()));
        }
        validate_cluster(&self.cluster, &self.members)
    }
}

fn collect_members(
    members: impl IntoIterator<Item = (NodeId, impl Into<String>)>,
) -> BTreeMap<NodeId, String> {
    let owned = members.into_iter().map(|(id, at)| (id, at.into()));
    owned.collect()
}

pub(crate) fn validate_name(name: &str) -> Result<(), Error> {
    // It is a label of the DNS names in certificates.
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_label = name.len() <= 63 && name.chars().all(is_allowed) && !name.ends_with('-');
    if !is_label || !name.starts_with(|c: char| c.is_ascii_lowercase()) {
        return Err(Error::Config(format!(
            "the cluster's name {name:?} must be up to 63 of `a-z`, `0-9` and `-`, begin with a \
             letter, and not end with `-`"
        )));
    }
    Ok(())
}

fn validate_cluster(name: &str, members: &BTreeMap<NodeId, String>) -> Result<(), Error> {
    validate_name(name)?;
    if members.is_empty() {
        return Err(Error::Config("`members` is empty".to_owned()));
    }
    let mut addresses = members.values();
    addresses.try_for_each(|address| validate_address(address).map_err(Error::Config))
}

pub(crate) fn validate_address(address: &str) -> Result<(), String> {
    if address.len() > ADDRESS_BYTES_MAX {
        return Err(format!("an address is over {ADDRESS_BYTES_MAX} bytes long"));
    }
    let is_host = |host: &str| !host.is_empty() && host.bytes().all(|b| b.is_ascii_graphic());
    match address.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(format!("the address {address:?} is not `host:port`")),
    }
}

#[test]
fn the_default_node_is_the_one_that_the_simulator_runs() {
    let config = Config::new("test", NodeId(1), "dir", [(NodeId(1), "localhost:1")]);
    // A plan chooses these, and the length of a tick, from which the scrub's bytes for each follow.
    let mut repair = RepairOptions::default();
    repair.scrub_bytes_per_tick = config.repair_options().scrub_bytes_per_tick;
    let simulated = NodeBuilder::new(config.for_raft(&[]))
        .store(config.store.clone())
        .snapshot_every(config.snapshot_every)
        .repair_itself(repair)
        .lend_machine(NodeBuilder::BACKLOG_MAX)
        .lend_reads();
    assert_eq!(
        format!("{:?}", config.for_node(&[])),
        format!("{simulated:?}")
    );
}
