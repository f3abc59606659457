//! Checks that each node serves again after the faults, and not only some node.
//!
//! In many systems only the leader serves, and a former leader is right to refuse. So a node must
//! serve reads or writes again only if it has served them, and nodes of its cluster serve them *side by
//! side*. Any other node that does not serve leaves a gap.

use std::collections::BTreeMap;

use afterimage_history::{Done, LiveEntry};
use afterimage_host::NodeId;

use super::contacts::Involved;
use super::service::Unserved;
use crate::model::{GapKind, RunGaps};

/// A node serves side by side if the successes have come back to it this often, with no failure at
/// that node in between. The leadership would have to move twice each time, unnoticed by the clients.
const RETURNS: u32 = 3;
/// This many guessed successes in a row count as much as a certain one.
const GUESSES: u32 = 3;
/// A node that no client has asked for this long is no longer waited for.
const ASKED_US: u64 = 10_000_000;
/// A node does not serve reads again if it has failed so many reads of old keys and served none, or
/// so many reads of one old key while it served others.
const OLD_READS: u32 = 3;
/// The names of a node's duties.
const KINDS: [&str; 2] = ["read", "write"];

/// The reads or the writes of one node.
#[derive(Default, Clone, Copy)]
struct Duty {
    /// Since its last failure, each up to its constant.
    returns: u32,
    guesses: u32,
    has_served: bool,
    is_side_by_side: bool,
    has_served_again: bool,
    /// When an operation that began after the faults last failed there, or was still waiting.
    last_failure_us: Option<u64>,
}

#[derive(Default)]
struct Node {
    /// By whether they are writes.
    duties: [Duty; 2],
    successes: u64,
    is_exempt: bool,
    has_served_write_since_damage: bool,
    /// The failed reads, after the faults, of keys that were written before. `None` once one has succeeded.
    failed_old_reads: Option<u32>,
    last_old_failure_us: u64,
    /// The old keys that the node has failed to read since it has served reads again, until it reads them.
    unreadable_keys: BTreeMap<String, FailedReads>,
    /// Whether the latest final read at the node has succeeded.
    is_final_read_ok: Option<bool>,
}

#[derive(Default)]
struct FailedReads {
    count: u32,
    last_us: u64,
}

/// Why a node must answer each final read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadDuty {
    /// It has served reads, and nodes serve them side by side.
    Proven,
    /// It has served writes side by side, and the workload has no reads. Only a run without faults
    /// shows whether such a node answers reads at all.
    Presumed,
}

impl Node {
    /// A replica that has lost its data may still answer for new keys.
    fn has_served_again(&self, kind: usize) -> bool {
        self.duties[kind].has_served_again && (kind == 1 || self.failed_old_reads < Some(OLD_READS))
    }
}

pub(crate) struct NodeService {
    nodes: BTreeMap<NodeId, Node>,
    /// The nodes of the last successful read and write.
    last_servers: [Option<NodeId>; 2],
}

impl NodeService {
    /// Each node comes with whether the cluster file exempts it.
    pub fn new(nodes: impl Iterator<Item = (NodeId, bool)>) -> Self {
        let idle = |is_exempt| Node {
            is_exempt,
            failed_old_reads: Some(0),
            ..Node::default()
        };
        NodeService {
            nodes: nodes.map(|(id, is_exempt)| (id, idle(is_exempt))).collect(),
            last_servers: [None; 2],
        }
    }

    /// The node is switched off or damaged.
    pub fn exempt(&mut self, node: NodeId) {
        self.nodes.get_mut(&node).expect("it is a node").is_exempt = true;
    }

    pub fn note_damage(&mut self, node: NodeId) {
        let node = self.nodes.get_mut(&node).expect("it is a node");
        node.has_served_write_since_damage = false;
        for duty in &mut node.duties {
            duty.guesses = 0;
        }
    }

    pub fn has_served_write_since_damage(&self, node: NodeId) -> bool {
        self.nodes[&node].has_served_write_since_damage
    }

