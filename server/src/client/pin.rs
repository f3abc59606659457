//! Keeps a client with the cluster that has served it first. Clusters that were restored from one
//! backup have the same name and sessions, and often the same addresses.

use std::sync::{Arc, OnceLock};

use afterimage_engine::rule::Rule;

use crate::net::{Line, NamedCluster};
use crate::wire::WireError;

/// Its clones are pinned together.
#[derive(Clone, Default)]
pub struct ClusterPin(Arc<OnceLock<u64>>);

impl ClusterPin {
    /// Fails if the line may lead to another cluster.
    pub fn check(&self, line: &Line) -> Result<(), WireError> {
        let refusal = match (self.0.get(), line.cluster()) {
            (Some(own), NamedCluster::Id(other)) if *own != other => WireError::Permanent(format!(
                "it has the cluster ID {other:016x}, but this client has used {own:016x}: after \
                 a restore, make a new client"
            )),
            (Some(_), NamedCluster::NotYet) => {
                WireError::Refused("it does not know its cluster's ID yet".to_owned())
            }
            _ => return Ok(()),
        };
        // The next handshake may say more, or reach another server behind a load balancer.
        line.retire();
        Err(refusal)
    }

    /// For a line whose cluster has shown that it works. A handshake does not show that: it may be
    /// with the last member of a lost cluster. Fails if a concurrent call has chosen another.
    pub fn set(&self, line: &Line) -> Result<(), WireError> {
        if let NamedCluster::Id(id) = line.cluster()
            && Rule::ClientsPinTheCluster.is_kept()
        {
            self.0.get_or_init(|| id);
        }
        self.check(line)
    }
}
