//! Finds the time spans of a run's partitions and slow disks. The run's HTML report draws each as a
//! band over the affected nodes. `docs/internals/events.md` describes their JSON under `spans`.

use serde_json::{Value, json};

use crate::model::step_note::StepNote;
use crate::model::trace::TraceEvent;
use crate::model::walkthrough::events::{TraceLine, Walkthrough};
use crate::model::{Action, Plan, Side, Step, Target};

/// One span per fault and affected node. A `mend` step or the final healing may end it early.
/// `plan` is the resolved plan, in which a target such as the leader is replaced by its node.
pub(super) fn spans(run: &Walkthrough, plan: &Plan) -> Vec<Value> {
    let events = &run.events;
    let last_us = events.last().map_or(0, |event| event.record.time_us);
    let is_healing = |line: &&TraceLine| matches!(line.record.event, TraceEvent::Healed { .. });
    let healed = events.iter().find(is_healing);
    let healed_us = healed.map_or(last_us, |event| event.record.time_us);
    let mut spans = Vec::new();
    for (at, event) in events.iter().enumerate() {
        let TraceEvent::Step { id, .. } = &event.record.event else {
            continue;
        };
        let Some(step) = plan.steps.iter().find(|step| step.id == *id) else {
            continue;
        };
        if let Some(StepNote::Skipped(_)) = run.step_notes.get(&at) {
            continue;
        }
        let (kind, nodes, for_ms) = match &step.action {
            Action::Partition {
                side: Side::Nodes(nodes),
                for_ms,
                ..
            } => ("partition", nodes.clone(), for_ms),
            Action::Slow {
                target: Target::Node(node),
                for_ms,
                ..
            } => ("slow", vec![*node], for_ms),
            _ => continue,
        };
        let is_one_way = matches!(step.action, Action::Partition { one_way: true, .. });
        let from_us = event.record.time_us;
        let mended = events
            .iter()
            .filter(|later| later.record.time_us >= from_us)
            .find(|later| mends(&later.record.event, plan, *id));
        let ended_us = mended.map_or(healed_us, |event| event.record.time_us);
        let to_us = (from_us + for_ms * 1000).min(ended_us);
        for node in nodes {
            spans.push(json!({
                "kind": kind, "n": node.0, "from": from_us, "to": to_us,
                "whole": !is_one_way, "step": id,
            }));
        }
    }
    spans
}

/// Whether the event is the `mend` step that ends the fault of the step with ID `begun`.
fn mends(what: &TraceEvent, plan: &Plan, begun: u32) -> bool {
    let TraceEvent::Step { id, .. } = what else {
        return false;
    };
    let is_mend = |step: &Step| matches!(step.action, Action::Mend { step } if step == begun);
    plan.steps
        .iter()
        .any(|step| step.id == *id && is_mend(step))
}
