//! Chooses the time at which a copy of the nodes' files tells most about a failure.

use afterimage_sim::report::RunReport;
use afterimage_sim::verdict::RuleId;

use super::whole_trace::WholeTrace;
use crate::model::{ProgramOutcome, TellingTime, index_of};

/// For a run of programs with its trace and its files.
pub fn telling_time(outcome: &RunReport) -> (u64, TellingTime) {
    let found = wrong_result(outcome).or_else(|| failed_start(outcome));
    found.unwrap_or((outcome.simulated_us, TellingTime::End))
}

fn wrong_result(outcome: &RunReport) -> Option<(u64, TellingTime)> {
    let trace = WholeTrace::of(outcome)?;
    let (_, entry) = trace.history_lines()[trace.programs.conflict.ends.last()?];
    Some((entry.time_us, TellingTime::WrongResult))
}

fn failed_start(outcome: &RunReport) -> Option<(u64, TellingTime)> {
    let violation = outcome.violation.as_ref()?;
    let node = (violation.about.node).filter(|_| violation.rule == RuleId::NodeRestarts)?;
    let start = outcome.programs().files.get(index_of(node))?.last.start?;
    Some((start.at_us, TellingTime::FailedStart(start)))
}
