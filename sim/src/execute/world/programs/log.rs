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

    pub fn last(&self) -> Option<&str> {
        self.lines.back().map(String::as_str)
    }

    pub fn clear(&mut self) {
        self.lines.clear();
    }

    /// The last line that reports a fatal error, and the last line of all, apart from stack frames.
    pub fn last_words(&self) -> Vec<String> {
        let is_frame = |line: &str| {
            // A tab has been escaped, like each control character.
            line.starts_with(' ')
                || line.starts_with("\\t")
                || ["(0x", "({0x", "(...)"].iter().any(|it| line.contains(it))
        };
        let is_fatal = |line: &&String| {
            let line = line.to_lowercase();
            ["panic", "fatal", "exception"]
                .iter()
                .any(|it| line.contains(it))
        };
        let lines = self.lines.iter();
        let lines = Vec::from_iter(lines.filter(|line| !line.is_empty() && !is_frame(line)));
        let mut chosen = BTreeSet::from_iter(lines.len().checked_sub(1));
        if let Some(at) = lines.iter().rposition(is_fatal) {
            chosen.insert(at);
            // A panic of Rust has its message on the next line.
            chosen.extend((lines[at].ends_with(':') && at + 1 < lines.len()).then_some(at + 1));
        }
        chosen.into_iter().map(|at| lines[at].clone()).collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::programs::excerpt;

    #[test]
    fn the_last_words_have_the_cause_and_no_stack_frame() {
        for (log, expected) in [
            ("", ""),
            ("started|bad file|", "bad file"),
            (
                "panic: no log||zap.Panic(0xc0)|\tpanic.go:7|main.main()|\tmain.go:3",
                "panic: no log|main.main()",
            ),
            (
                "thread panicked at a.rs:1:2:|no log|more|note: backtrace",
                "thread panicked at a.rs:1:2:|no log|note: backtrace",
            ),
            (
                "OldException|IOException: no log|\tat Main|Exiting",
                "IOException: no log|Exiting",
            ),
        ] {
            let mut tail = LogTail::default();
            for line in log.split('|') {
                tail.push(excerpt(line, 100));
            }
            assert_eq!(tail.last_words().join("|"), expected);
        }
    }
}
