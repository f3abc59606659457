//! Puts a finding into sentences for the HTML report: what is lost, why, and what to do. They are
//! for people who have never heard of a sync. File names are in backticks.

use super::finding::{Finding, Kind, Missing};
use super::teller::Teller;
use crate::recording::{Op, named, quoted};

/// At most this many files are named in a title.
const NAMED_MAX: usize = 2;

impl Teller<'_> {
    /// What the crash does to the files, as a sentence.
    pub fn title(&self, found: &Finding) -> String {
        if found.kill {
            "A kill at the wrong moment leaves damaged files.".to_owned()
        } else {
            format!("After a power cut, {}.", self.harm(found))
        }
    }

    /// What the crash does to the files, as a part of a sentence.
    pub fn harm(&self, found: &Finding) -> String {
        if found.kill {
            return format!("after a kill: {}", quoted(&found.says)); // the check's message
        }
        let states = self.damaged_files(found);
        let describe = |(path, state): &(&str, &str)| format!("`{path}` {state}");
        let mut words: Vec<String> = states.iter().take(NAMED_MAX).map(describe).collect();
        match states.len().saturating_sub(NAMED_MAX) {
            0 => (),
            1 => words.push("one more file is damaged".to_owned()),
            more => words.push(format!("{more} more files are damaged")),
        }
        match words.pop() {
            None => "the files are damaged".to_owned(),
            Some(last) if words.is_empty() => last,
            Some(last) => format!("{} and {last}", words.join(", ")),
        }
    }

    /// Says why the files are damaged.
    pub fn why(&self, found: &Finding) -> String {
        let why = match (found.kind, found.missing.first(), found.fatal) {
            (Kind::MissingSync, Some(missing), Some(fatal)) => self.why_unsynced(missing, fatal),
            _ if found.kill => self.kill_sentence(found),
            // The fatal event is itself the write that was torn.
            (Kind::Torn | Kind::InPlace, _, fatal) if is_lost(found, fatal) => {
                let fatal = self.refer_to_fatal(found);
                format!(
                    "The power failed during {fatal}: a part of it reached the disk, the rest did \
                     not."
                )
            }
            _ => format!(
                "The power failed right after {}.",
                self.refer_to_fatal(found)
            ),
        };
        [vec![why], self.timing(found)].concat().join(" ")
    }

    fn why_unsynced(&self, missing: &Missing, fatal: usize) -> String {
        let (opening, program) = if let Op::Print { line } = &self.recording.events[fatal].op {
            let line = quoted(line);
            let promised = self.recording.promised(); // "printed" or "acknowledged"
            let opening = format!("The program had already {promised} {line}. But");
            (opening, "it")
        } else {
            let fatal = self.refer(fatal);
            let opening = format!("The disk stored a later step first, {fatal}. But");
            (opening, "the program")
        };
        let path = named(&missing.path);
        let changed = &self.outline.steps[missing.after].path;
        let what = match &self.recording.events[missing.after].op {
            _ if missing.pages => {
                format!("what {program} had stored to the memory map of `{path}`")
            }
            _ if !missing.dir => format!("what {program} had written to `{path}`"),
            Op::Rename { .. } | Op::Exchange { .. } => format!("the new name `{changed}`"),
            Op::Unlink { .. } | Op::RemoveDir { .. } => format!("the deletion of `{changed}`"),
            _ => format!("the name of the new `{changed}`"),
        };
        let sync = if missing.dir {
            "no sync of the directory"
        } else {
            "no sync"
        };
        format!("{opening} {what} was still only in memory: {sync} had brought it to the disk.")
    }

    /// Where a sync has to be added.
    pub fn fix(&self, missing: &Missing) -> String {
        let (path, after) = (named(&missing.path), self.refer(missing.after));
        let before = self.refer(missing.before);
        let call = if missing.dir && path == "." {
            "Open the directory that the files are in and call `fsync` on it".to_owned()
        } else if missing.dir {
            format!("Open the directory `{path}` and call `fsync` on it")
        } else if missing.pages {
            format!("Call `msync` on the memory map of `{path}`")
        } else {
            format!("Call `fsync` on `{path}`")
        };
        format!("{call}, after {after} and before {before}.")
    }
}

/// Whether the crash lost some or all of the event's effects.
fn is_lost(found: &Finding, event: Option<usize>) -> bool {
    found.lost.iter().any(|loss| Some(loss.event) == event)
}
