//! How thorough a search is. `subset.rs` lists the choices of each level.

use std::fmt;
use std::str::FromStr;

/// How many of the states that a power cut may leave are tried. Each level includes those below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// What came first persists, what came later does not.
    Prefixes = 1,
    /// The same with up to two exceptions.
    TwoFlips = 2,
    /// Also each write torn at every sector.
    Torn = 3,
    /// Every subset of the unsynced changes, where there are few.
    All = 4,
}

impl Level {
    pub fn number(self) -> u32 {
        self as u32
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.number())
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "1" => Ok(Level::Prefixes),
            "2" => Ok(Level::TwoFlips),
            "3" => Ok(Level::Torn),
            "4" => Ok(Level::All),
            _ => Err(format!("level {text:?}: 1, 2, 3 or 4")),
        }
    }
}
