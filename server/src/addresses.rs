//! Where the members are. An address is only a hint: the handshake checks who answers there.

use std::collections::BTreeMap;
use std::sync::Mutex;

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
}

impl Addresses {
    pub fn new(configured: BTreeMap<NodeId, String>) -> Self {
        Addresses {
            configured,
            replicated: Mutex::default(),
            advertised: Mutex::default(),
        }
    }

    pub fn get(&self, id: NodeId) -> Option<String> {
        (self.configured.get(&id).cloned())
            .or_else(|| lock(&self.replicated).get(&id).cloned())
            .or_else(|| lock(&self.advertised).get(&id).cloned())
    }

    pub fn configured(&self, id: NodeId) -> Option<&str> {
        self.configured.get(&id).map(String::as_str)
    }

    pub fn set_replicated(&self, id: NodeId, address: String) {
        lock(&self.replicated).insert(id, address);
    }

    pub fn set_advertised(&self, id: NodeId, address: String) {
        let mut advertised = lock(&self.advertised);
        if advertised.len() >= PEERS_MAX && !advertised.contains_key(&id) {
            advertised.pop_first();
        }
        advertised.insert(id, address);
    }
}
