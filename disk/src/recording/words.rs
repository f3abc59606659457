//! Formats the events, paths and printed lines of a recording for use in a report's sentences.

use super::details::{CHOWN, RANGE_SYNC, UTIMES};
use super::{Allocate, Op, Outline, Recording};
use crate::lines::printable;

/// At most this many characters of a printed text are shown.
const SHOWN_MAX: usize = 200;

impl Outline {
    /// A phrase for the event with this index: `write 3`, `deleting db-journal (6)`. The numbers
    /// are those of the report. A write without one is a store to a memory map.
    pub fn refer(&self, recording: &Recording, event: usize) -> String {
        let step = &self.steps[event];
        let number = step
            .number
            .map_or(String::new(), |number| format!(" ({number})"));
        let path = named(&step.path);
        let op = &recording.events[event].op;
        if matches!(op, Op::Sync { .. } | Op::Mode { .. }) {
            match recording.kinds()[event] {
                RANGE_SYNC => return format!("the sync of a range of {path}{number}"),
                CHOWN => return format!("changing the owner of {path}"),
                UTIMES => return format!("setting the times of {path}"),
                _ => (),
            }
        }
        match (op, step.number) {
            (Op::Print { line }, _) if recording.is_of_library() => {
                format!("acknowledging {}", quoted(line))
            }
            (Op::Print { line }, _) => format!("printing {}", quoted(line)),
            (Op::Write { .. }, Some(number)) => format!("write {number}"),
            (Op::Write { offset, .. }, None) => format!("storing to {path} at {offset}"),
            (Op::SyncFailed { .. }, Some(number)) => format!("the failed fsync {number}"),
            (Op::Sync { .. } | Op::SyncDir { .. } | Op::SyncAll, Some(number)) => {
                format!("fsync {number}")
            }
            (Op::Rename { from, to }, _) => format!("renaming {from} to {to}{number}"),
            (Op::Exchange { a, b }, _) => format!("exchanging {a} and {b}{number}"),
            (Op::Unlink { .. } | Op::RemoveDir { .. }, _) => format!("deleting {path}{number}"),
            (Op::SetLen { .. }, _) => format!("truncating {path}{number}"),
            (Op::Allocate { how, .. }, _) => match how {
                Allocate::PunchHole => format!("punching a hole in {path}{number}"),
                Allocate::ZeroRange { .. } => format!("zeroing a range of {path}{number}"),
                _ => format!("allocating {path}{number}"),
            },
            (Op::Link { .. }, _) => format!("linking {path}{number}"),
            (Op::Mode { .. }, _) => format!("changing the permissions of {path}"),
            (Op::SyncRange { .. }, _) => format!("sync_file_range of {path}{number}"),
            _ => format!("creating {path}{number}"),
        }
    }
}

/// A path as reports show it. The path of the recorded directory itself is empty.
pub fn named(path: &str) -> &str {
    if path.is_empty() { "." } else { path }
}

/// A printed text in quotes, shortened as by [`short`].
pub fn quoted(text: &str) -> String {
    let short = short(text);
    // A text that already has quotes gets no others.
    if short.len() > 1 && short.starts_with('"') && short.ends_with('"') {
        short
    } else {
        format!("\"{short}\"")
    }
}

/// The last line that is not empty, cut to a length that can be shown.
pub fn short(text: &str) -> String {
    let line = text.lines().rev().find(|line| !line.trim().is_empty());
    let line = line.unwrap_or("").trim();
    let shown: String = line.chars().take(SHOWN_MAX).collect();
    let mut short = printable(&shown);
    if line.chars().nth(SHOWN_MAX).is_some() {
        short += "...";
    }
    short
}
