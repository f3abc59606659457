//! The last step of a search (`run.rs`): turns its explained failures, the *causes*, into the
//! findings of the report. A program repeats its steps, so one bug is often found several times.
//! Such causes have the same `Search::merge_key`, and are merged.
//!
//! A cause's `fatal` event makes its loss harmful. Its `needs` are the places that lack a sync.

use std::collections::BTreeSet;
use std::io;

use super::cause::{Cause, Reason};
use super::excused::kind_of;
use super::finding::Finding;
use super::places::{parent, syncs_for};
use super::search::Search;
use super::teller::frame_of;
use super::timeline::Timelines;
use crate::recording::{Op, Scope, role};

impl Search<'_> {
    /// One finding for each cause, however often it was found.
    pub fn findings(
        &self,
        timelines: &Timelines<'_>,
        causes: Vec<Cause>,
    ) -> io::Result<Vec<Finding>> {
        let path_of = |cause: &Cause| self.path_of(&cause.smallest.crash);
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
        let mut findings = Vec::new();
        for (_, cause) in shown {
            findings.push(Finding::of(self, timelines, cause, &all_syncs)?);
        }
        // In the order of the program's operations.
        findings.sort_by_key(|found| found.missing.first().map(|first| first.after));
        Ok(findings)
    }

    /// Adds a cause to a known one with the same key. The better example of the two is kept.
    fn merge(&self, known: &mut Cause, mut cause: Cause) {
        let repeated = known.repeated + 1 + cause.repeated;
        let is_on_chosen_profile =
            |cause: &Cause| cause.found.crash.profile == self.options.profile;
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
                cause.found.state.promised == 0,
                crash.lost.len(),
            )
        };
        if !cause.is_missing_sync() && rank(&cause) < rank(known) {
            std::mem::swap(&mut known.found, &mut cause.found);
            std::mem::swap(&mut known.smallest, &mut cause.smallest);
            std::mem::swap(&mut known.fatal, &mut cause.fatal);
            std::mem::swap(&mut known.reason, &mut cause.reason);
            std::mem::swap(&mut known.kill_window_end, &mut cause.kill_window_end);
        }
        known.needs.extend(cause.needs);
        // `also` gets one message of each further kind (its beginning, without digits). With
        // `messages_vary`, even one state gives different kinds, so a new kind means nothing.
        let messages = std::iter::once(&known.smallest.message).chain(&known.also);
        let mut kinds = messages.map(|message| kind_of(message));
        if !self.messages_vary && !kinds.any(|kind| kind == kind_of(&cause.smallest.message)) {
            known.also.push(cause.smallest.message);
        }
    }

    /// A key that two causes share if the program does the same in both places, whatever its files
    /// are called. `role` masks the varying words of a path: `wal-1` becomes `wal-*`. `frame_of`
    /// gives the place in the program's source, if a stack was recorded.
    fn merge_key(&self, cause: &Cause) -> String {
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
            Some((Scope::Dir(_), event)) => format!("name {}", describe(*event)),
            Some((Scope::File(_) | Scope::Pages { .. }, event)) => {
                format!("data {} {fatal}", describe(*event))
            }
            None => {
                let fatal = match cause.reason {
                    // A half-changed file is one finding, whichever operation was interrupted.
                    Reason::Torn | Reason::InPlace => String::new(),
                    _ => fatal,
                };
                let path = role(&self.path_of(&cause.smallest.crash));
                format!("{:?} {fatal} {path}", cause.reason)
            }
        }
    }
}
