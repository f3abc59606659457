//! Checks the rule `state-machine-safety`: no two nodes apply different entries at one index
//! (Raft thesis, figure 3.2).

use std::collections::BTreeMap;

use afterimage_host::{EntryId, Event, Index, NodeId, Term};

use super::{CheckResult, Checker, ClusterModel, NodeModel, ViolationDetail, broken};
use crate::model::trace::{Contents, TraceEvent};

/// Nodes must also agree on committed entries and on snapshots, apply entries in order without a
/// gap, and never truncate a committed entry.
#[derive(Default, Clone)]
pub struct StateMachineSafety {
    /// The entry that nodes have applied at each index.
    applied: BTreeMap<Index, EntryId>,
    /// Term and CRC of the snapshots seen, by their last index.
    snapshots: BTreeMap<Index, (Term, u32)>,
    /// The last index that each state machine has applied.
    last_applied: BTreeMap<NodeId, Index>,
}

impl Checker for StateMachineSafety {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        match what {
            TraceEvent::Boot { .. } => {
                self.last_applied.insert(id, Index(0));
                Ok(())
            }
            TraceEvent::Up(contents) => self.check_recovered(id, model, contents),
            TraceEvent::Engine(event) => self.check_event(id, model, event),
            _ => Ok(()),
        }
    }
}

impl StateMachineSafety {
    pub(super) fn give_up(&mut self, first: Index) {
        self.applied.split_off(&first);
        self.snapshots.split_off(&first);
    }

    fn check_event(&mut self, id: NodeId, model: &ClusterModel, event: &Event) -> CheckResult {
        let node = || model.node(id);
        match event {
            Event::Committed { index, .. } => check_commit(model, node(), *index),
            // An append at an index that the log already has truncates the log there.
            Event::Appended { entries } => match entries.first() {
                Some(first) => check_truncation(node(), first.index),
                None => Ok(()),
            },
            Event::TruncateRequested { from } => check_truncation(node(), *from),
            Event::Applied { entry } => self.check_applied(id, model, *entry),
            Event::Restored {
                last_index,
                last_term,
            } => {
                self.last_applied.insert(id, *last_index);
                check_restored(model, *last_index, *last_term)
            }
            _ => Ok(()),
        }
    }

    fn check_applied(&mut self, id: NodeId, model: &ClusterModel, entry: EntryId) -> CheckResult {
        let position = self.last_applied.entry(id).or_default();
        if entry.index != position.next() {
            return broken(format!("applied {} after {position}", entry.index));
        }
        *position = entry.index;
        let committed = model.committed.get(entry.index).map(|c| c.entry);
        let first_applied = *self.applied.entry(entry.index).or_insert(entry);
        let mut expected = committed.into_iter().chain([first_applied]);
        if let Some(other) = expected.find(|e| *e != entry) {
            let others = name_beside(other, entry);
            return broken(format!("applied {}, others {others}", name(entry)));
        }
        Ok(())
    }

    fn check_recovered(
        &mut self,
        id: NodeId,
        model: &ClusterModel,
        contents: &Contents,
    ) -> CheckResult {
        let Some((last_index, last_term, crc)) = contents.snapshot else {
            return Ok(());
        };
        // The state machine starts from the snapshot.
        let position = self.last_applied.entry(id).or_default();
        *position = last_index.max(*position);
        let state = (last_term, crc);
        if *self.snapshots.entry(last_index).or_insert(state) != state {
            return broken(format!(
                "its snapshot up to {last_index} holds another state than others"
            ));
        }
        match model.committed.get(last_index) {
            Some(c) if c.entry.term != last_term => broken(format!(
                "its snapshot ends with {last_term}/{last_index}, committed was {}",
                name(c.entry)
            )),
            _ => Ok(()),
        }
    }
}

/// Compares the newly committed entries with those that were first committed at their indexes
/// (`model.committed`). Both that and `node.commit` are from before this event.
fn check_commit(model: &ClusterModel, node: &NodeModel, index: Index) -> CheckResult {
    let mut position = node.commit.max(node.store.snapshot_index()).next();
    while position <= index {
        let Some(entry) = node.store.entry(position) else {
            return broken(format!(
                "committed {index}, its log ends at {}",
                node.store.last_index()
            ));
        };
        if let Some(c) = model.committed.get(position)
            && c.entry != entry
        {
            let others = name_beside(c.entry, entry);
            let text = format!("committed {}, others {others}", name(entry));
            return Err(ViolationDetail::of(&entry, text));
        }
        position = position.next();
    }
    Ok(())
}

