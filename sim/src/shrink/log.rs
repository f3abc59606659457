//! Proposes plans for one store with a smaller log, for the shrinker in `reduce.rs` to try: fewer
//! appends and entries, lower indexes and terms, less data. If an entry is removed, the indexes in
//! later steps are lowered, so that these steps stay valid. A candidate need not be smaller or
//! valid: the shrinker drops those that are not, and a run skips steps that do not apply.

use std::collections::BTreeSet;

use afterimage_host::{Index, Term};

use super::candidate::lower_values;
use crate::model::plan::{StoreEntry, StoreOp};
use crate::model::{Action, Plan, RunReport, Step};

/// Candidates without one append or install, with two appends joined, and without one entry.
pub(super) fn shorter(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = Vec::new();
    for position in (0..plan.steps.len()).rev() {
        candidates.extend(without_step(plan, position));
        candidates.extend(joined(plan, position));
    }
    for position in (0..plan.steps.len()).rev() {
        let count = entries(&plan.steps[position]).unwrap_or_default().len();
        for entry in (0..count).rev() {
            candidates.push(without_entry(plan, position, entry));
        }
    }
    candidates
}

/// Candidates with lower terms, with lower indexes from one step on, and with less data.
pub(super) fn lower(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = vec![with_ranked_terms(plan)];
    for (position, step) in plan.steps.iter().enumerate() {
        let lowest = step_indexes(&mut step.clone()).iter().map(|i| i.0).min();
        let Some(first @ 2..) = lowest else {
            continue;
        };
        // Move this step's lowest index to 1, to half, or down by one. Later steps move with it.
        for by in [first - 1, first / 2, 1] {
            let mut lower = plan.clone();
            lower_indexes(&mut lower.steps[position..], first - by, by);
            candidates.push(lower);
        }
    }
    for (position, step) in plan.steps.iter().enumerate() {
        for (entry, original) in entries(step).unwrap_or_default().iter().enumerate() {
            for bytes in lower_values(original.bytes, 0) {
                let mut less = plan.clone();
                if let Some(entries) = entries_mut(&mut less.steps[position]) {
                    entries[entry].bytes = bytes;
                }
                candidates.push(less);
            }
        }
    }
    candidates
}

/// The plan without the append or install at `position`; the next append moves down into the gap.
/// For example, without the append of entries 3 to 5, a later entry 6 becomes 3, and 7 becomes 4.
/// `None` for other steps, or if there is no such append.
fn without_step(plan: &Plan, position: usize) -> Option<Plan> {
    let first_added = match &plan.steps[position].action {
        Action::Store(StoreOp::Append { entries, .. }) => entries.first()?.index.0,
        Action::Store(StoreOp::Install { .. }) => end_of_log(&plan.steps[..position]) + 1,
        _ => return None,
    };
    let next_append = plan.steps[position + 1..].iter().find_map(entries)?;
    let next = next_append.first()?.index.0;
    let mut fewer = plan.clone();
    fewer.steps.remove(position);
    let gap = next.checked_sub(first_added)?;
    lower_indexes(&mut fewer.steps[position..], first_added, gap);
    Some(fewer)
}

/// The last index of the last append or install in `steps`, or 0.
fn end_of_log(steps: &[Step]) -> u64 {
    let ends = steps.iter().rev().find_map(|step| match &step.action {
        Action::Store(StoreOp::Append { entries, .. }) => entries.last().map(|entry| entry.index),
        Action::Store(StoreOp::Install { last, .. }) => Some(*last),
        _ => None,
    });
    ends.map_or(0, |index| index.0)
}

/// The plan with this append and the next step joined, if the next one continues it.
fn joined(plan: &Plan, position: usize) -> Option<Plan> {
    let end = entries(&plan.steps[position])?.last()?;
    let more = entries(plan.steps.get(position + 1)?)?;
    if !more.first()?.follows(end) {
        return None;
    }
    let mut fewer = plan.clone();
    fewer.steps.remove(position + 1);
    entries_mut(&mut fewer.steps[position])?.extend(more);
    Some(fewer)
}

/// The plan without one entry of an append. If it was the only one, the step is left out too.
fn without_entry(plan: &Plan, position: usize, entry: usize) -> Plan {
    let mut fewer = plan.clone();
    let Some(entries) = entries_mut(&mut fewer.steps[position]) else {
        return fewer;
    };
    let removed = entries.remove(entry).index.0;
    let is_empty = entries.is_empty();
    lower_indexes(&mut fewer.steps[position..], removed, 1);
    if is_empty {
        fewer.steps.remove(position);
    }
    fewer
}

/// The plan with its terms numbered in order: the lowest becomes 1, the next 2.
fn with_ranked_terms(plan: &Plan) -> Plan {
    let mut fewer = plan.clone();
    let mut terms = BTreeSet::new();
    for term in fewer.steps.iter_mut().flat_map(step_terms) {
        terms.insert(*term);
    }
    for term in fewer.steps.iter_mut().flat_map(step_terms) {
        *term = Term(terms.range(..=*term).count() as u64);
    }
    fewer
}

/// Subtracts `by` from every index above `floor`. No result is less than `floor`.
fn lower_indexes(steps: &mut [Step], floor: u64, by: u64) {
    for index in steps.iter_mut().flat_map(step_indexes) {
        if index.0 > floor {
            *index = Index(index.0.saturating_sub(by).max(floor));
        }
    }
}

fn entries(step: &Step) -> Option<&[StoreEntry]> {
    match &step.action {
        Action::Store(StoreOp::Append { entries, .. }) => Some(entries),
        _ => None,
    }
}

fn entries_mut(step: &mut Step) -> Option<&mut Vec<StoreEntry>> {
    match &mut step.action {
        Action::Store(StoreOp::Append { entries, .. }) => Some(entries),
        _ => None,
    }
}

fn step_indexes(step: &mut Step) -> Vec<&mut Index> {
    match &mut step.action {
        Action::Store(StoreOp::Append { entries, .. }) => {
            entries.iter_mut().map(|entry| &mut entry.index).collect()
        }
        Action::Store(
            StoreOp::Truncate { from: index }
            | StoreOp::Save { upto: index, .. }
            | StoreOp::Install { last: index, .. }
            | StoreOp::Commit { upto: index }
            | StoreOp::Read { from: index, .. },
        ) => vec![index],
        _ => Vec::new(),
    }
}

fn step_terms(step: &mut Step) -> Vec<&mut Term> {
    match &mut step.action {
        Action::Store(StoreOp::Append { entries, .. }) => {
            entries.iter_mut().map(|entry| &mut entry.term).collect()
        }
        Action::Store(StoreOp::HardState { term, .. } | StoreOp::Install { term, .. }) => {
            vec![term]
        }
        _ => Vec::new(),
    }
}
