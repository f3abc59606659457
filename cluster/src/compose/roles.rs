//! Guesses what each service is for. A compose file does not say, so the user may move its table.

use super::project::{Mapping, Project};
use super::startup::{always_restarts, dependencies, health_of, restart_of};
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

/// The number of services that wait for this one.
pub fn dependents(name: &str, project: &Project) -> usize {
    let all = project.services.values().flat_map(dependencies);
    all.filter(|(other, _)| *other == name).count()
}

/// Whether the service has no sign of a server, and its owner lets it end.
fn runs_once(name: &str, project: &Project) -> bool {
    let service = &project.services[name];
    let has_any = |keys: [&str; 2]| {
        keys.iter()
            .any(|key| service.get(*key).is_some_and(|it| !it.is_null()))
    };
    let is_server = has_any(["ports", "expose"])
        || health_of(service).is_some()
        || keeps_data(service)
        || dependents(name, project) > 0;
    let needed =
        Vec::from_iter(dependencies(service).filter_map(|(other, _)| project.services.get(other)));
    let may_end = restart_of(service).is_some_and(|policy| policy == "no")
        || !always_restarts(service) && needed.iter().copied().all(always_restarts);
    !is_server && !needed.is_empty() && has_any(["command", "entrypoint"]) && may_end
}

/// The role, and the reason for any other than that of a node.
pub fn guess(name: &str, project: &Project) -> (TableRole, Option<String>) {
    let awaits_end = |service: &Mapping| {
        dependencies(service).any(|(other, how)| {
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
    if runs_once(name, project) {
        let reason = "it runs a command after other services, and is not restarted";
        return (TableRole::Setup, Some(reason.to_owned()));
    }
    (TableRole::Node, None)
}
