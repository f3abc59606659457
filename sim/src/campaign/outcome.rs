//! What a [`Campaign`](super::Campaign) returns, and how it is printed when a test fails.

use std::path::{Path, PathBuf};
use std::{fmt, thread};

use afterimage_disk::lines::safe_for_logs;

pub use crate::compat::report::Failure;
use crate::explain::Explained;
use crate::model::verdict::Verdict;
use crate::model::{Outcome, Plan, RuleId};
use crate::numbers::plural;

/// The environment variable with a single seed to run. The whole trace of that seed is printed.
pub(super) const REPLAY: &str = "AFTERIMAGE_REPLAY";
pub(super) const NO_SEEDS: &str = "no seed was run, so nothing was tested.";
/// In `Failure::trace`, the explanation follows this line: a released struct can get no new field.
const EXPLANATION: &str = "\nexplanation:\n";
/// Begins the last line of the explanation, if the HTML report was written.
const REPORT: &str = "\nHTML report: ";

/// The result of a campaign.
#[derive(Debug, Default)]
#[must_use = "a failure fails no test by itself: call `assert`"]
pub struct Campaigned {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The number of client operations that were answered.
    pub client_ops: u64,
    pub power_cuts: u64,
    pub kills: u64,
    /// How often a member began to lead.
    pub elections: u64,
    pub failure: Option<Failure>,
}

impl Campaigned {
    pub(super) fn count(&mut self, report: &Outcome) {
        self.seeds += 1;
        self.client_ops += report.activity.client_ops;
        self.power_cuts += report.activity.crashes;
        self.kills += report.activity.kills;
        self.elections += report.activity.elections;
    }

    /// Ends a test: prints the totals if all seeds passed.
    ///
    /// # Panics
    ///
    /// If a seed failed, or none was run. The message has the explanation and the smallest plan.
    #[track_caller]
    pub fn assert(&self) {
        match &self.failure {
            Some(failure) => panic!("{failure}"),
            None if self.seeds == 0 => panic!("{NO_SEEDS}"),
            None => println!("{self}"),
        }
    }
}

impl fmt::Display for Campaigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.failure {
            return failure.fmt(f);
        }
        write!(
            f,
            "{}: {}, {}, {}, {}",
            plural(self.seeds, "seed"),
            plural(self.client_ops, "client operation"),
            plural(self.elections, "election"),
            plural(self.power_cuts, "power cut"),
            plural(self.kills, "kill"),
        )
    }
}

impl Failure {
    /// The few events that led to the failure, in words, and where the HTML report is. `None` if
    /// the run hung, or broke no rule.
    pub fn explanation(&self) -> Option<&str> {
        Some(self.trace.split_once(EXPLANATION)?.1)
    }

    /// The HTML report. If it could not be written, the explanation says why.
    pub fn report(&self) -> Option<&Path> {
        Some(Path::new(self.explanation()?.rsplit_once(REPORT)?.1))
    }

    pub(super) fn new(report: Outcome) -> Self {
        Failure {
            seed: report.resolved.seed,
            verdict: report.verdict,
            what: report
                .violation
                .map_or(String::new(), |found| match found.rule {
                    RuleId::Invariant(_) => found.detail,
                    rule => format!("{} (rule `{rule}`)", found.detail),
                }),
            steps: report.resolved.steps.len(),
            plan: report.resolved.into(),
            trace: report.trace.unwrap_or_default(),
            hint: None,
        }
    }

    pub(super) fn explained(run: Explained, report_file: Result<PathBuf, String>) -> Self {
        let story = run.text().join("\n");
        let report_file = match report_file {
            Ok(path) => format!("{REPORT}{}", path.display()),
            Err(why) => format!("\nno HTML report: {why}"),
        };
        let mut failure = Failure::new(run.report);
        failure.trace += &format!("{EXPLANATION}{story}{report_file}");
        failure.hint = run.hint;
        failure
    }

    pub(super) fn vacuous(plan: Plan, what: String) -> Self {
        let report = Outcome::empty(plan, Verdict::Vacuous);
        Failure {
            what,
            ..Failure::new(report)
        }
    }

    /// Two runs of the plan differ. `difference` shows where.
    pub(super) fn nondeterministic(plan: Plan, difference: String) -> Self {
        Failure {
            seed: plan.seed,
            verdict: Verdict::Nondeterministic,
            what: "two runs of one seed are not the same. A member may use nothing that differs \
                   from run to run: no thread, no state outside of itself, no address in memory, \
                   and no randomness that does not come from libc (`fastrand`, `rand` before 0.9)."
                .to_owned(),
            steps: plan.steps.len(),
            plan: plan.into(),
            trace: difference,
            hint: None,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scenario, seed, verdict) = (&self.plan.scenario, self.seed, self.verdict);
        let mut text = format!("{scenario}, seed {seed}: {verdict}: {}\n", self.what);
        let shown = self.explanation().unwrap_or(&self.trace).trim_matches('\n');
        if !shown.is_empty() {
            text += &format!("\n{shown}\n");
        }
        if let Verdict::Fail(_) = verdict {
            let (before, left) = (self.steps, self.plan.steps.len());
            text += &format!("\nshrunk plan, {left} of {before} steps:\n{}", self.plan);
        }
        text += &format!("\nreplay the original run: {}", replay_command(Some(seed)));
        // Much of this comes from the member, which may have read it from a torn file.
        f.write_str(&safe_for_logs(&text))
    }
}

/// The name of the current test; empty outside of one. `cargo test` names each thread after its test.
pub(super) fn test_name() -> String {
    let thread = thread::current();
    let name = thread.name().filter(|name| *name != "main");
    name.unwrap_or_default().to_owned()
}

/// The command that prints the whole trace of a seed, or of the plan that the test replays.
pub(super) fn replay_command(seed: Option<u64>) -> String {
    let variable = seed.map_or(String::new(), |seed| format!("{REPLAY}={seed} "));
    format!("{variable}cargo test {} -- --nocapture", test_name())
}
