//! Guesses which node leads, for the steps that aim at the leader.

use afterimage_host::NodeId;

use super::guests::Guests;
use super::hub::Traffic;
use crate::file::ClusterFile;

#[derive(Default)]
pub(super) struct LeaderSigns {
    /// The node that the probe has named last.
    pub probed: Option<NodeId>,
    /// The node that has acknowledged the latest write.
    pub last_writer: Option<NodeId>,
    pub traffic: Traffic,
}

impl LeaderSigns {
    /// The best guess among the nodes that run. If the nodes `share_writes`, followers pass writes on,
    /// and an acknowledgement says nothing about the leader.
    pub fn guess(
        &self,
        cluster: &ClusterFile,
        guests: &Guests,
        share_writes: bool,
    ) -> Option<NodeId> {
        let nodes = (1..=cluster.servers.into()).map(NodeId);
        let hub = (self.traffic.hub()).filter(|id| share_writes && !cluster.is_helper(*id));
        let signs = [self.probed, hub, self.last_writer].into_iter().flatten();
        signs.chain(nodes).find(|id| guests[*id].is_running())
    }

    /// Returns the node that the probe names, with or without a port. Any other line says that the
    /// probe knows of no leader.
    pub fn follow_probe(
        &mut self,
        line: &str,
        cluster: &ClusterFile,
        guests: &Guests,
    ) -> Option<NodeId> {
        let host = line.trim().split(':').next().unwrap_or_default();
        let mut nodes = guests.iter().filter(|guest| guest.role.is_node());
        let leader = nodes.find(|node| {
            cluster.host_of(node.id).is_named(host) || node.role.address().to_string() == host
        })?;
        self.probed = Some(leader.id);
        self.probed
    }
}
