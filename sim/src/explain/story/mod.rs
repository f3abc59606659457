//! Selects the few events of a failed run that explain the failure, and gives each a sentence: the
//! *story* that the user reads.
//!
//! By default a story only states facts (`context.rs`, `facts.rs`). `explain` lists the few rules that
//! have an explanation of their own, which names a cause only if the records prove it. Then the
//! injected faults are added, and `selection.rs` cuts the story down.

mod actions;
mod background;
mod commits;
mod context;
mod election;
mod explanation;
mod facts;
mod faults;
mod history;
mod leaders;
mod log;
mod messages;
mod outside;
mod reads;
mod recovery;
mod selection;
mod store;
mod stuck;
mod suspects;
mod unsynced;
mod words;

use self::explanation::Explanation;
pub(crate) use self::facts::FactGroup;
pub use self::faults::losses;
pub use self::history::power_cut;
use self::history::{EventIndex, History};
pub(crate) use self::suspects::Suspect;
pub use self::words::capital;
use self::words::ordinal;
use super::Walkthrough;
pub use crate::model::story::{Note, Story, Tone};
use crate::model::verdict::Invariant;
use crate::model::{Finding, Plan, RuleId};

impl Story {
    pub(crate) fn marks_a_cause(&self) -> bool {
        self.notes.iter().any(|note| note.tone == Tone::Mistake)
    }

    /// An external member's values and files only look like the engine's.
    pub(crate) fn notation_in(&self, trace: &Walkthrough) -> String {
        if trace.is_external {
            return String::new();
        }
        self.notation()
    }

    /// Explains the names of entries and segments in the story; empty if it has none.
    pub fn notation(&self) -> String {
        // Only the first name of each kind is explained, so the main sentences are searched first.
        let is_main = |note: &&Note| matches!(note.tone, Tone::Mistake | Tone::Symptom);
        let (main, others): (Vec<&Note>, Vec<&Note>) = self.notes.iter().partition(is_main);
        let words: Vec<&str> = [&self.finding, &self.reason]
            .into_iter()
            .chain(main.iter().chain(&others).map(|note| &note.text))
            .flat_map(|text| text.split(|c: char| c.is_whitespace() || "`,:;".contains(c)))
            .map(|word| word.trim_end_matches('.'))
            .collect();
        let two_numbers = |word: &str, separator| {
            let (one, other) = word.split_once(separator)?;
            Some((one.parse::<u64>().ok()?, other.parse::<u64>().ok()?))
        };
        let entry = words.iter().find_map(|word| two_numbers(word, '/'));
        let segment = words
            .iter()
            .find_map(|word| two_numbers(word.strip_prefix("log-")?, '.'));
        let mut sentences = Vec::new();
        if let Some((term, index)) = entry {
            sentences.push(format!(
                "{term}/{index} is entry {index} of the log, written in term {term}."
            ));
        }
        if let Some((base, generation)) = segment {
            sentences.push(format!(
                "log-{base}.{generation} is the segment that begins with entry {base}, the {} \
                 file of the log.",
                ordinal(generation)
            ));
        }
        sentences.join(" ")
    }
}

/// Explains the failure that the event `failed_at` shows.
pub(super) fn tell(
    walkthrough: &Walkthrough,
    failed_at: EventIndex,
    violation: &Finding,
    plan: &Plan,
) -> Story {
    let run = &History::new(walkthrough, failed_at, plan);
    if let Some(omission) = walkthrough.omission() {
        return context::tell_the_end(run, violation, &omission);
    }
    let explanation = explain(run, violation).unwrap_or_else(|| context::explain(run, violation));
    let mut story = Story {
        finding: explanation.finding,
        reason: String::new(),
        fix: "",
        notes: Vec::new(),
        entry: explanation.entry,
        on_disk: run.fails_on_disk(),
        end: failed_at,
    };
    // The background comes first, so that a note about the same event replaces it.
    let mut notes = if run.insight.reports_decisions {
        Vec::new()
    } else {
        outside::background(run)
    };
    notes.extend(explanation.notes);
    if let Some(cause) = explanation.cause {
        story.reason = cause.reason;
        story.fix = cause
            .mistake
            .and_then(run.insight.fix_for)
            .unwrap_or_default();
        notes.extend(cause.notes);
    }
    let mut faults = if plan.is_for_a_store() {
        store::step_notes(run)
    } else {
        faults::step_notes(run)
    };
    faults.extend(faults::power_cut_on_copy(run));
    story.notes = selection::select(run, faults, &notes, context::subject(run, violation));
    story
}

/// A note for each step of the plan that had an effect before the event `failed_at`.
pub fn step_notes(walkthrough: &Walkthrough, failed_at: EventIndex, plan: &Plan) -> Vec<Note> {
    faults::step_notes(&History::new(walkthrough, failed_at, plan))
}

pub(super) fn facts(
    walkthrough: &Walkthrough,
    story: &Story,
    violation: &Finding,
    plan: &Plan,
) -> Vec<FactGroup> {
    let run = History::new(walkthrough, story.end, plan);
    facts::collect(&run, violation, walkthrough.omitted == 0)
}

pub(super) fn suspects(walkthrough: &Walkthrough, story: &Story, plan: &Plan) -> Vec<Suspect> {
    let run = History::new(walkthrough, story.end, plan);
    suspects::find(&run, &walkthrough.calls, story)
}

/// Chooses by the exact rule. Another rule under the same invariant checks something else, even if it
/// fails at the same kind of event.
fn explain(run: &History, violation: &Finding) -> Option<Explanation> {
    let node = run.node(run.failed_at);
    let invariant = match violation.rule {
        RuleId::Invariant(invariant) => invariant,
        RuleId::VoteEvidence => return leaders::explain_forbidden_vote(run, node?),
        RuleId::SnapshotStored => return recovery::explain_unstored_snapshot(run, node?),
        RuleId::AlwaysRecoverable | RuleId::DoubtExplained | RuleId::SetAsideExplained => {
            return recovery::explain(run, violation);
        }
        _ => return None,
    };
    let won_term = run.event(run.failed_at).leads();
    match invariant {
        Invariant::FreshReads | Invariant::Linearizable if !run.insight.versions_are_indexes => {
            outside::explain_answers(run, violation)
        }
        Invariant::FreshReads => reads::explain_stale_read(run),
        Invariant::ElectionSafety => leaders::explain_two_leaders(run, node?, won_term?),
        Invariant::LeaderCompleteness if won_term.is_some() => {
            leaders::explain_incomplete_leader(run, node?, violation.about.entry?)
        }
        Invariant::AckedDurable | Invariant::RecoveryAvailable | Invariant::RecoveryIdempotent => {
            recovery::explain(run, violation)
        }
        _ => None,
    }
}
