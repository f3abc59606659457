//! Which thread runs when, and its part of a replay key.
//!
//! ```text
//! schedule = "threads=" (seed | "plain" | switch *("," switch))
//! switch   = thread "." step ">" thread
//! ```
//! In the *plain* schedule, a thread runs until it blocks or yields, and is followed by the next one
//! that can run. `2.7>3` departs from that: at its seventh step, thread 2 gives way to thread 3. Steps
//! count for each thread, so that a switch keeps its meaning when an earlier one is dropped.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub(super) const PREFIX: &str = "threads=";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Schedule {
    /// The scheduler draws its switches.
    Seed(u64),
    Switches(Vec<Switch>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Switch {
    pub from: u32,
    pub step: u64,
    pub to: u32,
}

impl Schedule {
    pub const PLAIN: Schedule = Schedule::Switches(Vec::new());
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Schedule::Seed(seed) => write!(f, "{PREFIX}{seed}"),
            Schedule::Switches(all) if all.is_empty() => write!(f, "{PREFIX}plain"),
            Schedule::Switches(all) => {
                let word = |Switch { from, step, to }: &Switch| format!("{from}.{step}>{to}");
                write!(
                    f,
                    "{PREFIX}{}",
                    Vec::from_iter(all.iter().map(word)).join(",")
                )
            }
        }
    }
}

impl FromStr for Schedule {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let switch = |text: &str| {
            let (from, rest) = text.split_once('.')?;
            let (step, to) = rest.split_once('>')?;
            Some(Switch {
                from: from.parse().ok()?,
                step: step.parse().ok()?,
                to: to.parse().ok()?,
            })
        };
        let schedule = word
            .strip_prefix(PREFIX)
            .and_then(|text| match text.parse() {
                Ok(seed) => Some(Schedule::Seed(seed)),
                Err(_) if text == "plain" => Some(Schedule::PLAIN),
                Err(_) => Option::from_iter(text.split(',').map(switch)).map(Schedule::Switches),
            });
        schedule.ok_or_else(|| {
            format!("{word:?} is not a schedule such as `{PREFIX}plain` or `{PREFIX}2.7>3,3.1>2`")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_read_as_it_was_written() {
        for word in ["threads=plain", "threads=17", "threads=2.7>3,1.10>2"] {
            assert_eq!(word.parse::<Schedule>().unwrap().to_string(), word);
        }
        for word in [
            "4:none",
            "threads=",
            "threads=2>3",
            "threads=2.7>3,",
            "threads=-1",
        ] {
            assert!(word.parse::<Schedule>().is_err(), "{word}");
        }
    }
}
