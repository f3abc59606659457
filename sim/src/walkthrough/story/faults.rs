//! Adds the injected faults to the story of a failed run: the steps of the plan, and their effects.
//! In a shrunk plan, all of them are needed for the failure. `say` adds one event, given by its
//! index `at`; `self.end` is the event that broke the rule. See also `mod.rs`.

use afterimage_engine::NodeId;

use super::{Teller, Tone, names};
use crate::disk::{CrashReport, FaultKind, OpOutcome};
use crate::plan::{Action, STORE, Side, Target};
use crate::trace::TraceEvent;
use crate::walkthrough::fate::Fate;

impl Teller<'_> {
    pub(super) fn tell_faults(&mut self) {
        let steps: Vec<(usize, u32, String)> = (self.history.events(0..self.end + 1))
            .filter_map(|(at, what)| match what {
                TraceEvent::Step { id, note } if !note.starts_with("skip") => {
                    Some((at, *id, note.clone()))
                }
                _ => None,
            })
            .collect();
        if self.plan.scenario == STORE {
            self.tell_stops();
        }
        self.tell_cut_on_copy();
        for (place, (at, id, note)) in steps.iter().enumerate() {
            // A single-store step may be recorded again, with its effect. Use the last record.
            let is_same_step = |(_, later, _): &(usize, u32, String)| later == id;
            if self.plan.scenario == STORE && steps[place + 1..].iter().any(is_same_step) {
                continue;
            }
            let plan = self.plan;
            if let Some(step) = plan.steps.iter().find(|step| step.id == *id) {
                self.tell_step(*at, &step.action, note);
            }
        }
    }

    fn tell_step(&mut self, at: usize, action: &Action, note: &str) {
        let text = match action {
            Action::Partition {
                side: Side::Nodes(nodes),
                one_way,
                for_ms,
                ..
            } => {
                let (who, long) = (names(nodes), seconds(*for_ms));
                if *one_way {
                    format!("For {long}, nothing arrives that {who} sends. What others send does.")
                } else {
                    format!("The network cuts {who} off from the others for {long}.")
                }
            }
            Action::Crash {
                target: Target::Node(node),
                ..
            } => return self.tell_power_cut(*node, at),
            Action::Kill {
                target: Target::Node(node),
                ..
            } => {
                let killed = (self.history.events_of(*node, 0..at))
                    .rfind(|(_, what)| matches!(what, TraceEvent::Killed));
                let text = format!(
                    "n{node}'s process is killed. What it wrote stays in its system's cache."
                );
                return self.say(killed.map_or(at, |(at, _)| at), Tone::Fault, text, [at]);
            }
            Action::Fail {
                target: Target::Node(node),
                ..
            } => return self.tell_failed_operation(*node, at),
            Action::Full {
                target: Target::Node(node),
                bytes,
                for_ms,
            } => {
                format!(
                    "n{node}'s disk has room for {bytes} more bytes, for {}.",
                    seconds(*for_ms)
                )
            }
            Action::Evict {
                target: Target::Node(node),
            } => {
                format!("n{node}'s cache is dropped: from now on it reads what its disk has.")
            }
            Action::Slow {
                target: Target::Node(node),
                factor,
                for_ms,
            } => {
                format!(
                    "n{node}'s disk takes {factor} times as long, for {}.",
                    seconds(*for_ms)
                )
            }
            Action::Pause {
                target: Target::Node(node),
                for_ms,
            } => {
                format!("n{node} stands still for {}.", seconds(*for_ms))
            }
            Action::Store(op) => return self.tell_store_step(at, op, note),
            // These decide when something happens, not what.
            Action::Await { .. } | Action::Mend { .. } | Action::Heal => return,
            Action::Ask { .. } => request_in_words(note),
            _ => format!("{note}."),
        };
        self.say(at, Tone::Fault, text, []);
    }

    /// Adds the power cut of a trial recovery on a copy of the disk. That is no step of the plan.
    fn tell_cut_on_copy(&mut self) {
        let cut = (self.history.events(0..self.end)).find_map(|(at, what)| match what {
            TraceEvent::PowerCut(report) if self.history.is_on_copy(at) => {
                Some((at, self.history.node(at)?, losses(report)))
            }
            _ => None,
        });
        if let Some((at, node, lost)) = cut {
            let text = format!(
                "The simulator tries the same open on a copy of n{node}'s disk, and cuts the power there. {lost}"
            );
            self.say(at, Tone::Fault, text, []);
        }
    }

    /// Adds the power cut of the step in the event `step`. An immediate cut is recorded just before
    /// that event. A cut that waits for a file operation comes later.
    fn tell_power_cut(&mut self, node: NodeId, step: usize) {
        let cut = |what: &TraceEvent| matches!(what, TraceEvent::PowerCut(_));
        let time_us = self.history.time_us(step);
        let now = (self.history.events_of(node, 0..step).rev())
            .take_while(|(at, _)| self.history.time_us(*at) == time_us)
            .find(|(_, what)| cut(what));
        let found = now.or_else(|| {
            self.history
                .events_of(node, step..self.end + 1)
                .find(|(_, what)| cut(what))
        });
        let Some((at, TraceEvent::PowerCut(report))) = found else {
            return;
        };
        let text = format!("The power of n{node} is cut. {}", losses(report));
        self.say(at, Tone::Fault, text, [step]);
    }

    pub(super) fn tell_failed_operation(&mut self, node: NodeId, step: usize) {
        let failed = (self.history.operations(node, step..self.end + 1)).find(
            |(_, op)| matches!(op.outcome, OpOutcome::Injected(fault) if fault != FaultKind::Short),
        );
        let Some((at, op)) = failed else {
            return;
        };
        let file = crate::trace::names::short(&op.path);
        let died = (self.history.events_of(node, at..self.end + 1).take(40))
            .any(|(_, what)| matches!(what, TraceEvent::Died { .. }));
        let then = if died { " It stops, as it must." } else { "" };
        let on = match self.plan.scenario.as_str() {
            STORE => String::new(),
            _ => format!(" on n{node}"),
        };
        let text = format!("A {} of `{file}` fails{on}.{then}", op.kind);
        self.say(at, Tone::Fault, text, [step]);
    }
}

