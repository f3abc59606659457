//! Finds every place in a recording where the same sync is missing.
//!
//! A program that misses a sync usually misses it each time that it repeats the step. So a sync
//! that prevents one failure is also needed wherever similar events follow each other. Each such
//! place is a [`Need`].

use std::collections::{BTreeMap, BTreeSet};

use super::crash::EventEffect;
use super::events::Events;
use super::timeline::Syncs;
use crate::recording::Origin;
use crate::recording::{FileId, Recording, SyncScope};

/// See [`needs_everywhere`].
const KINDS_OF_FILES_MIN: usize = 3;

/// A sync of `scope` that must come between the events with the indexes `after` and `before`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Need {
    pub scope: SyncScope,
    pub after: usize,
    pub before: usize,
    /// Where the search puts the sync: before this event, right after the last one that it covers.
    /// For pages of a memory map, this is the first event of their write-back.
    pub added_before: usize,
}

impl Need {
    /// The sync stays right after a change that it covers, by which a report knows its path.
    pub fn set_deadline(&mut self, events: &Events<'_>, before: usize) {
        self.before = before;
        if before < self.added_before {
            let last = (self.after..before).rfind(|event| events.is_covered(*event, &self.scope));
            self.added_before = last.map_or(before, |last| last + 1);
        }
    }

    pub fn at_deadline(&self) -> (usize, SyncScope) {
        (self.before, self.scope.clone())
    }
}

/// Syncs that meet all needs: one sync may do for several of them.
pub(super) fn syncs_for<'a>(needs: impl IntoIterator<Item = &'a Need>) -> Syncs {
    let mut needs = Vec::from_iter(needs);
    // Earliest deadline first, so that a sync that was added is never too late for the next need.
    needs.sort_by_key(|need| need.before);
    let mut last_sync = BTreeMap::new();
    let mut syncs = Syncs::new();
    for need in needs {
        let synced_at = last_sync.get(&need.scope);
        if synced_at.is_some_and(|at| *at > need.after) {
            continue;
        }
        last_sync.insert(&need.scope, need.added_before);
        syncs.insert((need.added_before, need.scope.clone()));
    }
    syncs
}

/// Finds every place that needs the same sync, in the order of [`Need::before`].
///
/// The effect `lost` must be durable before event `fatal`, which makes its loss harmful. The
/// same holds for each pair of events of the same *shapes*: the same operations on similar
/// files. If one write of `note.tmp` needs a sync before its rename, each such write does.
/// `scope_index` selects one of the scopes of `lost`.
///
/// Once the `known` needs show that the same calls lack the sync for several kinds of files, the
/// names no longer matter. Otherwise each file of a tree would be diagnosed by itself.
pub(super) fn needs_everywhere(
    events: &Events<'_>,
    lost: EventEffect,
    scope_index: usize,
    fatal: usize,
    known: &[Need],
) -> Vec<Need> {
    let stack = |event: usize| events.recording().events[event].stack;
    let call = |event: usize| Some((events.op(event).kind(), stack(event)?));
    let calls = |after, before| call(after).zip(call(before));
    let same = known
        .iter()
        .filter(|it| calls(it.after, it.before) == calls(lost.event, fatal));
    let shapes = BTreeSet::from_iter(same.map(|need| events.step(need.after).shape));
    let is_for_any_file = calls(lost.event, fatal).is_some() && shapes.len() >= KINDS_OF_FILES_MIN;
    let shape = |event| {
        if is_for_any_file {
            call(event)
        } else {
            Some(("", events.step(event).shape))
        }
    };
    let (lost_shape, fatal_shape) = (shape(lost.event), shape(fatal));
    // A file that other code writes may only happen to have a similar name.
    let site = |event| Origin::of_event(events.recording(), event).call_site();
    let (lost_site, mut by_stack) = (site(lost.event), BTreeMap::new());
    let mut is_like_lost = |event: usize| {
        let known = by_stack.entry(stack(event));
        *known.or_insert_with(|| site(event) == lost_site)
            || events.step(event).path == events.step(lost.event).path
    };
    // The syncs that are due before the next event like `fatal`. Each is `(after, last)`: the
    // latest event like `lost` in its scope, and the last event of any shape that it covers.
    let mut waiting: BTreeMap<SyncScope, (usize, usize)> = BTreeMap::new();
    let mut needs = Vec::new();
    for event in 0..events.len() {
        // Up to `fatal`, losing `lost` does no harm: similar events in between need no sync.
        let is_harmless = lost.event < event && event < fatal;
        // Mapped pages have no known order, so an ordinary sync cannot come between them.
        if shape(event) == fatal_shape && !is_harmless && !events.is_within_write_back(event) {
            let due = std::mem::take(&mut waiting).into_iter();
            needs.extend(due.map(|(scope, (after, last))| Need {
                scope,
                after,
                before: event,
                added_before: last + 1,
            }));
        }
        for (scope, (_, last)) in &mut waiting {
            if events.is_covered(event, scope) {
                *last = event;
            }
        }
        if shape(event) == lost_shape && is_like_lost(event) {
            let mut scopes = events.scopes(event, lost.part).into_iter();
            if let Some(scope) = scopes.nth(scope_index) {
                waiting.insert(scope, (event, event));
            }
        }
    }
    // Of the places with similar files, earlier ones passed the check without the sync.
    needs.retain(|need| is_for_any_file || need.before >= fatal);
    needs
}

/// One need for each write-back that has one of the `last`
/// pages (given by file and offset) and another page of `file`, which must be durable first.
pub(super) fn needs_between_pages(
    recording: &Recording,
    file: FileId,
    last: &BTreeSet<(FileId, u64)>,
) -> Vec<Need> {
    let page = |event: usize| recording.events[event].op.page();
    let is_last = |event| page(event).is_some_and(|page| last.contains(&page));
    let must_come_first = |event| page(event).is_some_and(|(id, _)| id == file) && !is_last(event);
    let mut needs = Vec::new();
    let mut next = 0;
    while next < recording.events.len() {
        let pages = recording.written_back_with(next);
        if pages.clone().any(must_come_first) && pages.clone().any(is_last) {
            needs.push(Need {
                scope: SyncScope::Pages {
                    file,
                    last: last.clone(),
                },
                after: next,
                before: pages.end,
                added_before: next,
            });
        }
        next = pages.end.max(next + 1);
    }
    needs
}
