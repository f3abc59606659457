//! The forms in which a history is written, and what the positions in each of them count.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    Json,
    Edn,
}

impl Syntax {
    /// `None` if the text begins like neither. A log may begin with `[main]` or `[2026-01-01`.
    pub fn of(text: &str) -> Option<Syntax> {
        let mut chars = text.chars().filter(|c| !is_blank(*c)).peekable();
        chars.next_if_eq(&'[');
        match (chars.next(), chars.next()) {
            (Some('{'), Some(':' | ';' | ',')) | (Some('(' | '#' | ';'), _) => Some(Syntax::Edn),
            (Some('{' | '[' | ']') | None, _) => Some(Syntax::Json),
            _ => None,
        }
    }
}

/// What the position of an invocation or a completion counts, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// The line on which its entry begins.
    Line,
    /// Entries, because several begin on one line.
    Entry,
}

impl Unit {
    /// `lines` or `entries`.
    pub fn plural(self) -> &'static str {
        match self {
            Unit::Line => "lines",
            Unit::Entry => "entries",
        }
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unit::Line => "line",
            Unit::Entry => "entry",
        })
    }
}

/// Whitespace, or a byte order mark: files that were concatenated have one at each joint.
pub(crate) fn is_blank(c: char) -> bool {
    c.is_whitespace() || c == '\u{feff}'
}
