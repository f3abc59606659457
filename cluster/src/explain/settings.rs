//! Names the settings of the plan and of the cluster file that a reader should know to judge a failure.

use afterimage_sim::report::RunReport;
use afterimage_sim::walkthrough::Story;

use crate::model::{Headline, ProgramFinding, ProgramOutcome};

/// Adds facts to the story's reason. None of them is claimed to be the cause.
pub(super) fn remark(failed: &RunReport, verdict: &ProgramFinding, story: &mut Story) {
    let facts = failed.programs();
    let remarks = [
        (verdict.headline == Headline::StaleCopy).then(|| {
            "If the system lets its copies lag, set `lag_limit` in the cluster file.".to_owned()
        }),
        facts.has_lost_first_start().then(|| {
            "This plan attacks the first start: it does not sync the disks before its faults."
                .to_owned()
        }),
        facts.wrong_clock.map(|(node, ahead_ms)| {
            let (by_ms, side) = (ahead_ms.abs(), if ahead_ms < 0 { "behind" } else { "ahead" });
            format!(
                "The clock of n{node} is still {by_ms} ms {side}, because the plan lacks `clocks_heal`."
            )
        }),
    ];
    for remark in remarks.into_iter().flatten() {
        story.reason = format!("{} {remark}", story.reason).trim_start().to_owned();
    }
}
