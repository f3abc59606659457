//! Turns causes into the findings of the report. A program repeats its steps, so one bug is often
//! found several times. Such causes share a [`MergeKey`], and are merged.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::cause::{Cause, Reason};
use super::crash::FailedState;
use super::events::Events;
use super::finding::Finding;
use super::merge_key::MergeKey;
use super::places::syncs_for;
use super::quotes::Quotes;
use super::replay::replayable;
use super::rewrites::Rewrite;
use super::walker::Subject;
use super::worst::with_data_lost;
use crate::disk::Profile;
use crate::recording::Op;

/// The files whose rewrite fails on `profile`: it tears old data, or not even a kill is safe until
/// it is done.
pub(super) fn rewritten(
    events: &Events<'_>,
    causes: &[Cause],
    profile: Profile,
) -> BTreeSet<Arc<str>> {
    let rewrite_before = |at: usize| events.rewrites().with_event(at.checked_sub(1)?);
    let mut paths = BTreeSet::new();
    for cause in causes.iter().filter(|cause| cause.shows_on(profile)) {
        let is_window = |end| end == 0 || rewrite_before(end).is_some();
        let is_kill = cause.reason == Reason::NothingLost && is_window(cause.kill_window_end);
        if (is_kill || cause.reason == Reason::InPlace) && cause.rewrite(events).is_some() {
            // Files that are written side by side share one kill window.
            let crashes = cause.later_kills.iter().chain([&cause.smallest]);
            let rewrites = crashes.filter_map(|failure| rewrite_before(failure.crash.at));
            let rewrites = rewrites.filter(|it| it.replaces && it.has_data);
            paths.extend(rewrites.map(|rewrite| rewrite.path.clone()));
        }
    }
    paths
}

/// One finding for each cause, however often it was found.
pub(super) fn findings(subject: Subject<'_>, causes: Vec<Cause>) -> io::Result<Vec<Finding>> {
    let (events, quotes) = (subject.events, Quotes::new(&subject.verdicts.repeats()));
    let rewritten = rewritten(events, &causes, subject.options.profile);
    let is_rewrite = |cause: &Cause| {
        cause
            .rewrite(events)
            .is_some_and(|it| rewritten.contains(&it.path))
    };
    let examples = |cause| quotes.examples(events, cause);
    let causes = Vec::from_iter(causes.into_iter().flat_map(examples));
    let in_place = causes
        .iter()
        .filter(|it| it.reason == Reason::InPlace && !is_rewrite(it));
    let changed_in_place = BTreeSet::from_iter(in_place.map(|cause| cause.path(events)));
    let mut shown: Vec<(BTreeSet<MergeKey>, Cause)> = Vec::new();
    for mut cause in causes {
        // If a file is changed in place, that is also why it is torn or empty.
        let is_half_done = match (cause.reason, cause.fatal) {
            (Reason::Torn, _) => true,
            (Reason::NothingLost, Some(fatal)) => {
                matches!(events.op(fatal), Op::Create { .. })
            }
            _ => false,
        };
        if is_rewrite(&cause) || is_half_done && changed_in_place.contains(&cause.path(events)) {
            cause.reason = Reason::InPlace;
        }
        // `refine.rs` clears the needs of a cause if the syncs of the other causes are enough.
        let is_superfluous = cause.is_missing_sync() && cause.needs.is_empty();
        if is_superfluous {
            continue;
        }
        let keys = if is_rewrite(&cause) {
            BTreeSet::from([MergeKey::Rewrite])
        } else {
            MergeKey::all_of(events, &cause)
        };
        match shown.iter_mut().find(|(known_keys, known)| {
            known_keys
                .intersection(&keys)
                .any(|key| key.joins(events, known, &cause))
        }) {
            Some((known_keys, known)) => {
                known_keys.extend(keys);
                merge(subject, known, cause, &quotes);
            }
            None => shown.push((keys, cause)),
        }
    }
    let all_syncs = syncs_for(shown.iter().flat_map(|(_, cause)| &cause.needs));
    let mut findings = Vec::new();
    for (keys, mut cause) in shown {
        if keys.contains(&MergeKey::Rewrite) {
            cause = with_data_lost(subject, &cause)?.unwrap_or(cause);
        }
        cause.smallest.crash = replayable(events, &cause)?;
        findings.push(Finding::of(events, subject.unordered, cause, &all_syncs)?);
    }
    // In the order of the program's operations.
    findings.sort_by_key(|found| found.missing.first().map(|first| first.after));
    Ok(findings)
}

/// Adds a cause to a known one with the same key. The better example of the two is kept.
fn merge(subject: Subject<'_>, known: &mut Cause, mut cause: Cause, quotes: &Quotes) {
    // Prefer the user's profile, and then a sync that is due before the acknowledgement: its deadline
    // holds for both. If no sync helps, then in this order: no garbage sectors, old data at stake,
    // no backup of it, a crash after an acknowledgement, fewer lost effects, an earlier rewrite.
    let (events, chosen) = (subject.events, subject.options.profile);
    let rank = |cause: &Cause| {
        let FailedState { crash, state, .. } = &cause.smallest;
        let has_garbage = !crash.garbage.is_empty();
        let rewrite = cause.rewrite(events).filter(|rewrite| rewrite.replaces);
        let size = (crash.lost.len(), rewrite.map(|_| crash.at));
        let harm = Reverse(rewrite.map(Rewrite::is_destructive));
        let complexity = (has_garbage, harm, state.promised == 0, size);
        let complexity = (!cause.is_missing_sync()).then_some(complexity);
        let is_late = cause
            .needs
            .first()
            .map(|it| events.op(it.before).is_print());
        (crash.profile != chosen, is_late, complexity)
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
