//! The last step of a search (`run.rs`): turns its explained failures, the *causes*, into the
//! findings of the report. A program repeats its steps, so one bug is often found several times.
//! Such causes have the same `Search::merge_key`, and are merged.
//!
//! The check's messages choose which examples are shown. They never decide whether a state fails,
//! or which syncs are missing.
//!
//! A cause's `fatal` event makes its loss harmful. Its `needs` are the places that lack a sync.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::cause::{Cause, Reason};
use super::finding::Finding;
use super::places::{parent, syncs_for};
use super::search::Search;
use super::teller::frame_of;
use super::timeline::Timelines;
use crate::disk::Profile;
use crate::recording::{FileNames, Op, Scope, role};

impl<'a> Search<'a> {
    /// One finding for each cause, however often it was found. Also returns the profile of each
    /// cause that is left out, because its files can't be written out until the missing syncs are
    /// added.
    pub fn findings(
        &mut self,
        timelines: &Timelines<'a>,
        causes: Vec<Cause>,
    ) -> io::Result<(Vec<Finding>, Vec<Profile>)> {
        let path_of = |cause: &Cause| self.path_of(cause);
        let in_place = causes.iter().filter(|one| one.reason == Reason::InPlace);
        let changed_in_place: BTreeSet<_> = in_place.map(path_of).collect();
        let mut shown: Vec<(String, Cause)> = Vec::new();
        for mut cause in causes {
            // If a file is changed in place, that is also why it is torn or empty. Replacing the
            // file as a whole would prevent both.
            let is_half_done = match (cause.reason, cause.fatal) {
                (Reason::Torn, _) => true,
                (Reason::NothingLost, Some(fatal)) => {
                    matches!(self.recording.events[fatal].op, Op::Create { .. })
                }
                _ => false,
            };
            if is_half_done && changed_in_place.contains(&path_of(&cause)) {
                cause.reason = Reason::InPlace;
            }
            // `refine.rs` clears the needs of a cause if the syncs of the other causes are enough.
            let is_superfluous = cause.is_missing_sync() && cause.needs.is_empty();
            if is_superfluous {
                continue;
            }
            let key = self.merge_key(&cause);
            let same = shown.iter_mut().find(|(other, known)| {
                *other == key && known.is_missing_sync() == cause.is_missing_sync()
            });
            match same {
                Some((_, known)) => self.merge(known, cause),
                None => shown.push((key, cause)),
            }
        }
        let all_syncs = syncs_for(shown.iter().flat_map(|(_, cause)| &cause.needs));
        let (mut findings, mut left_out) = (Vec::new(), Vec::new());
        let mut has_sync = false;
        for (_, mut cause) in shown {
            let profile = cause.smallest.crash.profile;
            if !self.make_replayable(&mut cause, timelines)? && has_sync {
                left_out.push(profile);
                continue;
            }
            has_sync |= cause.is_missing_sync() && profile == self.options.profile;
            findings.push(Finding::of(self, timelines, cause, profile, &all_syncs)?);
        }
        // In the order of the program's operations.
        findings.sort_by_key(|found| found.missing.first().map(|first| first.after));
        Ok((findings, left_out))
    }

    /// Adds a cause to a known one with the same key. The better example of the two is kept.
    fn merge(&self, known: &mut Cause, mut cause: Cause) {
        let repeated = known.repeated + 1 + cause.repeated;
        let is_on_chosen_profile =
            |cause: &Cause| cause.smallest.crash.profile == self.options.profile;
        if is_on_chosen_profile(&cause) && !is_on_chosen_profile(known) {
            std::mem::swap(known, &mut cause);
        }
        known.repeated = repeated;
        // If no sync helps, show the simplest example. Prefer, in this order: the user's profile,
        // no garbage sectors, a crash after a promise, fewer lost effects.
        let rank = |cause: &Cause| {
            let crash = &cause.smallest.crash;
            (
                !is_on_chosen_profile(cause),
                !crash.garbage.is_empty(),
                cause.smallest.state.promised == 0,
                crash.lost.len(),
            )
        };
        if !cause.is_missing_sync() && rank(&cause) < rank(known) {
            std::mem::swap(&mut known.blamed, &mut cause.blamed);
            std::mem::swap(&mut known.smallest, &mut cause.smallest);
            std::mem::swap(&mut known.found_with, &mut cause.found_with);
            std::mem::swap(&mut known.fatal, &mut cause.fatal);
            std::mem::swap(&mut known.reason, &mut cause.reason);
            std::mem::swap(&mut known.kill_window_end, &mut cause.kill_window_end);
        }
        if known.reason == Reason::OneSyncMissing {
            // The alternatives were proved for one of the two causes only.
            known.syncs.truncate(1);
        }
        // A sync that only POSIX needs is not missing on the chosen profile.
        if is_on_chosen_profile(&cause) == is_on_chosen_profile(known) {
            known.needs.extend(cause.needs);
        }
        let mut quoted = std::iter::once(&known.smallest.message).chain(&known.also);
        if !quoted.any(|message| self.read_alike(message, &cause.smallest.message)) {
            known.also.push(cause.smallest.message);
        }
    }

    /// A key that two causes share if the program does the same in both places, whatever its files
    /// are called. `role` masks the varying words of a path: `wal-1` becomes `wal-*`. `frame_of`
    /// gives the place in the program's source, if a stack was recorded.
    pub fn merge_key(&self, cause: &Cause) -> String {
        let describe = |event: usize| {
            let kind = self.recording.events[event].op.kind();
            let path = &*self.outline.steps[event].path;
            match frame_of(self.recording, event) {
                // One function may write several files.
                Some(frame) => format!("{kind} {} {}", frame.place, role(path)),
                None => format!("{kind} {}", role(parent(path))),
            }
        };
        let fatal = cause.fatal.map_or(String::new(), describe);
        match cause.syncs.first() {
            // An unsynced name is one finding, whichever event makes its loss harmful.
            Some((Scope::Dir(dir), event)) => format!("name {} {}", role(dir), describe(*event)),
            Some((Scope::File(file) | Scope::Pages { file, .. }, event)) => {
                // The name that the file has by then: a temporary one may be random letters.
                let path = FileNames::at(self.recording, cause.smallest.crash.at).last(*file);
                format!("data {} {} {fatal}", role(&path), describe(*event))
            }
            None => {
                let fatal = match cause.reason {
                    // A half-changed file is one finding, whichever operation was interrupted.
                    Reason::Torn | Reason::InPlace => String::new(),
                    _ => fatal,
                };
                let path = role(&self.path_of(cause));
                format!("{:?} {fatal} {path}", cause.reason)
            }
        }
    }

    /// The file to attribute a cause to: that of the last event or, if that is an acknowledgement,
    /// that of the last lost effect.
    fn path_of(&self, cause: &Cause) -> Arc<str> {
        let is_file_op = |event: &usize| !self.recording.events[*event].op.is_print();
        let last_lost = cause.blamed.last().map(|effect| effect.event);
        let last = cause.smallest.crash.at.checked_sub(1);
        let event = last.filter(is_file_op).or(last_lost);
        event.map_or("".into(), |event| self.outline.steps[event].path.clone())
    }

    /// Whether a report gains nothing by quoting both messages.
    pub fn read_alike(&self, one: &str, other: &str) -> bool {
        self.messages_vary || kind_of(one) == kind_of(other)
    }
}

/// The beginning of a check's message, without its numbers. A report quotes one message of each
/// kind.
pub fn kind_of(message: &str) -> String {
    let letters = message.chars().filter(|c| !c.is_ascii_digit());
    letters.take(60).collect()
}
