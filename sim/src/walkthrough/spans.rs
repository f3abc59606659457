//! Finds the time spans of a run's partitions and slow disks. The run's HTML report draws each as a
//! band over the affected nodes. `docs/events.md` describes their JSON under `spans`.

use serde_json::{Value, json};

use super::TraceLine;
use crate::plan::{Action, Plan, Side, Step, Target};
use crate::trace::TraceEvent;

/// One span per fault and affected node. A `mend` step or the final healing may end it early.
pub(super) fn spans(events: &[TraceLine], plan: &Plan) -> Vec<Value> {
    let last_us = events.last().map_or(0, |event| event.record.time_us);
    let healed =
        (events.iter()).find(|event| matches!(event.record.event, TraceEvent::Healed { .. }));
    let healed_us = healed.map_or(last_us, |event| event.record.time_us);
    let mut spans = Vec::new();
    for event in events {
        let TraceEvent::Step { id, note } = &event.record.event else {
            continue;
        };
        let Some(step) = plan.steps.iter().find(|step| step.id == *id) else {
            continue;
        };
        if note.starts_with("skip") {
            continue;
        }
        let Some((kind, nodes, for_ms, whole)) = lasting_fault(step) else {
            continue;
        };
        let from_us = event.record.time_us;
        let mended = (events.iter())
            .filter(|later| later.record.time_us >= from_us)
            .find(|later| mends(&later.record.event, plan, *id));
        let ended_us = mended.map_or(healed_us, |event| event.record.time_us);
        let to_us = (from_us + for_ms * 1000).min(ended_us);
        for node in nodes {
            spans.push(json!({"kind": kind, "n": node, "from": from_us, "to": to_us, "whole": whole, "step": id}));
        }
    }
    spans
}

/// `(kind, nodes, duration in ms, whole)`. `whole` is false only for a one-way partition.
fn lasting_fault(step: &Step) -> Option<(&'static str, Vec<u64>, u64, bool)> {
    match &step.action {
        Action::Partition {
            side: Side::Nodes(nodes),
            one_way,
            for_ms,
            ..
        } => {
            let nodes = nodes.iter().map(|id| id.0).collect();
            Some(("partition", nodes, *for_ms, !one_way))
        }
        Action::Slow {
            target: Target::Node(id),
            for_ms,
            ..
        } => Some(("slow", vec![id.0], *for_ms, true)),
        _ => None,
    }
}

/// Whether the event is the `mend` step that ends the fault of the step with ID `begun`.
fn mends(what: &TraceEvent, plan: &Plan, begun: u32) -> bool {
    let TraceEvent::Step { id, .. } = what else {
        return false;
    };
    let mut steps = plan.steps.iter();
    steps
        .any(|step| step.id == *id && matches!(step.action, Action::Mend { step } if step == begun))
}
