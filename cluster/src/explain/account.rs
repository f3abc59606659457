//! Puts the parts of an explanation together.

use afterimage_disk::diagnostic::safe_line;
use afterimage_history::Unit;
use afterimage_sim::explain::failed_event;
use afterimage_sim::report::RunReport;
use afterimage_sim::walkthrough::Account;

use super::lost_writes::{self, Reruns};
use super::whole_trace::WholeTrace;
use super::{settings, story};
use crate::model::{LogFocus, ProgramOutcome};

/// `None` if the run has not failed, or has no trace. Without `reruns`, no cause is looked for.
pub fn account(failed: &RunReport, reruns: Option<&Reruns>) -> Option<Account> {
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
