//! Builds the sentences about a finding that the terminal (`text.rs`) and the HTML page
//! (`headline.rs`, `data.rs`) share: the relevant events, the state of the files, and the advice.

use std::collections::BTreeSet;

use super::crash::Effect;
use super::finding::{Finding, Kind};
use crate::disk::Part;
use crate::recording::{Frame, Op, Outline, Recording, named};

/// Puts findings, and the events of their recording, into words.
pub(super) struct Teller<'a> {
    pub recording: &'a Recording,
    pub outline: Outline,
}

impl<'a> Teller<'a> {
    pub fn new(recording: &'a Recording) -> Self {
        Teller {
            recording,
            outline: Outline::of(recording),
        }
    }

    /// Names an event within a sentence.
    pub fn refer(&self, event: usize) -> String {
        self.outline.refer(self.recording, event)
    }

    /// Names the fatal event within a sentence.
    pub fn refer_to_fatal(&self, found: &Finding) -> String {
        let fatal = found.fatal.map(|fatal| self.refer(fatal));
        fatal.unwrap_or_else(|| "the start".to_owned())
    }

    /// Where in the source an event came from.
    pub fn source(&self, event: usize) -> Option<&str> {
        // A place in a library tells the reader nothing.
        let frame = frame_of(self.recording, event).filter(|frame| !frame.library)?;
        Some(&frame.place)
    }

    pub fn fatal_op(&self, found: &Finding) -> Option<&Op> {
        found.fatal.map(|fatal| &self.recording.events[fatal].op)
    }

