//! What a trace of real programs has besides records: their logs, their history, and the packets of
//! clients. A story numbers these lines after all events, and the document merges the two by time.

use std::collections::BTreeMap;
use std::fmt;

use afterimage_disk::recording::Frame;
use afterimage_engine::NodeId;
use afterimage_history::__private::{Anomaly, Isolation};
use serde_json::{Value, json};

use super::actors::Actors;
use super::events::Walkthrough;
use crate::disk::{OpRecord, VERB};
use crate::linear::Done;
use crate::model::programs::GuestRole;

/// What a line takes here and in a report, without its text.
const LINE_BYTES: u64 = 512;

#[derive(Debug, Clone)]
pub(crate) struct ProgramLine {
    pub time_us: u64,
    pub role: GuestRole,
    pub kind: LineKind,
    pub verb: &'static str,
    pub text: String,
}

#[derive(Debug, Clone)]
pub(crate) enum LineKind {
    Log,
    Packet,
    /// The numbers are lines of the history.
    History {
        line: usize,
        invoked: usize,
        done: Option<Done>,
        actors: Box<Actors>,
    },
}

impl ProgramLine {
    /// 0 for the history, which has a limit of its own and is never dropped.
    fn bytes(&self) -> u64 {
        match self.kind {
            LineKind::History { .. } => 0,
            _ => LINE_BYTES + self.text.len() as u64,
        }
    }

    /// The text, and after an operation its nodes and its process.
    fn full_text(&self) -> String {
        match &self.kind {
            LineKind::History { actors, .. } => {
                format!("{}{actors} ({})", self.text, actors.process)
            }
            _ => self.text.clone(),
        }
    }
}

/// In the columns of `trace/text.rs`.
impl fmt::Display for ProgramLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ms, us, role) = (
            self.time_us / 1000,
            self.time_us % 1000,
            self.role.to_string(),
        );
        write!(
            f,
            "{ms:>7}.{us:03} {role:<9}{:<VERB$}{}",
            self.verb,
            self.full_text()
        )
    }
}

/// The part of a history that shows a violation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Conflict {
    /// The lines that end the operations in conflict, in order. The last of them shows the violation.
    pub ends: Vec<usize>,
    /// For transactions: the level that was claimed, and what it forbids.
    pub anomaly: Option<(Isolation, Anomaly)>,
}

/// Where the quoted logs show the beginning of the trouble.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LogFocus {
    /// This machine has then printed what looks like the reason for its end.
    Reason { role: GuestRole, time_us: u64 },
    /// The service has stopped after this time.
    LastSuccess { time_us: u64 },
}

/// The last operation of one site on a file or a directory that no sync had followed at a power cut.
#[derive(Debug, Clone)]
pub(crate) struct UnsyncedCall {
    pub node: NodeId,
    pub time_us: u64,
    pub cut_us: u64,
    pub op: OpRecord,
    pub site: u64,
    /// The innermost frame comes first.
    pub stack: Vec<Frame>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ProgramTrace {
    /// The members are real programs.
    pub is_used: bool,
    /// The machines that are no nodes.
    pub clients: Vec<GuestRole>,
    /// Each with the number of events before it.
    pub lines: Vec<(u64, ProgramLine)>,
    bytes: u64,
    /// Logs and packets up to this time were dropped.
    pub dropped_until_us: Option<u64>,
    pub conflict: Conflict,
    /// The parts of the logs that belong to the violation.
    pub quoted: Vec<String>,
    pub focus: Option<LogFocus>,
    /// Empty unless the run has failed.
    pub unsynced: Vec<UnsyncedCall>,
}

impl ProgramTrace {
    /// Drops the older half of the logs and packets if they take too much. Returns whether it did.
    pub fn trim(&mut self, bytes_max: u64) -> bool {
        if self.bytes <= bytes_max {
            return false;
        }
        self.lines.retain(|(_, line)| {
            let stays = line.bytes() == 0 || self.bytes <= bytes_max / 2;
            if !stays {
                self.bytes -= line.bytes();
                self.dropped_until_us = Some(line.time_us);
            }
            stays
        });
        true
    }
}

impl Walkthrough {
    pub(crate) fn is_of_programs(&self) -> bool {
        self.programs.is_used
    }

