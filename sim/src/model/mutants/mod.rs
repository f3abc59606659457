//! Seeded bugs (*mutants*), which are switched on to prove that the tests find them. Where possible, a
//! wrapper around the filesystem has the bug ([`wrap`]).

mod fs;

use std::any::Any;
use std::sync::Arc;

use afterimage_host::fs::Fs;

use crate::model::RuleId;

/// One planted bug.
#[derive(Debug, Clone, Copy)]
pub struct MutantInfo {
    pub name: &'static str,
    /// Its numbers in the list of `docs/internals/mutants.md`, if it is in there.
    pub rows: &'static [u8],
    /// The system and the issue in which the bug was found.
    pub source: &'static str,
    /// What is wrong, in one line.
    pub what: &'static str,
    /// Text that occurs in the trace line of the faulty event. `scenarios/tests/story.rs` uses it
    /// to check that the explanation of a failure points to that event.
    pub cause: &'static str,
    pub plant: Plant,
    /// The scenario in which the bug shows. A bug of the store shows soonest without a cluster.
    pub scenario: &'static str,
    /// The first seed of the scenario, counting from 1, that finds the bug; 0 if none is known.
    pub seeds: u64,
    /// The rules whose violation counts as a catch. If there are none, any does.
    pub breaks: &'static [&'static str],
}

/// How a bug is planted.
#[derive(Debug, Clone, Copy)]
pub enum Plant {
    /// The code under test has a switch for the bug.
    Switch(Switch),
    /// A wrapper around the filesystem drops or changes operations.
    Fs(FsBug),
    /// A switch removes a protection, and the wrapper does what that protects against.
    Both(Switch, FsBug),
    /// The member enables the bug by its name. A user's own protocol asks
    /// [`Start::has`](crate::model::member::Start::has).
    Member,
}

/// Switches a bug on for this thread, as long as the returned value exists.
pub type Switch = fn() -> Box<dyn Any>;

/// What the wrapper does wrong. The strings are file names, in which `*` matches any characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FsBug {
    /// The next `sync_dir` after a rename to such a name does nothing.
    NoDirSyncAfter(&'static str),
    /// `sync` of files of such a name does nothing.
    NoSync(&'static str),
    /// A file is created under this name at once, not under a temporary one.
    NoTemporary(&'static str),
    /// A write to this file first empties it.
    Rewrites(&'static str),
    /// The file with this name is unlinked before another file is renamed to it.
    UnlinkFirst(&'static str),
    /// A marker file exists during a rename to this name. If it is left, recovery deletes the file.
    Marker(&'static str),
    /// A temporary file that the last process left gets this name.
    TemporaryCounts(&'static str),
    /// The segments after the base of a new one are unlinked first, in order.
    UnlinkHidden,
    /// The unlink of a segment also unlinks all segments with the same base.
    UnlinkByBase,
    /// A new segment begins with the bytes of a removed one.
    Recycle,
}

/// The list's spelling of a name in any case, as `--mutant` takes it. An unknown name stays.
pub(crate) fn as_listed<'a>(name: &'a str, bugs: &[MutantInfo]) -> &'a str {
    let names = || bugs.iter().map(|bug| bug.name);
    let exact = names().find(|listed| *listed == name);
    exact
        .or_else(|| names().find(|listed| listed.eq_ignore_ascii_case(name)))
        .unwrap_or(name)
}

impl MutantInfo {
    /// A bug that a member of your own protocol plants in itself. `what` says in one line what is
    /// wrong.
    pub const fn of_member(name: &'static str, what: &'static str) -> Self {
        MutantInfo {
            name,
            rows: &[],
            source: "",
            what,
            cause: "",
            plant: Plant::Member,
            scenario: "",
            seeds: 0,
            breaks: &[],
        }
    }

    /// Calls the bug's [`Switch`], if it has one.
    pub fn switch_on(&self) -> Option<Box<dyn Any>> {
        match self.plant {
            Plant::Switch(switch) | Plant::Both(switch, _) => Some(switch()),
            Plant::Fs(_) | Plant::Member => None,
        }
    }

    pub(crate) fn may_break(&self, rule: RuleId) -> bool {
        self.breaks.is_empty() || self.breaks.contains(&rule.name())
    }
}

/// The filesystem with the mutant's [`FsBug`], if it has one.
pub fn wrap(fs: Arc<dyn Fs>, mutant: Option<&MutantInfo>) -> Arc<dyn Fs> {
    match mutant.map(|mutant| mutant.plant) {
        Some(Plant::Fs(bug) | Plant::Both(_, bug)) => Arc::new(fs::Buggy::new(fs, bug)),
        _ => fs,
    }
}
