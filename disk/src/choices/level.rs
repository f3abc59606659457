//! How thoroughly the explorer tries the states of one power cut (`--level`). `subset.rs` works out
//! which sets of unsynced changes survive at each level.

use std::fmt;
use std::str::FromStr;

/// How many of the states that a power cut may leave are tried. Each level includes those below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The unsynced changes persist in order up to some point, and all later ones are lost.
    Prefixes = 1,
    /// Each prefix with up to two changes flipped: lost instead of kept, or the reverse.
    TwoFlips = 2,
    /// Also each write torn at every sector.
    Torn = 3,
    /// Also every subset of the unsynced changes, if there are at most 16.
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
