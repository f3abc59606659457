//! The runs of a campaign that are outside the fault model (`docs/internals/fault-model.md`). They have a
//! violation that no protocol could have prevented, so they neither pass nor fail.

use std::path::Path;

use afterimage_disk::numbers::{grouped, plural};
use afterimage_sim::fault_model::UnnoticedLoss;
use serde::{Deserialize, Serialize};

use super::SeedRun;
use super::labels::Name;
use super::report::CampaignReport;
use crate::files;
use crate::json::Number;

pub const MEANING: &str = "\
A few runs outside the fault model are normal. The campaign destroys data on
purpose, and in those runs no member could notice that. No protocol survives
it, so they neither pass nor fail. See docs/internals/fault-model.md.";

/// One such run, as the JSON report has it.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutsideRun {
    pub seed: Number,
    pub scenario: Name,
    invariant: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<Name>,
    detail: String,
    pub cause: Name,
}

impl OutsideRun {
    pub fn of(run: &SeedRun, cause: UnnoticedLoss) -> Self {
        let violation = run.report.violation.as_ref();
        OutsideRun {
            seed: Number(run.seed),
            scenario: run.scenario.into(),
            invariant: violation.map(|it| it.rule.invariant().name().into()),
            rule: violation.map(|it| it.rule.name().into()),
            detail: run.report.detail().to_owned(),
            cause: cause.name().into(),
        }
    }
}

/// The end of the line of verdicts.
pub fn count(runs: &[OutsideRun]) -> String {
    match runs.len() as u64 {
        0 => String::new(),
        count => format!(", {} outside the fault model", grouped(count)),
    }
}

/// Writes the HTML report of the `first` such run, with the campaign's count. Returns its path.
pub fn write_page(
    dir: &Path,
    first: &SeedRun,
    replay: String,
    report: &CampaignReport,
) -> Option<String> {
    let explained = first.runner.explain(&first.report.resolved, replay);
    let mut document = explained.document();
    let totals = &report.totals;
    document["run"]["campaign"] = format!(
        "{}{}. This is the first of them.",
        plural(totals.seeds, "seed"),
        count(&totals.outside_fault_model)
    )
    .into();
    let name = format!(
        "{}-{:#x}-outside-fault-model.html",
        first.scenario, first.seed
    );
    let page = files::attach(&dir.join(name), &explained.html(&document));
    page.map(|path| path.display().to_string())
}