    /// `after_faults_us` is the present time, if the operation was invoked after the faults.
    pub fn follow(&mut self, entry: &LiveEntry, involved: &Involved, after_faults_us: Option<u64>) {
        let kind = usize::from(entry.is_write);
        match (entry.done, involved.answerer) {
            (Some(Done::Ok), Some(id)) => {
                let has_returned = self.last_servers[kind].replace(id) != Some(id);
                let node = self.nodes.get_mut(&id).expect("only nodes answer");
                node.successes += 1;
                let duty = &mut node.duties[kind];
                duty.guesses = GUESSES.min(duty.guesses + 1);
                duty.returns =
                    RETURNS.min(duty.returns + u32::from(has_returned && duty.guesses > 1));
                if involved.is_certain || duty.guesses == GUESSES {
                    node.has_served_write_since_damage |= entry.is_write;
                    duty.has_served = true;
                    duty.has_served_again |= after_faults_us.is_some();
                    duty.is_side_by_side |= duty.returns == RETURNS;
                }
            }
            // A healthy node may fail a conditional operation.
            (Some(Done::Fail), _) if entry.is_conditional => {}
            (Some(Done::Fail | Done::Info), _) => {
                for id in &involved.asked {
                    let node = self.nodes.get_mut(id).expect("only nodes are asked");
                    let duty = &mut node.duties[kind];
                    (duty.returns, duty.guesses) = (0, 0);
                    duty.last_failure_us = after_faults_us.or(duty.last_failure_us);
                }
            }
            (Some(Done::Ok), None) | (None, _) => {}
        }
    }

    /// For a read after the faults, of a key that was written before.
    pub fn follow_old_read(&mut self, key: &str, done: Done, involved: &Involved, now_us: u64) {
        let nodes = match done {
            Done::Ok => involved.answerer.as_slice(),
            Done::Fail | Done::Info => &involved.asked,
        };
        for id in nodes {
            let node = self.nodes.get_mut(id).expect("only nodes are asked");
            let failed = node.failed_old_reads.filter(|_| done != Done::Ok);
            node.failed_old_reads = failed.map(|count| count + 1);
            node.last_old_failure_us = now_us;
            if done == Done::Ok {
                node.unreadable_keys.remove(key);
            } else if node.duties[0].has_served_again {
                let failed = node.unreadable_keys.entry(key.to_owned()).or_default();
                failed.count += 1;
                failed.last_us = now_us;
            }
        }
    }

    /// An adapter has made a final read at this node.
    pub fn follow_final_read(&mut self, id: NodeId, done: Done) {
        let node = self.nodes.get_mut(&id).expect("only nodes are asked");
        node.is_final_read_ok = Some(done == Done::Ok);
    }

    /// The nodes that must each answer the final reads.
    pub fn readers(&self) -> BTreeMap<NodeId, ReadDuty> {
        let has_reads = self.nodes.values().any(|node| node.duties[0].has_served);
        let (kind, duty) = if has_reads {
            (0, ReadDuty::Proven)
        } else {
            (1, ReadDuty::Presumed)
        };
        let serving = self
            .checked()
            .filter(|(_, node)| node.duties[kind].has_served);
        let readers = serving.filter(|_| self.is_shared(kind));
        readers.map(|(id, _)| (id, duty)).collect()
    }

    /// An operation that began after the faults still waits for this node, which is as bad as a failure.
    pub fn note_wait(&mut self, id: NodeId, is_write: bool, now_us: u64) {
        let node = self.nodes.get_mut(&id).expect("only nodes are asked");
        node.duties[usize::from(is_write)].last_failure_us = Some(now_us);
    }

