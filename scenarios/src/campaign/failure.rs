//! Handles a failed run of `afterimage run`: saves its plan as a seed file, and shrinks it. The
//! first failure of each *kind* (scenario and rule) is also explained, in text and in HTML.

use afterimage_disk::numbers::plural;
use afterimage_sim::__private::{Plan, RuleId};
use afterimage_sim::shrink::StopReason;
use serde::{Deserialize, Serialize};

use super::{Campaign, SeedRun};
use crate::cli::{self, RunArgs};
use crate::error::Error;
use crate::files;
use crate::json::Number;
use crate::out::progress::Progress;
use crate::out::style::{RED, styled};
use crate::seed;
use crate::shrink;

/// The maximum number of candidates when a failure is shrunk: for the first run of a scenario that
/// breaks a rule, and for each later one. This is a count and not a time, so that a
/// campaign's report is the same every time.
const CANDIDATES_FIRST: u64 = 200;
const CANDIDATES_LATER: u64 = 40;

/// A run that broke an invariant, as the JSON report has it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failure {
    pub seed: Number,
    pub scenario: String,
    pub invariant: String,
    /// Missing in the reports of older versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<String>,
    /// The seed file that replays the failure.
    pub file: String,
    /// The page that explains it; `null` if an earlier failure of the same kind is explained.
    page: Option<String>,
    /// The checker's message for the run that `file` replays.
    pub detail: String,
    /// `null` with `--no-shrink`, or if the run was too slow to be repeated.
    shrunk: Option<ShrunkFrom>,
    /// The explanation for the terminal; empty if there is no `page`.
    #[serde(skip)]
    story: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ShrunkFrom {
    steps_before: usize,
    steps: usize,
    /// No single part of the plan can be left out.
    minimal: bool,
    /// The seed file of the original plan.
    original: String,
}

impl Failure {
    /// Saves and shrinks the plan of a failed run. The `first` of its kind is explained, too.
    pub fn keep(
        campaign: &Campaign,
        args: &RunArgs,
        run: &SeedRun,
        rule: RuleId,
        first: bool,
        progress: &mut Progress,
    ) -> Result<Failure, Error> {
        let (mut report, mutant) = (run.report.clone(), campaign.mutant);
        // Many runs of a search have the seed of one plan that they go on from.
        let named = Plan {
            scenario: run.scenario.to_owned(),
            seed: run.seed,
            ..report.resolved.clone()
        };
        let mut path = args.out.join(seed::file::name(&named, mutant));
        let (runner, can_be_repeated) = (run.runner, run.can_be_repeated());
        files::write(&path, &seed::file::of_failure(&report, mutant))?;

        let mut shrunk = None;
        if can_be_repeated && !args.no_shrink {
            let budget = if first {
                CANDIDATES_FIRST
            } else {
                CANDIDATES_LATER
            };
            report = runner.simplest(report, &[]);
            let smallest = runner.smallest(report, &[], budget, |steps| {
                let left = plural(steps as u64, "step");
                progress.set_note(|| format!(", shrinking a failure: {left} left"));
            });
            report = smallest.report;
            shrunk = Some(ShrunkFrom {
                steps_before: run.report.resolved.steps.len(),
                steps: report.resolved.steps.len(),
                minimal: smallest.end == StopReason::Minimum,
                original: path.display().to_string(),
            });
            path = seed::file::path_of_shrunk(&path);
            files::write(&path, &seed::file::of_failure(&report, mutant))?;
        }

        let mut failure = Failure {
            seed: Number(run.seed),
            scenario: run.scenario.to_owned(),
            invariant: rule.invariant().to_string(),
            rule: Some(rule.to_string()),
            file: path.display().to_string(),
            page: None,
            detail: report.detail().to_owned(),
            shrunk,
            story: Vec::new(),
        };
        if can_be_repeated && first {
            progress.set_note(|| ", explaining a failure".to_owned());
            let replay = cli::replay_command(&path, mutant.map(|mutant| mutant.name));
            let explained = runner.explain(&report.resolved, replay);
            let page = path.with_extension("html");
            files::write(&page, &explained.html(&explained.document()))?;
            failure.page = Some(page.display().to_string());
            failure.story = explained.text();
        }
        Ok(failure)
    }

    pub fn rule(&self) -> &str {
        self.rule.as_ref().unwrap_or(&self.invariant)
    }

    /// The text for a terminal: what broke and why, and what to do next.
    pub fn text(&self, mutant: Option<&str>) -> String {
        let (scenario, seed, rule) = (&self.scenario, self.seed.0, self.rule());
        let fail = styled(RED, "FAIL");
        let mut lines = vec![format!(
            "{fail} {scenario} {seed:#x} {rule}: {}",
            self.detail
        )];
        lines.extend(self.story.iter().cloned());
        if let Some(shrunk) = &self.shrunk {
            let caveat = if shrunk.minimal {
                ""
            } else {
                ", possibly not minimal"
            };
            let from_to = shrink::from_to(shrunk.steps_before, shrunk.steps);
            let original = &shrunk.original;
            lines.push(format!(
                "  shrunk    {from_to}{caveat}; original: {original}"
            ));
        }
        if let Some(page) = &self.page {
            lines.push(format!("  report    {page}"));
        }
        let replay = cli::replay_command(self.file.as_ref(), mutant);
        lines.push(format!("  replay    {replay}"));
        lines.join("\n")
    }
}
