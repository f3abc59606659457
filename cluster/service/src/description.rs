//! Writes a test's cluster as a cluster file, so that both have one model, and the same defaults and limits.

use std::collections::BTreeMap;
use std::env;
use std::sync::Arc;
use std::time::Duration;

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
    workload: &'a Table,
    node: Vec<ProgramTable<'a>>,
    adapter: [ProgramTable<'a>; 1],
}

#[derive(Serialize)]
struct ProgramTable<'a> {
    count: Option<usize>,
    command: &'a [String],
    serves: Option<Serves>,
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
        if !self.keys.contains_key("model") {
            return Err(
                "the cluster has no client, so nothing would be checked: call `register`, `kv`, \
                 `set`, `queue`, `log` or `list_append`"
                    .to_owned(),
            );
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
                env,
            }
        });
        let file = FileText {
            version: 1,
            keys: &self.keys,
            workload: &self.workload,
            node: nodes.collect(),
            adapter: [ProgramTable {
                count: None,
                command: test_command,
                serves: None,
                env: playing(CLIENT),
            }],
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
