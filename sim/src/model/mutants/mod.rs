//! Mutants: known bugs of real systems, which are planted in the engine on request to prove that
//! the tests find them. `docs/internals/mutants.md` lists the bugs of real systems that they stand for.
//!
//! Where possible, a bug is planted by a wrapper around the filesystem ([`wrap`]). For most others,
//! one of the engine's `rule!` checks is switched off ([`MutantInfo::broken`]).

mod catalogue;
mod fs;
mod impossible;
mod masked;

use std::sync::Arc;

use afterimage_engine::fs::Fs;
use afterimage_engine::rule::{Broken, Rule};

use self::catalogue::{SEEDED_BUGS, SeededBug};
pub use self::impossible::Impossible;
pub use self::masked::why_masked;
use crate::model::RuleId;
use crate::model::protocol;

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
}

/// How a bug is planted.
#[derive(Debug, Clone, Copy)]
pub enum Plant {
    /// The engine breaks a rule.
    Rule(Rule),
    /// A wrapper around the filesystem drops or changes operations.
    Fs(FsBug),
    /// The engine breaks a rule that protects it, and the wrapper does what the rule protects
    /// against.
    Both(Rule, FsBug),
    /// The member enables the bug by its name. A user's own protocol asks
    /// [`Start::has`](crate::model::member::Start::has).
    Member,
}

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

/// All bugs that can be planted. Without the feature `mutants`, these are only the bugs that need
/// no change inside the engine.
pub fn catalogue() -> impl Iterator<Item = &'static MutantInfo> + Clone {
    let can_be_planted = |bug: &&SeededBug| {
        cfg!(feature = "mutants") || !matches!(bug.info.plant, Plant::Rule(_) | Plant::Both(..))
    };
    // The user's own protocol has its own bugs.
    let (own, of_engine) = match protocol::custom() {
        Some(protocol) => (protocol.mutants, &[][..]),
        None => (&[][..], SEEDED_BUGS),
    };
    own.iter()
        .chain(of_engine.iter().filter(can_be_planted).map(|bug| &bug.info))
}

/// The known bugs that cannot be planted.
pub fn impossible() -> &'static [Impossible] {
    match protocol::custom() {
        Some(_) => &[],
        None => impossible::IMPOSSIBLE,
    }
}

/// The bug with this name.
pub fn find(name: &str) -> Option<&'static MutantInfo> {
    catalogue().find(|m| m.name == name)
}

/// The catalogue's spelling of a name in any case, as `--mutant` takes it. An unknown name stays.
pub(crate) fn as_listed(name: &str) -> &str {
    let found = find(name).or_else(|| catalogue().find(|it| it.name.eq_ignore_ascii_case(name)));
    found.map_or(name, |it| it.name)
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
        }
    }

    /// Makes the engine break its rule on this thread, as long as the returned value exists.
    pub fn broken(&self) -> Option<Broken> {
        match self.plant {
            #[cfg(feature = "mutants")]
            Plant::Rule(rule) | Plant::Both(rule, _) => Some(rule.broken()),
            _ => None,
        }
    }
}

/// Whether the bug is known to break this rule. The bugs of a user's protocol list no rules.
pub(crate) fn may_break(bug: &MutantInfo, rule: RuleId) -> bool {
    let listed = SEEDED_BUGS
        .iter()
        .find(|it| it.info.name == bug.name && protocol::custom().is_none());
    listed.is_none_or(|it| it.breaks.contains(&rule.name()))
}

/// The filesystem with the mutant's [`FsBug`], if it has one.
pub fn wrap(fs: Arc<dyn Fs>, mutant: Option<&MutantInfo>) -> Arc<dyn Fs> {
    match mutant.map(|mutant| mutant.plant) {
        Some(Plant::Fs(bug) | Plant::Both(_, bug)) => Arc::new(fs::Buggy::new(fs, bug)),
        _ => fs,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The number of rows in the list of `docs/internals/mutants.md`.
    const ROWS: u8 = 41;

    fn names() -> Vec<&'static str> {
        let planted = SEEDED_BUGS
            .iter()
            .map(|bug| &bug.info)
            .map(|mutant| mutant.name);
        planted
            .chain(impossible().iter().map(|mutant| mutant.name))
            .collect()
    }

    #[test]
    fn every_bug_of_the_list_is_accounted_for() {
        let planted_rows = SEEDED_BUGS
            .iter()
            .map(|bug| &bug.info)
            .flat_map(|mutant| mutant.rows);
        let impossible: BTreeSet<u8> = impossible().iter().flat_map(|m| m.rows).copied().collect();
        let planted: BTreeSet<u8> = planted_rows.copied().collect();
        for row in 1..=ROWS {
            assert_ne!(
                planted.contains(&row),
                impossible.contains(&row),
                "{row}: either planted or impossible"
            );
        }
        let all = planted.union(&impossible);
        assert_eq!(all.copied().max(), Some(ROWS), "there are no others");
    }

    #[test]
    fn names_are_unique() {
        let all = names();
        let unique: BTreeSet<&str> = all.iter().copied().collect();
        assert_eq!(unique.len(), all.len());
    }

    #[test]
    fn the_page_agrees_with_the_catalogue() {
        let page = include_str!("../../../../docs/internals/mutants.md");
        for bug in impossible() {
            let name = bug.name;
            assert!(page.contains(&format!("`{name}`")), "{name} is missing");
        }
        for SeededBug { info: bug, .. } in SEEDED_BUGS {
            for row in bug.rows {
                let (start, name) = (format!("| {row} | "), format!("`{}`", bug.name));
                let names_bug = |line: &str| line.starts_with(&start) && line.contains(&name);
                assert!(page.lines().any(names_bug), "row {row} lacks {name}");
            }
        }
        assert!(page.contains(&format!("catches all {}", SEEDED_BUGS.len())));
        for row in 1..=ROWS {
            assert!(page.contains(&format!("\n| {row} | ")), "{row} is missing");
        }
    }
}
