//! Explains a failure of members that repair themselves: what the faults took from them, and what
//! they said about it. The other explanations assume that a disk keeps what it has synced.

use afterimage_engine::Event;

use super::explanation::Explanation;
use super::history::History;
use super::note::{Note, Tone};
use crate::check::DiskDamage;
use crate::model::Finding;
use crate::trace::TraceEvent;
use crate::trace::names::short_all;
use crate::verdict::Invariant;

/// Of the members' reports, only the last ones are shown.
const REPORTS_MAX: usize = 6;

pub(super) fn explain(run: &History, violation: &Finding) -> Option<Explanation> {
    let events = || run.events(0..run.failed_at + 1);
    let repairs = events().any(|(_, it)| matches!(it, TraceEvent::Delivered { kind: "hello", .. }));
    let has_damage = events().any(|(_, event)| DiskDamage::of(event) != DiskDamage::None);
    let is_about_repair = has_damage || violation.rule.invariant() == Invariant::CorruptionReported;
    if run.is_foreign || !repairs || !is_about_repair {
        return None;
    }
    let finding = format!("{}.", short_all(&violation.detail).trim_end_matches('.'));
    let mut notes = vec![Note::new(run.failed_at, Tone::Symptom, &finding)];
    let reports = events().rev().filter_map(|(at, event)| match event {
        TraceEvent::Engine(Event::Decided { what }) => {
            let text = format!("n{} reports: {}.", run.node(at)?, short_all(what));
            Some(Note::new(at, Tone::Plain, text))
        }
        _ => None,
    });
    notes.extend(reports.take(REPORTS_MAX));
    Some(Explanation {
        finding,
        notes,
        ..Explanation::default()
    })
}
