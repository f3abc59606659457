//! Learns what each node usually does, so that a plan can aim at what it does rarely.
//!
//! Elections, snapshots, repairs and errors show from outside as log lines, file operations, assertions or
//! messages that do not come with each write. The node's next packet to each machine is then *rare*.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use afterimage_engine::NodeId;
use xxhash_rust::xxh3::xxh3_64;

use crate::disk::{OpOutcome, OpRecord};
use crate::rng::hash;

/// An event is usual once it has come more often than this, and than once in [`WRITES_PER_USUAL`] writes.
const RARE_COUNT: u64 = 3;
const WRITES_PER_USUAL: u64 = 4;
/// A program that prints random words must not fill the memory.
const KINDS_MAX: usize = 10_000;
/// The rest of a log line often has names and values.
const WORDS_MAX: usize = 12;
/// The leader is guessed from so many packets between nodes.
const PACKETS_KEPT: usize = 24;

#[derive(Default)]
pub(super) struct Habits {
    /// By the node and a hash of the event's kind.
    counts: BTreeMap<(NodeId, u64), u64>,
    writes: u64,
    /// The nodes that have done something rare, each with those to which it has sent data since. `None`
    /// stands for all clients.
    told: BTreeMap<NodeId, BTreeSet<Option<NodeId>>>,
    /// The sender, the receiver and the length.
    packets: VecDeque<(NodeId, NodeId, usize)>,
}

impl Habits {
    pub fn count_write(&mut self) {
        self.writes += 1;
    }

    fn is_rare(&mut self, node: NodeId, kind: u64) -> bool {
        if self.counts.len() == KINDS_MAX && !self.counts.contains_key(&(node, kind)) {
            return false;
        }
        let count = self.counts.entry((node, kind)).or_default();
        *count += 1;
        *count <= RARE_COUNT.max(self.writes / WRITES_PER_USUAL)
    }

    fn note(&mut self, node: NodeId, kind: u64) {
        if self.is_rare(node, kind) {
            self.told.insert(node, BTreeSet::new());
        }
    }

    /// For a log line, or the name of an assertion.
    pub fn note_text(&mut self, node: NodeId, text: &str) {
        self.note(node, shape_of(text));
    }

    pub fn note_file_operation(&mut self, node: NodeId, op: &OpRecord) {
        if op.kind.mutates() {
            let has_failed = op.outcome != OpOutcome::Ok;
            let kind = [op.kind as u64, has_failed.into(), shape_of(&op.path)];
            self.note(node, hash(&kind));
        }
    }

    /// The node sends data to another node, or else to a client. Returns whether that packet is rare.
    pub fn note_send(&mut self, node: NodeId, to: Option<NodeId>, len: usize) -> bool {
        let size = u64::from((len + 1).ilog2());
        let is_odd = to.is_some_and(|to| self.is_rare(node, hash(&[to.0, size])));
        let is_first = self.told.get_mut(&node).is_some_and(|told| told.insert(to));
        is_odd || is_first
    }

    pub fn note_delivery(&mut self, from: NodeId, to: NodeId, len: usize) {
        if self.packets.len() == PACKETS_KEPT {
            self.packets.pop_front();
        }
        self.packets.push_back((from, to, len));
    }

    /// The node that takes part in most of the latest packets, as a leader does. Of two such nodes,
    /// it is the one that sends more.
    pub fn hub(&self) -> Option<NodeId> {
        let mut shares = BTreeMap::<NodeId, (usize, usize)>::new();
        for (from, to, len) in &self.packets {
            shares.entry(*to).or_default().0 += 1;
            let (packets, bytes) = shares.entry(*from).or_default();
            (*packets, *bytes) = (*packets + 1, *bytes + len);
        }
        let busiest = shares.into_iter().max_by_key(|(_, share)| *share);
        busiest.map(|(node, _)| node)
    }
}

/// A hash of the first words that have no digit.
fn shape_of(text: &str) -> u64 {
    let words = text.split(|c: char| !c.is_alphanumeric());
    let plain = words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric));
    (plain.take(WORDS_MAX)).fold(0, |sum, word| hash(&[sum, xxh3_64(word.as_bytes())]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    #[test]
    fn only_the_first_packet_after_an_unusual_line_is_rare() {
        let ([n1, n2, _], mut habits) = (NODES, Habits::default());
        let mut write = |line: &str| {
            habits.note_text(n1, line);
            habits.count_write();
            [Some(n2), Some(n2), None, None].map(|to| habits.note_send(n1, to, 50))
        };
        let usual = Vec::from_iter((0..40).map(|entry| write(&format!("appended e{entry}"))));
        assert!(usual[5..].iter().all(|packets| *packets == [false; 4]));
        for term in 0..10 {
            assert_eq!(
                write(&format!("voted in {term}")),
                [true, false, true, false]
            );
        }
        assert!(habits.note_send(n1, Some(n2), 5000), "an unusual size");
        assert!(!habits.note_send(n2, None, 50), "another node");
    }

    #[test]
    fn the_hub_follows_the_latest_packets() {
        let ([n1, n2, n3], mut habits) = (NODES, Habits::default());
        assert_eq!(habits.hub(), None);
        for (leader, followers) in [(n1, &[n2, n3][..]), (n2, &[n3]), (n3, &[n1, n2])] {
            for follower in followers.repeat(20) {
                habits.note_delivery(leader, follower, 90);
                habits.note_delivery(follower, leader, 60);
            }
            assert_eq!(habits.hub(), Some(leader));
        }
    }
}
