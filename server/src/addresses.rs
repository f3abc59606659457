//! Where the members are. An address is only a hint: the handshake checks who answers there.

use std::collections::BTreeMap;
use std::sync::Mutex;

use afterimage_engine::rule::Rule;

use crate::net::Target;
use crate::{NodeId, lock};

/// The most peers that may be connected, or be remembered only because they were.
pub const PEERS_MAX: usize = 256;

/// Three sources, of which the first that knows the member counts.
#[derive(Debug)]
pub struct Addresses {
    configured: BTreeMap<NodeId, String>,
    /// From `add_learner`, through the log.
    replicated: Mutex<BTreeMap<NodeId, String>>,
    /// From handshakes, so that a server that is behind can answer a leader that is new to it.
    advertised: Mutex<BTreeMap<NodeId, String>>,
    /// How often a connection to each peer has failed to come about.
    failures: Mutex<BTreeMap<NodeId, usize>>,
}

impl Addresses {
    pub fn new(configured: BTreeMap<NodeId, String>) -> Self {
        Addresses {
            configured,
            replicated: Mutex::default(),
            advertised: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    pub fn get(&self, id: NodeId) -> Option<String> {
        (self.configured.get(&id).cloned())
            .or_else(|| lock(&self.replicated).get(&id).cloned())
            .or_else(|| lock(&self.advertised).get(&id).cloned())
    }

    /// Where to connect next. The log's address is outdated if this server has missed a correction,
    /// and a peer may advertise an address that only it can reach. So those two take turns.
    pub fn target(&self, id: NodeId) -> Option<Target> {
        let mut known = vec![self.get(id)?];
        if self.configured(id).is_none() && Rule::AddressesAreTriedInTurn.is_kept() {
            known.extend(lock(&self.advertised).get(&id).cloned());
            known.dedup();
        }
        let failures = lock(&self.failures).get(&id).copied().unwrap_or(0);
        Some(Target {
            failures: failures / known.len(),
            address: known.swap_remove(failures % known.len()),
        })
    }

    pub fn count_failure(&self, id: NodeId) {
        *bounded_entry(&mut lock(&self.failures), id) += 1;
    }

    pub fn configured(&self, id: NodeId) -> Option<&str> {
        self.configured.get(&id).map(String::as_str)
    }

    pub fn set_replicated(&self, id: NodeId, address: String) {
        lock(&self.replicated).insert(id, address);
    }

    pub fn set_advertised(&self, id: NodeId, address: String) {
        *bounded_entry(&mut lock(&self.advertised), id) = address;
    }
}

fn bounded_entry<T: Default>(by_peer: &mut BTreeMap<NodeId, T>, id: NodeId) -> &mut T {
    if by_peer.len() >= PEERS_MAX && !by_peer.contains_key(&id) {
        by_peer.pop_first();
    }
    by_peer.entry(id).or_default()
}