/// Turns a trace note of `world/operator.rs` into a sentence. It depends on the notes' wording.
fn request_in_words(note: &str) -> String {
    let said = |end: &str| note.strip_suffix(end);
    if let Some(node) = said(": to be added") {
        format!("The operator adds {node}, without a vote at first.")
    } else if let Some(node) = said(": to be promoted") {
        format!("The operator gives {node} a vote.")
    } else if let Some(node) = said(": to be removed") {
        format!("The operator removes {node}.")
    } else if let Some(node) = said(": to lead") {
        format!("The operator wants {node} to lead.")
    } else if let Some(leader) = said(" says that it is done") {
        format!("{leader} reports that change as done.")
    } else if let Some((leader, entry)) = note.split_once(" proposes it as ") {
        format!("{leader} proposes that change as {entry}.")
    } else {
        format!("{note}.")
    }
}

/// What a power cut lost, in a few words.
pub(super) fn losses(report: &CrashReport) -> String {
    if report.lost == 0 && report.kept > 0 {
        return "All unsynced writes reached the disk, so that alone lost nothing.".to_owned();
    }
    if report.lost == 0 {
        return "Nothing was waiting to be written, so that alone lost nothing.".to_owned();
    }
    let fates = report.fates.iter().filter_map(|line| Fate::parse(line));
    let mut fates: Vec<Fate> = fates.filter(|fate| !fate.kept).collect();
    // The most important loss comes first.
    fates.sort_by_key(Fate::rank);
    let mut things: Vec<String> = Vec::new();
    for thing in fates.iter().map(Fate::thing) {
        if !things.contains(&thing) {
            things.push(thing);
        }
    }
    let more = things.len().saturating_sub(4);
    things.truncate(4);
    match more {
        0 => format!("Lost: {}.", things.join(", ")),
        more => format!("Lost: {}, and {more} more.", things.join(", ")),
    }
}

fn seconds(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms} ms"),
        _ => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
    }
}