    /// A node that must still serve again, if the clients have asked it lately or may yet begin to.
    /// The faults ended at `healed_us`, and the nodes have `limit_us` from then on.
    pub fn unserved(&self, now_us: u64, healed_us: u64, limit_us: u64) -> Option<Unserved> {
        let asked_within_us = ASKED_US.min(limit_us / 2);
        // The clients get time to repeat a read after one failure, but only several fail the run.
        let lacks_key = |node: &Node| {
            let is_in_time = now_us < healed_us + limit_us;
            self.is_shared(0)
                && node.unreadable_keys.values().any(|failed| {
                    now_us < failed.last_us + asked_within_us
                        && (is_in_time || failed.count >= OLD_READS)
                })
        };
        let is_awaited = |node: &Node, kind: usize| {
            let (duty, other) = (node.duties[kind], node.duties[1 - kind]);
            // A failing operation is slow, so by chance a dead node may get only reads, or only writes,
            // for a long time.
            let other_us = other.last_failure_us.filter(|_| !other.has_served_again);
            // Old keys may have failed in an election, and count only while the clients ask for them.
            let asked_us = if duty.has_served_again {
                node.last_old_failure_us
            } else {
                (duty.last_failure_us).map_or(healed_us, |us| us.max(other_us.unwrap_or(0)))
            };
            self.is_shared(kind)
                && duty.has_served
                && !node.has_served_again(kind)
                && now_us < asked_us + asked_within_us
        };
        self.checked().find_map(|(id, node)| {
            let kind = (0..2).find(|kind| is_awaited(node, *kind));
            let kind = kind.or_else(|| lacks_key(node).then_some(0))?;
            let kind = if node.duties[kind].has_served_again {
                "read of an older key"
            } else {
                KINDS[kind]
            };
            Some(Unserved {
                machine: id,
                what: format!("no {kind} through n{id} has succeeded"),
            })
        })
    }

    /// For a run that has come to its end.
    pub fn add_gaps(&self, gaps: &mut RunGaps) {
        for (id, node) in self.checked() {
            let of_node = |kind: GapKind| kind.of(format!("n{id}"));
            let has_served = node.duties.iter().any(|duty| duty.has_served);
            gaps.decide(!has_served, of_node(GapKind::NodeNeverServed));
            if !has_served {
                continue;
            }
            let [reads, writes] = node.duties;
            let has_stopped =
                !reads.has_served_again && (reads.has_served || !writes.has_served_again);
            gaps.decide(has_stopped, of_node(GapKind::NodeStoppedServing));
            let only_reads = !has_stopped && writes.has_served && !writes.has_served_again;
            gaps.open_if(only_reads, of_node(GapKind::NodeOnlyReads));
            let fails_old_reads = node.is_final_read_ok == Some(false)
                || node.failed_old_reads > Some(0)
                || !node.unreadable_keys.is_empty();
            let gap = of_node(GapKind::OldReadsFailed);
            gaps.open_if(fails_old_reads && !has_stopped, gap.clone());
            let has_read = node.is_final_read_ok == Some(true) || node.failed_old_reads.is_none();
            gaps.close_if(has_read && !fails_old_reads, gap);
        }
    }

    /// Whether nodes have served writes side by side.
    pub fn share_writes(&self) -> bool {
        self.is_shared(1)
    }

    fn is_shared(&self, kind: usize) -> bool {
        (self.nodes.values()).any(|node| node.duties[kind].is_side_by_side)
    }

    pub fn successes(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.nodes.iter().map(|(id, node)| (*id, node.successes))
    }

