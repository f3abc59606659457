//! The explanation of a failure of real programs: the faults, and the operations in conflict.

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::disk::{AgeLimits, CrashReport, Effect, FateRow};
use afterimage_sim::explain::{Fate, capital, losses, power_cut, step_notes};
use afterimage_sim::plan::Plan;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::Invariant;
use afterimage_sim::walkthrough::{Note, Story, Tone};

use super::whole_trace::WholeTrace;
use crate::model::{Headline, LineKind, LogFocus, ProgramFinding, SCRIPT_VERB};

const FAULTS_MAX: usize = 12;
const OPERATIONS_MAX: usize = 8;

pub(super) fn tell(
    trace: &WholeTrace,
    last_event: usize,
    verdict: &ProgramFinding,
    plan: &Plan,
) -> Story {
    let (conflict, violation) = (&trace.programs.conflict, &verdict.found);
    let headline = verdict.headline.text();
    let finding = match violation.rule.invariant() {
        _ if let Some((level, anomaly)) = &conflict.anomaly => {
            let name = anomaly.kind.name();
            let headline = match verdict.headline {
                Headline::Anomaly => String::new(),
                _ => format!("{headline}. "),
            };
            format!("{headline}The transactions show the anomaly {name}, which {level} forbids.")
        }
        Invariant::Linearizable => format!("{headline}."),
        _ if !conflict.ends.is_empty() => {
            format!("{headline}. {}.", capital(violation.detail.clone()))
        }
        _ if violation.about.node.is_some() => format!("{}.", violation.detail),
        _ => format!("{}.", capital(violation.detail.clone())),
    };
    let history = trace.history_lines();
    let mut notes = Vec::new();
    for line in conflict.ends.iter().rev().take(OPERATIONS_MAX) {
        let (at, entry) = history[line];
        let LineKind::History {
            invoked,
            ref actors,
            ..
        } = entry.kind
        else {
            unreachable!("it is a line of the history");
        };
        let (invoked_at, invocation) = history[&invoked];
        let took_ms = (entry.time_us - invocation.time_us).div_ceil(1000);
        let name = conflict.anomaly.as_ref().and_then(|(_, anomaly)| {
            let mut transactions = anomaly.transactions.iter();
            let index = transactions.position(|transaction| transaction.invoked == invoked)?;
            Some(format!("T{} of ", index + 1))
        });
        let text = format!(
            "{}{}: `{}`{actors}{} ends with `{}` after {took_ms} ms.",
            name.unwrap_or_default(),
            actors.process,
            entry.text,
            actors.remark().map_or("", |_| ","),
            entry.verb
        );
        let tone = if notes.is_empty() {
            Tone::Symptom
        } else {
            Tone::Promise
        };
        notes.push(Note {
            related: vec![invoked_at],
            ..note(at, tone, text)
        });
    }
    if notes.is_empty() {
        let at = trace.crash_line().unwrap_or(last_event);
        notes.push(note(at, Tone::Symptom, finding.clone()));
    }
    let end = notes[0].at;
    let first_us = trace.first_sign_us(notes[notes.len() - 1].at);
    let mut faults = step_notes(trace.walkthrough, last_event, plan);
    // Several steps may wait to cut the power of one node, so only the trace tells which cuts happened.
    faults.retain(|note| power_cut(&trace.events[note.at].record.event).is_none());
    faults.extend(
        trace
            .power_cuts()
            .take_while(|(at, _)| *at <= last_event)
            .filter_map(|(at, _)| {
                let cut = trace.walkthrough.fates_at(at);
                let text = format!(
                    "The power of n{} is cut. {}{}{}",
                    trace.events[at].record.node?,
                    trace.losses_at(at, cut),
                    tear(cut).unwrap_or_default(),
                    trace.age_of_loss(at, plan).unwrap_or_default()
                );
                Some(note(at, Tone::Fault, text))
            }),
    );
    faults.extend(trace.script_notes());
    faults.retain(|note| trace.moment(note.at) < trace.moment(end));
    // Of many faults, those nearest to the first sign of the failure are shown.
    faults.sort_by_key(|note| (trace.moment(note.at).0.abs_diff(first_us), note.at));
    faults.dedup_by_key(|note| note.at);
    // A write can be lost long after its acknowledgement, and only a cut that is shown is tested.
    let is_suspect = |note: &mut Note| trace.is_suspect_cut(note, &notes, violation);
    let suspects = Vec::from_iter(faults.extract_if(.., is_suspect).take(FAULTS_MAX / 2));
    faults.splice(..0, suspects);
    // The programs choose the names of their files.
    for note in &mut faults {
        note.text = safe_line(&note.text);
    }
    notes.extend(faults.into_iter().take(FAULTS_MAX));
    notes.sort_by_key(|note| trace.moment(note.at));
    Story {
        finding,
        reason: trace.walkthrough.omission().unwrap_or_default(),
        fix: "",
        notes,
        entry: None,
        on_disk: false,
        end,
    }
}

fn note(at: usize, tone: Tone, text: String) -> Note {
    Note {
        at,
        text,
        tone,
        related: Vec::new(),
    }
}

/// Names a file of which the power cut has lost some data, and kept other data or the length.
fn tear(cut: &[FateRow]) -> Option<String> {
    let has_lost_data = |path: &str| {
        Fate::lost(cut).any(|it| matches!(it.0.effect, Effect::Data { .. }) && it.0.path == path)
    };
    let mut kept = Fate::all(cut).filter(|it| it.0.kept && has_lost_data(&it.0.path));
    kept.find_map(|torn| {
        let part = match torn.0.effect {
            Effect::Data { .. } => "a part of the data",
            Effect::Size => "its new length",
            Effect::Name { .. } => return None,
        };
        Some(format!(
            " `{}` is torn: {part} has reached the disk.",
            torn.file()
        ))
    })
}

