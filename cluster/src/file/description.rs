//! What a cluster file says, once it is read and its defaults are filled in.

use std::collections::BTreeMap;
use std::path::PathBuf;

use afterimage_history::DataModel;
use afterimage_host::NodeId;

use super::{VariableSources, VariableValues};
use crate::known::KnownText;
use crate::model::{AdapterSetup, Fault, GuestRole, RestartPolicy, Runbook, index_of};

#[derive(Debug)]
pub struct ClusterFile {
    /// Without a model, only the programs' own assertions check their data.
    pub model: Option<DataModel>,
    /// Present if the clients are adapters.
    pub adapters: Option<AdapterSetup>,
    /// What generated plans may do.
    pub faults: Vec<Fault>,
    /// A generated plan draws no more faults that restart nodes once it has this many.
    pub restart_limit: Option<u32>,
    /// In one run, only a minority of the nodes ever loses power.
    pub cuts_only_minority: bool,
    /// The number of episodes in a generated plan with faults.
    pub episodes: u32,
    /// The nodes come first.
    pub machines: Vec<GuestRole>,
    /// The number of nodes, without the helpers that take faults. Those follow the others.
    pub servers: u32,
    /// What each of the machines is called, and when it starts.
    pub hosts: Vec<Host>,
    pub(crate) variable_sources: VariableSources,
    /// Empty until the file is resolved.
    pub(crate) variables: VariableValues,
    /// The files and directories whose text is masked.
    pub(crate) secrets: Vec<String>,
    /// The layouts and archives in which the names of images are looked up.
    pub images: Vec<String>,
    /// The test templates that may be the workload. `None` if the file does not say.
    pub templates: Option<Vec<String>>,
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
    /// The report of a Rust panic in any log fails the run. A `#[test]` sets this, and a file has no key for it.
    pub(crate) fails_on_panic: bool,
    /// The only client is the script of a `#[test]`. A file has no key for this either.
    pub(crate) has_script: bool,
    /// What may be a mistake, each with its line.
    pub notes: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Host {
    /// Its own name comes first. That of its role is among them, unless the file gives it to another.
    pub names: Vec<String>,
    /// The indexes of the machines that must be up before its first start.
    pub after: Vec<usize>,
    /// It runs beside the machine's program, and succeeds once the machine is up.
    pub health: Option<MachineCommand>,
    pub restart: RestartPolicy,
}

/// The image of a program, and what the file changes of its configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageUse {
    pub name: String,
    pub user: Option<String>,
    pub workdir: Option<String>,
    /// The host's paths as the file has them, by their paths in the machine.
    pub mounts: BTreeMap<String, String>,
    /// The directories that are on the disk besides the image's volumes.
    pub data_dirs: Vec<PathBuf>,
}

/// What one machine runs, with its placeholders filled in.
#[derive(Debug, Clone)]
pub struct MachineCommand {
    pub role: GuestRole,
    pub line: usize,
    pub image: Option<ImageUse>,
    /// What precedes `args`. `None` for the image's entrypoint, and for its command if `args` is empty.
    pub entrypoint: Option<Vec<String>>,
    /// With an image that has no `data`, `{data}` is not filled in yet.
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub data_dir: PathBuf,
    pub is_adapter: bool,
    /// Its table has `takes_faults = false`: the user knows that its data is not tested.
    pub declines_faults: bool,
}

impl ClusterFile {
    /// How many operations an adapter can perform at once. It is 0 without adapters.
    pub(crate) fn concurrency(&self) -> u64 {
        self.adapters.as_ref().map_or(0, |it| it.concurrency)
    }

    pub fn nodes(&self) -> u32 {
        self.machines.iter().filter(|it| it.is_node()).count() as u32
    }

    pub fn host_of(&self, id: NodeId) -> &Host {
        &self.hosts[index_of(id)]
    }

    pub fn is_helper(&self, node: NodeId) -> bool {
        node.0 > self.servers.into()
    }

    /// The number of nodes that are neither spares nor helpers.
    pub fn founders(&self) -> u32 {
        self.servers - self.runbook.spares.len() as u32
    }

    /// Whether actions may leave so few nodes switched on.
    pub fn may_shrink_to(&self, nodes: i32) -> bool {
        2 * nodes >= self.founders() as i32
    }

    /// Every command that a run may start.
    pub(super) fn all_commands(&self) -> impl Iterator<Item = &MachineCommand> {
        let own = (self.commands.iter()).filter(|command| command.role != GuestRole::Operator);
        let health = self.hosts.iter().flat_map(|host| &host.health);
        own.chain(&self.runbook_commands).chain(health)
    }

    /// Whether one of its `variables` has its value from the user's environment.
    pub fn uses_environment(&self) -> bool {
        self.variables.uses_environment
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
            let image = command.image.iter().flat_map(|image| {
                let mounts = (image.mounts.iter()).map(|(to, from)| format!("mount={from}:{to}"));
                [format!("image={}", image.name)].into_iter().chain(mounts)
            });
            let args = command.entrypoint.iter().flatten().chain(&command.args);
            image.chain(env).chain(args.cloned()).collect()
        };
        commands.into_iter().map(words).collect()
    }
}
