//! One finding in the form of a compiler's diagnostic: what goes wrong, where, the evidence, and the
//! fix if one was verified. Terminal, JSON and HTML reports all show this value.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::lines::{safe_for_logs, wrapped_at};
use crate::recording::short;

/// Most notes then fit on one line, with their paths.
const WIDTH: usize = 100;
/// Of a longer message, only the last lines are shown.
const MESSAGE_LINES_MAX: usize = 12;
/// Remarks on steps are aligned, except after a step that is longer than this.
const STEP_WIDTH_MAX: usize = 48;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Diagnostic {
    /// A report begins with the lowest.
    pub rank: u8,
    /// The kind of harm, such as `data loss`.
    pub label: String,
    pub title: String,
    pub sources: Vec<String>,
    pub evidence: Vec<EvidenceLine>,
    /// What the check said. It may have several lines, as a diff does.
    pub message: String,
    /// Pairs of a label, such as `fix`, and a text.
    pub notes: Vec<(String, String)>,
    /// The same for what the reader copies into a shell, which is never wrapped.
    pub commands: Vec<(String, String)>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct EvidenceLine {
    pub number: Option<u32>,
    pub text: String,
    pub remark: String,
}

impl EvidenceLine {
    pub fn new(text: impl Into<String>, remark: &str) -> Self {
        EvidenceLine {
            number: None,
            text: text.into(),
            remark: remark.to_owned(),
        }
    }
}

/// The sections of the manual's page on the usual causes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Topic {
    MissingSyncs,
    InPlace,
    TornWrites,
    StaleData,
    MemoryMaps,
    UnsafeSteps,
    FailedWrites,
    FailedSyncs,
    FailedReads,
    ErrorPaths,
    OldAnswers,
    Swaps,
    Locks,
    Sqlite,
}

/// In the order of [`Topic`].
const ANCHORS: [&str; 14] = [
    "missing-syncs",
    "files-changed-in-place",
    "torn-writes",
    "stale-data",
    "memory-maps",
    "unsafe-intermediate-states",
    "failed-writes",
    "failed-syncs",
    "failed-reads",
    "error-paths",
    "answers-from-before-a-restart",
    "directories-and-links",
    "locked-files",
    "sqlite",
];

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "docs/causes.md#{}", ANCHORS[*self as usize])
    }
}

/// What a piece of text is, for a terminal that has colours.
#[derive(Debug, Clone, Copy)]
pub enum Emphasis {
    Bad,
    Good,
    Doubtful,
    Strong,
    Margin,
}

/// It gets text that has been made safe for a terminal.
pub type Paint = fn(Emphasis, &str) -> String;
pub const PLAIN: Paint = |_, text| text.to_owned();

/// A file name may contain line breaks, and commands for a terminal or a CI.
pub fn safe_line(text: &str) -> String {
    safe_for_logs(&text.replace('\n', "\\n"))
}

/// `label: text` in lines that fit a terminal, after `margin`.
pub fn labelled(margin: &str, label: &str, text: &str, paint: impl Fn(&str) -> String) -> String {
    let first = format!("{margin}{}:", safe_line(label));
    let next = " ".repeat(margin.len() + 2);
    let lines = wrapped_at(WIDTH, &format!("{first} "), &next, &safe_line(text)).join("\n");
    paint(&first) + &safe_for_logs(&lines[first.len()..]) + "\n"
}

impl Diagnostic {
    pub fn note(&mut self, label: &str, text: impl fmt::Display) {
        self.notes.push((label.to_owned(), text.to_string()));
    }

    pub fn render(&self, paint: Paint) -> String {
        let paint = |emphasis, text: &str| paint(emphasis, &safe_line(text));
        let label = paint(Emphasis::Bad, &self.label);
        let mut text = format!("{label}: {}\n", paint(Emphasis::Strong, &self.title));
        for source in &self.sources {
            text += &format!(
                "  {} {}\n",
                paint(Emphasis::Margin, "-->"),
                safe_line(source)
            );
        }
        let number = |line: &EvidenceLine| line.number.map_or(String::new(), |it| it.to_string());
        let digits = self.evidence.iter().map(|line| number(line).len()).max();
        let widths = self.evidence.iter().map(|line| line.text.chars().count());
        let width = widths.filter(|width| *width <= STEP_WIDTH_MAX).max();
        let (digits, width) = (digits.unwrap_or(0), width.unwrap_or(0));
        for line in &self.evidence {
            let margin = paint(Emphasis::Margin, &format!("| {:>digits$}", number(line)));
            let step = safe_line(&line.text);
            text += &if line.remark.is_empty() {
                format!("   {margin}  {step}\n")
            } else {
                let remark = paint(Emphasis::Doubtful, &format!("<- {}", line.remark));
                format!("   {margin}  {step:<width$}  {remark}\n")
            };
        }
        let note = |label: &str, note: &str| {
            let emphasis = if label == "fix" {
                Emphasis::Good
            } else {
                Emphasis::Strong
            };
            labelled("   = ", label, note, |label| paint(emphasis, label))
        };
        let lines = Vec::from_iter(self.message.lines().filter(|it| !it.trim().is_empty()));
        if let [first, rest @ ..] = &lines[lines.len().saturating_sub(MESSAGE_LINES_MAX)..] {
            text += &note("result", &short(first));
            for line in rest.iter().map(|line| short(line)) {
                let line = match line.chars().next() {
                    Some('-') => paint(Emphasis::Bad, &line),
                    Some('+') => paint(Emphasis::Good, &line),
                    _ => safe_line(&line),
                };
                text += &format!("       {line}\n");
            }
        }
        text.extend(self.notes.iter().map(|(label, text)| note(label, text)));
        for (label, command) in &self.commands {
            let label = paint(Emphasis::Strong, &format!("   = {label}:"));
            text += &format!("{label} {}\n", safe_line(command));
        }
        text
    }
}

/// All of them without colours, the worst first.
pub fn render_all(mut all: Vec<Diagnostic>) -> String {
    all.sort_by_key(|one| one.rank);
    Vec::from_iter(all.iter().map(|one| one.render(PLAIN))).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_each_topic() {
        let page = include_str!("../../docs/causes.md").to_lowercase();
        for anchor in ANCHORS {
            let heading = format!("\n## {}\n", anchor.replace('-', " "));
            assert!(page.contains(&heading), "{anchor}");
        }
    }

    #[test]
    fn each_field_stays_text() {
        let text = || "::error::x ".repeat(9) + "\n::error::y\x1b[2J ##[error]";
        let rendered = render_all(vec![Diagnostic {
            rank: 0,
            label: text(),
            title: text(),
            sources: vec![text()],
            evidence: vec![EvidenceLine::new(text(), &text())],
            message: text(),
            notes: vec![(text(), text())],
            commands: vec![(text(), text())],
        }]);
        let is_command = |line: &str| line.trim().starts_with("::") || line.contains("##[");
        assert!(!rendered.lines().any(is_command), "{rendered}");
        assert!(!rendered.contains('\x1b'), "{rendered}");
    }
}
