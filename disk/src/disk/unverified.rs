//! Finds a kind of acknowledgement that a check ignores, although it verifies others.
//!
//! A single save may change nothing that the check can see, and concurrent writers acknowledge out of order. So
//! only a kind counts that occurs again, and that has files of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, Kind};

/// Only so many of the first acknowledgements are examined.
pub const SAVES_MAX: usize = 16;

/// Acknowledgements that differ only in their numbers are of one kind.
pub fn kind_of(text: &str) -> String {
    text.replace(char::is_numeric, "")
}

/// The paths that are new or different `after` a save.
pub fn changed_paths(before: &[Entry], after: &[Entry]) -> BTreeSet<String> {
    let before: BTreeMap<&str, &Kind> = before.iter().map(|old| (&*old.path, &old.kind)).collect();
    let changed = after
        .iter()
        .filter(|new| before.get(&*new.path) != Some(&&new.kind));
    changed.map(|new| new.path.clone()).collect()
}

/// `saves` has the text of each acknowledgement with its [`changed_paths`]. `is_ignored` says whether the check
/// accepts the files from before the save with that index. Returns the first save of a kind that is always ignored.
pub fn ignored_kind<E>(
    saves: &[(&str, BTreeSet<String>)],
    mut is_ignored: impl FnMut(usize) -> Result<bool, E>,
) -> Result<Option<usize>, E> {
    let mut kinds: BTreeMap<String, (Vec<usize>, BTreeSet<&String>)> = BTreeMap::new();
    for (index, (text, paths)) in saves.iter().enumerate() {
        if !paths.is_empty() {
            let (members, all_paths) = kinds.entry(kind_of(text)).or_default();
            members.push(index);
            all_paths.extend(paths);
        }
    }
    'kinds: for (kind, (members, paths)) in &kinds {
        let mut others = kinds.iter().filter(|(other, _)| *other != kind);
        let has_own_files =
            kinds.len() > 1 && others.all(|(_, (_, theirs))| theirs.is_disjoint(paths));
        if members.len() < 2 || !has_own_files {
            continue;
        }
        for index in members {
            if !is_ignored(*index)? {
                continue 'kinds;
            }
        }
        return Ok(Some(members[0]));
    }
    Ok(None)
}
