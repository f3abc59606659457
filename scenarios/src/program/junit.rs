//! The JUnit report of a program's crash test: a case for each finding, or one for the verdict.

use afterimage_disk::diagnostic::PLAIN;
use afterimage_recorder::{ReplayCommand, TestOutcome, TestReport, listed_findings};

use super::text_options;
use crate::junit::{Junit, error, failure, passed, skipped};

pub(super) const SUITE: &str = "test";

pub fn write_junit(
    mut junit: Junit,
    report: &TestReport,
    replay: ReplayCommand<'_>,
    require_complete: bool,
) {
    for (number, finding) in (1..).zip(listed_findings(report, replay)) {
        let diagnostic = &finding.diagnostic;
        let status = if finding.counts() {
            failure(
                &diagnostic.label,
                &diagnostic.title,
                &diagnostic.render(PLAIN),
            )
        } else {
            skipped(&diagnostic.label)
        };
        // Findings can have the same title, and CI systems show only one case of each name.
        junit.add(SUITE, &format!("{number}. {}", diagnostic.title), status);
    }
    if let Some(verdict) = report.headline() {
        let status = match report.outcome(require_complete) {
            TestOutcome::Passed => passed(),
            _ => error(&verdict),
        };
        let text = text_options(/* is_verbose */ true, replay).render(report);
        junit
            .add(SUITE, "crash states", status)
            .set_system_out(text);
    }
    if report.interrupted {
        junit.add_gap(SUITE, "interrupted by a signal");
    } else if !report.complete && !report.is_blind() {
        let what = "the search is incomplete";
        junit.add(SUITE, what, skipped(what));
    }
    junit.write(report.wall_s);
}
