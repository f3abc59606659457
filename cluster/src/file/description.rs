//! What a cluster file says, once it is read and its defaults are filled in.

use std::collections::BTreeMap;
use std::path::PathBuf;

use afterimage_history::__private::DataModel;

use crate::known::KnownText;
use crate::model::{AdapterSetup, FaultClass, GuestRole, Runbook};

#[derive(Debug)]
pub struct ClusterFile {
    /// Without a model, only the programs' own assertions check their data.
    pub model: Option<DataModel>,
    /// Present if the clients are adapters.
    pub adapters: Option<AdapterSetup>,
    /// What generated plans may do.
    pub faults: Vec<FaultClass>,
    /// A generated plan draws no more faults that restart nodes once it has this many.
    pub restart_limit: Option<u32>,
    /// In one run, only a minority of the nodes ever loses power.
    pub cuts_only_minority: bool,
    /// The number of episodes in a generated plan with faults.
    pub episodes: u32,
    /// The nodes come first.
    pub machines: Vec<GuestRole>,
    /// What each of the machines runs.
    pub commands: Vec<MachineCommand>,
    /// The nodes that take no clients, or only while they lead.
    pub exempt_nodes: Vec<GuestRole>,
    /// Those of them that never take clients.
    pub unasked_nodes: Vec<GuestRole>,
    pub runbook: Runbook,
    /// What machines run for the runbook, in the order of its numbers.
    pub runbook_commands: Vec<MachineCommand>,
    /// How many calls a machine may make in one burst.
    pub call_limit: u64,
    /// The simulated time within which the cluster must be ready, and the first operation must succeed.
    pub start_limit_ms: u64,
    /// The simulated time within which the cluster must serve again after the faults.
    pub recovery_limit_ms: u64,
    /// The same for a healthy majority during the faults, if that is checked.
    pub available_within_ms: Option<u64>,
    /// The simulated time after the last write within which the copies of a set must agree, if they may lag.
    pub lag_limit_ms: Option<u64>,
    pub known: Vec<KnownText>,
    /// What may be a mistake, each with its line.
    pub warnings: Vec<String>,
}

/// What one machine runs, with its placeholders filled in.
#[derive(Debug, Clone)]
pub struct MachineCommand {
    pub role: GuestRole,
    pub line: usize,
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub data_dir: PathBuf,
    pub is_adapter: bool,
}

impl ClusterFile {
    pub fn nodes(&self) -> u32 {
        self.machines.iter().filter(|it| it.is_node()).count() as u32
    }

    /// The number of nodes that are no spares.
    pub fn founders(&self) -> u32 {
        self.nodes() - self.runbook.spares.len() as u32
    }

    /// Whether actions may leave so few nodes switched on.
    pub fn may_shrink_to(&self, nodes: i32) -> bool {
        2 * nodes >= self.founders() as i32
    }

    /// Every command that a run may start.
    pub(super) fn all_commands(&self) -> impl Iterator<Item = &MachineCommand> {
        let own = (self.commands.iter()).filter(|command| command.role != GuestRole::Operator);
        own.chain(&self.runbook_commands)
    }

    /// The variables and the arguments of each command, for a user who must agree to run them.
    pub fn command_lines(&self) -> Vec<Vec<String>> {
        let mut commands = Vec::from_iter(self.all_commands());
        commands.dedup_by(|a, b| a.line == b.line && a.args == b.args && a.env == b.env);
        let words = |command: &MachineCommand| {
            let env = command
                .env
                .iter()
                .map(|(name, value)| format!("{name}={value}"));
            env.chain(command.args.clone()).collect()
        };
        commands.into_iter().map(words).collect()
    }
}
