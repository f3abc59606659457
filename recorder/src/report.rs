//! The result of crash-testing a program, as data. The terminal report, the HTML report, the JSON
//! report, `merge` and [`Test`](crate::Test) all take their verdict from a [`TestReport`].
//!
//! `cause`, `later_saves` and `faults` have its findings, which `findings` lists. `summary` says what was tested, and `text`
//! renders both.

pub mod cause;
mod faults;
pub(crate) mod findings;
mod later_saves;
mod summary;
pub(crate) mod text;

use std::time::Duration;

use afterimage_disk::explain::{Coverage, Explained, Finding, Fixes, GapClass};
use afterimage_disk::recording::LOCKED;
use afterimage_disk::shard::Shard;
use serde::{Deserialize, Serialize};

use crate::capture::notes::Note;
use crate::omission::Omission;
use crate::recording::Recording;
use crate::recovery::SecondCrashes;
use crate::resume::Resume;
use crate::run::Backend;
use cause::{Cause, with_fixes};

pub(crate) use faults::Change;
pub use faults::{FaultFinding, FaultReport};
pub use later_saves::{LaterSaveFinding, LaterSaveReport, LaterSaveStart};
pub use summary::{set_aside, size};

/// What a search found, and what it covered. Serialized, it is the JSON report of
/// `afterimage test`, whose fields are a stable interface.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
#[must_use = "a finding fails no test by itself: use `Test::assert`"]
pub struct TestReport {
    /// A hash of what was recorded. Only shards of the same recording can be merged.
    pub recording: String,
    /// The check and the limits of the search. Shards must agree on this too.
    pub search: String,
    pub operations: u64,
    pub crash_points: u64,
    pub states: u64,
    pub checks: u64,
    /// Whether nothing that was asked for was left out.
    pub complete: bool,
    /// Whether Ctrl-C or SIGTERM stopped the command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// `None` in a report of a version that did not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    pub profile: String,
    /// The search's level and depth. `None`: see `coverage`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub depth: Option<u32>,
    pub causes: Vec<Cause>,
    /// Failures that only POSIX permits: no filesystem of the chosen kind shows them.
    pub posix_only: Vec<Cause>,
    /// Recoveries in which the power was cut a second time.
    pub recoveries: u64,
    /// The failures after a second crash: in a recovery, or in the program's next run.
    pub second_crash: Vec<Cause>,
    /// The runs of the program after a crash. `None` if there are none, and it appends to no file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later_saves: Option<LaterSaveReport>,
    /// The runs with I/O faults, if any were asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub io_faults: Option<FaultReport>,
    /// Failed checks that did not count because `--known` names the failure.
    #[serde(default)]
    pub set_aside: u64,
    /// The texts of `--known` that no failure has matched.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmatched_known: Vec<String>,
    /// Failed checks that did not count because they precede the first acknowledgement, and the
    /// check rejects the initial files too.
    #[serde(default)]
    pub suppressed_initial: u64,
    /// Checks that timed out, and passed when they were repeated.
    #[serde(default)]
    pub slow_checks: u64,
    /// Whether the only check was that the program starts again.
    #[serde(default)]
    pub restarts: bool,
    /// What took the place of a check: `observe`, `observe-in-between` or `old-or-new`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<String>,
    /// Whether a state passed if it was right for fewer acknowledgements (`--integrity`).
    #[serde(default)]
    pub integrity: bool,
    /// The common kinds of operation that the recording lacks.
    #[serde(default)]
    pub not_exercised: Vec<String>,
    /// Reasons to doubt a finding.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The back end that recorded the program: `fuse` or `ptrace`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorder: Option<String>,
    /// What the recorder refused or could not see.
    pub notes: Vec<String>,
    pub wall_s: f64,
    /// The file in which the recording is, if a finding refers to it or the search is incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recording_file: Option<String>,
    /// The same for the recording of the recovery, to which `second_crash` refers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_file: Option<String>,
    /// The file with [`TestResult::whole_output`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_file: Option<String>,
    /// The file for `--resume`, if the search was stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resume_file: Option<String>,
    /// The part of the search that was made, if it was divided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<Shard>,
}

/// The verdict of a crash test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TestOutcome {
    Passed,
    /// The check fails after a crash on the chosen filesystem.
    Failed,
    /// Nothing was found, but the test was blind, tested nothing, or had to be complete and is not.
    Inconclusive,
}

