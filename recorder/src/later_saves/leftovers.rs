//! The *leftovers* of a crash: the ways in which its files differ from those without a crash.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::disk::{Kind, SimFs};

use crate::tmpdir;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Leftover {
    /// The path is as at the next acknowledgement.
    Finished,
    Missing,
    NewAndEmpty,
    New,
    Changed,
}

impl Leftover {
    pub fn is_new(self) -> bool {
        matches!(self, Leftover::New | Leftover::NewAndEmpty)
    }
}

pub(super) type Files = BTreeMap<String, Kind>;

pub(super) fn files_of(disk: &SimFs) -> Files {
    let entries = tmpdir::visible_entries(disk).into_iter();
    entries.map(|entry| (entry.path, entry.kind)).collect()
}

/// Each path that is not as at the `last` acknowledgement.
pub(super) fn leftovers(files: &Files, last: &Files, next: &Files) -> Vec<(String, Leftover)> {
    let paths = BTreeSet::from_iter(files.keys().chain(last.keys()));
    let changed = paths.into_iter().filter_map(|path| {
        let leftover = match (files.get(path), last.get(path)) {
            (found, old) if found == old => return None,
            (found, _) if found == next.get(path) => Leftover::Finished,
            (None, _) => Leftover::Missing,
            (Some(Kind::File { len: 0, .. }), None) => Leftover::NewAndEmpty,
            (Some(_), None) => Leftover::New,
            (Some(_), Some(_)) => Leftover::Changed,
        };
        Some((path.clone(), leftover))
    });
    changed.collect()
}
