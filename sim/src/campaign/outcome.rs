//! What a [`Campaign`](super::Campaign) returns, and how it is printed when a test fails.

use std::path::{Path, PathBuf};
use std::{fmt, thread};

use afterimage_disk::lines::safe_for_logs;

use crate::explain::Explained;
use crate::model::verdict::Verdict;
use crate::model::{Plan, RuleId, RunReport};
use crate::numbers::plural;

/// The environment variable with a single seed to run. The whole trace of that seed is printed.
pub(super) const REPLAY: &str = "AFTERIMAGE_REPLAY";
pub(super) const NO_SEEDS: &str = "no seed was run, so nothing was tested.";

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
    pub fn count(&mut self, report: &RunReport) {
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

/// A seed that broke a rule, that tested nothing, or whose second run differed from the first.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    /// The rule that was broken.
    pub verdict: Verdict,
    /// A description of the violation.
    pub what: String,
    /// The number of steps in the seed's plan, before it was made smaller.
    pub steps: usize,
    /// The smallest plan that breaks the same rule. [`replay`](crate::Campaign::replay) runs
    /// its text.
    pub plan: Plan,
    /// The trace of the smallest plan, or the first difference between two runs.
    pub trace: String,
    /// The kind of mistake, if the records of the run show it and the plan passes without the hazard
    /// that it needs. The explanation has the details.
    pub hint: Option<&'static str>,
    explanation: Option<String>,
    report_file: Option<PathBuf>,
}

impl Failure {
    /// The few events that led to the failure, in words, and where the HTML report is. `None` if
    /// the run hung, or broke no rule.
    pub fn explanation(&self) -> Option<&str> {
        self.explanation.as_deref()
    }

    /// The HTML report. If it could not be written, the explanation says why.
    pub fn report(&self) -> Option<&Path> {
        self.report_file.as_deref()
    }

    pub fn new(report: RunReport) -> Self {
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
            plan: report.resolved,
            trace: report.trace.unwrap_or_default(),
            hint: None,
            explanation: None,
            report_file: None,
        }
    }

    pub(super) fn explained(run: Explained, report_file: Result<PathBuf, String>) -> Self {
        let story = run.text().join("\n");
        let whereabouts = match &report_file {
            Ok(path) => format!("HTML report: {}", path.display()),
            Err(why) => format!("no HTML report: {why}"),
        };
        Failure {
            hint: run.hint,
            explanation: Some(format!("{story}\n{whereabouts}")),
            report_file: report_file.ok(),
            ..Failure::new(run.report)
        }
    }

    /// Names the run of which this is the shrunk form.
    pub(super) fn of_seed(self, seed: u64, steps: usize) -> Self {
        Failure {
            seed,
            steps,
            ..self
        }
    }

    pub(super) fn vacuous(plan: Plan, what: String) -> Self {
        let report = RunReport::empty(plan, Verdict::Vacuous);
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
            plan,
            trace: difference,
            hint: None,
            explanation: None,
            report_file: None,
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
