//! Finds every place in a recording where the same sync is missing.
//!
//! A program that misses a sync usually misses it each time that it repeats the step. So a sync
//! that prevents one failure is also needed wherever similar events follow each other. Each such
//! place is a [`Need`].

use std::collections::BTreeMap;

use super::crash::Effect;
use super::search::Search;
use super::timeline::Syncs;
use crate::disk::Part;
use crate::recording::{Op, Scope};

/// A sync of `scope` that must come between the events with the indexes `after` and `before`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Need {
    pub scope: Scope,
    pub after: usize,
    pub before: usize,
    /// Where the search puts the sync: before this event, right after the last one that it covers.
    /// For pages of a memory map, this is the first event of their write-back.
    pub added_before: usize,
}

/// Syncs that meet all needs: one sync may do for several of them.
/// Each is a scope (what to sync) with the index of the event before which the sync is added.
pub(super) fn syncs_for<'a>(needs: impl IntoIterator<Item = &'a Need>) -> Syncs {
    let mut needs: Vec<&Need> = needs.into_iter().collect();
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

impl Search<'_> {
    /// The files or directories to sync so that an effect (a name, length or sector that an event
    /// changed) is durable. A move between two directories gives both, the new one first.
    pub fn scopes(&self, effect: Effect) -> Vec<Scope> {
        let Effect { event, part } = effect;
        let op = &self.recording.events[event].op;
        if part != Part::Name {
            return op.file().map(Scope::File).into_iter().collect();
        }
        let mut dirs = vec![parent(&self.outline.steps[event].path)];
        if let Op::Rename { from, .. } | Op::Exchange { a: from, .. } = op {
            dirs.push(parent(from));
            dirs.dedup();
        }
        dirs.into_iter().map(|dir| Scope::Dir(dir.into())).collect()
    }

    /// Finds every place that needs the same sync, in the order of [`Need::before`].
    ///
    /// The effect `lost` must be durable before event `fatal`, which makes its loss harmful. The
    /// same holds for each pair of events of the same *shapes*: the same operations on similar
    /// files. If one write of `note.tmp` needs a sync before its rename, each such write does.
    /// `scope_index` selects one of `self.scopes(lost)`.
    pub fn needs_everywhere(&self, lost: Effect, scope_index: usize, fatal: usize) -> Vec<Need> {
        let shape = |event: usize| self.outline.steps[event].shape;
        let (lost_shape, fatal_shape) = (shape(lost.event), shape(fatal));
        // The syncs that are due before the next event like `fatal`. Each is `(after, last)`: the
        // latest event like `lost` in its scope, and the last event of any shape that it covers.
        let mut waiting: BTreeMap<Scope, (usize, usize)> = BTreeMap::new();
        let mut needs = Vec::new();
        for event in 0..self.recording.events.len() {
            // Up to `fatal`, losing `lost` does no harm: similar events in between need no sync.
            let is_harmless = lost.event < event && event < fatal;
            if shape(event) == fatal_shape && !is_harmless {
                let due = std::mem::take(&mut waiting).into_iter();
                needs.extend(due.map(|(scope, (after, last))| Need {
                    scope,
                    after,
                    before: event,
                    added_before: last + 1,
                }));
            }
            for (scope, (_, last)) in &mut waiting {
                if self.is_covered(event, scope) {
                    *last = event;
                }
            }
            if shape(event) == lost_shape {
                let mut scopes = self.scopes(Effect { event, ..lost }).into_iter();
                if let Some(scope) = scopes.nth(scope_index) {
                    waiting.insert(scope, (event, event));
                }
            }
        }
        needs
    }

    /// Whether a sync of this scope makes any part of the event durable.
    pub fn is_covered(&self, event: usize, scope: &Scope) -> bool {
        let op = &self.recording.events[event].op;
        match scope {
            Scope::File(file) | Scope::Pages { file, .. } => {
                changes_content(op) && op.file() == Some(*file)
            }
            Scope::Dir(_) => {
                let part = Part::Name;
                changes_name(op) && self.scopes(Effect { event, part }).contains(scope)
            }
        }
    }
}

pub(super) fn changes_content(op: &Op) -> bool {
    matches!(
        op,
        Op::Write { .. } | Op::SetLen { .. } | Op::Allocate { .. }
    )
}

pub(super) fn changes_name(op: &Op) -> bool {
    matches!(
        op,
        Op::Create { .. }
            | Op::CreateDir { .. }
            | Op::Symlink { .. }
            | Op::Fifo { .. }
            | Op::Socket { .. }
            | Op::Link { .. }
            | Op::Rename { .. }
            | Op::Exchange { .. }
            | Op::Unlink { .. }
            | Op::RemoveDir { .. }
    )
}

/// The directory of a path. The recorded directory itself is the empty string.
pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}