impl TestReport {
    /// The part of the report that a [`Found`] has. It does not say what was covered. `fixes`: those
    /// for the first crash.
    pub(crate) fn of(recording: &Recording, found: &Found, profile: &str, fixes: &Fixes) -> Self {
        let (on_profile, posix_only) = by_profile(found, profile);
        let progress = &found.explained.progress;
        let failed_recovery = found.second.failed.as_ref();
        let not_exercised = recording.never_happened().into_iter();
        let is_data =
            |note: &str| note.starts_with(LOCKED) || Note::decode(note) == Some(Note::TempFile);
        let notes = recording.notes.keys().filter(|note| !is_data(note));
        TestReport {
            recording: format!("{:#018x}", recording.fingerprint()),
            operations: operations(recording),
            crash_points: progress.crash_points,
            states: progress.states,
            checks: progress.checks,
            complete: found.is_complete(),
            profile: profile.to_owned(),
            causes: with_fixes(recording, &on_profile, fixes),
            posix_only: Cause::all(recording, &posix_only),
            recoveries: found.second.recoveries,
            second_crash: failed_recovery.map_or_default(Cause::of_recovery),
            set_aside: found.set_aside,
            suppressed_initial: found.as_before,
            not_exercised: not_exercised.map(str::to_owned).collect(),
            recorder: (!recording.is_of_library()).then(|| Backend::of(recording).to_string()),
            notes: notes.cloned().collect(),
            wall_s: found.wall.as_micros() as f64 / 1e6,
            ..TestReport::default()
        }
    }

    /// A blind test never passes. With `require_complete`, only a report that shows that nothing was left out passes.
    pub fn outcome(&self, require_complete: bool) -> TestOutcome {
        let is_shown_complete = self.complete && self.coverage.is_some();
        if self.has_failures() {
            TestOutcome::Failed
        } else if self.tested_nothing()
            || self.is_blind()
            || (require_complete && !is_shown_complete)
        {
            TestOutcome::Inconclusive
        } else {
            TestOutcome::Passed
        }
    }

    /// Whether some loss is known to have been out of the test's sight.
    pub fn is_blind(&self) -> bool {
        let mut gaps = self.coverage.iter().flat_map(Coverage::gaps);
        self.has_unknown_classes() || gaps.any(|(class, _)| class == GapClass::Blind)
    }

    /// Whether this is a report of version 0.1 with something that may be blind.
    fn has_unknown_classes(&self) -> bool {
        let has_classes = self.coverage.as_ref().is_some_and(|it| it.blind.is_some());
        let lacks_check = self.restarts && !self.integrity;
        !has_classes && (!self.complete || !self.warnings.is_empty() || lacks_check)
    }

    /// What only POSIX permits does not count.
    fn has_failures(&self) -> bool {
        let mut faults = self.io_faults.iter();
        self.crash_findings() > 0 || faults.any(|faults| !faults.findings.is_empty())
    }

    /// The number of findings that count, and need no I/O fault.
    pub(crate) fn crash_findings(&self) -> usize {
        let later = self.later_saves.iter().flat_map(|later| &later.findings);
        self.causes.len() + self.second_crash.len() + later.count()
    }

    fn tested_nothing(&self) -> bool {
        self.io_faults.iter().any(FaultReport::tested_nothing) || self.tested_no_power_cut()
    }

    fn tested_no_power_cut(&self) -> bool {
        let is_whole = self.shard.is_none_or(|shard| shard.of == 1);
        match &self.coverage {
            // A shard may finish without a power cut to its name. A whole search may not.
            Some(coverage) => {
                coverage.tested_nothing() || (is_whole && coverage.power_cut_states == 0)
            }
            None => self.checks == 0,
        }
    }

    /// Marks the search as incomplete. `what` is a clause in lower case.
    pub fn leave_out(&mut self, class: GapClass, what: impl Into<String>) {
        self.complete = false;
        if let Some(coverage) = &mut self.coverage {
            coverage.leave_out(class, what);
        }
    }

    /// Enters each omission as a gap of its class, or as a note.
    pub(crate) fn add_omissions(&mut self, omissions: impl IntoIterator<Item = Omission>) {
        for omission in omissions {
            match omission.class(/* tests_durability */ !self.integrity) {
                Some(class) => self.leave_out(class, omission.to_string()),
                // The summary says once that `--integrity` leaves out durability.
                None if omission.class(/* tests_durability */ true).is_some() => (),
                None => add_new(&mut self.notes, [omission.to_string()]),
            }
        }
    }

