//! The end of what a program has printed, for quoting.

use std::collections::{BTreeSet, VecDeque};

use crate::model::programs::GuestRole;

/// The logs of one quotation share this many lines, but each has at least two.
const QUOTED_LINES: usize = 12;
/// Enough for the stack trace after a fatal error.
const KEPT_LINES: usize = 100;

#[derive(Default)]
pub(super) struct LogTail {
    lines: VecDeque<String>,
    pub refused_calls: BTreeSet<String>,
}

impl LogTail {
    pub fn push(&mut self, line: String) {
        if self.lines.len() == KEPT_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    pub fn clear(&mut self) {
        self.lines.clear();
    }

    /// The last lines, after the message of a fatal error that a stack trace has pushed out of them.
    pub fn quote(&self, role: GuestRole, logs: usize) -> Vec<String> {
        let from = self
            .lines
            .len()
            .saturating_sub((QUOTED_LINES / logs).max(2));
        let is_fatal = |line: &String| {
            ["panic", "fatal"]
                .iter()
                .any(|it| line.to_lowercase().contains(it))
        };
        let mut lines = Vec::new();
        if let Some(at) = self.lines.range(..from).position(is_fatal) {
            lines.extend(self.lines.range(at..from).take(2).map(String::as_str));
            lines.extend((at + 2 < from).then_some("..."));
        }
        lines.extend(self.lines.range(from..).map(String::as_str));
        let mut quoted = Vec::from_iter(lines.iter().map(|line| format!("{role} | {line}")));
        if quoted.is_empty() {
            quoted.push(format!("{role} has logged nothing"));
        }
        if !self.refused_calls.is_empty() {
            let names = Vec::from_iter(self.refused_calls.iter().map(String::as_str));
            quoted.push(format!("{role} was refused: {}", names.join("; ")));
        }
        quoted
    }
}
