//! A series of faults and crashes, and its text form: the *replay key*.
//!
//! ```text
//! series = *(*fault crash) *fault              separated by spaces
//! crash  = place ["/" acks] ":" (keep | "kill")
//! place  = number | "end"
//! fault  = kind "@" operation number ["-" number]
//! ```
//! The crash comes right before the mutating file operation with this number. Each process
//! counts from 1. `keep` lists the unsynced changes that survive; its syntax is in
//! `disk/keep.rs`. So `4:2#,3 1:none` cuts the power before the workload's fourth operation, and
//! keeps the file length from operation 2 and the name from operation 3. It cuts again before the
//! first operation of the recovery, and keeps nothing.
//!
//! `4/1` is a little earlier than `4`: the process has made only one acknowledgement. A fault
//! belongs to the process that the next crash ends: `eio@sync2` fails its second sync of a file.

use std::fmt;
use std::mem;
use std::str::FromStr;

use super::faults::Fault;
use crate::explore::point::CrashKind;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Series {
    pub crashes: Vec<Crash>,
    /// The faults of the process after the last crash.
    pub last_faults: Vec<Fault>,
}

/// What happens to one process.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Crash {
    pub faults: Vec<Fault>,
    /// It comes before this mutating operation. 0: after the last one.
    pub nth: u64,
    /// It comes before the process has made more acknowledgements than these.
    pub acks_max: Option<usize>,
    pub kind: CrashKind,
}

impl Series {
    /// The faults of each process.
    pub fn faults(&self) -> impl Iterator<Item = &[Fault]> {
        let earlier = self.crashes.iter().map(|crash| &*crash.faults);
        earlier.chain([&*self.last_faults])
    }

    pub fn has_faults(&self) -> bool {
        self.faults().any(|faults| !faults.is_empty())
    }

    /// The number of faults, of crashes, and of the changes that survived them. Fewer is simpler.
    pub fn complexity(&self) -> (usize, usize, usize) {
        let kept = self.crashes.iter().map(|crash| match &crash.kind {
            CrashKind::Cut(keep) => keep.units().count(),
            CrashKind::Kill => 0,
        });
        let faults = self.faults().map(<[Fault]>::len).sum();
        (faults, self.crashes.len(), kept.sum())
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        for (index, faults) in self.faults().enumerate() {
            words.extend(faults.iter().map(Fault::to_string));
            words.extend(self.crashes.get(index).map(Crash::word));
        }
        f.write_str(&words.join(" "))
    }
}

impl Crash {
    fn word(&self) -> String {
        let mut word = match self.nth {
            0 => "end".to_owned(),
            nth => nth.to_string(),
        };
        word.extend(self.acks_max.map(|acks| format!("/{acks}")));
        match &self.kind {
            CrashKind::Cut(keep) => format!("{word}:{keep}"),
            CrashKind::Kill => format!("{word}:kill"),
        }
    }

    fn parse(word: &str, faults: Vec<Fault>) -> Result<Self, String> {
        let (place, kind) = word
            .split_once(':')
            .ok_or_else(|| format!("{word:?} is not of the form `operation:keep`"))?;
        let (place, acks_max) = match place.split_once('/') {
            None => (place, None),
            Some((place, acks)) => match acks.parse() {
                Ok(acks) => (place, Some(acks)),
                Err(_) => return Err(format!("{acks:?} is not a number of acknowledgements")),
            },
        };
        let nth = match (place, place.parse()) {
            ("end", _) => 0,
            (_, Ok(nth)) if nth > 0 => nth,
            _ => return Err(format!("{place:?} is not the number of an operation")),
        };
        let kind = match kind {
            "kill" => CrashKind::Kill,
            keep => CrashKind::Cut(keep.parse()?),
        };
        Ok(Crash {
            faults,
            nth,
            acks_max,
            kind,
        })
    }
}

impl FromStr for Series {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut series = Series::default();
        for word in text.split_whitespace() {
            if word.contains('@') {
                series.last_faults.push(word.parse()?);
            } else {
                let faults = mem::take(&mut series.last_faults);
                series.crashes.push(Crash::parse(word, faults)?);
            }
        }
        Ok(series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_it_was_written() {
        for key in [
            "",
            "4:2#,3 1:none",
            "end:kill end/2:1.3[0-1]#",
            "short@write2 enospc@write3 5/0:kill enospc@write1-16 end:none eio-done@sync_dir1",
        ] {
            assert_eq!(key.parse::<Series>().unwrap().to_string(), key);
        }
    }

    #[test]
    fn an_invalid_key_is_refused() {
        for key in [
            "4",
            "0:none",
            "4/:none",
            "4:all",
            "eio@sync",
            "eio@sync0",
            "eio@frob1",
            "oops@sync1",
            "eio@sync3-2",
            "eio@sync1-99999999999",
        ] {
            assert!(key.parse::<Series>().is_err(), "{key}");
        }
    }
}
