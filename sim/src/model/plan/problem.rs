//! The errors from parsing a plan, the text that lists the settings and faults of a simulated run.

use super::VERSION;

/// Why a text is not a plan.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct PlanError {
    /// Counted from 1.
    pub line: usize,
    pub problem: Problem,
}

/// What is wrong with a line. Quoted parts of the text are short and on one line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("expected `plan {VERSION}`, found {found}")]
    Header { found: String },
    #[error("plan version {found}, this build knows up to {VERSION}")]
    Version { found: u32 },
    #[error("unknown {what} {found}; known: {known}")]
    Unknown {
        what: &'static str,
        found: String,
        known: String,
    },
    #[error("{what} is missing")]
    Missing { what: &'static str },
    #[error("{what} is {found}; allowed: {allowed}")]
    Invalid {
        what: String,
        found: String,
        allowed: String,
    },
    /// A key without its value, a flag with a value, or a repeated flag.
    #[error("{found} is either a word of its own or KEY=VALUE, once")]
    Misshapen { found: String },
    #[error("{what} was given before")]
    Duplicate { what: String },
    #[error("section `{what}` after the first step; sections come first")]
    Misplaced { what: &'static str },
    #[error("a control character")]
    Control,
}

impl Problem {
    /// The value of `what` is `found`, which is not one of those `allowed`.
    pub(super) fn invalid(what: &str, found: &str, allowed: impl Into<String>) -> Self {
        Problem::Invalid {
            what: what.to_string(),
            found: quote(found),
            allowed: allowed.into(),
        }
    }
}

/// Quotes `text` for an error message: on one line, and shortened.
pub(super) fn quote(text: &str) -> String {
    const CHARS: usize = 40;
    let mut quoted: String = text.chars().take(CHARS).collect();
    if quoted.len() < text.len() {
        quoted.push_str("...");
    }
    format!("`{}`", quoted.escape_debug())
}
