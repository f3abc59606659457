//! Keeps and shrinks the plans of runs that broke an invariant, and explains the first failure of
//! each kind.

use std::path::PathBuf;

use afterimage_sim::plan::Plan;
use afterimage_sim::run::WATCHDOG;
use afterimage_sim::shrink::End;
use afterimage_sim::verdict::Invariant;

use super::summary::{RED, plural, styled};
use crate::campaign::{Campaign, SeedRun};
use crate::cli::RunArgs;
use crate::error::Error;
use crate::files;
use crate::out::progress::Progress;
use crate::page;
use crate::replay::explained::Explained;
use crate::shrink::{self, Goal};

/// The maximum number of candidates when a failure is shrunk: for the first run of a scenario that
/// breaks an invariant, and for each later one. This is a count and not a time, so that a
/// campaign's report is the same every time.
const CANDIDATES_FIRST: u64 = 200;
const CANDIDATES_MORE: u64 = 40;

/// A run that broke an invariant.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    pub scenario: &'static str,
    pub invariant: Invariant,
    /// What was seen in the run that the file replays.
    pub detail: String,
    /// The seed file that replays the failure.
    pub file: PathBuf,
    /// Set if the plan was shrunk.
    pub shrunk: Option<ShrunkFrom>,
    /// The page that explains the failure in a browser.
    pub page: Option<PathBuf>,
    /// The explanation for the terminal; empty if an earlier failure of the same kind was
    /// explained.
    story: Vec<String>,
}

/// What a failure was before it was shrunk.
#[derive(Debug)]
pub struct ShrunkFrom {
    pub steps_before: usize,
    pub steps: usize,
    /// No single part of the plan can be left out.
    pub minimal: bool,
    /// The seed file of the original plan.
    pub original: PathBuf,
}

impl Failure {
    /// Writes the plan of a failed run, shrinks it, and explains it if it is the `first`: no
    /// earlier run of this scenario broke the same invariant.
    pub fn keep(
        campaign: &Campaign,
        args: &RunArgs,
        run: &SeedRun,
        invariant: Invariant,
        first: bool,
        progress: &mut Progress,
    ) -> Result<Failure, Error> {
        let (plan, mutant) = (&run.report.resolved, campaign.mutant);
        let mut failure = Failure {
            seed: run.seed,
            scenario: run.scenario,
            invariant,
            detail: run.detail().to_owned(),
            file: files::write(&args.out, plan, mutant, run.verdict(), run.detail())?,
            shrunk: None,
            page: None,
            story: Vec::new(),
        };
        // If the watchdog had to stop the run, each candidate would take as long.
        if run.wall >= WATCHDOG {
            return Ok(failure);
        }
        let mut plan = plan.clone();
        if !args.no_shrink {
            let budget = if first {
                CANDIDATES_FIRST
            } else {
                CANDIDATES_MORE
            };
            plan = failure.shrink(campaign, run, budget, progress)?;
        }
        if first {
            progress.say(|| ", explaining a failure".to_owned());
            failure.explain(campaign, &plan)?;
        }
        Ok(failure)
    }

    /// Keeps the smallest plan that was found, next to the original one.
    fn shrink(
        &mut self,
        campaign: &Campaign,
        run: &SeedRun,
        budget: u64,
        progress: &mut Progress,
    ) -> Result<Plan, Error> {
        let goal = Goal {
            mutant: campaign.mutant,
            invariant: self.invariant,
            others: Vec::new(),
        };
        let told = |steps| {
            let left = plural(steps as u64, "step");
            format!(", shrinking a failure: {left} left")
        };
        let shrink = |steps| progress.say(|| told(steps));
        let smallest = shrink::smallest(&goal, run.report.clone(), campaign.jobs, budget, shrink);
        let (plan, verdict) = (smallest.report.resolved.clone(), smallest.report.verdict);
        let file = shrink::path_of_shrunk(&self.file);
        self.detail = shrink::detail(&smallest.report).to_owned();
        self.shrunk = Some(ShrunkFrom {
            steps_before: run.report.resolved.steps.len(),
            steps: plan.steps.len(),
            minimal: smallest.end == End::Minimum,
            original: std::mem::replace(&mut self.file, file),
        });
        let file = files::failing(&plan, campaign.mutant, verdict, &self.detail);
        files::write_as(&self.file, &file)?;
        Ok(plan)
    }

    fn explain(&mut self, campaign: &Campaign, plan: &Plan) -> Result<(), Error> {
        let replay = files::replay_command(&self.file, campaign.mutant.map(|mutant| mutant.name));
        let run = Explained::run(plan, campaign.mutant, replay);
        self.story = run.text();
        let path = self.file.with_extension("html");
        files::write_text(&path, &page::of_run(&run, &run.document())?)?;
        self.page = Some(path);
        Ok(())
    }

    /// The text for a terminal: what broke and why, and what to do next.
    pub fn text(&self, mutant: Option<&str>) -> String {
        let (scenario, seed, invariant) = (self.scenario, self.seed, self.invariant);
        let fail = styled(RED, "FAIL");
        let mut lines = vec![format!(
            "{fail} {scenario} {seed:#x} {invariant}: {}",
            self.detail
        )];
        lines.extend(self.story.iter().cloned());
        if let Some(shrunk) = &self.shrunk {
            let not_all = if shrunk.minimal {
                ""
            } else {
                ", which may not be the end of it"
            };
            let from_to = shrink::from_to(shrunk.steps_before, shrunk.steps);
            let original = shrunk.original.display();
            lines.push(format!(
                "  shrunk    {from_to}{not_all}; as it was: {original}"
            ));
        }
        if let Some(page) = &self.page {
            lines.push(format!("  page      {}", page.display()));
        }
        let replay = files::replay_command(&self.file, mutant);
        lines.push(format!("  replay    {replay}"));
        lines.join("\n")
    }
}
