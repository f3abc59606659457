//! Drops the older events of a long run, except for the few that say what state the nodes are in.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use afterimage_host::{Event, NodeId};

use super::calls::Calls;
use super::events::Walkthrough;
use crate::model::trace::{Record, TraceEvent};

/// A `TraceLine`, its two texts and its small allocations.
pub(crate) const EVENT_BYTES: u64 = 512;

pub(crate) fn bytes_of(record: &Record) -> u64 {
    let data_bytes = match &record.event {
        TraceEvent::Sent(sent) => sent.message.bytes(),
        TraceEvent::Up(contents)
        | TraceEvent::Read(contents)
        | TraceEvent::Reopened {
            contents: Ok(contents),
        } => size_of_val(&contents.entries[..]) as u64,
        _ => 0,
    };
    EVENT_BYTES + data_bytes
}

/// What an event sets. The latest event for each of these is kept.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Step(u32),
    Healing,
    Process(NodeId),
    Role(NodeId),
}

fn subject_of(record: &Record) -> Option<Subject> {
    match record.event {
        TraceEvent::Step { id, .. } => Some(Subject::Step(id)),
        TraceEvent::Healed { .. } => Some(Subject::Healing),
        TraceEvent::Boot { .. }
        | TraceEvent::Up(_)
        | TraceEvent::Killed
        | TraceEvent::Died { .. }
        | TraceEvent::PowerCut(_) => record.node.map(Subject::Process),
        TraceEvent::Leads { .. } | TraceEvent::Engine(Event::RoleChanged { .. }) => {
            record.node.map(Subject::Role)
        }
        _ => None,
    }
}

impl Walkthrough {
    /// Returns whether any event was dropped.
    pub(crate) fn drop_older_half(&mut self) -> bool {
        let half = self.whole_from.midpoint(self.events.len());
        let older = self.events[..half].iter().enumerate();
        let mut latest = BTreeMap::new();
        latest.extend(older.filter_map(|(at, line)| Some((subject_of(&line.record)?, at))));
        let broken_at = self.broken_at.filter(|at| *at < half);
        // The explanation for external members consists of little else than their power cuts.
        let is_cut = |at: &usize| matches!(self.events[*at].record.event, TraceEvent::PowerCut(_));
        let cuts = (0..half).filter(|at| self.is_external && is_cut(at));
        let kept = Vec::from_iter(BTreeSet::from_iter(
            latest.into_values().chain(broken_at).chain(cuts),
        ));
        let dropped = half - kept.len();
        if dropped == 0 {
            return false;
        }
        let moved = |at: usize| {
            if at < half {
                kept.binary_search(&at).ok()
            } else {
                Some(at - dropped)
            }
        };
        let mut indexes = 0..;
        self.events
            .retain(|_| indexes.next().and_then(moved).is_some());
        self.broken_at = self.broken_at.and_then(moved);
        let notes = mem::take(&mut self.step_notes).into_iter();
        self.step_notes = notes
            .filter_map(|(at, note)| Some((moved(at)?, note)))
            .collect();
        // These only serve the search for a cause, which needs the whole run.
        self.calls = Calls::default();
        for (_, callers) in &self.callers {
            callers.clear();
        }
        self.omitted += dropped as u64;
        self.whole_from = kept.len();
        let rest = self.events[self.whole_from..].iter();
        self.bytes = rest.map(|line| bytes_of(&line.record)).sum();
        true
    }

    /// The least that the trace would take without its omissions.
    pub(crate) fn whole_bytes_min(&self) -> u64 {
        self.bytes + self.omitted * EVENT_BYTES
    }

    /// Tells the reader of a report what it lacks.
    pub fn omission(&self) -> Option<String> {
        if let (0, Some(us)) = (self.omitted, self.lines_dropped_until_us) {
            return Some(format!(
                "The logs before {} ms are left out; a higher AFTERIMAGE_RUN_MEMORY_MIB keeps more.",
                us.div_ceil(1000)
            ));
        }
        let first = self
            .events
            .get(self.whole_from)
            .filter(|_| self.omitted > 0)?;
        Some(format!(
            "The run is long, so {} events before {} ms are left out; a higher AFTERIMAGE_RUN_MEMORY_MIB keeps more.",
            self.omitted,
            first.record.time_us.div_ceil(1000),
        ))
    }
}
