//! Which thread runs when, and its part of a replay key.
//!
//! ```text
//! schedule = "threads=" (seed | "plain" | switch *("," switch)) ["/" salt] ["@" downtime] ["~" course]
//! switch   = thread "." step ["+" atomic] ">" (thread | "wake")
//! downtime = number ("s" | "ns")
//! ```
//! In the *plain* schedule, a thread runs until it blocks or yields, and is followed by the next one
//! that can run. `2.7>3` departs from that: at its seventh step, thread 2 gives way to thread 3. Steps
//! count for each thread, so that a switch keeps its meaning when an earlier one is dropped. With
//! `2.7+5>3`, thread 2 gives way before its fifth atomic instruction after that step. A thread
//! that could go on and gives way to itself is *held back*, until the others have nothing left to do.
//! With `2.7>wake`, the wait that thread 2 begins at that step ends spuriously.
//!
//! The schedule of a recovery is drawn from its disk and the *salt*, which is 0 unless it is given.
//! The *downtime* before each restart is an hour unless it is given.
//!
//! Those numbers mean something else in another build. So the *course* is a hash of what the threads of all
//! processes have done up to their last switch, and of the file operations before each crash.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub(super) const PREFIX: &str = "threads=";
pub(super) const NS_PER_S: u64 = 1_000_000_000;
pub(super) const USUAL_DOWNTIME_NS: u64 = 3600 * NS_PER_S;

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
    /// 0: at the step itself.
    pub atomic: u32,
    pub to: u32,
}

impl Switch {
    /// The `to` of a spurious wake-up. Threads count from 1.
    pub const WAKE: u32 = 0;
}

impl Schedule {
    pub const PLAIN: Schedule = Schedule::Switches(Vec::new());

    /// Empty for a seed.
    pub fn switches(&self) -> &[Switch] {
        match self {
            Schedule::Seed(_) => &[],
            Schedule::Switches(all) => all,
        }
    }
}

impl fmt::Display for Switch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Switch {
            from,
            step,
            atomic,
            to,
        } = self;
        match atomic {
            0 if *to == Switch::WAKE => write!(f, "{from}.{step}>wake"),
            0 => write!(f, "{from}.{step}>{to}"),
            _ => write!(f, "{from}.{step}+{atomic}>{to}"),
        }
    }
}

/// The first word of a replay key.
pub(super) struct Key {
    pub schedule: Schedule,
    pub salt: u32,
    pub downtime_ns: u64,
    pub course: Option<u16>,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.schedule.fmt(f)?;
        if self.salt != 0 {
            write!(f, "/{}", self.salt)?;
        }
        match self.downtime_ns {
            USUAL_DOWNTIME_NS => {}
            ns if ns % NS_PER_S == 0 => write!(f, "@{}s", ns / NS_PER_S)?,
            ns => write!(f, "@{ns}ns")?,
        }
        self.course.iter().try_for_each(|it| write!(f, "~{it:04x}"))
    }
}

impl FromStr for Key {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let parts = word
            .split_once('~')
            .and_then(|(it, course)| Some((it, u16::from_str_radix(course, 16).ok()?)));
        let (schedule, course) = parts.unzip();
        let word = schedule.unwrap_or(word);
        let parts = word.split_once('@').and_then(|(it, downtime)| {
            let ns = match downtime.strip_suffix("ns") {
                Some(ns) => ns.parse().ok()?,
                None => NS_PER_S.checked_mul(downtime.strip_suffix('s')?.parse().ok()?)?,
            };
            Some((it, ns))
        });
        let (word, downtime_ns) = parts.unwrap_or((word, USUAL_DOWNTIME_NS));
        let parts = word
            .split_once('/')
            .and_then(|(it, salt)| Some((it, salt.parse().ok()?)));
        let (schedule, salt) = parts.unwrap_or((word, 0));
        Ok(Key {
            schedule: schedule.parse()?,
            salt,
            downtime_ns,
            course,
        })
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Schedule::Seed(seed) => write!(f, "{PREFIX}{seed}"),
            Schedule::Switches(all) if all.is_empty() => write!(f, "{PREFIX}plain"),
            Schedule::Switches(all) => {
                write!(
                    f,
                    "{PREFIX}{}",
                    Vec::from_iter(all.iter().map(Switch::to_string)).join(",")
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
            let (step, atomic) = step.split_once('+').unwrap_or((step, "0"));
            Some(Switch {
                from: from.parse().ok()?,
                step: step.parse().ok()?,
                atomic: atomic.parse().ok()?,
                to: match to {
                    "wake" => Switch::WAKE,
                    thread => thread.parse().ok()?,
                },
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
        for word in [
            "threads=plain",
            "threads=17",
            "threads=2.7>3,1.10>2",
            "threads=2.0+5>3/9~0a1f",
            "threads=2.7>wake/9@0s~0a1f",
            "threads=plain@1500ns",
        ] {
            assert_eq!(word.parse::<Key>().unwrap().to_string(), word);
        }
        for word in [
            "4:none",
            "threads=",
            "threads=2>3",
            "threads=2.7>3,",
            "threads=-1",
            "threads=1~",
            "threads=plain@5",
            "threads=plain@99999999999999s",
        ] {
            assert!(word.parse::<Key>().is_err(), "{word}");
        }
    }
}
