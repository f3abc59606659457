//! Decides whether too many runs of a campaign have proven nothing.
//!
//! A shard is no fair sample: it has every N-th seed, and some generators choose the kind of plan by
//! the seed's remainder. So only a whole campaign is held to the limits, by `run` or by `merge`.

use afterimage_sim::campaign::ShareLimit;
use afterimage_sim::generate::SEARCH;

use super::report::CampaignReport;

/// A sentence for each limit that a scenario exceeds.
pub fn of_scenarios(report: &CampaignReport) -> Vec<String> {
    if report.is_a_part() {
        return Vec::new();
    }
    let totals = &report.totals;
    let mut excesses = Vec::new();
    for (scenario, seeds) in report.scenarios.iter().zip(report.seeds_by_scenario()) {
        let mut check = |count: u64, limit: ShareLimit, what: &str| {
            if limit.is_exceeded(count, seeds) {
                let percent = limit.percent;
                excesses.push(format!(
                    "{count} seeds of {scenario} {what}, more than {percent}%"
                ));
            }
        };
        let outside = totals.outside_fault_model.iter();
        let outside = outside.filter(|run| run.scenario == *scenario).count() as u64;
        check(
            outside,
            ShareLimit::OUTSIDE_FAULT_MODEL,
            "are outside the fault model",
        );
        // The reports of older versions have only the count of the programs.
        let vacuous = match &totals.programs {
            Some(programs) => programs.without_effect,
            None => totals.without_effect.get(scenario).copied().unwrap_or(0),
        };
        check(
            vacuous,
            vacuous_limit(report, scenario),
            "had no fault with an effect",
        );
    }
    excesses
}

/// Whether no run has passed or failed. A shard is excused if it has so few runs that this is chance.
pub fn lacks_a_verdict(report: &CampaignReport) -> bool {
    let totals = &report.totals;
    let mut counts = report.scenarios.iter().zip(report.seeds_by_scenario());
    let is_chance = report.is_a_part()
        && totals.seeds > 0
        && counts.all(|(name, seeds)| !vacuous_limit(report, name).is_exceeded(seeds, seeds));
    totals.passed == 0 && totals.failures.is_empty() && !is_chance
}

fn vacuous_limit(report: &CampaignReport, scenario: &str) -> ShareLimit {
    if report.cluster.is_some() || scenario.ends_with(SEARCH) {
        ShareLimit::OFTEN_VACUOUS
    } else {
        ShareLimit::VACUOUS
    }
}
