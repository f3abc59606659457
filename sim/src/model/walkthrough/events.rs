//! Collects the events of a simulated run while it goes on, for `story` and `data`.
//!
//! A *copy* is a clone of a node's disk on which a check cuts the power, or repeats a recovery. The
//! result of an open there is the event `Reopened`.

use std::collections::BTreeMap;

use afterimage_disk::disk::{Callers, FateRow};
use afterimage_host::NodeId;

use super::Insight;
use super::calls::Calls;
use crate::disk::CrashReport;
use crate::model::RuleId;
use crate::model::idle_steps::StepEffects;
use crate::model::step_note::StepNote;
use crate::model::trace::text::line;
use crate::model::trace::{Complaint, Contents, Record, Style, TraceEvent};

/// A detail of an event that is not in its record, because only explanations need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum About {
    /// The message with this number was sent, received or lost.
    Message(u64),
    /// This node answered the client.
    AnsweredBy(NodeId),
    /// It happened on a copy of the node's disk.
    Copy,
}

/// One line of the trace.
#[derive(Debug, Clone)]
pub struct TraceLine {
    pub record: Record,
    pub about: Option<About>,
    /// The line in the trace, without time and node.
    pub text: String,
}

impl TraceLine {
    pub fn message(&self) -> Option<u64> {
        match self.about? {
            About::Message(number) => Some(number),
            _ => None,
        }
    }

    pub(crate) fn answered_by(&self) -> Option<NodeId> {
        match self.about? {
            About::AnsweredBy(node) => Some(node),
            _ => None,
        }
    }
}

/// The events of a run, without those that `Style::CLUSTER` hides. Each is identified by its index.
#[derive(Debug, Clone, Default)]
pub struct Walkthrough {
    pub events: Vec<TraceLine>,
    /// Whether the times are simulated microseconds; otherwise they only give the order.
    pub timed: bool,
    /// The detail to attach to the next record.
    about: Option<About>,
    /// The events on the latest copy, held back until its `Reopened` record arrives.
    copy: Vec<TraceEvent>,
    /// The power cut on a copy that refutes the next record.
    refuting_cut: Option<CrashReport>,
    /// The event that broke a rule.
    pub(crate) broken_at: Option<usize>,
    pub(crate) broken_rule: Option<RuleId>,
    pub(crate) insight: Insight,
    /// Only for a user's protocol. They are no records, because they depend on the build.
    pub(crate) callers: Vec<(NodeId, Callers)>,
    pub(crate) calls: Calls,
    pub(crate) effects: StepEffects,
    /// The members are those of another crate. They keep lines of their own beside the events, and
    /// choose the names of their files.
    pub(crate) is_external: bool,
    /// Those lines were dropped up to this time.
    pub(crate) lines_dropped_until_us: Option<u64>,
    /// By the index of their event.
    pub(crate) step_notes: BTreeMap<usize, StepNote>,
    /// An estimate of the memory that `events` take.
    pub bytes: u64,
    /// The number of events that `window.rs` has dropped.
    pub(crate) omitted: u64,
    /// No event is missing from this index on.
    pub(crate) whole_from: usize,
}

impl Walkthrough {
    pub fn new(timed: bool, insight: Insight) -> Self {
        Walkthrough {
            timed,
            insight,
            ..Walkthrough::default()
        }
    }

    /// Adds the next record of the run. `broken`: this record or an earlier one broke a rule.
    pub fn record(&mut self, record: &Record, broken: bool) {
        let about = self.about.take();
        if matches!(record.event, TraceEvent::Reopened { .. }) {
            let copy = std::mem::take(&mut self.copy);
            // The events on a copy are kept only if its recovery broke a rule.
            if broken && self.broken_at.is_none() {
                for event in copy {
                    self.events.extend(line_of_copy(record, event));
                }
            }
        }
        if let Some(line) = line(record, &Style::CLUSTER) {
            self.bytes += super::window::bytes_of(record);
            self.calls.record(self.events.len(), record);
            self.events.push(TraceLine {
                record: record.clone(),
                about,
                text: without_margin(&line, record),
            });
        }
        let refuting_cut = self.refuting_cut.take().map(TraceEvent::PowerCut);
        if broken && self.broken_at.is_none() {
            self.events
                .extend(refuting_cut.and_then(|cut| line_of_copy(record, cut)));
            self.broken_at = self.events.len().checked_sub(1);
        }
    }

    /// The next record breaks a rule because of what this power cut on a copy loses.
    pub fn fail_next_record_by(&mut self, cut: CrashReport) {
        self.refuting_cut = Some(cut);
    }

    /// A rule is broken by what an open finds after this power cut on a copy. No record says so.
    pub fn fail_by_trial(
        &mut self,
        node: NodeId,
        cut: CrashReport,
        contents: Result<Contents, Complaint>,
    ) {
        let reopened = Record {
            time_us: self.events.last().map_or(0, |line| line.record.time_us),
            node: Some(node),
            event: TraceEvent::Reopened { contents },
        };
        self.on_a_copy(vec![TraceEvent::PowerCut(cut)]);
        self.record(&reopened, /* broken */ true);
    }

    /// What the power cut at this index has kept and lost. Empty for another event.
    pub fn fates_at(&self, at: usize) -> &[FateRow] {
        match &self.events[at].record.event {
            TraceEvent::PowerCut(report) => &report.fates,
            _ => &[],
        }
    }

    /// A step of a plan for one store. `text` is its line in the plan.
    pub fn step(&mut self, id: u32, text: &str, time_us: u64, node: NodeId) {
        let (_, after_id) = text.split_once(' ').unwrap_or_default();
        let note = after_id.to_owned();
        self.events.push(TraceLine {
            record: Record {
                time_us,
                node: Some(node),
                event: TraceEvent::Step { id, note },
            },
            about: None,
            text: format!("step {text}"),
        });
    }

    /// Adds a detail to the next record.
    pub fn about(&mut self, about: About) {
        self.about = Some(about);
    }

    /// Takes the events of a recovery on a copy. Call it just before recording `Reopened`.
    pub(crate) fn on_a_copy(&mut self, events: Vec<TraceEvent>) {
        self.copy = events;
    }
}

/// The line for an event on a copy. It gets the time and the node of `beside`.
fn line_of_copy(beside: &Record, event: TraceEvent) -> Option<TraceLine> {
    let record = Record {
        event,
        ..beside.clone()
    };
    let line = line(&record, &Style::CLUSTER)?;
    Some(TraceLine {
        text: format!("copy {}", without_margin(&line, &record)),
        about: Some(About::Copy),
        record,
    })
}

/// The first line, with single spaces, without time and node.
fn without_margin(line: &str, record: &Record) -> String {
    let first = line.lines().next().unwrap_or_default();
    let margin_words = if record.node.is_some() { 2 } else { 1 };
    let words: Vec<&str> = first.split_whitespace().skip(margin_words).collect();
    words.join(" ")
}
