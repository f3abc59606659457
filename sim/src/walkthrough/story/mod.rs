//! Selects the few events of a failed run that explain the failure: its *story*. The entry point is
//! `tell`. To *tell* an event is to add it to the story, with a sentence for the reader.
//!
//! The search goes backwards from the event that violated an invariant. That event refers to a
//! leader, an entry, a read or a file, and each of these has its own search for the events that led
//! to it. The plan's faults are added too. On the way, the earlier event at which a node departed
//! from the protocol is marked as the cause. Nothing here knows which bug was planted.
//!
//! Most submodules add methods to [`Teller`]. `tell_..` adds events. `explain_..` also returns what
//! broke, why, or both ([`FindingAndReason`]), or `None` if the failure is of another kind. An
//! event is given by its index in the run, often called `at`; `what` is the event itself.

mod breaches;
mod commits;
mod corrupt_file;
mod elections;
mod faults;
mod finding;
mod follower;
mod history;
mod last_events;
mod loss;
mod members;
mod messages;
mod reads;
mod recovery;
mod rules;
mod store;
mod stuck;

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::NodeId;

use self::history::History;
use super::TraceLine;
use crate::plan::{Plan, STORE};
use crate::trace::TraceEvent;
use crate::trace::names::{EntryName, node_names};
use crate::verdict::Violation;

/// The maximum number of events that a reader can take in.
const EVENTS_MAX: usize = 16;
/// A plan with more steps was probably not shrunk: some faults may have had no part in the failure.
const STEPS_SHRUNK: usize = 8;

/// Why a run failed, for human readers. File names and similar words are in backticks.
#[derive(Debug, Clone)]
pub struct Story {
    /// What broke, in one sentence.
    pub finding: String,
    /// Why, in another sentence; empty if only the events explain it.
    pub reason: String,
    /// What to do about it; empty if there is no standard advice.
    pub fix: &'static str,
    /// The events in their order.
    pub told: Vec<Told>,
    /// The entry that the failure is about.
    pub entry: Option<EntryName>,
    /// The failure is about the contents of a disk, not about what the logs say.
    pub on_disk: bool,
    /// The event that broke the rule.
    pub end: usize,
}

impl Story {
    /// Explains the names of entries and segments in the story; empty if it has none.
    pub fn notation(&self) -> String {
        // The first name of each kind is explained. Finding, reason and mistake are searched first.
        let (wrong, others): (Vec<&Told>, Vec<&Told>) =
            (self.told.iter()).partition(|told| matches!(told.tone, Tone::Wrong | Tone::End));
        let texts = wrong.iter().chain(&others).map(|told| &told.text);
        let texts: Vec<&str> = ([&self.finding, &self.reason].into_iter().chain(texts))
            .flat_map(|text| text.split(|c: char| c.is_whitespace() || "`,:;".contains(c)))
            .map(|word| word.trim_end_matches('.'))
            .collect();
        let pair = |word: &str, mark| {
            let (one, other) = word.split_once(mark)?;
            Some((one.parse::<u64>().ok()?, other.parse::<u64>().ok()?))
        };
        let entry = texts.iter().find_map(|word| pair(word, '/'));
        let segment = (texts.iter()).find_map(|word| pair(word.strip_prefix("log-")?, '.'));
        let mut notes = Vec::new();
        if let Some((term, index)) = entry {
            notes.push(format!(
                "{term}/{index} is entry {index} of the log, written in term {term}."
            ));
        }
        if let Some((base, generation)) = segment {
            notes.push(format!(
                "log-{base}.{generation} is the segment that begins with entry {base}, the {} file of the log.",
                ordinal(generation)
            ));
        }
        notes.join(" ")
    }
}

fn ordinal(number: u64) -> String {
    let end = match (number % 10, number % 100) {
        (1, 11) | (2, 12) | (3, 13) => "th",
        (1, _) => "st",
        (2, _) => "nd",
        (3, _) => "rd",
        _ => "th",
    };
    format!("{number}{end}")
}

/// One event of a story.
#[derive(Debug, Clone)]
pub struct Told {
    /// Its index in the run.
    pub at: usize,
    pub text: String,
    pub tone: Tone,
    /// Related events, for example the messages that led to it.
    pub also: Vec<usize>,
}

/// The role of an event in the story.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Plain,
    /// A fault of the plan.
    Fault,
    /// Something that others rely on from here on.
    Promise,
    /// The step that broke the protocol: the cause.
    Wrong,
    /// The event at which the violation was detected: the symptom.
    End,
}

impl Tone {
    pub fn name(self) -> &'static str {
        match self {
            Tone::Plain => "",
            Tone::Fault => "fault",
            Tone::Promise => "promise",
            Tone::Wrong => "wrong",
            Tone::End => "end",
        }
    }
}

