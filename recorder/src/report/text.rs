//! Renders a [`TestReport`] for a terminal: its findings, the verdict, and what limits that.

use std::fmt;

use afterimage_disk::diagnostic::{Emphasis, PLAIN, Paint, labelled, safe_line};
use afterimage_disk::numbers::plural;

use super::findings::{ReplayCommand, listed_findings};
use super::{TestOutcome, TestReport, TestResult};

pub struct TextOptions<'a> {
    pub is_verbose: bool,
    /// What the reader can do to get the verbose report.
    pub more: &'a str,
    pub paint: Paint,
    pub replay: ReplayCommand<'a>,
}

/// `{:#}` adds all remarks, and what only POSIX permits.
impl fmt::Display for TestReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = TextOptions {
            is_verbose: f.alternate(),
            more: "Test::verbose",
            paint: PLAIN,
            replay: &|_, _| None,
        };
        f.write_str(&options.render(self))
    }
}

impl fmt::Display for TestResult<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.report.fmt(f)
    }
}

impl TextOptions<'_> {
    pub fn render(&self, report: &TestReport) -> String {
        let (paint, findings) = (self.paint, listed_findings(report, self.replay));
        let mut text = String::new();
        for finding in &findings {
            if self.is_verbose || finding.counts() {
                text += &(finding.diagnostic.render(paint) + "\n");
            }
        }
        let counted = findings.iter().filter(|it| it.counts()).count();
        let count = plural(counted as u64, "finding");
        let verdict = report
            .headline()
            .unwrap_or_else(|| format!("{count} on {}.", report.profile));
        let emphasis = match report.outcome(/* require_complete */ true) {
            TestOutcome::Passed => Emphasis::Good,
            TestOutcome::Failed => Emphasis::Bad,
            TestOutcome::Inconclusive => Emphasis::Doubtful,
        };
        // It is not wrapped, so that `grep` finds any part of it.
        text += &paint(emphasis, &safe_line(&verdict));
        if report.has_failures() || !report.tested_no_power_cut() {
            text += &format!(" {}.", report.totals());
        }
        text.push('\n');
        for (label, remark) in self.remarks(report, findings.len() - counted) {
            text += &labelled("", label, &remark, |label| paint(Emphasis::Strong, label));
        }
        text
    }

    fn remarks(&self, report: &TestReport, posix_only: usize) -> Vec<(&'static str, String)> {
        let sentence = |(label, text)| (label, format!("{text}."));
        if self.is_verbose {
            let notes = report.notes.iter().map(|note| ("Note", note.clone()));
            return report
                .remarks()
                .into_iter()
                .chain(notes)
                .map(sentence)
                .collect();
        }
        let more = match posix_only as u64 {
            0 => self.more.to_owned(),
            count => {
                let findings = plural(count, "finding");
                format!("{} shows {findings} that only POSIX permits.", self.more)
            }
        };
        report
            .main_remarks()
            .into_iter()
            .map(sentence)
            .chain([("More", more)])
            .collect()
    }
}
