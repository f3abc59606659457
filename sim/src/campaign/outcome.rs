//! What a [`Campaign`](super::Campaign) returns, and how it is printed when a test fails.

use std::{fmt, thread};

use crate::numbers::plural;
use crate::plan::Plan;
use crate::report::RunReport;
use crate::verdict::Verdict;

/// The environment variable with a single seed to run. The whole trace of that seed is printed.
pub(super) const REPLAY: &str = "AFTERIMAGE_REPLAY";
/// A failure shows this many lines of the trace, from its end.
const TRACE_LINES_MAX: usize = 60;

/// The result of a campaign.
#[derive(Debug, Default)]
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
    pub(super) fn count(&mut self, report: &RunReport) {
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
    /// If a seed failed. The message has the smallest plan, and what happened in its run.
    #[track_caller]
    pub fn assert(&self) {
        match &self.failure {
            Some(failure) => panic!("{failure}"),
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

/// A seed that broke a rule, or whose second run differed from the first.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    /// The rule that was broken.
    pub verdict: Verdict,
    /// A description of the violation.
    pub what: String,
    /// The number of steps in the seed's plan, before it was made smaller.
    pub steps: usize,
    /// The smallest plan that breaks the same rule. [`replay`](super::Campaign::replay) runs
    /// its text.
    pub plan: Plan,
    /// The trace of the smallest plan, or the first difference between two runs.
    pub trace: String,
    /// A guess at the bug, given if the plan passes once one difficulty is removed (`Safeguard`).
    pub hint: Option<&'static str>,
}

impl Failure {
    pub(super) fn new(report: RunReport, trace: String) -> Self {
        Failure {
            seed: report.resolved.seed,
            verdict: report.verdict,
            what: report.violation.map_or(String::new(), |v| v.detail),
            steps: report.resolved.steps.len(),
            plan: report.resolved,
            trace,
            hint: None,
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
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scenario, seed, verdict) = (&self.plan.scenario, self.seed, self.verdict);
        writeln!(f, "{scenario}, seed {seed}: {verdict}: {}", self.what)?;
        if let Some(hint) = self.hint {
            writeln!(f, "{hint}")?;
        }
        if verdict != Verdict::Nondeterministic {
            let (before, left) = (self.steps, self.plan.steps.len());
            writeln!(f, "\nshrunk plan, {left} of {before} steps:")?;
            writeln!(f, "{}", self.plan)?;
        }
        let lines: Vec<&str> = self.trace.lines().collect();
        let hidden = lines.len().saturating_sub(TRACE_LINES_MAX);
        if hidden > 0 {
            writeln!(f, "... {}", plural(hidden as u64, "line"))?;
        }
        for line in &lines[hidden..] {
            writeln!(f, "{line}")?;
        }
        // `cargo test` names each thread after its test.
        let thread = thread::current();
        let test = thread.name().filter(|name| *name != "main").unwrap_or("");
        let command = format!("{REPLAY}={seed} cargo test {test} -- --nocapture");
        write!(f, "\nreplay the original run: {command}")
    }
}