    /// Each damaged file, and how the crash leaves it.
    pub fn damaged_files<'s>(&'s self, found: &'s Finding) -> Vec<(&'s str, &'static str)> {
        // The last loss of a file decides what is there.
        let mut states: Vec<(&str, &str)> = Vec::new();
        for loss in &found.lost {
            let path = named(&loss.path);
            states.retain(|(other, _)| *other != path);
            states.push((path, loss.state));
        }
        let part = Part::Name;
        if let Some(Op::Unlink { path }) = self.fatal_op(found)
            && let Some(event) = found.fatal
            && found.crash.keeps(Effect { event, part })
            && !states.iter().any(|(other, _)| other == path)
        {
            states.push((path, "is gone"));
        }
        states
    }

    /// The events to show: the last promise before the loss, and the relevant ones in order.
    pub fn story(&self, found: &Finding) -> (Option<usize>, Vec<usize>) {
        let events = &self.recording.events;
        // A lost event may come after the fatal one: mapped pages are written back in any order.
        let reported = found.lost.iter().map(|loss| loss.event).chain(found.fatal);
        let end = reported.clone().max().map_or(0, |last| last + 1);
        let first = reported.min().unwrap_or(0);
        let files: BTreeSet<_> = found
            .lost
            .iter()
            .filter_map(|loss| events[loss.event].op.file())
            .collect();
        let matters = |event: usize| {
            let op = &events[event].op;
            let is_on_lost_file = op.file().is_some_and(|file| files.contains(&file));
            Some(event) == found.fatal
                || found.lost.iter().any(|loss| loss.event == event)
                || is_on_lost_file && !matches!(op, Op::Create { .. })
                || matches!(op, Op::Rename { .. } | Op::Exchange { .. })
        };
        let mut before = events[..first.min(events.len())].iter();
        let promise = before.rposition(|event| event.op.is_print());
        let mut shown: Vec<usize> = (first..end).filter(|event| matters(*event)).collect();
        if found.missing.iter().any(|missing| missing.pages) {
            // The order of stores to mapped pages is unknown, so show the fatal page last.
            shown.sort_by_key(|event| Some(*event) == found.fatal); // `true` sorts last
        }
        (promise, shown)
    }

    /// Says if the program's own syncs come too late or too early, and if it takes a write-back.
    pub fn timing(&self, found: &Finding) -> Vec<String> {
        let mut sentences = Vec::new();
        if let Some(late) = found.too_late {
            let late = self.refer(late);
            sentences.push(format!(
                "The program's next sync that covers it is {late}: too late."
            ));
        }
        if let (Some(early), Some(first)) = (found.too_early, found.missing.first()) {
            let (early, after) = (self.refer(early), self.refer(first.after));
            sentences.push(format!(
                "The program's {early} came before {after}: too early."
            ));
        }
        if found.crash.write_backs().next().is_some() {
            sentences.push(format!(
                "On {} this happens once earlier changes have reached the disk, by a sync or by \
                 the kernel's write-back.",
                found.profile
            ));
        }
        sentences
    }

    /// Says at which points a kill of the process, without a power cut, causes the failure.
    pub fn kill_sentence(&self, found: &Finding) -> String {
        let fatal = self.refer_to_fatal(found);
        let dies = format!(
            "No power cut is needed. It is enough that the process dies right after {fatal}"
        );
        // A kill does harm until the event `end` is done; `events.len()` if it always does.
        let harms_later_too = |end: &usize| found.fatal.is_none_or(|event| event + 1 < *end);
        match found.harmless_after.filter(harms_later_too) {
            Some(end) if end < self.recording.events.len() => {
                format!("{dies}, or later, before {} is done.", self.refer(end))
            }
            Some(_) => dies + ", or at any time after that.",
            None => dies + ".",
        }
    }

    /// For a finding without a missing sync: says which code must change, and how.
    pub fn advice(&self, found: &Finding) -> &'static str {
        match (found.kind, self.fatal_op(found)) {
            _ if found.unexplained => {
                "UNEXPLAINED: it is not known whether an fsync prevents this. If the search ran out\n\
                 of time, more --time may tell."
            }
            _ if found.crash.damage().any(|it| it.part.is_garbage()) => {
                "No fsync prevents this. It takes a filesystem that shows the bytes of deleted files\n\
                 in new ones. The code that loads the file can tell them apart if each record\n\
                 names its file (by a random number in the checksum, say)."
            }
            _ if self.is_between_pages(found) => {
                "One msync is not enough: several stores to the memory map build on each other. Each\n\
                 needs an msync before the next."
            }
            (Kind::Torn, _) => {
                "No fsync prevents this. Fix the code that loads the file: drop the unfinished end\n\
                 and start. A record of the right length may still have zeros or old bytes in it,\n\
                 so the end begins at the first record that fails its checksum."
            }
            (Kind::InPlace, _) => {
                "No fsync prevents this: the file is changed in place, and for a moment it is\n\
                 neither the old one nor the new. Fix the code that writes it: write the new\n\
                 content to another file, fsync that, and rename it over this one; or save what it\n\
                 replaces in a journal first. A log in preallocated space needs a checksum in\n\
                 each record instead."
            }
            (_, Some(Op::Print { .. })) if found.kill => {
                "No fsync prevents this: it is acknowledged before it is written. Perhaps it is\n\
                 still in a buffer of the program. Write it, fsync it, and then acknowledge it."
            }
            (_, Some(Op::Create { .. })) if self.harms_until_deleted(found) => {
                "No fsync prevents this: the file that a dead process leaves stops the next one.\n\
                 Take a lock that goes with its process (flock), or find out whether the one\n\
                 that made the file still runs."
            }
            (_, Some(Op::Create { .. })) => {
                "No fsync prevents this: the file is there, and has nothing in it yet. Fix the code\n\
                 that opens it: take an empty file for a new one. Or create it under another name,\n\
                 fill it, fsync it, and rename it."
            }
            _ => {
                "No fsync prevents this. Either the operations come in the wrong order, or the\n\
                 code that starts on these files has to cope with them."
            }
        }
    }

    /// Whether a file does harm until the program deletes it, such as a lock file.
    fn harms_until_deleted(&self, found: &Finding) -> bool {
        let events = &self.recording.events;
        let path = |event: usize| &self.outline.steps[event].path;
        match (found.fatal, found.harmless_after) {
            (Some(fatal), Some(end)) if end < events.len() => {
                matches!(events[end].op, Op::Unlink { .. }) && path(end) == path(fatal)
            }
            _ => false,
        }
    }

    /// Whether one page of a memory map persisted without another.
    fn is_between_pages(&self, found: &Finding) -> bool {
        let page = |event: usize| self.recording.events[event].op.page();
        let fatal = found.fatal.and_then(page);
        let mut lost = found.lost.iter().filter_map(|loss| page(loss.event));
        fatal.is_some_and(|fatal| lost.any(|lost| lost != fatal))
    }
}

/// The frame to show for an operation: the innermost one of the program itself, or otherwise the
/// innermost one that names its function, as in `sqlite3_step in libsqlite3.so.0`. A library's
/// source line is never shown: it would be taken for the place to fix.
pub fn user_frame(frames: &[Frame]) -> Option<&Frame> {
    let own = frames.iter().find(|frame| !frame.library);
    let is_name = |place: &str| {
        place
            .split_once(" in ")
            .is_some_and(|(name, _)| !name.contains(':'))
    };
    own.or_else(|| frames.iter().find(|frame| is_name(&frame.place)))
}

/// The [`user_frame`] of an event, if its stack was recorded.
pub(super) fn frame_of(recording: &Recording, event: usize) -> Option<&Frame> {
    let stack = recording.events[event].stack?;
    user_frame(recording.stacks.get(stack as usize)?)
}
