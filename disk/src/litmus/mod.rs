//! Litmus tests: can the simulated disk leave everything that power cuts left on a real filesystem?
//!
//! Each profile of [`SimFs`] imitates one filesystem. A test (see `file.rs`) lists labelled steps
//! that were run on the real one, and for each label the *contents* (all files with their data)
//! found after power cuts during the next step. [`compare`] replays the steps on a profile, which
//! should be able to leave all those contents and few others. Each content is checked separately:
//! posix-worst, the most permissive profile, can leave too many to list.
//!
//! Only cuts between operations are simulated. A cut in the middle of an operation leaves a subset
//! of the changes that are unsynced after it (for a sync: before it), so it adds no new contents.

mod file;
mod play;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::disk::{Profile, SimFs};

#[cfg(test)]
pub(crate) use file::bytes_of;
pub use file::{LitmusOp, LitmusStep, LitmusTest, Suite};
pub use play::OTHER;

/// If there are more distinct contents than this, they are not counted.
pub const REACHABLE_MAX: usize = 1_000_000;

/// The comparison could not be run. A mismatch is no error: see [`Row::missing`].
#[derive(Debug, thiserror::Error)]
pub enum LitmusError {
    #[error("not a litmus file: {0}")]
    Form(#[from] serde_json::Error),
    #[error("{test}: {what}")]
    Test { test: String, what: String },
}

/// The outcomes of one test on one filesystem, compared with a profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Row {
    pub name: String,
    /// The filesystem on which they were observed.
    pub fs: String,
    pub profile: &'static str,
    /// The number of observed pairs of a label and a content.
    pub observed: usize,
    /// The number of pairs that the profile can leave; `None` if there are more than
    /// [`REACHABLE_MAX`].
    pub reachable: Option<usize>,
    /// Outcomes that were observed, but that the profile can't leave.
    pub missing: Vec<Observation>,
}

impl Row {
    /// The number of pairs that the profile can leave, but that were never observed.
    pub fn never_seen(&self) -> Option<usize> {
        let seen = self.observed - self.missing.len();
        self.reachable
            .map(|reachable| reachable.saturating_sub(seen))
    }
}

/// What a power cut left during the step after `label`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Observation {
    pub label: String,
    /// The content in the form of the test file.
    pub content: BTreeMap<String, String>,
}

/// Compares what was observed on each filesystem with `profile`. Without one, compares it with the
/// profile that has the filesystem's name, and with posix-worst.
pub fn compare(suite: &Suite, profile: Option<Profile>) -> Result<Vec<Row>, LitmusError> {
    let mut rows = Vec::new();
    for test in &suite.tests {
        let mut by_profile = BTreeMap::new();
        for (fs, observed) in &test.observed {
            let own_profile = || fs.parse().map_err(|what| test.error(what));
            let profiles = match profile {
                Some(profile) => vec![profile],
                None => vec![own_profile()?, Profile::POSIX_WORST],
            };
            for profile in profiles {
                let played = match by_profile.entry(profile.name) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(PlayedTest::of(test, profile)?),
                };
                rows.push(played.row(test, fs, profile, observed)?);
            }
        }
    }
    Ok(rows)
}

/// A test, carried out on a profile.
struct PlayedTest {
    /// For each label, a copy of the disk at each moment at which the power may have been cut.
    moments: BTreeMap<String, Vec<SimFs>>,
    /// See [`Row::reachable`].
    reachable: Option<usize>,
}

impl PlayedTest {
    fn of(test: &LitmusTest, profile: Profile) -> Result<Self, LitmusError> {
        let moments = play::moments(test, profile)?;
        let reachable = moments.values().try_fold(0, |sum: usize, moments| {
            let mut all = BTreeSet::new();
            for moment in moments {
                // One hash for each possible content. `OTHER` is a scratch file for tests that need
                // a write to an unrelated file. It is no part of a content.
                all.extend(moment.outcomes(&[OTHER], REACHABLE_MAX)?);
            }
            Some(sum + all.len()).filter(|sum| *sum <= REACHABLE_MAX)
        });
        Ok(PlayedTest { moments, reachable })
    }

    fn row(
        &self,
        test: &LitmusTest,
        fs: &str,
        profile: Profile,
        observed: &BTreeMap<String, Vec<BTreeMap<String, String>>>,
    ) -> Result<Row, LitmusError> {
        let mut missing = Vec::new();
        for (label, contents) in observed {
            let Some(moments) = self.moments.get(label) else {
                return Err(test.error(format!("no step {label:?}")));
            };
            for content in contents {
                let files = file::files(content).map_err(|what| test.error(what))?;
                let can_leave = |moment: &SimFs| moment.can_leave(&files, &[OTHER]);
                if !moments.iter().any(can_leave) {
                    missing.push(Observation {
                        label: label.clone(),
                        content: content.clone(),
                    });
                }
            }
        }
        Ok(Row {
            name: test.name.clone(),
            fs: fs.to_owned(),
            profile: profile.name,
            observed: observed.values().map(Vec::len).sum(),
            reachable: self.reachable,
            missing,
        })
    }
}