/// Explains the failure that the event `end` shows.
pub(super) fn tell(events: &[TraceLine], end: usize, violation: &Violation, plan: &Plan) -> Story {
    let mut teller = Teller {
        history: History::new(events),
        plan,
        end,
        told: BTreeMap::new(),
        told_elections: BTreeSet::new(),
        entry: None,
        on_disk: false,
        fix: "",
    };
    teller.tell_faults();
    let (finding, reason) = teller.explain(violation);
    let told = teller.choose_events();
    let mut story = Story {
        finding,
        reason,
        fix: teller.fix,
        told,
        entry: teller.entry,
        on_disk: teller.on_disk,
        end: teller.end,
    };
    if plan.scenario == STORE {
        let texts = story.told.iter_mut().map(|told| &mut told.text);
        for text in texts.chain([&mut story.finding, &mut story.reason]) {
            *text = capital(store::without_node(text));
        }
    }
    story
}

/// The first two sentences of a story: what broke, and why.
type FindingAndReason = (String, String);

/// The story so far, and what it is made from.
struct Teller<'a> {
    history: History<'a>,
    plan: &'a Plan,
    /// The event that broke the rule.
    end: usize,
    told: BTreeMap<usize, Told>,
    /// Elections that have been told already, by the event in which they were won.
    told_elections: BTreeSet<usize>,
    // These become the fields of the `Story`.
    entry: Option<EntryName>,
    on_disk: bool,
    fix: &'static str,
}

impl Teller<'_> {
    /// Adds the event `at` to the story. `also`: related events. This replaces an earlier text for
    /// the event, unless that has a stronger tone (`End`, then `Wrong`, then all others).
    fn say(&mut self, at: usize, tone: Tone, text: String, also: impl IntoIterator<Item = usize>) {
        let weight = |tone| match tone {
            Tone::End => 2,
            Tone::Wrong => 1,
            _ => 0,
        };
        let old = self.told.get(&at);
        if old.is_some_and(|old| weight(old.tone) > weight(tone)) {
            return;
        }
        let mut also: Vec<usize> = also.into_iter().filter(|other| *other != at).collect();
        also.sort_unstable();
        also.dedup();
        let told = Told {
            at,
            text,
            tone,
            also,
        };
        self.told.insert(at, told);
    }

    /// Takes at most [`EVENTS_MAX`] events. Those that are least likely to matter are dropped
    /// first.
    fn choose_events(&mut self) -> Vec<Told> {
        let mut told: Vec<Told> = std::mem::take(&mut self.told).into_values().collect();
        told.retain(|told| told.at <= self.end);
        // Faults before this event have probably no part in the failure.
        let began = (told.iter())
            .filter(|told| matches!(told.tone, Tone::Wrong | Tone::Promise))
            .map(|told| told.at)
            .min()
            .unwrap_or(0);
        let nodes: BTreeSet<NodeId> = (told.iter())
            .filter(|told| told.tone != Tone::Fault)
            .filter_map(|told| self.history.node(told.at))
            .collect();
        let never_shrunk = self.plan.steps.len() > STEPS_SHRUNK;
        // How likely an event is to matter.
        let weight = |told: &Told| match told.tone {
            Tone::End => 9,
            Tone::Wrong => 8,
            Tone::Promise => 6,
            Tone::Plain => 4,
            Tone::Fault => {
                let node = self.history.node(told.at);
                let hits_story = node.is_none_or(|id| nodes.contains(&id));
                match (hits_story, told.at < began) {
                    // The faults of other nodes do not damage this disk.
                    (false, _) if self.on_disk => 0,
                    (false, true) => 1,
                    (true, true) => 2,
                    (_, false) if never_shrunk => 3,
                    (_, false) => 5,
                }
            }
        };
        while let Some((place, lowest_weight)) = (told.iter().enumerate())
            .map(|(place, told)| (place, weight(told)))
            .min_by_key(|(_, weight)| *weight)
        {
            // In an unshrunk plan, faults up to this weight are dropped even if there is room.
            let unlikely = if told.len() > 10 { 2 } else { 1 };
            let may_be_dropped = never_shrunk && lowest_weight <= unlikely;
            if told.len() <= EVENTS_MAX && !may_be_dropped {
                break;
            }
            told.remove(place);
        }
        told
    }

    fn what(&self, at: usize) -> &TraceEvent {
        self.history.what(at)
    }
}

/// The text with a capital letter at its beginning.
fn capital(text: String) -> String {
    let mut rest = text.chars();
    match rest.next() {
        Some(first) => first.to_uppercase().chain(rest).collect(),
        None => text,
    }
}

/// `n1, n2 and n3`.
fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let mut words = node_names(nodes);
    match words.pop() {
        None => String::new(),
        Some(last) if words.is_empty() => last,
        Some(last) => format!("{} and {last}", words.join(", ")),
    }
}
