//! The error with which a store or a member gave up, in a form that a trace can clone, compare and
//! hash: its text, and the file that it names (*blames*), if any.

use std::error::Error;
use std::ops::Deref;
use std::{fmt, io};

use afterimage_host::Error as EngineError;

/// An error as a trace keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Complaint {
    text: String,
    pub blamed: Option<Blamed>,
}

/// A file or a directory, and what is wrong with it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Blamed {
    pub path: String,
    pub problem: String,
}

impl Complaint {
    pub fn of(error: &(dyn Error + 'static)) -> Self {
        Complaint {
            text: error.to_string(),
            blamed: blamed_by(error),
        }
    }

    /// Adds the operation that failed, in front of the text.
    pub fn during(self, operation: &str) -> Self {
        Complaint {
            text: format!("{operation}: {}", self.text),
            ..self
        }
    }
}

/// The file that the error blames, or else the first of its sources that blames one.
fn blamed_by(error: &(dyn Error + 'static)) -> Option<Blamed> {
    let by_engine = error.downcast_ref::<EngineError>().and_then(engine_blames);
    by_engine.or_else(|| cause_of(error).and_then(blamed_by))
}

/// The next error in the chain. Unlike `io::Error::source`, this does not skip a wrapped error.
pub(crate) fn cause_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

fn engine_blames(error: &EngineError) -> Option<Blamed> {
    let (path, problem) = match error {
        EngineError::Corrupt { path, what, .. } => (path, what.to_string()),
        EngineError::Io { path, source, .. } => (path, source.to_string()),
        EngineError::Locked { path, .. }
        | EngineError::Version { path, .. }
        | EngineError::Forked { path }
        | EngineError::NotALog { path } => (path, error.to_string()),
        _ => return None,
    };
    let path = path.to_string_lossy();
    Some(Blamed {
        // The file operations in a trace have paths without the leading slash.
        path: path.trim_start_matches('/').to_owned(),
        problem,
    })
}

/// Blames no file.
impl From<String> for Complaint {
    fn from(text: String) -> Self {
        Complaint { text, blamed: None }
    }
}

impl Deref for Complaint {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Complaint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
