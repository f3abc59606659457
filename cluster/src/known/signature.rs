//! The *signature* of a failure of real programs: what stays the same when other seeds meet the same
//! bug. In doubt it is too narrow, because a wide one would hide new bugs once it is known.

use std::collections::BTreeSet;
use std::fmt;

use afterimage_disk::diagnostic::safe_line;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::verdict::{Invariant, RuleId};
use serde::{Deserialize, Serialize};

use crate::model::{ProgramFinding, ProgramOutcome};

const FAULTS_BEGIN: &str = " [faults: ";
/// A time of day, once its numbers are masked.
const TIME: &str = "N:N:N";

/// The text of a signature, or a part of one that the user has given as known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Signature {
    pub symptom: String,
    pub faults: BTreeSet<String>,
}

impl Signature {
    /// `None` if the run has broken no rule.
    pub fn of(run: &RunReport) -> Option<Self> {
        let verdict = run.programs().failures().next()?;
        Some(Signature::of_finding(run, verdict))
    }

    pub(super) fn of_finding(run: &RunReport, finding: &ProgramFinding) -> Self {
        let (rule, detail) = (finding.found.rule, &without_machines(&finding.found.detail));
        let mut symptom = match rule {
            // Their messages list operations, which differ in each run.
            RuleId::Invariant(Invariant::Linearizable)
            | RuleId::ElementsKept
            | RuleId::CopiesAgree
            | RuleId::OneLog
            | RuleId::ElementsAdded => rule.to_string(),
            // After the anomaly's name come its transactions.
            RuleId::Isolated => format!("{rule}: {}", before(detail, ":")),
            // An assertion keeps its name when its source line or its values change.
            RuleId::Own(_) => format!("{rule}: {}", before(before(detail, " at "), ", with ")),
            _ => format!("{rule}: {detail}"),
        };
        for line in &finding.last_words {
            symptom += &format!(" | {}", without_numbers(line));
        }
        // A power cut is also a restart, even if it finds nothing unsynced.
        let has_struck = |kind: &str| kind == "crash" && run.activity.crashes > 0;
        let kinds = run.kinds.iter();
        Signature {
            // Single quotes must be able to enclose it, in a shell and in TOML.
            symptom: safe_line(&symptom).replace('\'', "\""),
            faults: kinds
                .filter(|(kind, had_effect)| **had_effect || has_struck(kind))
                .map(|(kind, _)| fault_name(kind).to_owned())
                .collect(),
        }
    }

    /// Whether `other` has the same symptom, and at least these faults.
    pub fn covers(&self, other: &Self) -> bool {
        self.symptom == other.symptom && self.faults.is_subset(&other.faults)
    }

    pub fn plan_without_faults(&self, plan: &Plan) -> Plan {
        let is_named = |kind| self.faults.contains(fault_name(kind));
        let mut plan = plan.clone();
        plan.steps.retain(|step| !is_named(step.action.name()));
        if is_named("net-reorder") {
            plan.net.reorder = afterimage_disk::rng::Ratio::NEVER;
        }
        plan
    }
}

/// What excused findings of different runs have in common. Their last words only go into an example.
pub fn kind_of(finding: &ProgramFinding) -> String {
    let (rule, reason) = (
        finding.found.rule,
        finding.exemption.map_or("", |it| it.reason),
    );
    match rule {
        // The length of the outage and the majority differ in each run.
        RuleId::MajorityWrites => format!("{rule}, {reason}"),
        _ => format!(
            "{rule}: {}, {reason}",
            without_machines(&finding.found.detail)
        ),
    }
}

/// The name that `faults` in a cluster file has for a kind of step.
fn fault_name(kind: &str) -> &str {
    match kind {
        "crash" | "crash_on_ack" => "power-cut",
        "kill_after" => "kill",
        "lose" => "partition",
        "stall" | "preempt" => "pause",
        "fail" => "io-error",
        "full" => "full-disk",
        "slow" => "slow-disk",
        "hold" | "net-reorder" => "delay",
        "jump" => "clock-jump",
        same => same,
    }
}

fn before<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or(text, |(start, _)| start)
}

/// Other numbers stay, because an exit status tells bugs apart.
fn without_machines(detail: &str) -> String {
    replace_words(detail, |word| {
        let (letter, number) = word.split_at(1);
        match (letter, number.parse::<u8>()) {
            ("n", Ok(_)) => "a node",
            ("c", Ok(_)) => "a client",
            _ => word,
        }
    })
}

