//! Caches the verdicts of the user's check. If two states differ only in the contents of files that
//! the check did not open, it can't tell them apart, so one run is enough for both.
//!
//! A *state* is what a crash left: the `entries` of the disk, and a `context`: how many lines the
//! program had printed by then, and the hash of the modes, owners and times. An observer is not told
//! of the lines, so for it they count as none.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use afterimage_disk::disk::{Entry, Kind};

use super::observe::Observation;

#[derive(Default)]
pub(super) struct Verdicts {
    /// Keyed by `hash_of_listing`.
    states: BTreeMap<u64, BTreeMap<OpenedFiles, ByContents>>,
}

/// The sorted `Entry::id`s of the files that a run of the check opened.
type OpenedFiles = Vec<u64>;
/// Keyed by `hash_of_contents` of those files.
type ByContents = BTreeMap<u64, Observation>;

impl Verdicts {
    pub fn get(&self, entries: &[Entry], context: impl Hash) -> Option<Observation> {
        let groups = self.states.get(&hash_of_listing(entries, context))?;
        groups
            .iter()
            .find_map(|(files, verdicts)| verdicts.get(&hash_of_contents(entries, files)).cloned())
    }

    pub fn add(
        &mut self,
        entries: &[Entry],
        context: impl Hash,
        files: OpenedFiles,
        verdict: Observation,
    ) {
        let listing = hash_of_listing(entries, context);
        let contents = hash_of_contents(entries, &files);
        let groups = self.states.entry(listing).or_default();
        groups.entry(files).or_default().insert(contents, verdict);
    }
}

/// A hash of what a process sees without opening a file: names, lengths, links.
fn hash_of_listing(entries: &[Entry], context: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    context.hash(&mut hasher);
    for Entry { path, id, kind } in entries {
        path.hash(&mut hasher);
        match kind {
            Kind::Dir => 0.hash(&mut hasher),
            Kind::File { len, .. } => (1, id, len).hash(&mut hasher),
            Kind::Symlink { target } => (2, target).hash(&mut hasher),
            Kind::Fifo => 3.hash(&mut hasher),
            Kind::Socket => 4.hash(&mut hasher),
        }
    }
    hasher.finish()
}

fn hash_of_contents(entries: &[Entry], files: &[u64]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for Entry { id, kind, .. } in entries {
        if let Kind::File { hash, .. } = kind
            && files.binary_search(id).is_ok()
        {
            (id, hash).hash(&mut hasher);
        }
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::message::Rejection;

    fn file(id: u64, len: u64, hash: u64) -> Entry {
        Entry {
            path: format!("f{id}"),
            id,
            kind: Kind::File { len, hash },
        }
    }

    #[test]
    fn files_that_were_not_opened_do_not_change_the_verdict() {
        let mut verdicts = Verdicts::default();
        let state = |opened_hash, other_hash| [file(1, 10, opened_hash), file(2, 10, other_hash)];
        let wrong = Observation::from(Err(Rejection::new("wrong")));
        verdicts.add(&state(7, 7), 1, vec![1], wrong.clone());
        assert_eq!(verdicts.get(&state(7, 8), 1), Some(wrong));
        assert_eq!(verdicts.get(&state(8, 7), 1), None, "it was opened");
        assert_eq!(verdicts.get(&state(7, 7), 2), None, "more was promised");
        let longer = [file(1, 10, 7), file(2, 11, 7)];
        assert_eq!(
            verdicts.get(&longer, 1),
            None,
            "a length is visible without opening the file"
        );
    }
}
