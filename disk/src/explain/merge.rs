//! Turns causes into the findings of the report. A program repeats its steps, so one bug is often
//! found several times. Such causes have the same [`MergeKey`], and are merged.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::cause::{Cause, Reason};
use super::crash::FailedState;
use super::events::{Events, parent};
use super::finding::Finding;
use super::places::syncs_for;
use super::quotes::Quotes;
use super::replay::replayable;
use super::teller::frame_of;
use super::walker::Subject;
use crate::disk::Profile;
use crate::recording::{FileNames, Op, Scope, role};

/// Two causes share it if the program does the same in both places, whatever its files are called.
/// Each path is a [`role`]: `wal-1` becomes `wal-*`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MergeKey {
    /// An unsynced entry of a directory, whichever event makes its loss harmful.
    Entry(String, Site),
    /// An unsynced change of a file, and the fatal event.
    Data(String, Site, Option<Site>),
    /// The same between mapped pages, which takes another call.
    Pages(String, Site, Option<Site>),
    NoSync(String, Reason, Option<Site>),
}

/// The kind of an operation, its place in the source, and its file. Without a place, its directory.
type Site = (&'static str, Option<String>, String);

impl MergeKey {
    pub fn of(events: &Events<'_>, cause: &Cause) -> Self {
        let site = |event: usize| {
            let (kind, path) = (events.op(event).kind(), &events.step(event).path);
            match frame_of(events.recording(), event) {
                Some(frame) => (kind, Some(frame.place.clone()), role(path)),
                None => (kind, None, role(parent(path))),
            }
        };
        // A half-changed file is one finding, whichever operation was interrupted.
        let is_half_done = matches!(cause.reason, Reason::Torn | Reason::InPlace);
        let fatal = cause.fatal.filter(|_| !is_half_done).map(site);
        match cause.syncs.first() {
            Some((Scope::Dir(dir), event)) => MergeKey::Entry(role(dir), site(*event)),
            Some((scope @ (Scope::File(file) | Scope::Pages { file, .. }), event)) => {
                // The name that the file has by then: a temporary one may be random letters.
                let path = FileNames::at(events.recording(), cause.smallest.crash.at).last(*file);
                match scope {
                    Scope::File(_) => MergeKey::Data(role(&path), site(*event), fatal),
                    _ => MergeKey::Pages(role(&path), site(*event), fatal),
                }
            }
            None => MergeKey::NoSync(role(&path_of(events, cause)), cause.reason, fatal),
        }
    }
}

/// One finding for each cause, however often it was found.
pub(super) fn findings(subject: Subject<'_>, causes: Vec<Cause>) -> io::Result<Vec<Finding>> {
    let (events, quotes) = (subject.events, Quotes::new(&subject.verdicts.repeats()));
    let examples = |cause| quotes.examples(events, cause);
    let causes = Vec::from_iter(causes.into_iter().flat_map(examples));
    let path_of = |cause: &Cause| path_of(events, cause);
    let in_place = causes.iter().filter(|one| one.reason == Reason::InPlace);
    let changed_in_place: BTreeSet<_> = in_place.map(path_of).collect();
    let mut shown: Vec<(MergeKey, Cause)> = Vec::new();
    for mut cause in causes {
        // If a file is changed in place, that is also why it is torn or empty. Replacing the
        // file as a whole would prevent both.
        let is_half_done = match (cause.reason, cause.fatal) {
            (Reason::Torn, _) => true,
            (Reason::NothingLost, Some(fatal)) => {
                matches!(events.op(fatal), Op::Create { .. })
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
        let key = MergeKey::of(events, &cause);
        match shown.iter_mut().find(|(other, _)| *other == key) {
            Some((_, known)) => merge(known, cause, subject.options.profile, &quotes),
            None => shown.push((key, cause)),
        }
    }
    let all_syncs = syncs_for(shown.iter().flat_map(|(_, cause)| &cause.needs));
    let mut findings = Vec::new();
    for (_, mut cause) in shown {
        cause.smallest.crash = replayable(events, &cause)?;
        findings.push(Finding::of(events, subject.unordered, cause, &all_syncs)?);
    }
    // In the order of the program's operations.
    findings.sort_by_key(|found| found.missing.first().map(|first| first.after));
    Ok(findings)
}

/// Adds a cause to a known one with the same key. The better example of the two is kept.
fn merge(known: &mut Cause, mut cause: Cause, chosen: Profile, quotes: &Quotes) {
    // Prefer the user's profile. If no sync helps, then also, in this order: no garbage sectors, a
    // crash after an acknowledgement, fewer lost effects.
    let rank = |cause: &Cause| {
        let FailedState { crash, state, .. } = &cause.smallest;
        let has_garbage = !crash.garbage.is_empty();
        let complexity = (has_garbage, state.promised == 0, crash.lost.len());
        let complexity = (!cause.is_missing_sync()).then_some(complexity);
        (crash.profile != chosen, complexity)
    };
    if rank(&cause) < rank(known) {
        std::mem::swap(known, &mut cause);
        known.also = cause.also;
    }
    known.repeated += 1 + cause.repeated;
    if known.reason == Reason::OneSyncMissing {
        // The alternatives were proved for one of the two causes only.
        known.syncs.truncate(1);
    }
    // A sync that only POSIX needs is not missing on the chosen profile.
    if cause.smallest.crash.profile == known.smallest.crash.profile {
        known.needs.extend(cause.needs);
    }
    let mut quoted = std::iter::once(&known.smallest.message).chain(&known.also);
    if !quoted.any(|message| quotes.read_alike(message, &cause.smallest.message)) {
        known.also.push(cause.smallest.message);
    }
}

/// The file to attribute a cause to: that of the last event or, if that is an acknowledgement,
/// that of the last lost effect.
fn path_of(events: &Events<'_>, cause: &Cause) -> Arc<str> {
    let is_file_op = |event: &usize| !events.op(*event).is_print();
    let last_lost = cause.blamed.last().map(|effect| effect.event);
    let last = cause.smallest.crash.at.checked_sub(1);
    let event = last.filter(is_file_op).or(last_lost);
    event.map_or("".into(), |event| events.step(event).path.clone())
}
