//! The files outside of their directory that the runs after a crash or a fault have reached.
//! Recovery code runs only then, so the notes of the recording say nothing about it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::capture::notes::Note;
use crate::originals::named;
use crate::recording::Recording;

#[derive(Default)]
pub struct Reached {
    pub(super) changed: BTreeMap<PathBuf, ChangedFile>,
    /// The originals that a run has tried to change.
    pub(super) refused: BTreeSet<PathBuf>,
}

pub(super) struct ChangedFile {
    pub is_in_home: bool,
    /// It is a new file in the temporary directory.
    pub is_scratch: bool,
}

impl Reached {
    pub fn has_changed_any(&self) -> bool {
        !self.changed.is_empty()
    }

    pub fn has_refused_any(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Checks leave such files routinely, under names that differ from search to search.
    pub fn without_scratch_files(mut self) -> Self {
        self.changed.retain(|_, file| !file.is_scratch);
        self
    }

    pub fn extend(&mut self, other: Reached) {
        self.changed.extend(other.changed);
        self.refused.extend(other.refused);
    }

    /// `after`: `a crash` or `an I/O fault`. What the `recorded` run has named is not repeated.
    pub fn notes(&self, after: &str, recorded: &Recording) -> Vec<String> {
        let is_named = |path: &&PathBuf| {
            let path = path.display().to_string();
            let mut lists = recorded.notes.keys();
            lists.any(|note| note.split([' ', ',']).any(|word| word == path))
        };
        let list = |paths: Vec<&PathBuf>| {
            let mut paths = paths.into_iter().filter(|path| !is_named(path)).peekable();
            paths.peek()?;
            Some(named(paths.map(|path| path.display())))
        };
        // A list is shortened, and the files in the home matter most.
        let mut changed = Vec::from_iter(self.changed.keys());
        changed.sort_by_key(|path| !self.changed[*path].is_in_home);
        let mut notes = Vec::new();
        if let Some(files) = list(changed) {
            notes.push(format!(
                "after {after}, files outside of the recorded directory were changed: {files}"
            ));
            let is_in_home = self.changed.values().any(|file| file.is_in_home);
            notes.extend(is_in_home.then(|| Note::RealHome.to_string()));
        }
        if let Some(files) = list(self.refused.iter().collect()) {
            notes.push(format!("after {after}, {} {files}", Note::Original));
        }
        notes
    }
}
