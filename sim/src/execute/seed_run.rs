//! The run of one seed of a campaign, and how it is compared with its repetition.

use std::time::Duration;

use crate::execute::Runner;
use crate::execute::watchdog::CALL_MAX;
use crate::model::RunReport;
use crate::model::fault_model::UnnoticedLoss;
use crate::model::verdict::Verdict;

/// The run of one seed.
#[derive(Debug)]
pub struct SeedRun {
    /// Its number in the campaign, from 0.
    pub number: u64,
    pub scenario: &'static str,
    pub seed: u64,
    pub report: RunReport,
    /// The runner that repeats it.
    pub runner: Runner,
    pub wall: Duration,
    /// How the second run differed.
    pub difference: Option<Difference>,
    /// Its plan depends on earlier runs, and can't be drawn from `seed`.
    pub is_of_a_search: bool,
}

impl SeedRun {
    /// A broken invariant takes precedence over a second run that differed.
    pub fn verdict(&self) -> Verdict {
        match self.report.verdict {
            fail @ Verdict::Fail(_) => fail,
            _ if self.difference.is_some() => Verdict::Nondeterministic,
            verdict => verdict,
        }
    }

    /// See [`RunReport::outside_fault_model`]. A second run that differed takes precedence.
    pub fn outside_fault_model(&self) -> Option<UnnoticedLoss> {
        let cause = self.report.outside_fault_model;
        cause.filter(|_| self.difference.is_none())
    }

    /// False if the watchdog had to give the run up: each repetition would take as long.
    pub fn can_be_repeated(&self) -> bool {
        self.report.events > 0 || self.wall < CALL_MAX
    }
}

/// Two runs of a seed that were not the same.
#[derive(Debug)]
#[non_exhaustive]
pub struct Difference {
    /// The fingerprints of the two runs.
    pub first: String,
    pub second: String,
    /// The first event that differs, with the events before it.
    pub event: String,
}

/// The values in which two runs of a seed must agree.
pub fn fingerprint(report: &RunReport) -> String {
    let RunReport {
        verdict,
        digest,
        events,
        ..
    } = report;
    format!("{verdict} {digest:#018x} {events}")
}
