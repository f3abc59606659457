//! Guesses the leader from the traffic between nodes.

use std::collections::{BTreeMap, VecDeque};

use afterimage_host::NodeId;

const PACKETS_KEPT: usize = 24;

/// The sender, the receiver and the length of the latest packets.
#[derive(Default)]
pub(super) struct Traffic(VecDeque<(NodeId, NodeId, usize)>);

impl Traffic {
    pub fn note_delivery(&mut self, from: NodeId, to: NodeId, len: usize) {
        if self.0.len() == PACKETS_KEPT {
            self.0.pop_front();
        }
        self.0.push_back((from, to, len));
    }

    /// The node that takes part in most of the latest packets, as a leader does. Of two such nodes,
    /// it is the one that sends more.
    pub fn hub(&self) -> Option<NodeId> {
        let mut shares = BTreeMap::<NodeId, (usize, usize)>::new();
        for (from, to, len) in &self.0 {
            shares.entry(*to).or_default().0 += 1;
            let (packets, bytes) = shares.entry(*from).or_default();
            (*packets, *bytes) = (*packets + 1, *bytes + len);
        }
        let busiest = shares.into_iter().max_by_key(|(_, share)| *share);
        busiest.map(|(node, _)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hub_follows_the_latest_packets() {
        let ([n1, n2, n3], mut traffic) = ([1, 2, 3].map(NodeId), Traffic::default());
        assert_eq!(traffic.hub(), None);
        for (leader, followers) in [(n1, &[n2, n3][..]), (n2, &[n3]), (n3, &[n1, n2])] {
            for follower in followers.repeat(20) {
                traffic.note_delivery(leader, follower, 90);
                traffic.note_delivery(follower, leader, 60);
            }
            assert_eq!(traffic.hub(), Some(leader));
        }
    }
}