    pub(crate) fn add_program_line(&mut self, line: ProgramLine) {
        self.programs.bytes += line.bytes();
        self.programs
            .lines
            .push((self.omitted + self.events.len() as u64, line));
    }

    /// The time of an event or a line, and its order within that time.
    pub(crate) fn moment(&self, at: usize) -> (u64, u64) {
        let Some(index) = at.checked_sub(self.events.len()) else {
            return (
                self.events[at].record.time_us,
                2 * (self.omitted + at as u64) + 1,
            );
        };
        let (events_before, line) = &self.programs.lines[index];
        (line.time_us, 2 * events_before)
    }

    /// The entries of the history by their line in it, each with its number in a story.
    pub(crate) fn history_lines(&self) -> BTreeMap<usize, (usize, &ProgramLine)> {
        let lines = (self.events.len()..).zip(&self.programs.lines);
        let entries = lines.filter_map(|(at, (_, entry))| match entry.kind {
            LineKind::History { line, .. } => Some((line, (at, entry))),
            _ => None,
        });
        entries.collect()
    }

    /// Puts the lines among the `events` of a document, and renumbers all that refers to an event.
    pub(crate) fn merge_programs(&self, run: &mut Value, events: &mut Vec<Value>) {
        let clients = &self.programs.clients;
        let history = self.history_lines();
        for (_, line) in &self.programs.lines {
            let mut event = match line.kind {
                LineKind::Log => json!({"k": "log"}),
                LineKind::Packet => json!({"k": "packet"}),
                LineKind::History {
                    invoked,
                    done: None,
                    ..
                } => json!({"k": "invoke", "s": invoked}),
                LineKind::History { invoked, done, .. } => {
                    let ask = history[&invoked].0;
                    events[ask]["ans"] = json!(events.len());
                    json!({"k": "reply", "s": invoked, "ask": ask, "ok": done == Some(Done::Ok)})
                }
            };
            event["t"] = json!(line.time_us);
            event["x"] = json!(format!("{} {}", line.verb, line.full_text()));
            if let LineKind::History { actors, .. } = &line.kind {
                event["text"] = json!(line.text);
                actors.describe(&mut event);
            }
            match line.role {
                GuestRole::Node(number) => event["n"] = json!(number),
                role => {
                    event["c"] = json!(clients.iter().position(|it| *it == role).map(|at| at + 1));
                }
            }
            events.push(event);
        }
        let mut order = Vec::from_iter(0..events.len());
        order.sort_by_key(|at| self.moment(*at));
        let mut places = vec![0; order.len()];
        for (place, at) in order.iter().enumerate() {
            places[*at] = place;
        }
        let renumber = |number: &mut Value| {
            if let Some(at) = number.as_u64() {
                *number = json!(places[at as usize]);
            }
        };
        *events = order.iter().map(|at| events[*at].take()).collect();
        for (name, value) in events.iter_mut().filter_map(Value::as_object_mut).flatten() {
            if ["end", "msg", "ask", "ans"].contains(&name.as_str()) {
                renumber(value);
            }
        }
        renumber(&mut run["end"]);
        renumber(&mut run["opens"]);
        run["quoted"] = json!(self.programs.quoted);
        for note in run["story"].as_array_mut().into_iter().flatten() {
            renumber(&mut note["i"]);
            note["also"]
                .as_array_mut()
                .into_iter()
                .flatten()
                .for_each(renumber);
        }
        if let Some((_, anomaly)) = &self.programs.conflict.anomaly {
            run["anomaly"] = json!(anomaly);
        }
        run["clients"] = (1..=clients.len()).collect();
        run["client_names"] = clients.iter().map(GuestRole::to_string).collect();
    }
}
