//! Guesses which new files take the place of one that the program deletes or empties.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::{Content, Version};

/// A name that more files than this share says nothing about them.
const ALIKE_MAX: usize = 16;

/// A file that the program has written, and that is there at the end.
pub(super) struct Written {
    pub version: Version,
    /// From its first change to its last.
    pub events: Range<usize>,
    pub is_synced: bool,
}

pub(super) enum Successors {
    These(Vec<Version>),
    /// So many of the written files, from the first on.
    Earlier(usize),
    Unclear,
}

/// The written files, indexed so that each question takes logarithmic time.
#[derive(Default)]
pub(super) struct Candidates<'a> {
    written: &'a [Written],
    /// The first file with each content, of any name and of each name.
    copies: BTreeMap<(Content, Option<&'a OsStr>), &'a Version>,
    by_stem: BTreeMap<PathBuf, Vec<usize>>,
    /// For the files up to each one: their last change, and how many of them are synced.
    totals: Vec<(usize, usize)>,
    /// By stem: the lifetimes of the files that were written and are gone again.
    transient: BTreeMap<PathBuf, Vec<Range<usize>>>,
}

/// `a.txt.gz` is named like `a.txt`, and so is `a.md`.
fn stems(path: &str) -> [PathBuf; 2] {
    [path.into(), Path::new(path).with_extension("")]
}

impl<'a> Candidates<'a> {
    /// `written`: in the order of their first changes.
    pub fn new(
        written: &'a [Written],
        transient: impl Iterator<Item = (&'a str, Range<usize>)>,
    ) -> Self {
        let mut all = Candidates {
            written,
            ..Candidates::default()
        };
        let (mut last, mut synced) = (0, 0);
        for (index, file) in written.iter().enumerate() {
            let Version { path, content } = &file.version;
            for name in [None, Path::new(path).file_name()] {
                all.copies.entry((*content, name)).or_insert(&file.version);
            }
            for stem in stems(path) {
                all.by_stem.entry(stem).or_default().push(index);
            }
            last = last.max(file.events.end);
            synced += usize::from(file.is_synced);
            all.totals.push((last, synced));
        }
        for (path, events) in transient {
            for stem in stems(path) {
                all.transient.entry(stem).or_default().push(events.clone());
            }
        }
        all
    }

    /// For a file that is gone after the event `gone`: a copy of it, or else the files named like
    /// it, or else all that were written before, if they were finished and treated alike.
    pub fn of(&self, old: &Version, gone: usize) -> Successors {
        let earlier = self.written.partition_point(|it| it.events.start < gone);
        let [whole, stem] = &stems(&old.path);
        // A conversion in two steps has the data in a file that is gone by the end. A lock file
        // looks the same.
        let transient = [whole, stem].map(|stem| self.transient.get(stem));
        let mut transient = transient.into_iter().flatten().flatten();
        if earlier == 0 && transient.any(|events| events.start < gone && gone < events.end) {
            return Successors::Unclear;
        }
        let copy = |name| self.copies.get(&(old.content, name));
        if let Some(copy) = copy(whole.file_name()).or(copy(None)) {
            return Successors::These(vec![(*copy).clone()]);
        }
        let alike = [whole, stem].map(|stem| self.by_stem.get(stem));
        let alike = alike.into_iter().flatten();
        let alike = BTreeSet::from_iter(alike.filter(|all| all.len() <= ALIKE_MAX).flatten());
        let alike = alike.iter().map(|index| &self.written[**index]);
        let is_likely = |new: &&Written| {
            let [new_whole, new_stem] = &stems(&new.version.path);
            new_stem == whole || new_whole == stem || new.events.start < gone
        };
        let likely = Vec::from_iter(alike.clone().filter(is_likely).map(|it| it.version.clone()));
        // A store syncs its tables but not its log of messages, and only it knows which it needs.
        let is_clear = self.totals[..earlier]
            .last()
            .is_some_and(|(last, synced)| *last <= gone && [0, earlier].contains(synced));
        match () {
            () if !likely.is_empty() => Successors::These(likely),
            () if is_clear => Successors::Earlier(earlier),
            () if alike.len() > 0 => {
                Successors::These(alike.map(|it| it.version.clone()).collect())
            }
            () => Successors::Unclear,
        }
    }
}
