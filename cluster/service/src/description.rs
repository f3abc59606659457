//! Writes a test's cluster as a cluster file, so that both have one model, and the same defaults and limits.

use std::collections::BTreeMap;
use std::env;
use std::sync::Arc;
use std::time::Duration;

use afterimage_cluster::NODES_MAX;
use serde::Serialize;
use toml::{Table, Value};

use crate::programs::{CLIENT, NodeProgram, Programs, ROLE, TRACING, command_of_test};

const SCENARIO: &str = "cluster-test";

/// When a node must answer clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Serves {
    /// Each node answers, by itself or by forwarding the request.
    #[default]
    Always,
    /// A node may refuse clients unless it leads.
    AsLeader,
    /// No client asks the node.
    Never,
}

/// What a test has said besides its programs.
#[derive(Default)]
pub struct Description {
    /// The keys above the tables of a cluster file.
    pub keys: Table,
    pub workload: Table,
    pub env: BTreeMap<String, String>,
    pub tracing_filter: Option<String>,
    /// By the index of a group of nodes.
    pub serves: BTreeMap<usize, Serves>,
}

#[derive(Serialize)]
struct FileText<'a> {
    version: u32,
    #[serde(flatten)]
    keys: &'a Table,
    workload: Option<&'a Table>,
    node: Vec<ProgramTable<'a>>,
    adapter: Option<[ProgramTable<'a>; 1]>,
    client: Option<[ProgramTable<'a>; 1]>,
}

#[derive(Serialize)]
struct ProgramTable<'a> {
    count: Option<usize>,
    command: &'a [String],
    serves: Option<Serves>,
    after: Option<Vec<String>>,
    env: BTreeMap<String, String>,
}

pub fn duration_value(duration: Duration) -> Value {
    format!("{}ms", duration.as_millis()).into()
}

impl Description {
    /// Finds the programs of the test with this name. The error says what is wrong with the description.
    pub fn load(
        &self,
        programs: &Programs,
        test: &str,
    ) -> Result<Arc<afterimage_cluster::Cluster>, String> {
        if programs.groups.is_empty() {
            return Err("the cluster has no nodes: call `nodes` or `binaries`".to_owned());
        }
        if !programs.has_client() {
            return Err(
                "the cluster has no client, so nothing would be checked: call `register`, `kv`, \
                 `set`, `queue`, `log`, `list_append` or `script`"
                    .to_owned(),
            );
        }
        if !self.has_model() && !self.workload.is_empty() {
            return Err("`operations` and `timeout` have no meaning for a script".to_owned());
        }
        let command =
            command_of_test(test).map_err(|why| format!("cannot find the test's binary: {why}"))?;
        let dir = env::current_dir().and_then(|dir| dir.canonicalize());
        let dir = dir.map_err(|why| format!("cannot find the working directory: {why}"))?;
        let text = self.text(programs, &command);
        afterimage_cluster::Cluster::of_test(SCENARIO, text, dir)
            .map(Arc::new)
            .map_err(without_line)
    }

    fn has_model(&self) -> bool {
        self.keys.contains_key("model")
    }

    fn text(&self, programs: &Programs, test_command: &[String]) -> String {
        let playing = |part: &str| {
            let mut env = self.env.clone();
            env.insert(ROLE.to_owned(), programs.role(part));
            env.extend((self.tracing_filter.clone()).map(|filter| (TRACING.to_owned(), filter)));
            env
        };
        let nodes = programs.groups.iter().enumerate().map(|(index, group)| {
            let (command, env) = match &group.program {
                NodeProgram::Closure(_) => (test_command, playing("{id}")),
                NodeProgram::Command(command) => (&command[..], self.env.clone()),
            };
            ProgramTable {
                count: Some(group.count),
                command,
                serves: self.serves.get(&index).copied(),
                after: None,
                env,
            }
        });
        let client = |after| ProgramTable {
            count: None,
            command: test_command,
            serves: None,
            after,
            env: playing(CLIENT),
        };
        let groups = programs.groups.iter();
        let node_count = groups.fold(0, |sum, group| group.count.saturating_add(sum));
        // The reader of the text refuses more nodes.
        let hosts = (1..=node_count.min(NODES_MAX)).map(|number| format!("n{number}"));
        let has_model = self.has_model();
        let file = FileText {
            version: 1,
            keys: &self.keys,
            workload: has_model.then_some(&self.workload),
            node: nodes.collect(),
            adapter: has_model.then(|| [client(None)]),
            client: (!has_model).then(|| [client(Some(hosts.collect()))]),
        };
        toml::to_string(&file).expect("each value has a form in TOML")
    }
}

/// The user has never seen the text whose line a message names.
fn without_line(message: String) -> String {
    match message.split_once(": ") {
        Some((place, what)) if place.starts_with("line ") => what.to_owned(),
        _ => message,
    }
}
