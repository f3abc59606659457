//! The section `node` of a plan, which says how the engine's nodes are opened.

use super::fields::{Line, Visit, left_over, name_of};
use super::problem::Problem;
use super::words::HOUR_MS;
use super::{HostSetup, Limits};

/// The section `node`: the settings of the engine's `NodeBuilder`, and of its state machine.
///
/// [`NodeSetup::server`] has the defaults of version 4 of the text. `default` has `plain` nodes, as
/// a plan of version 1 does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]

pub struct NodeSetup {
    /// The host borrows nothing: the node itself runs its state machine, its reads and its installs.
    pub plain: bool,
    /// For `follow_space`.
    pub snapshot_bytes: u64,
    /// For `lend_machine`.
    pub backlog_max: u64,
    /// The time that the state machine takes for a command.
    pub apply_us: u64,
    /// The commands are padded with zeros, which look like unwritten space.
    pub zeros: bool,
    /// For `session_limits`: the number of clients whose last answer is remembered.
    pub sessions_max: u32,
    /// Unless it is 0, the state machine stores its state after this many commands, and goes on
    /// from there after a restart.
    pub checkpoint_every: u64,
    /// For `lend_reads`. Before version 4, a plan has it only if it says so.
    pub lends_reads: bool,
    /// The longest time for which one background thread is held up; 0: none is.
    pub lag_us_max: u64,
    /// The longest time for which a lent read is held up, before it runs and again after.
    pub read_us_max: u64,
    /// The host runs the writer and the saves outside the node, and makes the server's other calls.
    pub detached: bool,
    /// The host also makes the calls that the engine has only for the server.
    pub server_calls: bool,
    /// The end of the faults gives no space to a disk with which the engine promises to go on.
    pub stays_full: bool,
    /// The sections `limits` and `host`.
    pub limits: Limits,
    pub host: HostSetup,
}

impl Default for NodeSetup {
    fn default() -> Self {
        NodeSetup {
            plain: true,
            lends_reads: false,
            ..NodeSetup::server()
        }
    }
}

impl NodeSetup {
    /// These two are the defaults of the engine's `NodeBuilder`.
    pub const SNAPSHOT_BYTES: u64 = 256 << 20;
    pub const BACKLOG_MAX: u64 = 8192;

    /// The nodes of `afterimage-server`.
    pub fn server() -> Self {
        NodeSetup {
            plain: false,
            snapshot_bytes: NodeSetup::SNAPSHOT_BYTES,
            backlog_max: NodeSetup::BACKLOG_MAX,
            apply_us: 0,
            zeros: false,
            sessions_max: 1 << 16,
            checkpoint_every: 0,
            lends_reads: true,
            lag_us_max: 0,
            read_us_max: 0,
            detached: false,
            server_calls: false,
            stays_full: false,
            limits: Limits::default(),
            host: HostSetup::default(),
        }
    }

    /// The section without any key, in this version of the text. See also [`NodeSetup::migrate`].
    pub(crate) fn of_version(version: u32) -> Self {
        let server = NodeSetup::server();
        NodeSetup {
            backlog_max: if version < 3 { 0 } else { server.backlog_max },
            lends_reads: version > 3,
            ..server
        }
    }

    /// Refuses a key that a release of this version of the text would refuse.
    pub(super) fn check_keys(version: u32, tokens: &[&str]) -> Result<(), Problem> {
        const OF_VERSION_2: [&str; 5] = [
            "plain",
            "snapshot_bytes",
            "backlog_max",
            "apply_us",
            "zeros",
        ];
        let is_newer = |token: &&&str| version == 2 && !OF_VERSION_2.contains(&name_of(token));
        let newer = tokens.iter().find(is_newer);
        newer.map_or(Ok(()), |token| Err(left_over(token, &OF_VERSION_2)))
    }

    /// Before version 3, a `backlog_max` of 0 keeps the state machine inside the node.
    pub(super) fn migrate(&mut self, version: u32) {
        if version < 3 && self.backlog_max == 0 {
            self.plain = true;
            self.backlog_max = NodeSetup::BACKLOG_MAX;
        }
    }

    /// Nodes that lend the same, without further settings.
    pub(crate) fn defaults(&self) -> Self {
        NodeSetup {
            plain: self.plain,
            lends_reads: self.lends_reads,
            ..NodeSetup::server()
        }
    }

    /// Whether it has a setting that older versions of the text lack.
    pub(super) fn needs_version_4(&self) -> bool {
        self.read_us_max > 0
            || self.detached
            || self.server_calls
            || self.stays_full
            || (self.limits, self.host) != Default::default()
    }

    pub fn lends_reads(&self) -> bool {
        self.lends_reads && !self.plain
    }
}

impl Line for NodeSetup {
    fn visit(&mut self, v: &mut impl Visit) {
        v.flag("plain", &mut self.plain);
        v.number("snapshot_bytes", &mut self.snapshot_bytes, 1..=1 << 40);
        v.number("backlog_max", &mut self.backlog_max, 0..=1 << 30);
        v.number("apply_us", &mut self.apply_us, 0..=1000 * HOUR_MS);
        v.flag("zeros", &mut self.zeros);
        v.number("sessions_max", &mut self.sessions_max, 1..=1 << 30);
        v.number("checkpoint_every", &mut self.checkpoint_every, 0..=1 << 30);
        // The default depends on the version, so each of the two values has a flag.
        let (mut lends, mut is_inline) = (self.lends_reads, false);
        v.flag("lends_reads", &mut lends);
        if !lends {
            v.flag("inline_reads", &mut is_inline);
        }
        self.lends_reads = (self.lends_reads || lends) && !is_inline;
        v.number("lag_us_max", &mut self.lag_us_max, 0..=1_000_000);
        v.number("read_us_max", &mut self.read_us_max, 0..=10_000_000);
        v.flag("detached", &mut self.detached);
        v.flag("server_calls", &mut self.server_calls);
        v.flag("stays_full", &mut self.stays_full);
    }
}
