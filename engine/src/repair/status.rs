//! One member's view of the repairs in its cluster.

use std::collections::BTreeMap;
use std::fmt;

use super::holdings::Salvage;
use super::wire::Wire;
use super::{Doubt, Holdings};
use crate::ids::{Index, NodeId};

/// One member's view of the repairs in its cluster. The default says that there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RepairStatus {
    /// What this member may have forgotten.
    pub doubt: Option<Doubt>,
    /// The peers that were in doubt when they were last heard. A leader hears all of them.
    pub peers_in_doubt: Vec<NodeId>,
    /// While a member is in doubt and there is no leader: what this member and the peers that it
    /// hears have.
    pub holdings: BTreeMap<NodeId, Holdings>,
    /// The first and last index of each range that one of them has lost, and none has intact.
    pub missing: Vec<(Index, Index)>,
    /// The peers that this member must hear before a loss can be accepted, and does not. One of them
    /// may have been removed: this member can't know that.
    pub unheard: Vec<NodeId>,
    /// The peers whose history has forked from this member's.
    pub forked: Vec<NodeId>,
}

impl RepairStatus {
    /// For a transport.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// The inverse of [`RepairStatus::to_bytes`]. Bytes that a later version has added are ignored.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        Wire::take(&mut bytes)
    }
}

impl fmt::Display for RepairStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::from_iter(
            self.forked
                .iter()
                .map(|id| format!("member {id} has another history")),
        );
        for (first, last) in &self.missing {
            parts.push(if first == last {
                format!("entry {first} has no intact copy")
            } else {
                format!("the entries {first} to {last} have no intact copy")
            });
        }
        for (id, holdings) in &self.holdings {
            parts.push(format!("member {id} {holdings}"));
        }
        if let Some(best) = Salvage::of(&self.holdings).filter(|_| self.holdings.len() > 1) {
            parts.push(format!("together they have a log up to {}", best.end.index));
        }
        let unheard = self.unheard.iter();
        parts.extend(unheard.map(|id| format!("member {id} is not heard")));
        if self.holdings.is_empty() {
            parts.extend(self.doubt.map(|doubt| format!("this member {doubt}")));
            let peers = self.peers_in_doubt.iter();
            parts.extend(peers.map(|id| format!("member {id} is being repaired")));
        }
        if parts.is_empty() {
            parts.push("no repair is under way".to_owned());
        }
        f.write_str(&parts.join("; "))
    }
}
