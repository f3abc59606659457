//! Known bugs of real systems, which are seeded in the engine on request to prove that the tests find
//! them. `docs/internals/mutants.md` lists the bugs that they stand for.
//!
//! Where possible, a wrapper around the filesystem has the bug. For the others, one of the engine's
//! `rule!` checks is switched off.

mod catalogue;
mod impossible;
mod masked;

use afterimage_sim::mutants::MutantInfo;

pub use self::catalogue::SEEDED_BUGS;
pub use self::impossible::{IMPOSSIBLE, Impossible};
pub use self::masked::why_masked;

/// The bug with this name.
pub fn find(name: &str) -> Option<&'static MutantInfo> {
    SEEDED_BUGS.iter().find(|bug| bug.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The number of rows in the list of `docs/internals/mutants.md`.
    const ROWS: u8 = 41;

    fn names() -> Vec<&'static str> {
        let planted = SEEDED_BUGS.iter().map(|mutant| mutant.name);
        planted
            .chain(IMPOSSIBLE.iter().map(|mutant| mutant.name))
            .collect()
    }

    #[test]
    fn every_bug_of_the_list_is_accounted_for() {
        let planted_rows = SEEDED_BUGS.iter().flat_map(|mutant| mutant.rows);
        let impossible: BTreeSet<u8> = IMPOSSIBLE.iter().flat_map(|m| m.rows).copied().collect();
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
        for bug in IMPOSSIBLE {
            let name = bug.name;
            assert!(page.contains(&format!("`{name}`")), "{name} is missing");
        }
        for bug in SEEDED_BUGS {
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
