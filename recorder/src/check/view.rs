//! The data in a state as a comparison sees it, so that two runs of a program can be compared.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::disk::{Kind, Profile, SimFs};

use super::observe::{Lines, Observation, lines_added};
use super::{Checker, Checking, Trouble};
use crate::omission::Omission;
use crate::recording::{Recording, finished};
use crate::tmpdir;

/// Paths, each with its contents unless it is missing.
type Files = Vec<(String, Option<Kind>)>;

#[derive(Clone)]
pub(crate) enum View {
    Observed(Observation),
    /// Old-or-new tests the `old` files. The `new` ones are those that the program creates and keeps.
    Files {
        old: Files,
        new: Files,
    },
}

impl View {
    /// The observer's message, if it has failed.
    pub fn error(&self) -> Option<&str> {
        match self {
            View::Observed(seen) => seen.verdict.as_ref().err().map(|error| &*error.message),
            View::Files { .. } => None,
        }
    }

    pub fn is_readable(&self) -> bool {
        self.error().is_none()
    }

    /// The output of an observer that has succeeded, unless it was too large to keep.
    pub fn text(&self) -> Option<Cow<'_, str>> {
        match self {
            View::Observed(seen) if seen.verdict.is_ok() => {
                seen.output.text.as_deref().map(String::from_utf8_lossy)
            }
            _ => None,
        }
    }

    /// How many lines of the observer's output `earlier` lacks.
    pub fn lines_added_to(&self, earlier: &View) -> usize {
        match (self, earlier) {
            (View::Observed(seen), View::Observed(earlier)) => lines_added(earlier, seen),
            _ => 0,
        }
    }

    /// Whether the output differs from the other only in numbers, none of which is smaller. A restart that
    /// skips an ID looks like that.
    pub fn counts_further_than(&self, other: &View) -> bool {
        let (Some(ours), Some(theirs)) = (self.text(), other.text()) else {
            return false;
        };
        let is_digit = |letter: char| letter.is_ascii_digit();
        let numbers = |text: &str| {
            let runs = text.split(|letter| !is_digit(letter));
            Vec::from_iter(
                runs.filter(|run| !run.is_empty())
                    .map(|run| (run.len(), run.to_owned())),
            )
        };
        let (our_numbers, their_numbers) = (numbers(&ours), numbers(&theirs));
        ours.replace(is_digit, "") == theirs.replace(is_digit, "")
            && our_numbers.len() == their_numbers.len()
            && our_numbers
                .iter()
                .zip(&their_numbers)
                .all(|(ours, theirs)| ours >= theirs)
    }

    pub fn has_data_of(&self, other: &View) -> bool {
        match (self, other) {
            (View::Observed(one), View::Observed(other)) => one == other,
            (View::Files { old, .. }, View::Files { old: other, .. }) => old == other,
            _ => false,
        }
    }
}

pub(crate) struct Viewer {
    lines: Lines,
    /// The paths of [`View::Files`].
    old: BTreeSet<String>,
    new: BTreeSet<String>,
}

impl Viewer {
    /// `recording` and `again` are two runs without a fault.
    pub fn new(
        checking: &Checking,
        checker: &Checker<'_>,
        recording: &Recording,
        again: &Recording,
    ) -> Result<Self, Trouble> {
        let (mut old, mut new) = (BTreeSet::new(), BTreeSet::new());
        if checker.oracle.executor().is_none() {
            let end = finished(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
            old.extend(recording.before.iter().map(|it| it.path.clone()));
            new.extend(end.entries().into_iter().map(|it| it.path));
            for omission in checker.oracle.caveats(&[])?.left_out {
                if let Omission::Files(untested, _) = omission {
                    old = &old - &BTreeSet::from_iter(untested);
                }
            }
            let matters = |path: &str| !checking.is_in_cache(path) && !tmpdir::contains(path);
            old.retain(|path| matters(path));
            new.retain(|path| matters(path) && !old.contains(path));
        }
        let lines = Lines::of(recording, again);
        Ok(Viewer { lines, old, new })
    }

    /// The lines of a run, without what varies from run to run.
    pub fn printed_by(&self, run: &Recording) -> Vec<String> {
        self.lines.printed_by(run)
    }

    /// `None` if the time is up.
    pub fn view(&self, checker: &Checker<'_>, disk: &SimFs) -> Result<Option<View>, Trouble> {
        if let Some(executor) = checker.oracle.executor() {
            return executor.view(disk);
        }
        let mut all = BTreeMap::from_iter(disk.entries().into_iter().map(|it| (it.path, it.kind)));
        let [old, new] = [&self.old, &self.new]
            .map(|paths| Vec::from_iter(paths.iter().map(|it| (it.clone(), all.remove(it)))));
        Ok(Some(View::Files { old, new }))
    }
}