impl WholeTrace<'_> {
    /// The paths outside the volumes that the power cut at this index has changed.
    fn lost_outside(&self, at: usize) -> Option<&String> {
        let cut = &self.events[at].record;
        self.programs.lost_outside.get(&(cut.node?, cut.time_us))
    }

    pub fn has_lost_writes(&self, at: usize, cut: &CrashReport) -> bool {
        cut.lost > 0 || self.lost_outside(at).is_some()
    }

    fn losses_at(&self, at: usize, cut: &[FateRow]) -> String {
        let Some(paths) = self.lost_outside(at) else {
            return losses(cut);
        };
        let on_disk = Fate::lost(cut).next().map(|_| losses(cut) + " ");
        format!(
            "{}Lost outside its volumes: unsynced changes of {paths}.",
            on_disk.unwrap_or_default()
        )
    }

    /// Says how old the oldest change was that the power cut at this index has lost.
    fn age_of_loss(&self, at: usize, plan: &Plan) -> Option<String> {
        let cut = &self.events[at].record;
        let mut losses = self.oldest_losses.iter();
        let loss = losses.find(|it| (Some(it.node), it.cut_us) == (cut.node, cut.time_us))?;
        let age_us = loss.cut_us - loss.made_us;
        let age = match age_us.div_ceil(1000) {
            ms @ ..10_000 => format!("{ms} ms"),
            ms => format!("{} s", ms / 1000),
        };
        let mut text = format!(" The oldest lost change, to `{}`, was {age} old", loss.path);
        if loss.is_of_first_start {
            text += ", and of the first start";
        }
        let limits = AgeLimits::of(&plan.disk.profile).filter(|_| !plan.external.write_back);
        if let Some(limits) = limits.filter(|limits| age_us > limits.data_us) {
            let limit_s = limits.data_us / 1_000_000;
            text += &format!(
                "; Linux writes data back within {limit_s} s, but the plan lacks `write_back`"
            );
        }
        Some(text + ".")
    }

    fn script_notes(&self) -> impl Iterator<Item = Note> {
        let lines = (self.events.len()..).zip(&self.programs.lines);
        let of_script = lines.filter(|(_, (_, line))| line.verb == SCRIPT_VERB);
        of_script.map(|(at, (_, line))| note(at, Tone::Fault, line.text.clone()))
    }

    fn crash_line(&self) -> Option<usize> {
        let Some(LogFocus::Crash { role, time_us }) = self.programs.focus else {
            return None;
        };
        let mut lines = (self.events.len()..).zip(&self.programs.lines);
        let found = lines.find(|(_, (_, line))| {
            ["crashed", "failed"].contains(&line.verb)
                && (line.role, line.time_us) == (role, time_us)
        });
        found.map(|(at, _)| at)
    }

    /// `first_fact` is the first operation in conflict, or else the violation.
    fn first_sign_us(&self, first_fact: usize) -> u64 {
        match self.programs.focus {
            Some(LogFocus::LastSuccess { time_us }) => time_us,
            _ => self.moment(first_fact).0,
        }
    }

    /// The event at which the HTML report opens the logs. The violation itself is often detected long
    /// after its cause, as by a final read.
    pub fn opening(&self, story: &Story) -> usize {
        let with_tone = |tone| story.notes.iter().filter(move |note| note.tone == tone);
        let reason = || {
            let Some(LogFocus::Reason { role, time_us }) = self.programs.focus else {
                return None;
            };
            let mut lines = (self.events.len()..).zip(&self.programs.lines);
            let found = lines.find(|(_, (_, line))| {
                matches!(line.kind, LineKind::Log) && line.role == role && line.time_us == time_us
            });
            found.map(|(at, _)| at)
        };
        let first_fact = with_tone(Tone::Promise)
            .next()
            .map_or(story.end, |it| it.at);
        let first_us = self.first_sign_us(first_fact);
        let faults = with_tone(Tone::Fault).map(|note| note.at);
        (with_tone(Tone::Mistake).next().map(|note| note.at))
            .or_else(reason)
            .or_else(|| faults.min_by_key(|at| self.moment(*at).0.abs_diff(first_us)))
            .unwrap_or(first_fact)
    }

    pub fn power_cuts(&self) -> impl Iterator<Item = (usize, &CrashReport)> {
        let events = self.events.iter().enumerate();
        events.filter_map(|(at, line)| Some((at, power_cut(&line.record.event)?)))
    }

    pub fn has_suspect_cut(&self, story: &Story, violation: &Finding) -> bool {
        (story.notes.iter()).any(|note| self.is_suspect_cut(note, &story.notes, violation))
    }

    /// Whether the losses of a power cut could explain the violation: the cut follows the invocation of
    /// an operation in conflict, or hits the node that fails. `notes` has those operations.
    fn is_suspect_cut(&self, fault: &Note, notes: &[Note], violation: &Finding) -> bool {
        let operations = notes.iter().filter(|note| note.at >= self.events.len());
        let from = operations
            .flat_map(|note| &note.related)
            .map(|at| self.moment(*at))
            .min();
        self.events.get(fault.at).is_some_and(|line| {
            power_cut(&line.record.event).is_some_and(|cut| self.has_lost_writes(fault.at, cut))
                && Some(self.moment(fault.at)) > from
                && (violation.about.node).is_none_or(|node| line.record.node == Some(node))
        })
    }
}
