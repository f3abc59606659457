//! Cuts the notes about a failed run down to the few that a reader can take in.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_host::NodeId;

use super::background::origin_notes;
use super::faults::executed_steps;
use super::history::{EventIndex, History};
use super::{Note, Tone};
use crate::model::Target;

const NOTES_MAX: usize = 16;
/// Early faults of an unshrunk plan are dropped until the story has only this many notes.
const NOTES_SHORT: usize = 10;
/// A plan with more steps was probably not shrunk: some faults may have had no part in the failure.
const STEPS_SHRUNK: usize = 8;
/// Of a longer plan, the last so many faults on the failing node are always shown.
const OWN_FAULTS: usize = 5;

/// How likely a note is to matter, the least likely first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    /// The failure is about a disk. *Other*: at a node about which the story has only faults.
    FaultOfOtherDisk,
    /// *Early*: before the first promise or mistake.
    EarlyFaultOfOtherNode,
    EarlyFault,
    FaultOfUnshrunkPlan,
    /// A step for one store that is no fault. The facts list the plan.
    StoreStep,
    Plain,
    Fault,
    Promise,
    /// A fault on the failing node, or the origin of its state.
    OfFailingNode,
    Mistake,
    Symptom,
}

/// At most [`NOTES_MAX`] of the faults and of the explanation's notes, in the order of their
/// events.
pub(super) fn select(
    run: &History,
    faults: Vec<Note>,
    explanation: &[Note],
    failing: Option<NodeId>,
) -> Vec<Note> {
    let origins = failing.map_or_else(Vec::new, |node| origin_notes(run, node));
    let mut notes = one_per_event(explanation.iter().chain(&origins).chain(&faults));
    notes.retain(|note| note.at <= run.failed_at);
    let is_shrunk = run.plan.steps.len() <= STEPS_SHRUNK;
    // The record of a cluster's step belongs to no node.
    let targets: BTreeMap<_, _> = executed_steps(run)
        .map(|(at, step)| (at, step.action.target()))
        .collect();
    let is_own_fault = |note: &&Note| {
        let target = run
            .node(note.at)
            .map(Target::Node)
            .or_else(|| *targets.get(&note.at)?);
        note.tone == Tone::Fault && target.is_some() && target == failing.map(Target::Node)
    };
    let own_faults = notes.iter().rev().filter(is_own_fault).take(if is_shrunk {
        STEPS_SHRUNK
    } else {
        OWN_FAULTS
    });
    let essential: BTreeSet<EventIndex> = own_faults.chain(&origins).map(|note| note.at).collect();
    let is_essential = |note: &Note| essential.contains(&note.at);
    let early_until = notes
        .iter()
        .find(|note| matches!(note.tone, Tone::Mistake | Tone::Promise))
        .map_or(0, |note| note.at);
    let involved: BTreeSet<NodeId> = notes
        .iter()
        .filter(|note| note.tone != Tone::Fault)
        .filter_map(|note| run.node(note.at))
        .collect();
    let relevance = |note: &Note| {
        let is_elsewhere = run.node(note.at).is_some_and(|id| !involved.contains(&id));
        let is_early = note.at < early_until;
        match note.tone {
            Tone::Fault | Tone::Plain if is_essential(note) => Relevance::OfFailingNode,
            Tone::Fault if is_elsewhere && run.fails_on_disk() => Relevance::FaultOfOtherDisk,
            Tone::Fault if is_elsewhere && is_early => Relevance::EarlyFaultOfOtherNode,
            Tone::Fault if is_early => Relevance::EarlyFault,
            Tone::Fault if !is_shrunk => Relevance::FaultOfUnshrunkPlan,
            Tone::Fault => Relevance::Fault,
            Tone::Plain if targets.contains_key(&note.at) => Relevance::StoreStep,
            Tone::Plain => Relevance::Plain,
            Tone::Promise => Relevance::Promise,
            Tone::Mistake => Relevance::Mistake,
            Tone::Symptom => Relevance::Symptom,
        }
    };
    // Remove the least relevant note, the earliest of equals, until the story is short enough.
    while let Some((lowest, position)) = notes.iter().map(relevance).zip(0..).min() {
        let is_unlikely = lowest < Relevance::EarlyFault
            || (lowest == Relevance::EarlyFault && notes.len() > NOTES_SHORT);
        // Each fault of a shrunk plan is needed for the failure, however unlikely it looks.
        if notes.len() <= NOTES_MAX && (is_shrunk || !is_unlikely) {
            break;
        }
        notes.remove(position);
    }
    notes
}

/// Of several notes about one event, a symptom stays, else a mistake, else an acknowledgement, else
/// the last one.
fn one_per_event<'a>(notes: impl Iterator<Item = &'a Note>) -> Vec<Note> {
    let mut notes: Vec<&Note> = notes.collect();
    // Those sort last, so they replace the other notes in the map.
    notes.sort_by_key(|note| {
        [Tone::Symptom, Tone::Mistake, Tone::Promise].map(|tone| note.tone == tone)
    });
    let mut by_event = BTreeMap::new();
    for note in notes {
        by_event.insert(note.at, note.clone());
    }
    by_event.into_values().collect()
}
