//! Writes a campaign's results as JUnit XML, for CI: a test suite per scenario, a case per seed.

use afterimage_disk::numbers::plural;
use afterimage_sim::verdict::Verdict;
use quick_junit::{NonSuccessKind, TestCaseStatus};

use super::known::KnownRun;
use super::report::{CampaignReport, Totals};
use super::{SeedRun, excused};
use crate::junit::{Junit, failure, passed, skipped};

/// The suite for what concerns no single seed.
const CAMPAIGN: &str = "campaign";

/// `shown` is what the terminal shows of a run that did not pass.
pub fn add_run(junit: &mut Junit, run: &SeedRun, shown: &str) {
    let status = match run.verdict() {
        Verdict::Pass => passed(),
        _ if let Some(cause) = run.outside_fault_model() => {
            let mut status = TestCaseStatus::skipped();
            status
                .set_type(run.report.verdict_name())
                .set_message(format!("outside the fault model: {cause}"))
                .set_description(run.report.detail());
            status
        }
        _ if super::has_missed(run) => skipped("no planned fault had an effect"),
        verdict => {
            let kind = match verdict {
                Verdict::Fail(_) => NonSuccessKind::Failure,
                _ => NonSuccessKind::Error,
            };
            // Without a broken invariant, the first line shown says what is wrong.
            let message = match run.report.detail() {
                "" => shown.lines().next().unwrap_or_default(),
                detail => detail,
            };
            let mut status = TestCaseStatus::non_success(kind);
            status
                .set_type(verdict.to_string())
                .set_message(message)
                .set_description(shown);
            status
        }
    };
    let name = format!("{} {:#x}", run.scenario, run.seed);
    junit.add(run.scenario, &name, status).set_time(run.wall);
}

pub fn add_known(junit: &mut Junit, run: &KnownRun) {
    let name = format!("{} {:#x}", run.scenario, run.seed.0);
    let why = format!("suppressed as known: {}", run.known);
    (junit.add(&run.scenario, &name, skipped(&why))).set_system_out(&run.detail);
}

/// For `merge`. The reports of shards name only the seeds with a violation, so one case stands for all passes.
pub fn add_totals(junit: &mut Junit, totals: &Totals) {
    if totals.passed > 0 {
        let count = plural(totals.passed, "seed");
        junit
            .add(CAMPAIGN, "passing seeds", passed())
            .set_system_out(count);
    }
    for run in &totals.failures {
        let verdict = format!("fail({})", run.invariant);
        let replay = run.portable.as_ref().unwrap_or(&run.file);
        let name = format!("{} {:#x}", run.scenario, run.seed.0);
        junit.add(&run.scenario, &name, failure(&verdict, &run.detail, replay));
    }
    for run in &totals.known_failures {
        add_known(junit, run);
    }
    for run in &totals.outside_fault_model {
        let name = format!("{} {:#x}", run.scenario, run.seed.0);
        let why = format!("outside the fault model: {}", run.cause);
        junit.add(&run.scenario, &name, skipped(&why));
    }
    if let count @ 1.. = totals.inconclusive_runs() {
        junit.add_gap(CAMPAIGN, &plural(count, "vacuous or nondeterministic run"));
    }
}

/// Adds what the campaign as a whole lacks, and writes the file.
pub fn finish(mut junit: Junit, campaign: &CampaignReport) {
    for gap in &campaign.inconclusive {
        junit.add_gap(CAMPAIGN, gap);
    }
    let programs = campaign.totals.programs.iter();
    for (name, kind) in programs.flat_map(|it| it.excused.kinds()) {
        let why = format!("{}: {}", excused::row_name(kind.warns), kind.describe());
        junit.add(CAMPAIGN, name, skipped(&why));
    }
    for what in campaign
        .skipped_in_words()
        .chain(campaign.not_run_in_words())
    {
        junit.add(CAMPAIGN, &what, skipped(&what));
    }
    junit.write(campaign.totals.wall_s);
}
