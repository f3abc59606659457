//! Decides whether a failure is one that the user knows, from `--known` or from the cluster file.

mod signature;

use afterimage_sim::__private::{Outcome, SeedRun};
use afterimage_sim::run::RunOptions;
use serde::Deserialize;

pub use self::signature::{Signature, signature_groups};
use crate::model::ProgramOutcome;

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
                .chain(&run.programs().last_words);
            texts.any(|text| text.contains(part))
        };
        // All lacks of service have the same message, and all crash reports of a program the same end.
        let is_logged = |part: &str| run.programs().node_logs.iter().any(|it| it.contains(part));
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
    /// The first of the texts that have matched suppresses the failure.
    Suppressed,
    /// The plan fails in an unknown way without the faults of the known failure. This is that run.
    Uncovered(Box<Outcome>),
}

/// A plan has many faults, so the presence of the named ones does not show that they are the cause.
/// The plan is therefore run again without them. That also tests what the known failure has cut short.
pub fn triage(known: &[KnownText], run: &SeedRun) -> Triage {
    let mut triage = Triage::default();
    if run.report.rule().is_none() {
        return triage;
    }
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
            triage.ruling = Ruling::Suppressed;
            return triage;
        }
    }
}
