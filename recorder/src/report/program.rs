//! The report for callers of [`explore`](crate::explore), whose result does not say what the search
//! covered.

use std::fmt;

use afterimage_disk::__private::Fixes;
use afterimage_disk::disk::Profile;
use afterimage_disk::explain::Finding;
use afterimage_disk::shard::Shard;

use super::{Found, Outcome, TestReport, by_profile, summary};
use crate::check::{Check, Explore};
use crate::recording::Recording;

/// The results that a report is made of. [`search`](crate::search) gives a report that also says
/// what was covered.
pub struct ProgramReport<'a> {
    pub recording: &'a Recording,
    /// `explained` is about the first crash, and `second` about a second one, during the check.
    pub found: &'a Found,
    /// The chosen kind of filesystem.
    pub profile: Profile,
    /// Whether to report on what only POSIX permits, too.
    pub then_posix: bool,
    /// Whether the only check was that the program starts again.
    pub restarts: bool,
    /// The part of the search that was made.
    pub shard: Shard,
}

impl<'a> ProgramReport<'a> {
    pub fn new(recording: &'a Recording, explore: &Explore, found: &'a Found) -> Self {
        ProgramReport {
            recording,
            found,
            profile: explore.options.profile,
            then_posix: explore.options.then_posix,
            restarts: matches!(explore.check, Check::Restart(_)),
            shard: explore.options.shard,
        }
    }

    /// The findings on the chosen filesystem, and those that only POSIX permits.
    pub fn findings(&self) -> (Vec<Finding>, Vec<Finding>) {
        by_profile(self.found, self.profile.name)
    }

    /// Whether something was checked and nothing fails on the chosen filesystem, except for what
    /// `--known` suppresses.
    pub fn is_sound(&self) -> bool {
        self.report().outcome(/* require_complete */ false) == Outcome::Passed
    }
}

impl ProgramReport<'_> {
    /// Says what was shown to work once the missing syncs are in place.
    pub fn proof(&self) -> Option<String> {
        summary::proof(self.found, self.profile.name)
    }

    /// How much was recorded and tried.
    pub fn searched(&self) -> String {
        self.report().totals()
    }

    fn report(&self) -> TestReport {
        let fixes = &Fixes::of_syncs(&self.found.explained, self.profile)
            .with_suppressed(self.found.set_aside > 0);
        TestReport {
            restarts: self.restarts,
            shard: Some(self.shard),
            ..TestReport::of(self.recording, self.found, self.profile.name, fixes)
        }
    }
}

impl fmt::Display for ProgramReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", self.report())
    }
}

/// The headline of a complete search without findings. `restarts`: the only check was that the
/// program starts again. `set_aside`: how many failures did not count because they are known.
/// [`TestReport::headline`] says more.
pub fn sound_headline(profile: &str, restarts: bool, set_aside: u64) -> String {
    let tried = format!("in the crash states tried on {profile}");
    match (set_aside, restarts) {
        (1.., _) => format!("ONLY KNOWN FAILURES FOUND {tried}."),
        (0, true) => format!("NOTHING FOUND: {tried}, the program starts again."),
        (0, false) => format!("NOTHING FOUND: {tried}, the check passes."),
    }
}
