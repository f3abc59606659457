//! Decides whether a failure is one that the user knows, from `--known` or from the cluster file.

mod signature;

use afterimage_sim::execute::SeedRun;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::{Refusal, RunReport};
use afterimage_sim::run::RunOptions;
use serde::Deserialize;

pub use self::signature::{Signature, kind_of, signature_groups};
use crate::model::{Focus, ProgramFinding, ProgramOutcome};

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
    fn matches(&self, run: &RunReport, finding: &ProgramFinding) -> bool {
        let own = Signature::of_finding(run, finding);
        let message = format!("{}: {}", finding.found.rule, finding.found.detail);
        let is_said = |part: &str| {
            let lines = finding.last_words.iter().chain(&finding.quoted);
            let mut texts = [&own.symptom, &message].into_iter().chain(lines);
            texts.any(|text| text.contains(part))
        };
        // All lacks of service have the same message, and all crash reports of a program the same end.
        let is_logged = |part: &str| finding.node_logs.iter().any(|it| it.contains(part));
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
    /// A text has matched each failure of the run. The first one has matched its verdict.
    Suppressed,
    /// This plan has an unknown failure, which is its verdict under this focus. It is the run's own plan,
    /// or that plan without the faults of the known failures.
    Uncovered(Box<Plan>, Focus),
    /// A further run was interrupted.
    Undecided,
}

/// A plan has many faults, so the presence of the named ones does not show that they are the cause.
/// The plan is therefore run again without them. That also tests what the known failure has cut short.
pub fn triage(known: &[KnownText], run: &SeedRun) -> Triage {
    let mut matched = Vec::new();
    let ruling = rule_on(known, run, &mut matched);
    Triage { matched, ruling }
}

fn rule_on(known: &[KnownText], run: &SeedRun, matched: &mut Vec<String>) -> Ruling {
    if run.report.rule().is_none() {
        return Ruling::Stands;
    }
    let mut reduced: Option<RunReport> = None;
    loop {
        let failed = reduced.as_ref().unwrap_or(&run.report);
        let (mut plan, mut unknown) = (failed.resolved.clone(), None);
        for (place, finding) in failed.programs().failures().enumerate() {
            let matching = Vec::from_iter(known.iter().filter(|it| it.matches(failed, finding)));
            matched.extend(matching.iter().map(|it| it.text.clone()));
            match matching.iter().min_by_key(|it| it.parts.faults.len()) {
                Some(widest) => plan = widest.parts.plan_without_faults(&plan),
                None => unknown = unknown.or(Some((place, &finding.found))),
            }
        }
        match unknown {
            Some((0, _)) if reduced.is_none() => return Ruling::Stands,
            Some((_, found)) => {
                let focus = Focus::Finding(found.rule, found.detail.clone());
                return Ruling::Uncovered(failed.resolved.clone().into(), focus);
            }
            // Each round removes something from the plan, so the loop ends.
            None if plan == failed.resolved => return Ruling::Suppressed,
            None => {}
        }
        let again = run.runner.run_with(&plan, RunOptions::default());
        if matches!(again.refusal, Some(Refusal::Interrupted)) {
            return Ruling::Undecided;
        } else if again.rule().is_none() {
            return Ruling::Suppressed;
        }
        reduced = Some(again);
    }
}