    /// Adds the report of another shard of the same search.
    pub fn merge(&mut self, other: TestReport) {
        let has_unknown_classes = self.has_unknown_classes() || other.has_unknown_classes();
        for (sum, more) in [
            (&mut self.crash_points, other.crash_points),
            (&mut self.states, other.states),
            (&mut self.checks, other.checks),
            (&mut self.recoveries, other.recoveries),
            (&mut self.set_aside, other.set_aside),
            (&mut self.suppressed_initial, other.suppressed_initial),
            (&mut self.slow_checks, other.slow_checks),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.complete &= other.complete;
        self.interrupted |= other.interrupted;
        match (&mut self.coverage, other.coverage) {
            (Some(ours), Some(theirs)) => ours.merge(&theirs),
            (None, None) => (),
            (ours, theirs) => {
                *ours = ours.take().or(theirs);
                self.add_omissions([Omission::UnknownCoverage]);
            }
        }
        if let (Some(ours), Some(theirs)) = (&mut self.io_faults, other.io_faults)
            && !ours.merge(theirs)
        {
            self.add_omissions([Omission::ShardsDiffer]);
        }
        self.add_omissions(has_unknown_classes.then_some(Omission::UnknownClasses));
        if let Some(theirs) = other.later_saves {
            self.later_saves.get_or_insert_default().merge(theirs);
        }
        (self.unmatched_known).retain(|text| other.unmatched_known.contains(text));
        self.level = self.level.or(other.level);
        self.depth = self.depth.or(other.depth);
        self.integrity |= other.integrity;
        self.wall_s = self.wall_s.max(other.wall_s);
        (self.recording_file, self.recovery_file, self.resume_file) = (None, None, None);
        self.output_file = None;
        for (texts, more) in [
            (&mut self.not_exercised, other.not_exercised),
            (&mut self.warnings, other.warnings),
            (&mut self.notes, other.notes),
        ] {
            add_new(texts, more);
        }
        cause::merge(&mut self.causes, other.causes);
        cause::merge(&mut self.posix_only, other.posix_only);
        cause::merge(&mut self.second_crash, other.second_crash);
    }
}

/// The result of a search.
#[derive(Debug)]
pub struct Found {
    /// The findings for a single crash.
    pub explained: Explained,
    pub second: SecondCrashes,
    /// How long the search took.
    pub wall: Duration,
    /// Failures that did not count: the program had printed no line yet, and the check also rejects
    /// the files from before the program started.
    pub as_before: u64,
    /// Failures that did not count because they are known, see [`Explore::known`](crate::SearchOptions::known).
    pub set_aside: u64,
}

impl Found {
    /// Whether all that was asked for was searched.
    pub fn is_complete(&self) -> bool {
        self.explained.complete && self.second.is_complete
    }
}

/// A finished search: its report, and what is needed to explain the findings in full. It displays
/// as the terminal report.
#[derive(Debug)]
#[non_exhaustive]
pub struct TestResult<'a> {
    pub recording: &'a Recording,
    pub found: Found,
    pub report: TestReport,
    /// If the search was stopped: what the next one needs to go on.
    pub resume: Option<Resume>,
    /// All that the check prints on the crash of each finding. It is empty unless the report has only a part of that.
    pub whole_output: Vec<u8>,
}

impl TestResult<'_> {
    /// The findings on the chosen filesystem, and those that only POSIX permits.
    pub fn findings(&self) -> (Vec<Finding>, Vec<Finding>) {
        by_profile(&self.found, &self.report.profile)
    }

    /// Says what was shown to work once the missing syncs are in place.
    pub fn proof(&self) -> Option<String> {
        summary::proof(&self.found, &self.report.profile)
    }
}

fn by_profile(found: &Found, profile: &str) -> (Vec<Finding>, Vec<Finding>) {
    let findings = found.explained.findings.iter().cloned();
    findings.partition(|found| found.profile.name == profile)
}

fn operations(recording: &Recording) -> u64 {
    let events = recording.events.iter();
    events.filter(|event| !event.op.is_print()).count() as u64
}

pub(crate) fn add_new<T: PartialEq>(items: &mut Vec<T>, more: impl IntoIterator<Item = T>) {
    for item in more {
        if !items.contains(&item) {
            items.push(item);
        }
    }
}
