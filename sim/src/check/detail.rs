//! The error type of the checkers: [`ViolationDetail`] describes how an invariant was violated.

use afterimage_host::NodeId;

use crate::model::trace::names::EntryName;

/// The result of a check.
pub type CheckResult = Result<(), ViolationDetail>;

/// A violation with this description, which is about no particular log entry.
#[cold]
pub fn broken(text: impl Into<String>) -> CheckResult {
    Err(ViolationDetail::from(text.into()))
}

/// The description of a violation, and the log entry that it is about, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ViolationDetail {
    pub text: String,
    pub entry: Option<EntryName>,
}

impl ViolationDetail {
    /// `text` is about this entry.
    #[cold]
    pub fn of(entry: impl Into<EntryName>, text: String) -> Self {
        ViolationDetail {
            text,
            entry: Some(entry.into()),
        }
    }

    /// Names the node before the text.
    #[cold]
    pub fn of_node(self, id: NodeId) -> Self {
        self.prefixed(&format!("n{id}"))
    }

    /// Puts `prefix` and a colon before the text.
    #[cold]
    pub(crate) fn prefixed(self, prefix: &str) -> Self {
        ViolationDetail {
            text: format!("{prefix}: {}", self.text),
            ..self
        }
    }
}

impl From<String> for ViolationDetail {
    fn from(text: String) -> Self {
        ViolationDetail { text, entry: None }
    }
}