/// Masks each word that has a digit, and drops a leading timestamp.
fn without_numbers(line: &str) -> String {
    let has_digit = |word: &str| word.contains(|c: char| c.is_ascii_digit());
    let masked = replace_words(line, |word| if has_digit(word) { "N" } else { word });
    let is_date = |text: &str| {
        let mut words = text.split(|c: char| !c.is_alphabetic());
        words.all(|word| word.len() <= "Jan".len())
    };
    let words = Vec::from_iter(masked.split_whitespace());
    let time = words.iter().position(|word| word.contains(TIME));
    let after_date = time.filter(|&at| words[..=at].iter().all(|word| is_date(word)));
    words[after_date.map_or(0, |at| at + 1)..].join(" ")
}

/// A word is a run of ASCII letters and digits.
fn replace_words(text: &str, replace: impl Fn(&str) -> &str) -> String {
    let mut replaced = String::new();
    for part in text.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
        let word = part.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        if !word.is_empty() {
            replaced += replace(word);
        }
        replaced += &part[word.len()..];
    }
    replaced
}

impl From<String> for Signature {
    fn from(text: String) -> Self {
        let padded = format!(" {text}");
        let parts = (padded.strip_suffix(']')).and_then(|rest| rest.rsplit_once(FAULTS_BEGIN));
        match parts {
            Some((symptom, faults)) => Signature {
                symptom: symptom.trim().to_owned(),
                faults: faults.split(',').map(|it| it.trim().to_owned()).collect(),
            },
            None => Signature {
                symptom: text,
                faults: BTreeSet::new(),
            },
        }
    }
}

impl From<Signature> for String {
    fn from(signature: Signature) -> Self {
        signature.to_string()
    }
}

impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.symptom)?;
        if self.faults.is_empty() {
            return Ok(());
        }
        let faults = Vec::from_iter(self.faults.iter().map(String::as_str));
        write!(f, "{FAULTS_BEGIN}{}]", faults.join(", "))
    }
}

/// The failures that one signature covers.
#[derive(Debug, PartialEq)]
pub struct SignatureGroup<'a> {
    pub signature: &'a Signature,
    pub seeds: Vec<u64>,
}

/// Puts each failure under the signature with the fewest faults that covers it. The result does not
/// depend on the order of the failures, so merged shards give that of the whole campaign.
pub fn signature_groups<'a>(
    failures: impl Iterator<Item = (&'a Signature, u64)>,
) -> Vec<SignatureGroup<'a>> {
    let mut failures = Vec::from_iter(failures);
    failures.sort_by_key(|&(signature, seed)| (signature.faults.len(), seed));
    let mut groups: Vec<SignatureGroup<'_>> = Vec::new();
    for (signature, seed) in failures {
        match groups.iter_mut().find(|it| it.signature.covers(signature)) {
            Some(group) => group.seeds.push(seed),
            None => groups.push(SignatureGroup {
                signature,
                seeds: vec![seed],
            }),
        }
    }
    for group in &mut groups {
        group.seeds.sort_unstable();
    }
    groups.sort_by_key(|group| group.seeds[0]);
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_differs_between_seeds_is_masked_and_nothing_else() {
        assert_eq!(
            without_machines("no write of c12 through n3 at main.rs:7 (exit status: 1) né"),
            "no write of a client through a node at main.rs:7 (exit status: 1) né"
        );
        for (line, masked) in [
            (
                "669:M 01 Jan 2030 00:00:03.117 # Bad file a.1.aof",
                "# Bad file a.N.aof",
            ),
            ("2030-01-01T00:00:03Z  member 8e9e05c5", "member N"),
            ("lease expired at 00:00:03", "lease expired at N:N:N"),
        ] {
            assert_eq!(without_numbers(line), masked);
        }
    }

    #[test]
    fn a_signature_survives_its_text() {
        for text in ["a [b]", "a [faults: kill] | b [faults: kill, pause]"] {
            assert_eq!(Signature::from(text.to_owned()).to_string(), text);
        }
        let parsed = Signature::from("a  [faults: pause,kill]".to_owned());
        assert_eq!(parsed.to_string(), "a [faults: kill, pause]");
    }

    #[test]
    fn a_group_has_one_symptom_and_the_faults_that_all_its_failures_share() {
        let texts = [
            "a [faults: kill, pause]",
            "a [faults: pause, reset]",
            "b [faults: kill]",
            "a [faults: kill]",
        ];
        let signatures = texts.map(|text| Signature::from(text.to_owned()));
        let failures = Vec::from_iter(signatures.iter().zip(0..));
        let found = signature_groups(failures.iter().copied());
        let listed = found.iter().map(|it| (it.signature, &it.seeds[..]));
        let [_, reset, other, kill] = &signatures;
        assert_eq!(
            Vec::from_iter(listed),
            [(kill, &[0, 3][..]), (reset, &[1]), (other, &[2])]
        );
        assert_eq!(signature_groups(failures.into_iter().rev()), found);
    }
}
