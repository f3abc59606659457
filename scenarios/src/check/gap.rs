//! What a history without a finding leaves untested.

use std::fmt;

use serde::Serialize;

/// Its text form is a row of the report.
#[derive(Serialize)]
#[serde(tag = "class", content = "text", rename_all = "lowercase")]
pub enum Gap {
    /// A loss could not have been seen, so the history does not pass.
    Blind(String),
    Sampled(String),
}

impl Gap {
    pub fn is_blind(&self) -> bool {
        matches!(self, Gap::Blind(_))
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Gap::Blind(text) => write!(f, "  blind     {text}"),
            Gap::Sampled(text) => write!(f, "  sampled   {text}"),
        }
    }
}
