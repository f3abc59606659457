//! The name of an operator's action, as the step `act` has it.

use std::fmt;
use std::str::FromStr;

use crate::model::member::interned;

/// It is a word of a plan, and a part of a name in reports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActionName(String);

impl ActionName {
    pub const ALLOWED: &str = "1 to 32 of a-z, 0-9, - and _";

    /// The kind of fault under which a run counts the action's successes.
    pub fn observed(&self) -> &'static str {
        interned(&format!("action-{self}"))
    }
}

impl FromStr for ActionName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let is_allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
        let is_valid = (1..=32).contains(&text.len()) && text.chars().all(is_allowed);
        is_valid.then(|| ActionName(text.to_owned())).ok_or(())
    }
}

impl fmt::Display for ActionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
