//! Remembers which failures the search for missing syncs skips. A failure that no sync prevents can
//! recur at every later crash point. So it is explained a few times, and then *excused*: skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// After this many failures of one kind on one file, further ones are excused.
const REPEATS_MAX: usize = 3;
/// After this many of one kind on any files, all further ones of that kind are excused.
const ALL_REPEATS_MAX: usize = 12;

/// All that the result of a check depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StateKey {
    /// The hash of the disk.
    pub image: u64,
    /// The number of promises (printed lines) that the program had made before the crash.
    pub promised: usize,
}

#[derive(Default)]
pub(super) struct Excused {
    /// These exact states are skipped, however few failures there were.
    pub states: BTreeSet<StateKey>,
    /// The file of each failure so far, by `kind_of` its message and by whether anything had been
    /// promised. So failures before the first promise do not excuse those that may break one.
    paths: BTreeMap<(String, bool), Vec<Arc<str>>>,
    pub kill_windows: Vec<KillWindow>,
}

/// A range of crash points at which even a kill of the process, which loses no data, makes the
/// check fail. A power cut there would show nothing new.
pub(super) struct KillWindow {
    pub message: String,
    pub moments: Range<usize>,
}

impl Excused {
    /// Adds a failure that was explained. `path`: the file that it is about.
    pub fn add(&mut self, state: StateKey, message: &str, path: Arc<str>) {
        self.states.insert(state);
        let kind = (kind_of(message), state.promised > 0);
        self.paths.entry(kind).or_default().push(path);
    }

    /// Whether to skip this failure: its state was added, or enough similar failures were.
    pub fn has(&self, state: StateKey, message: &str, path: &Arc<str>) -> bool {
        let paths = self.paths.get(&(kind_of(message), state.promised > 0));
        let is_repeated = paths.is_some_and(|paths| {
            let on_path = paths.iter().filter(|other| *other == path);
            paths.len() >= ALL_REPEATS_MAX || on_path.count() >= REPEATS_MAX
        });
        is_repeated || self.states.contains(&state)
    }

    pub fn is_in_kill_window(&self, moment: usize) -> bool {
        let mut windows = self.kill_windows.iter();
        windows.any(|window| window.moments.contains(&moment))
    }
}

/// The kind of a failure: the beginning of the checker's message, without its numbers.
pub fn kind_of(message: &str) -> String {
    let letters = message.chars().filter(|c| !c.is_ascii_digit());
    letters.take(60).collect()
}
