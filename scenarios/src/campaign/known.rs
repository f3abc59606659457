//! `cluster --known`: reports on the failures that the user knows.

use std::io::{self, Write};

use afterimage_cluster::__private::{ProgramOutcome, signature_groups};
use afterimage_disk::__private::safe_line;
use afterimage_disk::numbers::plural;
use serde::{Deserialize, Serialize};

use super::SeedRun;
use super::report::{CampaignReport, Counts};
use crate::cli::shell_word;
use crate::json::Number;

/// A suppressed run, as the JSON report has it.
#[derive(Debug, Serialize, Deserialize)]
pub struct KnownRun {
    pub seed: Number,
    pub scenario: String,
    rule: String,
    pub detail: String,
    /// The text that it has matched.
    pub known: String,
    /// The other failures of the run, which are known too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    also: Vec<String>,
}

impl KnownRun {
    /// `known` is the text that has suppressed the run's failure.
    pub fn of(run: &SeedRun, known: String) -> Self {
        let rule = run.report.rule().expect("only a failure is suppressed");
        KnownRun {
            seed: Number(run.seed),
            scenario: run.scenario.to_owned(),
            rule: rule.to_string(),
            detail: run.report.detail().to_owned(),
            known,
            also: run.report.programs().further_failures(),
        }
    }
}

/// The end of the line of verdicts.
pub fn count(set_aside: u64) -> String {
    match set_aside {
        0 => String::new(),
        count => format!(", {count} suppressed as known"),
    }
}

/// The name and the text of each row of the summary.
pub fn rows(report: &CampaignReport) -> Vec<(&'static str, String)> {
    let mut counts = Counts::new();
    for run in &report.totals.known_failures {
        *counts.entry(run.known.clone().into()).or_default() += 1;
    }
    let suppressed = counts
        .iter()
        .map(|(text, runs)| ("known", format!("{text} ({})", plural(*runs, "run"))));
    let unmatched = report.unmatched_known.iter().map(|text| {
        let warning = format!("--known {} matches no failure", shell_word(text));
        ("warning", warning)
    });
    let (known_runs, runs) = (report.totals.set_aside, report.totals.seeds);
    let crowded = (2 * known_runs > runs).then(|| {
        let runs = plural(runs, "run");
        let warning = format!(
            "{known_runs} of {runs} had a known failure, which can cut a run short or hide another; \
             leave its faults out of `faults`"
        );
        ("warning", warning)
    });
    suppressed.chain(unmatched).chain(crowded).collect()
}

/// Lists the signatures of the failures, as the text to paste.
pub fn print_signatures(out: &mut impl Write, report: &CampaignReport) -> io::Result<()> {
    let failures = report.totals.failures.iter();
    let groups =
        signature_groups(failures.filter_map(|it| Some((it.signature.as_ref()?, it.seed.0))));
    if !groups.is_empty() {
        writeln!(
            out,
            "\nTo get past a failure, pass its signature, or add it to `known` in the cluster file:"
        )?;
    }
    for group in groups {
        let text = shell_word(&safe_line(&group.signature.to_string()));
        let runs = plural(group.seeds.len() as u64, "run");
        writeln!(
            out,
            "  --known {text}  # {runs}, first {:#x}",
            group.seeds[0]
        )?;
    }
    out.flush()
}
