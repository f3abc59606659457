//! What a test of a cluster has found, and how that ends the test.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use afterimage_cluster::ProgramOutcome;
use afterimage_disk::lines::safe_for_logs;
use afterimage_disk::numbers::plural;
use afterimage_disk::rng::hash;
use afterimage_sim::explain::Explained;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;

use crate::programs::Doubt;
use crate::regressions::Regressions;

/// The result of [`Cluster::run`](crate::Cluster::run).
#[derive(Debug)]
#[must_use = "a failure fails no test by itself: call `assert`"]
pub struct Outcome {
    pub(crate) totals: Totals,
    pub(crate) conclusion: Conclusion,
}

#[derive(Debug)]
pub(crate) enum Conclusion {
    Passed,
    Violated(Box<Violation>),
    /// No rule was broken, but the runs prove nothing. Each reason has its remedy.
    Inconclusive(Vec<String>),
}

#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub runs: u64,
    pub regressions: u64,
    operations: u64,
    simulated_us: u64,
    /// Those with an effect, by kind.
    faults: BTreeMap<&'static str, u64>,
    digest: u64,
    /// What a pass has left untested, or has excused.
    pub remarks: Vec<String>,
}

impl Totals {
    pub fn count(&mut self, report: &RunReport) {
        self.runs += 1;
        self.operations += report.activity.client_ops;
        self.simulated_us += report.simulated_us;
        self.digest = hash(&[self.digest, report.digest]);
        for (kind, count) in &report.faults {
            *self.faults.entry(kind).or_default() += count;
        }
    }
}

impl Outcome {
    /// Makes a pass inconclusive if there are `doubts`.
    pub(crate) fn doubting_pass(mut self, doubts: impl FnOnce() -> Vec<Doubt>) -> Self {
        if matches!(self.conclusion, Conclusion::Passed)
            && let doubts = doubts()
            && !doubts.is_empty()
        {
            let describe = |Doubt { fact, remedy }| format!("{fact}: {remedy}");
            self.conclusion = Conclusion::Inconclusive(doubts.into_iter().map(describe).collect());
        }
        self
    }

    /// Has a pass name the `doubts` that the test has set aside with this `method`.
    pub(crate) fn excusing(mut self, method: &str, doubts: impl FnOnce() -> Vec<Doubt>) -> Self {
        if matches!(self.conclusion, Conclusion::Passed) {
            let row = |doubt: Doubt| format!("excused   by `{method}`: {}", doubt.fact);
            self.totals.remarks.extend(doubts().into_iter().map(row));
        }
        self
    }

    /// Ends a test. A pass prints what was tested. A new violation is first saved as a regression.
    ///
    /// # Panics
    ///
    /// If a rule was broken, or if the runs have proved nothing.
    #[track_caller]
    pub fn assert(&self) {
        match &self.conclusion {
            Conclusion::Passed => println!("{self}"),
            Conclusion::Violated(violation) => panic!("{self}{}", violation.save()),
            Conclusion::Inconclusive(_) => panic!("{self}"),
        }
    }

    /// Ends a test of a seeded bug, which must be found. It saves no regression.
    ///
    /// # Panics
    ///
    /// If no rule was broken.
    #[track_caller]
    pub fn expect_violation(&self) -> &Violation {
        match &self.conclusion {
            Conclusion::Violated(violation) => violation,
            _ => panic!("no violation was found\n{self}"),
        }
    }

    /// A hash of all events of the seeds' runs. It is the same in each process, and for any number of jobs.
    pub fn digest(&self) -> u64 {
        self.totals.digest
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match &self.conclusion {
            Conclusion::Passed => format!("PASS: {}", self.totals),
            Conclusion::Violated(violation) => return violation.fmt(f),
            Conclusion::Inconclusive(reasons) => format!("INCONCLUSIVE: {}", reasons.join("\n")),
        };
        // Much of this comes from the programs' logs.
        f.write_str(&safe_for_logs(&text))
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {}, {} simulated s",
            plural(self.runs, "run"),
            plural(self.operations, "operation"),
            self.simulated_us / 1_000_000
        )?;
        if self.regressions > 0 {
            write!(f, ", after {}", plural(self.regressions, "regression"))?;
        }
        let faults = (self.faults.iter()).map(|(kind, count)| format!("{kind} {count}"));
        if !self.faults.is_empty() {
            write!(f, "\n  faults    {}", Vec::from_iter(faults).join(", "))?;
        }
        (self.remarks.iter()).try_for_each(|remark| write!(f, "\n  {remark}"))
    }
}

