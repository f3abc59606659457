//! The error type of the checkers: [`Seen`] describes how an invariant was violated.

use crate::trace::names::EntryName;

/// The result of a check.
pub type Checked = Result<(), Seen>;

/// A violation with this description, which is about no particular log entry.
pub fn broken(text: impl Into<String>) -> Checked {
    Err(Seen::from(text.into()))
}

/// The description of a violation, and the log entry that it is about, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    pub text: String,
    pub entry: Option<EntryName>,
}

impl Seen {
    /// `text` is about this entry.
    pub fn of(entry: impl Into<EntryName>, text: String) -> Self {
        Seen {
            text,
            entry: Some(entry.into()),
        }
    }

    /// Puts `prefix` and a colon before the text.
    pub fn prefixed(self, prefix: &str) -> Self {
        Seen {
            text: format!("{prefix}: {}", self.text),
            ..self
        }
    }
}

impl From<String> for Seen {
    fn from(text: String) -> Self {
        Seen { text, entry: None }
    }
}
