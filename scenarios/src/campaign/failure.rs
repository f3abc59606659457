//! Handles a failed run of `afterimage run`: saves its plan as a seed file, and shrinks it. The
//! first failure of each *kind* (scenario, rule and signature) is also explained, in text and in HTML.

use std::path::Path;

use afterimage_cluster::{Focus, Harm, ProgramOutcome, Signature};
use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::plural;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::{Refusal, RunReport};
use afterimage_sim::shrink::StopReason;
use afterimage_sim::verdict::RuleId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::run::Handling;
use super::{Campaign, SeedRun};
use crate::cluster::stored::placed;
use crate::json::Number;
use crate::out::progress::Progress;
use crate::out::style::{RED, styled};
use crate::{cli, files, seed, shrink};

/// A run that broke an invariant, as the JSON report has it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failure {
    pub seed: Number,
    pub scenario: String,
    pub invariant: String,
    /// Missing in the reports of older versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<String>,
    /// The seed file that replays the failure. Empty if it could not be written.
    pub file: String,
    /// The command that replays it without any file. Missing in the reports of older versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub portable: Option<String>,
    /// The page that explains it; `null` if an earlier failure of the same kind is explained.
    page: Option<String>,
    /// The checker's message for the run that `file` replays.
    pub detail: String,
    /// Only for real programs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// Only for real programs, in the run that `file` replays. Missing in the reports of older versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impact: Option<Impact>,
    /// The other failures of the seed's own run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    also: Vec<String>,
    /// `null` with `--no-shrink`, or if the run was too slow to be repeated.
    shrunk: Option<ShrunkFrom>,
    /// The explanation for the terminal; empty if there is no `page`.
    #[serde(skip)]
    story: Vec<String>,
}

/// What a failure means for the user of the system.
#[derive(Debug, Serialize, Deserialize)]
pub struct Impact {
    pub harm: Harm,
    pub headline: String,
    /// A power cut has lost something that the first start had left unsynced.
    pub first_start: bool,
}

impl Impact {
    fn of(failed: &RunReport) -> Option<Self> {
        let headline = failed.programs().failures().next()?.headline;
        Some(Impact {
            harm: headline.harm(),
            headline: headline.text().to_owned(),
            first_start: failed.programs().has_lost_first_start(),
        })
    }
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
    pub fn new(run: &SeedRun, rule: RuleId, portable: String) -> Self {
        Failure {
            seed: Number(run.seed),
            scenario: run.scenario.to_owned(),
            invariant: rule.invariant().to_string(),
            rule: Some(rule.to_string()),
            file: String::new(),
            portable: Some(portable),
            page: None,
            detail: run.report.detail().to_owned(),
            signature: (run.report.resolved.cluster_file.as_ref())
                .and_then(|_| Signature::of(&run.report)),
            impact: Impact::of(&run.report),
            also: run.report.programs().further_failures(),
            shrunk: None,
            story: Vec::new(),
        }
    }

    /// Saves and shrinks the plan of a failed run. The `first` of its kind is explained, too.
    /// `focus` is that of the run.
    pub fn keep(
        &mut self,
        campaign: &Campaign,
        handling: &Handling,
        run: &SeedRun,
        focus: Option<&Focus>,
        first: bool,
        progress: &mut Progress,
    ) {
        let (mut report, mutant) = (run.report.clone(), campaign.mutant);
        // The seed of a search stands for another plan each night. Its file may be in the corpus by now.
        let named = Plan {
            scenario: run.scenario.to_owned(),
            seed: if run.is_of_a_search {
                xxh3_64(report.resolved.to_string().as_bytes())
            } else {
                run.seed
            },
            ..report.resolved.clone()
        };
        let wanted = handling.out.join(seed::file::name(&named, mutant));
        let (runner, can_be_repeated) = (&run.runner, run.can_be_repeated());
        let save = |path: &Path, failed: &RunReport| {
            let is_there = run.is_of_a_search
                && seed::file::peek(path).is_ok_and(|it| it.plan == failed.resolved);
            let known = is_there.then(|| path.to_owned());
            known.or_else(|| {
                files::attach(path, &placed(seed::file::of_failure(failed, mutant), path))
            })
        };
        let saved = save(&wanted, &report);
        self.file = files::shown(saved.as_deref());
        let mut path = saved.unwrap_or(wanted);

        if can_be_repeated && handling.shrinks && !self.file.is_empty() {
            let budget = if first {
                runner.budgets().shrink_first
            } else {
                runner.budgets().shrink_later
            };
            report = runner.simplest(report, &[]);
            let smallest = runner.smallest(report, &[], budget, |steps| {
                let left = plural(steps as u64, "step");
                progress.set_note(|| format!(", shrinking a failure: {left} left"));
            });
            let shrunk_path = seed::file::path_of_shrunk(&path);
            report = run.report.clone();
            // The report describes a plan that can be replayed.
            if let Some(shrunk_path) = save(&shrunk_path, &smallest.report) {
                (report, path) = (smallest.report, shrunk_path);
                report.detail().clone_into(&mut self.detail);
                self.impact = Impact::of(&report);
                // Shrinking keeps only the rule, and the signature must still match the seed's own run.
                if let Some(own) = &mut self.signature
                    && let Some(smaller) = Signature::of(&report).filter(|it| it.covers(own))
                {
                    *own = smaller;
                }
                self.shrunk = Some(ShrunkFrom {
                    steps_before: run.report.resolved.steps.len(),
                    steps: report.resolved.steps.len(),
                    minimal: smallest.end == StopReason::Minimum,
                    original: std::mem::replace(&mut self.file, path.display().to_string()),
                });
            }
        }
        if can_be_repeated && first {
            progress.set_note(|| ", explaining a failure".to_owned());
            let replay = cli::replay_command(&path, mutant.map(|mutant| mutant.name));
            let runner = campaign.runner(|programs| {
                let seeks_cause = handling.shrinks;
                programs.focused(focus.cloned()).for_failure(seeks_cause)
            });
            let explained = runner.explain_again(&report, replay);
            if !matches!(explained.report.refusal, Some(Refusal::Interrupted)) {
                let page = path.with_extension("html");
                self.story = explained.text();
                let page = files::attach(&page, &explained.html(&explained.document()));
                self.page = page.map(|path| path.display().to_string());
            }
        }
    }

    /// Whether a `later` failure seems to be the same bug.
    pub fn is_like(&self, later: &Failure) -> bool {
        let signatures = self.signature.as_ref().zip(later.signature.as_ref());
        self.scenario == later.scenario
            && self.rule() == later.rule()
            && signatures.is_none_or(|(own, later)| own.covers(later))
    }

    pub fn title(&self) -> String {
        let (scenario, seed, rule) = (&self.scenario, self.seed.0, self.rule());
        format!("{} {scenario} {seed:#x} {rule}", styled(RED, "FAIL"))
    }

    pub fn headline(&self) -> String {
        format!("{}: {}", self.title(), self.detail)
    }

    pub fn rule(&self) -> &str {
        self.rule.as_ref().unwrap_or(&self.invariant)
    }

    /// The text for a terminal: what broke and why, and what to do next.
    pub fn text(&self, mutant: Option<&str>) -> String {
        let mut lines = vec![self.headline()];
        lines.extend(self.story.iter().cloned());
        let also = self.also.iter();
        lines.extend(also.map(|other| format!("  also      {}", safe_line(other))));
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
        lines.extend((!self.file.is_empty()).then(|| format!("  replay    {replay}")));
        lines.extend(
            self.portable
                .iter()
                .map(|command| format!("  portable  {command}")),
        );
        lines.join("\n")
    }
}