fn check_truncation(node: &NodeModel, from: Index) -> CheckResult {
    if from <= node.commit && from <= node.store.last_index() {
        return broken(format!(
            "truncated from {from}, committed up to {}",
            node.commit
        ));
    }
    Ok(())
}

fn check_restored(model: &ClusterModel, last_index: Index, last_term: Term) -> CheckResult {
    match model.committed.get(last_index) {
        Some(c) if c.entry.term != last_term => broken(format!(
            "restored {last_term}/{last_index}, committed was {}",
            name(c.entry)
        )),
        None if last_index > model.committed.last() => broken(format!(
            "restored {last_term}/{last_index}, committed up to {}",
            model.committed.last()
        )),
        _ => Ok(()),
    }
}

fn name(entry: EntryId) -> String {
    format!("{}/{}", entry.term, entry.index)
}

/// Names `other` in a message about `entry`. Adds "another" if their names would be the same.
fn name_beside(other: EntryId, entry: EntryId) -> String {
    if other.term == entry.term {
        format!("another {}", name(other))
    } else {
        name(other)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::model::verdict::Invariant::StateMachineSafety as RULE;

    /// Nodes 1 and 2 differ at index 2 (entries are written `term/index`), and node 1 has committed
    /// its entry: `committed(node, index, term)`. See `testing.rs`.
    fn start() -> Stream {
        Stream::new()
            .append(1, "1/1..2")
            .append(2, "1/1 2/2")
            .committed(1, 2, 1)
    }

    #[test]
    fn all_nodes_commit_the_same_entry_at_an_index() {
        start().committed(2, 1, 2).passes();
        start().committed(2, 2, 2).breaks(RULE);
        start().committed(2, 3, 2).breaks(RULE);
        start().committed(1, 3, 2).breaks(RULE);
    }

    #[test]
    fn all_nodes_apply_the_same_entry_at_an_index() {
        start().applied(1, "1/1").applied(2, "1/1").passes();
        start().applied(2, "1/1").applied(2, "2/2").breaks(RULE);
        let uncommitted = Stream::new().applied(1, "1/1");
        uncommitted.applied(2, "2/1").breaks(RULE);
        uncommitted.applied(2, "1/1-forged").breaks(RULE);
    }

    #[test]
    fn a_commit_outlasts_the_snapshots_of_all_nodes() {
        let committed = Stream::new().append(1, "1/1..3").committed(1, 3, 1);
        let purged = committed.saved(1, "1/3").append(2, "1/1 2/2");
        purged.committed(2, 1, 2).passes();
        purged.committed(2, 2, 2).breaks(RULE);
    }

    #[test]
    fn entries_are_applied_in_order() {
        start().applied(1, "1/1").applied(1, "1/2").passes();
        start().applied(1, "1/2").breaks(RULE);
        start().applied(1, "1/1").applied(1, "1/1").breaks(RULE);
        start().restored(1, "1/1").applied(1, "1/2").passes();
        start().applied(1, "1/1").boot(1).applied(1, "1/1").passes();
        let snapshotted = start().saved(1, "1/1").boot(1);
        let contents = snapshot(log("1/1..2"), "1/1", 7);
        snapshotted
            .up(1, contents.clone())
            .applied(1, "1/2")
            .passes();
        snapshotted.up(1, contents).applied(1, "1/1").breaks(RULE);
    }

    #[test]
    fn committed_entries_are_not_truncated() {
        start().truncate(2, 2).passes();
        start().append(1, "2/3").append(1, "3/3").passes();
        start().truncate(1, 2).breaks(RULE);
        start().append(1, "2/2").breaks(RULE);
    }

    #[test]
    fn a_restored_state_is_a_committed_one() {
        start().restored(2, "1/2").passes();
        start().restored(2, "2/2").breaks(RULE);
        start().restored(2, "1/3").breaks(RULE);
    }

    #[test]
    fn snapshots_of_one_index_hold_one_state() {
        let up = |crc| {
            Stream::new()
                .up(1, snapshot(empty_from(6), "1/5", 7))
                .up(2, snapshot(empty_from(6), "1/5", crc))
        };
        up(7).passes();
        up(8).breaks(RULE);
    }
}
