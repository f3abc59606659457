//! `cluster --known`: reports on the failures that the user knows.

use std::collections::BTreeSet;
use std::io::{self, Write};

use afterimage_cluster::{GapClass, ProgramOutcome, signature_groups};
use afterimage_disk::diagnostic::safe_line;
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

/// The text of each row `known` of the summary.
pub fn rows(report: &CampaignReport) -> Vec<String> {
    let mut counts = Counts::new();
    for run in &report.totals.known_failures {
        *counts.entry(run.known.clone().into()).or_default() += 1;
    }
    let row = |(text, runs)| format!("{text} ({})", plural(runs, "run"));
    counts.into_iter().map(row).collect()
}

/// What the summary says about the known texts themselves.
pub fn remarks(report: &CampaignReport) -> impl Iterator<Item = (GapClass, String)> {
    let unmatched = report.unmatched_known.iter().map(|text| {
        let remark = format!("--known {} matches no failure", shell_word(text));
        (GapClass::Fact, remark)
    });
    let (known_runs, runs) = (report.totals.set_aside, report.totals.seeds);
    let crowded = (2 * known_runs > runs).then(|| {
        let runs = plural(runs, "run");
        let remark = format!(
            "{known_runs} of {runs} had a known failure, which can cut a run short or hide another; \
             leave its faults out of `faults`"
        );
        (GapClass::Sampled, remark)
    });
    unmatched.chain(crowded)
}

/// Lists the signatures of the failures as the text to paste, with the most harmful first.
pub fn print_signatures(out: &mut impl Write, report: &CampaignReport) -> io::Result<()> {
    let failures = &report.totals.failures;
    let signed = (failures.iter()).filter_map(|it| Some((it.signature.as_ref()?, it.seed.0)));
    let mut groups = Vec::from_iter(signature_groups(signed).into_iter().map(|group| {
        let members = failures
            .iter()
            .filter(|it| group.seeds.contains(&it.seed.0));
        let impacts = Vec::from_iter(members.filter_map(|it| it.impact.as_ref()));
        (group, impacts)
    }));
    // Shards of older versions have no impacts, and come last.
    groups.sort_by_key(|(_, impacts)| (impacts.is_empty(), impacts.iter().map(|it| it.harm).min()));
    if !groups.is_empty() {
        writeln!(
            out,
            "\nTo get past a failure, pass its signature, or add it to `known` in the cluster file:"
        )?;
    }
    for (group, impacts) in groups {
        for headline in BTreeSet::from_iter(impacts.iter().map(|it| &it.headline)) {
            writeln!(out, "  # {}.", safe_line(headline))?;
        }
        let text = shell_word(&safe_line(&group.signature.to_string()));
        let runs = plural(group.seeds.len() as u64, "run");
        let early = match impacts.iter().filter(|it| it.first_start).count() {
            0 => String::new(),
            count => format!("; in {count}, writes of the first start were lost"),
        };
        let first = group.seeds[0];
        writeln!(out, "  --known {text}  # {runs}, first {first:#x}{early}")?;
    }
    out.flush()
}
