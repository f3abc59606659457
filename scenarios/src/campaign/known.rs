//! `cluster --known`: decides whether a failure is one that the user knows, and reports on those.

use std::io::{self, Write};

use afterimage_disk::__private::safe_line;
use afterimage_disk::numbers::plural;
use afterimage_sim::__private::Outcome;
use afterimage_sim::run::RunOptions;
use serde::{Deserialize, Serialize};

use super::SeedRun;
use super::report::{CampaignReport, Counts};
use super::signature::{self, Signature};
use crate::cli::shell_word;
use crate::json::Number;

/// A text of `--known` or of the key `known`.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub struct KnownText {
    pub text: String,
    parts: Signature,
}

impl TryFrom<String> for KnownText {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parts = Signature::from(text.clone());
        if parts.symptom.trim().is_empty() {
            return Err("a known failure needs a part of its message, or it would match any");
        }
        Ok(KnownText { text, parts })
    }
}

impl KnownText {
    fn matches(&self, run: &Outcome) -> bool {
        let Some((own, rule)) = Signature::of(run).zip(run.rule()) else {
            return false;
        };
        let message = format!("{rule}: {}", run.detail());
        let is_said = |part: &str| {
            let mut texts = [&own.symptom, &message]
                .into_iter()
                .chain(&run.programs.last_words);
            texts.any(|text| text.contains(part))
        };
        // All lacks of service have the same message, and all crash reports of a program the same end.
        let is_logged = |part: &str| run.programs.node_logs.iter().any(|it| it.contains(part));
        let symptom = &self.parts.symptom;
        let is_narrowed = (symptom.split_once(" | "))
            .is_some_and(|(first, rest)| is_said(first) && rest.split(" | ").all(is_logged));
        self.parts.faults.is_subset(&own.faults) && (is_said(symptom) || is_narrowed)
    }
}

/// What the known texts make of a run.
#[derive(Default)]
pub struct Triage {
    /// Each text that has matched.
    pub matched: Vec<String>,
    pub ruling: Ruling,
}

#[derive(Default)]
pub enum Ruling {
    /// The run keeps its verdict.
    #[default]
    Stands,
    Suppressed(KnownRun),
    /// The plan fails in an unknown way without the faults of the known failure. This is that run.
    Uncovered(Box<Outcome>),
}

/// A suppressed run, as the JSON report has it.
#[derive(Debug, Serialize, Deserialize)]
pub struct KnownRun {
    pub seed: Number,
    pub scenario: String,
    rule: String,
    pub detail: String,
    /// The text that it has matched.
    pub known: String,
}

/// A plan has many faults, so the presence of the named ones does not show that they are the cause.
/// The plan is therefore run again without them. That also tests what the known failure has cut short.
pub fn triage(known: &[KnownText], run: &SeedRun) -> Triage {
    let mut triage = Triage::default();
    let Some(rule) = run.report.rule() else {
        return triage;
    };
    let mut reduced: Option<Outcome> = None;
    loop {
        let failed = reduced.as_ref().unwrap_or(&run.report);
        let matching = Vec::from_iter(known.iter().filter(|it| it.matches(failed)));
        let Some(widest) = matching.iter().min_by_key(|it| it.parts.faults.len()) else {
            triage.ruling = reduced.map_or(Ruling::Stands, |it| Ruling::Uncovered(it.into()));
            return triage;
        };
        triage
            .matched
            .extend(matching.iter().map(|it| it.text.clone()));
        let plan = widest.parts.plan_without_faults(&failed.resolved);
        // Each round removes something from the plan, so the loop ends.
        let again =
            (plan != failed.resolved).then(|| run.runner.run_with(&plan, RunOptions::default()));
        reduced = again.filter(|it| it.rule().is_some());
        if reduced.is_none() {
            triage.ruling = Ruling::Suppressed(KnownRun {
                seed: Number(run.seed),
                scenario: run.scenario.to_owned(),
                rule: rule.to_string(),
                detail: run.report.detail().to_owned(),
                known: triage.matched[0].clone(),
            });
            return triage;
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
    suppressed.chain(unmatched).collect()
}

/// Lists the signatures of the failures, as the text to paste.
pub fn print_signatures(out: &mut impl Write, report: &CampaignReport) -> io::Result<()> {
    let failures = report.totals.failures.iter();
    let groups =
        signature::groups(failures.filter_map(|it| Some((it.signature.as_ref()?, it.seed.0))));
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
