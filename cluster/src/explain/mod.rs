//! Explains a failure of real programs, in a terminal and in the HTML report.

mod document;
mod lost_writes;
mod settings;
mod story;
mod whole_trace;

use afterimage_disk::__private::safe_line;
use afterimage_history::Unit;
use afterimage_sim::__private::external::{Account, failed_event};
use afterimage_sim::__private::{Outcome, RuleId};
use afterimage_sim::walkthrough::Story;
use serde_json::{Value, json};

pub use self::lost_writes::Reruns;
use self::whole_trace::WholeTrace;
use crate::model::{LogFocus, ProgramOutcome, TellingTime};

/// `None` if the run has not failed, or has no trace. Without `reruns`, no cause is looked for.
pub fn account(failed: &Outcome, reruns: Option<&Reruns>) -> Option<Account> {
    let (trace, violation) = (WholeTrace::of(failed)?, failed.violation.as_ref()?);
    let last_event = failed_event(trace.walkthrough)?;
    let verdict = failed.programs().failures().next()?;
    let mut story = story::tell(&trace, last_event, verdict, &failed.resolved);
    let source_lines = lost_writes::blame(&trace, violation, &failed.resolved, reruns, &mut story);
    let anomaly = trace.programs.conflict.anomaly.as_ref();
    let transactions = anomaly.map_or(Vec::new(), |(_, anomaly)| anomaly.lines(Unit::Line));
    settings::remark(failed, verdict, &mut story);
    Some(Account {
        times_us: story
            .notes
            .iter()
            .map(|note| trace.moment(note.at).0)
            .collect(),
        story,
        source_lines,
        quotations: vec![
            transactions.iter().map(|line| safe_line(line)).collect(),
            trace.programs.quoted.clone(),
        ],
        quotes_reason: matches!(
            trace.programs.focus,
            Some(LogFocus::Reason { .. } | LogFocus::Crash { .. })
        ),
    })
}

pub fn complete_document(
    outcome: &Outcome,
    story: Option<&Story>,
    run: &mut Value,
    events: &mut Vec<Value>,
) {
    if let Some(trace) = WholeTrace::of(outcome) {
        run["opens"] = json!(story.map(|story| trace.opening(story)));
        trace.merge_into(run, events);
    }
}

/// For a run of programs with its trace and its files.
pub fn telling_time(outcome: &Outcome) -> (u64, TellingTime) {
    let wrong_result = || {
        let trace = WholeTrace::of(outcome)?;
        let (_, entry) = trace.history_lines()[trace.programs.conflict.ends.last()?];
        Some((entry.time_us, TellingTime::WrongResult))
    };
    let failed_start = || {
        let violation = outcome.violation.as_ref();
        let node = violation
            .filter(|it| it.rule == RuleId::NodeRestarts)?
            .about
            .node?;
        let files = outcome.programs().files.get(node.0 as usize - 1)?;
        let start = files.last.start?;
        Some((start.at_us, TellingTime::FailedStart(start)))
    };
    (wrong_result().or_else(failed_start)).unwrap_or((outcome.simulated_us, TellingTime::End))
}
