//! Puts a finding into sentences: its title, and for the HTML report why the files are damaged.

use super::damage::{BACK, OLD};
use super::finding::{Finding, FindingKind, Missing};
use super::teller::Teller;
use crate::numbers::plural;
use crate::recording::{Op, named, quoted};

/// At most this many files are named in a title.
const NAMED_MAX: usize = 2;

impl Teller<'_> {
    /// What the crash can do to the files.
    pub fn title(&self, found: &Finding) -> String {
        let fatal = self.refer_to_fatal(found);
        let crash = match self.fatal_op(found) {
            _ if found.kill => "a crash".to_owned(),
            Some(Op::Print { .. }) => format!("a power cut after {fatal}"),
            _ => "a power cut".to_owned(),
        };
        let mut states = self.damaged_files(found);
        if found.kill {
            states = Vec::from_iter(self.half_changed(found));
        }
        let (mut clauses, mut last_verb) = (Vec::new(), "");
        for (path, state) in states.iter().take(NAMED_MAX) {
            let (verb, rest) = predicate(path, state);
            let is_same = std::mem::replace(&mut last_verb, verb) == verb;
            clauses.push(if is_same {
                rest
            } else {
                format!("{verb} {rest}")
            });
        }
        if let more @ 1.. = states.len().saturating_sub(NAMED_MAX) {
            clauses.push(format!("damage {}", plural(more as u64, "more file")));
        }
        if clauses.is_empty() {
            return format!("a crash right after {fatal} leaves files that fail the check");
        }
        format!("{crash} can {}", clauses.join(" and "))
    }

    /// The file that a kill leaves in the middle of a change.
    fn half_changed(&self, found: &Finding) -> Option<(&str, &'static str)> {
        let path = &self.outline.steps[found.fatal?].path;
        let ends_in_write = |end: usize| {
            let op = self.recording.events.get(end).map(|event| &event.op);
            matches!(op, Some(Op::Write { .. })) && self.outline.steps[end].path == *path
        };
        if found.kind != FindingKind::InPlace && !found.harmless_after.is_some_and(ends_in_write) {
            return None;
        }
        Some(match self.fatal_op(found)? {
            Op::Rename { .. } if found.harmless_after.is_some_and(ends_in_write) => {
                (path, "is incomplete")
            }
            Op::Unlink { path } | Op::RemoveDir { path } | Op::Rename { from: path, .. } => {
                (path, "is missing")
            }
            Op::Create { .. } | Op::CreateDir { .. } | Op::SetLen { len: 0, .. } => {
                (path, "is empty")
            }
            _ if self.is_changed_again(path, found.fatal? + 1) => (path, "is partly updated"),
            // The file is its whole new version, and fails only together with other files.
            _ => return None,
        })
    }

    /// Says why the files are damaged. File names are in backticks.
    pub fn why(&self, found: &Finding) -> String {
        let last = self.refer_to_fatal(found);
        match (found.kind, found.missing.first(), found.fatal) {
            (FindingKind::MissingSync, Some(missing), Some(fatal)) => {
                self.why_unsynced(missing, fatal)
            }
            _ if found.kill => format!("It is enough that the process dies right after {last}."),
            (FindingKind::Torn | FindingKind::InPlace, _, fatal) if is_lost(found, fatal) => {
                format!("The power failed during {last}, and only a part of it reached the disk.")
            }
            _ => format!("The power failed right after {last}."),
        }
    }

    fn why_unsynced(&self, missing: &Missing, fatal: usize) -> String {
        let (opening, program) = if let Op::Print { line } = &self.recording.events[fatal].op {
            let line = quoted(line);
            let promised = self.recording.promised(); // "printed" or "acknowledged"
            let opening = format!("The program had already {promised} {line}. But");
            (opening, "it")
        } else {
            let fatal = self.refer(fatal);
            let opening = format!("The disk stored a later step first, {fatal}. But");
            (opening, "the program")
        };
        let path = named(&missing.path);
        let changed = &self.outline.steps[missing.after].path;
        let what = match &self.recording.events[missing.after].op {
            _ if missing.pages => {
                format!("what {program} had stored to the memory map of `{path}`")
            }
            _ if !missing.dir => format!("what {program} had written to `{path}`"),
            Op::Rename { .. } | Op::Exchange { .. } => format!("the new name `{changed}`"),
            Op::Unlink { .. } | Op::RemoveDir { .. } => format!("the deletion of `{changed}`"),
            _ => format!("the name of the new `{changed}`"),
        };
        let sync = if missing.dir {
            "no sync of the directory"
        } else {
            "no sync"
        };
        format!("{opening} {what} was still only in memory: {sync} had brought it to the disk.")
    }
}

/// Turns "is empty" into the verb "leave" and "PATH empty".
fn predicate(path: &str, state: &str) -> (&'static str, String) {
    match state.split_once(' ') {
        _ if state == BACK => ("undo", format!("the removal of {path}")),
        _ if state == OLD => ("undo", format!("the replacement of {path}")),
        Some(("has", rest)) => ("leave", format!("{path} with {rest}")),
        Some(("lacks", rest)) => ("leave", format!("{path} without {rest}")),
        _ => (
            "leave",
            format!("{path} {}", state.trim_start_matches("is ")),
        ),
    }
}

/// Whether the crash lost some or all of the event's effects.
fn is_lost(found: &Finding, event: Option<usize>) -> bool {
    found.lost.iter().any(|loss| Some(loss.event) == event)
}
