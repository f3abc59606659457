//! The section `node` of a plan, which says how the engine's nodes are opened.

use super::fields::{Line, Visit};
use super::words::HOUR_MS;
use super::{HostSetup, Limits, NamedPlan};
use super::{REPAIR, SERVING};
use crate::model::mutants::MutantInfo;

/// The section `node`: the settings of the engine's `NodeBuilder`, and of its state machine.
///
/// [`NodeSetup::server`] has the defaults of version 4 of the text, and `default` those of versions
/// 1 and 2, in which a seeded bug or a scripted scenario can change the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeSetup {
    /// The nodes lack `keep_serving`, `follow_space` and `repair_itself`, and need not serve during
    /// the faults. From version 3 on, they have no other setting of `NodeBuilder` either.
    pub plain: bool,
    /// For `follow_space`.
    pub snapshot_bytes: u64,
    /// For `lend_machine`. Before version 3, 0 means that the state machine runs inside the node.
    pub backlog_max: u64,
    /// The time that the state machine takes for a command.
    pub apply_us: u64,
    /// The commands are padded with zeros, which look like unwritten space.
    pub zeros: bool,
    /// For `session_limits`: the number of clients whose last answer is remembered.
    pub(crate) sessions_max: u32,
    /// Unless it is 0, the state machine stores its state after this many commands, and goes on
    /// from there after a restart.
    pub(crate) checkpoint_every: u64,
    /// For `lend_reads`. Before version 4, a plan has it only if it says so.
    pub(crate) lends_reads: bool,
    /// The longest time for which one background thread is held up; 0: none is.
    pub(crate) lag_us_max: u64,
    /// The longest time for which a lent read is held up, before it runs and again after.
    pub(crate) read_us_max: u64,
    /// The host runs the writer and the saves outside the node, and makes the server's other calls.
    pub(crate) detached: bool,
    /// The host also makes the calls that the engine has only for the server.
    pub(crate) server_calls: bool,
    /// The end of the faults gives no space to a disk with which the engine promises to go on.
    pub(crate) stays_full: bool,
    pub(crate) kind: NodeKind,
    /// The sections `limits` and `host`, which a released `Runner` must hold too.
    pub(crate) limits: Limits,
    pub(crate) host: HostSetup,
}

/// What the nodes are, unless they are `plain`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeKind {
    /// From version 3 on: they are opened with the server's preset, and driven as the server does.
    Server,
    /// Versions 1 and 2: they have `keep_serving`, `follow_space` and `repair_itself`.
    Repairing,
    /// Those versions with a seeded bug of availability: they lack `repair_itself`.
    Serving,
}

impl Default for NodeSetup {
    fn default() -> Self {
        NodeSetup {
            backlog_max: 0,
            lends_reads: false,
            kind: NodeKind::Repairing,
            ..NodeSetup::server()
        }
    }
}

impl NodeSetup {
    /// The nodes of `afterimage-server`, whatever the scenario and the seeded bug.
    pub fn server() -> Self {
        NodeSetup {
            plain: false,
            snapshot_bytes: 256 << 20,
            backlog_max: 8192,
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
            kind: NodeKind::Server,
        }
    }

    /// The section without any key, in this version of the text.
    pub(crate) fn of_version(version: u32) -> Self {
        match version {
            ..=2 => NodeSetup::default(),
            3 => NodeSetup {
                lends_reads: false,
                ..NodeSetup::server()
            },
            _ => NodeSetup::server(),
        }
    }

    /// Nodes of the same kind, without further settings.
    pub(crate) fn defaults(&self) -> Self {
        match self.kind {
            NodeKind::Server => NodeSetup {
                lends_reads: self.lends_reads,
                ..NodeSetup::server()
            },
            NodeKind::Repairing | NodeKind::Serving => NodeSetup::default(),
        }
    }

    /// The nodes on which a plan of this scenario runs with this bug. They stay the same without the
    /// bug. Before version 3, a plan ran on the nodes that existed when its bug was first seeded.
    pub(crate) fn for_run(mut self, scenario: &str, bug: Option<&MutantInfo>) -> Self {
        if self.kind == NodeKind::Server {
            return self;
        }
        match bug.map(|bug| bug.scenario) {
            None | Some(REPAIR | "missed-repair") => {}
            Some(SERVING) => self.kind = NodeKind::Serving,
            Some(_) => {
                self = NodeSetup::default();
                self.plain = true;
            }
        }
        self.plain |= NamedPlan::story(scenario).is_some();
        self
    }

    /// Whether it has a setting that older versions of the text lack.
    pub(super) fn needs_version_4(&self) -> bool {
        self.read_us_max > 0
            || self.detached
            || self.server_calls
            || self.stays_full
            || (self.limits, self.host) != Default::default()
    }

    pub(crate) fn is_server(&self) -> bool {
        !self.plain && self.kind == NodeKind::Server
    }

    pub(crate) fn repairs(&self) -> bool {
        !self.plain && self.kind != NodeKind::Serving
    }
}

impl Line for NodeSetup {
    fn visit(&mut self, v: &mut impl Visit) {
        v.flag("plain", &mut self.plain);
        v.number("snapshot_bytes", &mut self.snapshot_bytes, 1..=1 << 40);
        v.number("backlog_max", &mut self.backlog_max, 0..=1 << 30);
        v.number("apply_us", &mut self.apply_us, 0..=1000 * HOUR_MS);
        v.flag("zeros", &mut self.zeros);
        if self.kind == NodeKind::Server {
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
}
