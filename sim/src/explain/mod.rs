//! Picks the few events of a run that explain its failure, its *story*, and makes the HTML
//! report. This happens only if a trace is asked for, not in the ordinary runs of a campaign.

mod data;
pub(crate) mod explained;
pub(crate) mod fate;
pub mod page;
mod passing_run;
mod spans;
pub(crate) mod story;

pub use self::explained::Explained;
use crate::model::RunReport;
use crate::model::story::Story;
use crate::model::trace::TraceEvent;
use crate::model::walkthrough::events::{TraceLine, Walkthrough};
pub use fate::Fate;
pub use passing_run::PassingRun;
pub(crate) use story::{FactGroup, Suspect};
pub use story::{capital, losses, power_cut, step_notes};

/// The event that has broken a rule, or else the last one.
pub fn failed_event(trace: &Walkthrough) -> Option<usize> {
    let last = trace.events.len().checked_sub(1)?;
    Some(trace.broken_at.unwrap_or(last))
}

impl Walkthrough {
    /// The events that explain the failure of this run; `None` if it did not fail.
    pub fn story(&self, report: &RunReport) -> Option<Story> {
        let violation = report.violation.as_ref()?;
        let end = failed_event(self)?;
        Some(story::tell(self, end, violation, &report.resolved))
    }

    /// What is shown in place of a cause. Members that report no decisions have only their story.
    pub(crate) fn facts(&self, report: &RunReport, story: &Story) -> Vec<FactGroup> {
        let is_decision = |line: &TraceLine| matches!(line.record.event, TraceEvent::Engine(_));
        let is_opaque = !self.insight.reports_decisions && !self.events.iter().any(is_decision);

        match &report.violation {
            Some(violation) if !is_opaque && !story.marks_a_cause() => {
                story::facts(self, story, violation, &report.resolved)
            }
            _ => Vec::new(),
        }
    }

    /// The mistakes of a user's protocol that the records show, if `story` names no cause yet.
    pub(crate) fn suspects(&self, report: &RunReport, story: &Story) -> Vec<Suspect> {
        if self.insight.reports_decisions || story.marks_a_cause() || self.omitted > 0 {
            return Vec::new();
        }
        story::suspects(self, story, &report.resolved)
    }
}
