//! Checks a snapshot and a commit hint when they are written. An open reads only the few that happen
//! to be the newest at a restart.

use afterimage_engine::repair::Position;
use afterimage_engine::{Index, NodeId};
use afterimage_sim::check::{Checked, ClusterModel, DiskDamage, NodeModel};
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use crate::check::EngineFact;
use crate::check::on_disk::stored::StoredSnapshot;

pub(super) fn check(id: NodeId, fact: EngineFact, model: &ClusterModel) -> Checked {
    let (rule, problem) = match fact {
        EngineFact::HasSnapshot { end, stored, .. } => (
            RuleId::SnapshotStored,
            wrong_snapshot(end, stored, model.node(id)),
        ),
        EngineFact::WritesHint(hint) => {
            (RuleId::HintFounded, wrong_hint(hint, model.node(id), model))
        }
        _ => return Ok(()),
    };
    problem.map_or(Ok(()), |it| {
        Err(Finding::of_node(id, rule, format!("n{id} {it}")).into())
    })
}

fn wrong_snapshot(
    end: Position,
    stored: Option<&StoredSnapshot>,
    node: &NodeModel,
) -> Option<String> {
    let left = match stored {
        None if node.disk_damage != DiskDamage::None => return None,
        None => "none that is intact".to_owned(),
        Some(it) if it.end != end => format!("one up to {}", it.end),
        Some(it)
            if node
                .store
                .was_given_snapshot((end.index, end.term, crc32fast::hash(&it.data))) =>
        {
            return None;
        }
        Some(_) => "one with other bytes".to_owned(),
    };
    Some(format!(
        "reports a durable snapshot up to {end}, but a power cut could leave {left}"
    ))
}

fn wrong_hint(hint: Index, node: &NodeModel, model: &ClusterModel) -> Option<String> {
    let (store, is_cluster) = (&node.store, model.members.is_some());
    let committed = model.committed.get(hint).map(|it| it.entry);
    let why = if hint > store.durable_index() {
        format!("its log is durable only up to {}", store.durable_index())
    } else if is_cluster && hint > store.snapshot_index() && store.entry(hint) != committed {
        "that entry of its log is not committed".to_owned()
    } else {
        return None;
    };
    Some(format!("writes the commit hint {hint}, but {why}"))
}

#[cfg(test)]
mod tests {
    use afterimage_engine::Term;

    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_hint_needs_a_durable_and_committed_entry() {
        let hints = |run: &Stream, index| {
            run.observed_by_engine()
                .learns(1, EngineFact::WritesHint(Index(index)))
        };
        let alone = acked_three().append(1, "1/4");
        hints(&alone, 3).passes();
        hints(&alone, 4).breaks("hint-founded");
        hints(&three_members().append(1, "1/1").durable(1, 1), 1).breaks("hint-founded");
    }

    #[test]
    fn an_acknowledged_snapshot_is_on_the_disk() {
        let at = |index| Position::new(Term(1), Index(index));
        let given = acked_three().snapshot_given(1, "1/2", crc32fast::hash(b"a"));
        let is_wrong = |run: &Stream, left: Option<(u64, &str)>| {
            let left = left.map(|(index, data)| StoredSnapshot {
                end: at(index),
                data: data.into(),
            });
            wrong_snapshot(
                at(2),
                left.as_ref(),
                run.model().node(afterimage_sim::plan::NODE),
            )
            .is_some()
        };
        assert!(!is_wrong(&given, Some((2, "a"))) && !is_wrong(&given.rotten(1), None));
        assert!(is_wrong(&given, None) && is_wrong(&given, Some((2, "b"))));
        assert!(is_wrong(&given.rotten(1), Some((1, "a"))));
    }
}
