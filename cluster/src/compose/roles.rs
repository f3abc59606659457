//! Guesses what each service is for. A compose file does not say, so the user may move its table.

use super::project::{Mapping, Project, entries};
use super::volumes::keeps_data;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableRole {
    Node,
    Helper,
    Setup,
    Client,
}

/// A word of the service's name that begins with one of these decides, if the service is no obvious node.
#[rustfmt::skip]
const WORDS: [(TableRole, &[&str]); 3] = [
    (TableRole::Setup, &["init", "setup", "bootstrap", "migrat", "create", "configurator"]),
    (TableRole::Client, &["client", "workload", "driver", "test", "bench", "loadgen"]),
    (TableRole::Helper, &[
        "admin", "checker", "console", "dashboard", "exporter", "grafana", "haproxy", "health", "monitor",
        "nginx", "prometheus", "sidecar", "tracer",
    ]),
];

impl TableRole {
    pub fn header(self) -> &'static str {
        match self {
            TableRole::Node => "[[node]]",
            TableRole::Helper => "[[helper]]",
            TableRole::Setup => "[[setup]]",
            TableRole::Client => "[[client]]",
        }
    }
}

/// The role, and the reason for any other than that of a node.
pub fn guess(name: &str, project: &Project) -> (TableRole, Option<String>) {
    let awaits_end = |service: &Mapping| {
        let mut awaited = service.get("depends_on").into_iter().flat_map(entries);
        awaited.any(|(other, how)| {
            other == name && how["condition"] == "service_completed_successfully"
        })
    };
    if project.services.values().any(awaits_end) {
        return (
            TableRole::Setup,
            Some("another service waits for its end".to_owned()),
        );
    }
    let lowercase = name.to_lowercase();
    // In `test-db`, the last word says what the service is.
    let words = lowercase
        .split(|c: char| !c.is_ascii_alphabetic())
        .filter(|it| !it.is_empty());
    let last = words.clone().next_back();
    // A setup step must end, so a server that is taken for one can't pass unnoticed.
    let is_stateful = keeps_data(&project.services[name]);
    let is_possible = |(role, _): &(TableRole, _)| *role == TableRole::Setup || !is_stateful;
    for (role, starts) in WORDS.into_iter().filter(is_possible) {
        let counts = |word: &&str| role == TableRole::Setup || Some(*word) == last;
        let mut words = words.clone().filter(counts);
        if let Some(word) = words.find(|word| starts.iter().any(|it| word.starts_with(it))) {
            return (role, Some(format!("its name has `{word}`")));
        }
    }
    (TableRole::Node, None)
}
