//! Checks that each client program is served again after the faults.

use std::collections::BTreeMap;

use afterimage_history::{Done, LiveEntry};
use afterimage_host::NodeId;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use self::SinceHealing::{Succeeded, Tried, Untried};
use crate::model::GuestRole;

/// How far the operations have got that began after the faults had ended.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SinceHealing {
    #[default]
    Untried,
    Tried,
    Succeeded,
}

struct ClientService {
    role: GuestRole,
    reads: SinceHealing,
    writes: SinceHealing,
}

/// The progress of the clients and of `[final]`.
pub(crate) struct Service {
    clients: BTreeMap<NodeId, ClientService>,
    /// An adapter keeps to one node, which need not serve. So all adapters count as this client.
    first_adapter: Option<NodeId>,
}

/// A machine that is not served, or does not serve.
pub(crate) struct Unserved {
    pub machine: NodeId,
    /// What it lacks, as a clause.
    pub what: String,
}

impl Service {
    pub fn new(machines: impl Iterator<Item = (NodeId, GuestRole)>) -> Self {
        let untried = |role| ClientService {
            role,
            reads: Untried,
            writes: Untried,
        };
        Service {
            clients: machines.map(|(id, role)| (id, untried(role))).collect(),
            first_adapter: None,
        }
    }

    pub fn of_adapters(first: NodeId) -> Self {
        Service {
            first_adapter: Some(first),
            ..Service::new([(first, GuestRole::Client(1))].into_iter())
        }
    }

    /// The entry's operation was invoked after the faults.
    pub fn follow(&mut self, client: NodeId, entry: &LiveEntry) {
        let progress = match entry.done {
            None if !entry.is_conditional => Tried,
            Some(Done::Ok) => Succeeded,
            _ => Untried,
        };
        let client = self.first_adapter.unwrap_or(client);
        let client = self.clients.get_mut(&client).expect("it is a machine");
        let known = if entry.is_write {
            &mut client.writes
        } else {
            &mut client.reads
        };
        *known = progress.max(*known);
    }

    pub fn has_read(&self, client: NodeId) -> bool {
        self.clients[&client].reads == Succeeded
    }

    /// A client that is not served yet.
    pub fn unserved(&self) -> Option<Unserved> {
        let clients = || self.clients.iter().filter(|(_, it)| it.role.is_client());
        for (id, client) in clients() {
            let what = match (client.writes, client.reads) {
                (Tried, _) => "write",
                (_, Tried) => "read",
                (Succeeded, _) | (_, Succeeded) => continue,
                _ => "operation",
            };
            let whose = match self.first_adapter {
                Some(_) => String::new(),
                None => format!(" of {}", client.role),
            };
            return Some(Unserved {
                machine: *id,
                what: format!("no {what}{whose} has succeeded"),
            });
        }
        let has_final = self.first_adapter.is_some()
            || self.clients.values().any(|it| it.role == GuestRole::Final);
        let what = if clients().all(|(_, it)| it.writes != Succeeded) {
            "write"
        } else if !has_final && clients().all(|(_, it)| it.reads != Succeeded) {
            "read"
        } else {
            return None;
        };
        Some(Unserved {
            machine: *clients().next()?.0,
            what: format!("no {what} has succeeded"),
        })
    }
}

impl Unserved {
    /// The lack has lasted for `limit_ms` after the faults.
    pub fn violation(&self, limit_ms: u64) -> Finding {
        let detail = format!(
            "the faults have ended, but {} within {limit_ms} ms",
            self.what
        );
        Finding::new(RuleId::ServesAgain, detail)
    }
}
