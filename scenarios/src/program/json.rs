//! The JSON report of `afterimage test`. Its fields are a stable interface. `afterimage merge`
//! reads the reports of shards (parts of one search) back, and adds them up.

use afterimage_disk::shard::Shard;
use afterimage_recorder::ProgramReport;
use serde::{Deserialize, Serialize};

use crate::causes::{self, Cause};

#[derive(Debug, Serialize, Deserialize)]
pub struct TestReport {
    /// A hash of what was recorded. Only shards of the same recording can be added up.
    pub recording: String,
    /// The check and the limits of the search. Shards must agree on this too.
    pub search: String,
    pub operations: u64,
    pub crash_points: u64,
    pub states: u64,
    pub checks: u64,
    pub complete: bool,
    pub profile: String,
    pub causes: Vec<Cause>,
    /// Failures that only POSIX permits: no filesystem of the chosen kind shows them.
    pub posix_only: Vec<Cause>,
    /// Recoveries in which the power was cut a second time.
    pub recoveries: u64,
    /// The failures after the second power cut.
    pub second_crash: Vec<Cause>,
    /// Failed checks that did not count because `--known` names the failure.
    #[serde(default)]
    pub set_aside: u64,
    /// Whether the only check was that the program starts again.
    #[serde(default)]
    pub restarts: bool,
    pub notes: Vec<String>,
    pub wall_s: f64,
    /// Needed by `merge`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<Shard>,
}

impl TestReport {
    pub fn of(report: &ProgramReport<'_>, search: String, shard: Option<Shard>) -> Self {
        let (on_profile, posix_only) = report.findings();
        let events = report.recording.events.iter();
        let failed_recovery = report.found.second.failed.as_ref();
        let progress = &report.found.explained.progress;
        TestReport {
            recording: crate::json::hex(report.recording.fingerprint()),
            search,
            operations: events.filter(|event| !event.op.is_print()).count() as u64,
            crash_points: progress.crash_points,
            states: progress.states,
            checks: progress.checks,
            complete: report.found.is_complete(),
            profile: report.profile.name.to_owned(),
            causes: Cause::all(report.recording, &on_profile),
            posix_only: Cause::all(report.recording, &posix_only),
            recoveries: report.found.second.recoveries,
            second_crash: failed_recovery.map_or(Vec::new(), |recovery| {
                Cause::all(&recovery.recording, &recovery.explained.findings)
            }),
            set_aside: report.found.set_aside,
            restarts: report.restarts,
            notes: report.recording.notes.keys().cloned().collect(),
            wall_s: crate::json::seconds(report.found.wall),
            shard,
        }
    }

    /// Adds what another shard found.
    pub fn add(&mut self, other: TestReport) {
        self.crash_points += other.crash_points;
        self.states += other.states;
        self.checks += other.checks;
        self.recoveries += other.recoveries;
        self.set_aside += other.set_aside;
        self.complete &= other.complete;
        self.wall_s = self.wall_s.max(other.wall_s);
        causes::merge(&mut self.causes, other.causes);
        causes::merge(&mut self.posix_only, other.posix_only);
        causes::merge(&mut self.second_crash, other.second_crash);
    }
}