/// Where the plan of a violation comes from.
#[derive(Debug)]
pub(crate) enum Origin {
    Seed {
        /// The number of steps before the plan was shrunk.
        steps: usize,
        regressions: Regressions,
    },
    Regression(PathBuf),
    /// The test or a variable has asked for this one plan.
    Request,
}

/// A run that has broken a rule, with its explanation.
#[derive(Debug)]
pub struct Violation {
    rule: String,
    detail: String,
    headline: &'static str,
    plan: Plan,
    origin: Origin,
    explanation: Vec<String>,
    report_file: Result<PathBuf, String>,
    replay: String,
}

impl Violation {
    /// `None` if the run has not failed.
    pub(crate) fn of(
        run: &Explained,
        origin: Origin,
        write_report: impl FnOnce() -> Result<PathBuf, String>,
    ) -> Option<Self> {
        let finding = run.report.programs().failures().next()?;
        Some(Violation {
            rule: finding.found.rule.to_string(),
            detail: finding.found.detail.clone(),
            headline: finding.headline.text(),
            plan: run.report.resolved.clone(),
            origin,
            explanation: run.text(),
            report_file: write_report(),
            replay: run.replay.clone(),
        })
    }

    /// The name of the broken rule, such as `linearizable` or `no-panic`.
    pub fn rule(&self) -> &str {
        &self.rule
    }

    /// The text of the shrunk plan, which [`Cluster::run_plan`](crate::Cluster::run_plan) takes.
    pub fn plan(&self) -> String {
        self.plan.to_string()
    }

    /// The HTML report. If it could not be written, the violation's text says why.
    pub fn report(&self) -> Option<&Path> {
        self.report_file.as_deref().ok()
    }

    /// The steps of the shrunk plan and the broken rule, for a snapshot. It has no times, addresses or source lines.
    pub fn short_trace(&self) -> String {
        let steps = self.plan.steps.iter().map(|step| {
            let text = step.to_string();
            // What follows the ID and the time, without the numbers that shift with the program.
            let words = text
                .split(' ')
                .skip(1)
                .filter(|word| match word.split_once('=') {
                    Some((_, "*")) => false,
                    Some((key, _)) => ["op", "until", "kind", "fault"].contains(&key),
                    None => !word.starts_with('@'),
                });
            Vec::from_iter(words).join(" ")
        });
        let verdict = format!("{}: {}", self.rule, self.headline);
        Vec::from_iter(steps.chain([verdict])).join("\n")
    }

    /// Returns the row that says where the plan is now.
    fn save(&self) -> String {
        let Origin::Seed { regressions, .. } = &self.origin else {
            return String::new();
        };
        match regressions.save(format!("{}: {}.", self.rule, self.headline), &self.plan) {
            Ok(path) => format!("\n  saved     {}", path.display()),
            Err(why) => format!("\n  not saved {why}"),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = vec![format!("FAIL {}: {}", self.rule, self.detail)];
        lines.extend(self.explanation.iter().cloned());
        lines.extend(match &self.origin {
            Origin::Seed { steps, .. } => Some(format!(
                "  seed      {}, shrunk from {} to {}",
                self.plan.seed,
                plural(*steps as u64, "step"),
                self.plan.steps.len()
            )),
            Origin::Regression(path) => Some(format!("  plan      {}", path.display())),
            Origin::Request => None,
        });
        lines.push(match &self.report_file {
            Ok(path) => format!("  report    {}", path.display()),
            Err(why) => format!("  no report {why}"),
        });
        lines.push(format!("  replay    {}", self.replay));
        f.write_str(&safe_for_logs(&lines.join("\n")))
    }
}