    fn checked(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        let nodes = self.nodes.iter().map(|(id, node)| (*id, node));
        nodes.filter(|(_, node)| !node.is_exempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::GapState;

    const SECOND_US: u64 = 1_000_000;

    /// One write per second: `+2` succeeds at n2, `?2` seems to, and `-2` fails there. `r2` is a
    /// successful read. `o2` is one of an older key, and `x2` such a read that fails. `O2` reads another older key.
    /// The faults end at `|`.
    /// Returns the node that is awaited after the last write, and the open gaps.
    fn after(writes: &str) -> (Option<u64>, String) {
        let ids = (1..=3).filter(|id| *id < 3 || writes.contains('3'));
        let mut service = NodeService::new(ids.map(|id| (NodeId(id), false)));
        let (mut now_us, mut healed_us) = (0, None);
        for write in writes.split(' ') {
            now_us += SECOND_US;
            let (outcome, node) = write.split_at(1);
            let Ok(node) = node.parse().map(NodeId) else {
                healed_us = Some(now_us);
                continue;
            };
            let entry = LiveEntry {
                done: Some(if "-x".contains(outcome) {
                    Done::Info
                } else {
                    Done::Ok
                }),
                invoked: 0,
                process: String::new(),
                key: None,
                is_write: !"roOx".contains(outcome),
                is_conditional: false,
                description: String::new(),
            };
            let involved = Involved {
                asked: vec![node],
                answerer: Some(node),
                is_certain: outcome != "?",
            };
            service.follow(&entry, &involved, healed_us.map(|_| now_us));
            if "oOx".contains(outcome) {
                let key = if outcome == "O" { "other" } else { "old" };
                service.follow_old_read(key, entry.done.unwrap(), &involved, now_us);
            }
        }
        let unserved = service.unserved(now_us, healed_us.unwrap(), 6 * SECOND_US);
        let mut gaps = RunGaps::default();
        service.add_gaps(&mut gaps);
        let open = gaps.iter().filter(|(_, state)| *state == GapState::Open);
        let texts = open.map(|(gap, _)| gap.to_string());
        (unserved.map(|it| it.machine.0), texts.collect())
    }

    const SIDE_BY_SIDE: &str = "+1 +2 +1 +2 +1 +2 +1 +2";

    #[test]
    fn a_node_that_has_served_side_by_side_must_serve_again() {
        let awaited = |rest| after(&format!("{SIDE_BY_SIDE} | {rest}")).0;
        assert_eq!(awaited("+1 -2 +1 -2 +1 -2"), Some(2));
        assert_eq!(awaited("+1 -2 +1 -2 +1 +2"), None);
        // A wrong guess must not hide the node, and many guesses must clear it.
        assert_eq!(awaited("+1 -2 ?2 ?2 -2 ?2"), Some(2));
        assert_eq!(awaited("+1 -2 -2 ?2 ?2 ?2"), None);
    }

    #[test]
    fn a_node_that_stops_early_must_serve_again_if_others_serve_side_by_side() {
        let awaited = |before: &str| after(&format!("{before} | +1 -3 +2 -3")).0;
        assert_eq!(awaited(&format!("+3 -3 {SIDE_BY_SIDE}")), Some(3));
        // It may be a former leader, a replica that only reads, or a witness.
        assert_eq!(awaited("+3 -3 +1 +1 -1 +2 +2"), None);
        assert_eq!(awaited(&format!("r3 -3 {SIDE_BY_SIDE}")), None);
        assert_eq!(awaited(&format!("-3 {SIDE_BY_SIDE}")), None);
    }

    #[test]
    fn a_node_that_fails_all_is_awaited_although_it_has_lately_got_only_reads() {
        let awaited = |rest| after(&format!("+3 -3 {SIDE_BY_SIDE} | +1 +2 {rest}")).0;
        assert_eq!(awaited("-3 x3 x3 x3 x3"), Some(3));
        // Nothing shows that these would still fail a write.
        assert_eq!(awaited("x3 x3 x3 x3 x3"), None);
        assert_eq!(awaited("-3 r3 x3 x3 x3"), None);
    }

    #[test]
    fn a_node_that_answers_only_for_new_keys_does_not_serve() {
        let before = format!("{SIDE_BY_SIDE} {}", SIDE_BY_SIDE.replace('+', "r"));
        let then = |rest| after(&format!("{before} | +1 +2 r1 r2 {rest}"));
        assert_eq!(then("x2 r2 x2 r2 x2").0, Some(2));
        assert_eq!(then("x2 x2 x2 o2"), (None, String::new()));
        // One unreadable key is enough, whatever other old keys the node reads.
        assert_eq!(then("O2 x2 O2 x2 x2").0, Some(2));
        for rest in ["x2 r2", "O2 x2 r2", "x2 x2 x2 r2 r2 r2 r2"] {
            let (awaited, gaps) = then(rest);
            assert!(awaited.is_none() && gaps.contains("n2 has failed to read older data"));
        }
    }

    #[test]
    fn a_node_that_need_not_serve_leaves_a_gap() {
        for (writes, gap) in [
            (
                format!("{SIDE_BY_SIDE} | -2 +1 +1 +1"),
                "n2 has served no read",
            ),
            // The leadership moves back and forth.
            (
                "+1 -1 +2 -2 ".repeat(5) + "| +1 -2 +1 -2",
                "n2 has served no read",
            ),
            ("+1 -2 +1 -2 | +1 -2".to_owned(), "n2 has never served"),
            (
                format!("{SIDE_BY_SIDE} r2 | r2 +1 +1 +1"),
                "n2 has served reads since the faults, but no write",
            ),
        ] {
            let (awaited, gaps) = after(&writes);
            assert!(awaited.is_none() && gaps.starts_with(gap), "{writes}");
        }
        assert_eq!(after(&format!("{SIDE_BY_SIDE} | +1 +2")).1, "");
    }
}
