//! `afterimage merge` for a campaign whose seeds were split into shards: `mod.rs` calls `add` for
//! each further shard's report, then `conclude`. Two values can't be summed, and are recomputed:
//! the digest (a hash of all runs), and the required coverage labels that no run reached.

use std::collections::BTreeSet;
use std::io::Write;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::{grouped, plural};
use afterimage_disk::shard::Shard;

use super::{ANOTHER_SEARCH, Report, Shards};
use crate::campaign::digest::CampaignDigest;
use crate::campaign::labels::unreached;
use crate::campaign::report::CampaignReport;
use crate::campaign::turns::Shares;
use crate::campaign::{excess, junit, known, outside};
use crate::cli::MergeArgs;
use crate::error::Error;
use crate::json::{Number, hex};
use crate::junit::Junit;
use crate::out::Out;
use crate::status::Status;

const SMALLER: &str = "run with fewer --seeds or less --time than another shard";

impl Report for CampaignReport {
    fn shard(&self) -> Option<Shard> {
        let Shares(shares) = self.shares();
        let is_valid = !self.scenarios.is_empty()
            && shares.len() == self.scenarios.len()
            && !shares.contains(&0)
            && self.totals.is_consistent();
        is_valid.then_some(self.shard.as_ref()?.shard)
    }

    fn is_interrupted(&self) -> bool {
        self.early_end().is_some()
    }

    fn is_smaller_than(&self, other: &Self) -> bool {
        let budget = |report: &Self| report.shard.as_ref()?.budget;
        let limit = |limit: Option<Number>| limit.map_or(u64::MAX, |it| it.0);
        budget(self).zip(budget(other)).is_some_and(|(own, other)| {
            if self.not_run == Some(Number(0)) {
                limit(own.rounds) < limit(other.rounds)
            } else {
                limit(own.time_ms) < limit(other.time_ms)
            }
        })
    }

    fn difference(&self, other: &Self) -> Option<&'static str> {
        let is_same = self.scenarios == other.scenarios
            && self.shares() == other.shares()
            && self.first_seed == other.first_seed
            && self.profile == other.profile
            && self.mutant == other.mutant
            && self.cluster == other.cluster
            && self.unbounded == other.unbounded;
        (!is_same).then_some(ANOTHER_SEARCH)
    }

    /// A shard that is given twice must have no run, or result of a run, that is not in the sum.
    fn contradicts(&self, repeated: &Self) -> bool {
        !runs(repeated).is_subset(&runs(self))
    }

    fn add(&mut self, other: Self) {
        self.totals.add(other.totals);
        self.jobs += other.jobs;
        self.interrupted |= other.interrupted;
        self.denies_warnings |= other.denies_warnings;
        self.error = self.error.take().or(other.error);
        let counts = self.not_run.zip(other.not_run);
        self.not_run = counts.map(|(own, other)| Number(own.0.saturating_add(other.0)));
        (self.unmatched_known).retain(|text| other.unmatched_known.contains(text));
        self.skipped.extend(other.skipped);
        self.skipped.sort();
        self.skipped.dedup();
        let (all, more) = self.shard.as_mut().zip(other.shard).expect("two shards");
        all.runs.extend(more.runs);
        for (scenario, labels) in more.reached.into_iter().flatten() {
            let reached = all.reached.get_or_insert_default();
            reached.entry(scenario).or_default().extend(labels);
        }
    }

    fn conclude(&mut self, shards: &Shards, _: &MergeArgs, out: &mut Out) -> Result<Status, Error> {
        let mut digest = CampaignDigest::default();
        let shares = self.shares();
        self.searches.clear();
        for (number, run_hash) in runs(self) {
            let (turn, nth) = shares.turn(*number);
            let (scenario, seed) = (&self.scenarios[turn], self.first_seed.0.wrapping_add(nth));
            let run_hash = u64::from_str_radix(run_hash.trim_start_matches("0x"), 16);
            digest.add(scenario, seed, run_hash.unwrap_or(0));
        }
        self.digest = hex(digest.value());
        let all = self.shard.as_mut().expect("only shards are merged");
        all.shard = Shard::ALL;
        let reached = all.reached.take();
        self.totals.missed = unreached(
            &reached.unwrap_or_default(),
            &self.scenarios,
            &self.seeds_by_scenario(),
        );
        // In the order of a campaign that was not split.
        let (scenarios, first_seed) = (&self.scenarios, self.first_seed.0);
        self.totals.outside_fault_model.sort_by_key(|run| {
            let turn = scenarios.iter().position(|name| *name == run.scenario);
            let nth = run.seed.0.wrapping_sub(first_seed);
            (
                nth / turn.map_or(1, |turn| shares.0[turn].into()),
                turn,
                nth,
            )
        });
        (self.totals.known_failures).sort_by_key(|run| run.seed.0.wrapping_sub(first_seed));
        self.inconclusive = self.gaps();
        if let Some(absent) = shards.absent() {
            self.inconclusive.push(format!("absent shards: {absent}"));
            self.not_run = None;
        }
        self.inconclusive
            .extend(shards.smaller().map(|it| format!("{it}: {SMALLER}")));
        self.inconclusive.extend(shards.mixed_builds.clone());
        print(self, shards, out)?;
        self.shard = None;
        Ok(self.status())
    }

    fn write_junit(&self, mut junit: Junit, _: &Shards, _: &MergeArgs) {
        junit::add_totals(&mut junit, &self.totals);
        junit::finish(junit, self);
    }
}

/// The number and the digest of each run, in the order of the campaign.
fn runs(report: &CampaignReport) -> BTreeSet<&(u64, String)> {
    report.shard.iter().flat_map(|shard| &shard.runs).collect()
}

fn print(report: &CampaignReport, shards: &Shards, out: &mut Out) -> Result<(), Error> {
    let totals = &report.totals;
    writeln!(
        out,
        "{}: {}, {} passed, {} failed, {} vacuous, {} nondeterministic{}{}",
        plural(shards.given.len() as u64, "shard"),
        plural(totals.seeds, "seed"),
        grouped(totals.passed),
        grouped(totals.failures.len() as u64),
        grouped(totals.vacuous),
        grouped(totals.nondeterministic),
        outside::count(&totals.outside_fault_model),
        known::count(totals.set_aside),
    )?;
    if let Some(waited) = totals.waited_in_words() {
        writeln!(out, "  waited    {waited}")?;
    }
    for excess in excess::of_scenarios(report) {
        writeln!(out, "  too many  {excess}")?;
    }
    for (name, text) in report.rows_of_programs() {
        writeln!(out, "  {name:<10}{}", safe_line(&text))?;
    }
    writeln!(out, "  digest    {}", report.digest)?;
    if let Some(absent) = shards.absent() {
        writeln!(out, "  absent    {absent}")?;
    }
    if let Some(gap) = &shards.mixed_builds {
        writeln!(out, "  blind     {gap}")?;
    }
    if let Some(interrupted) = shards.interrupted() {
        writeln!(
            out,
            "  partial   {interrupted}: interrupted before the last seed"
        )?;
    }
    let smaller = shards.smaller().map(|it| format!("{it}: {SMALLER}"));
    for what in [report.error.clone(), smaller, report.not_run_in_words()]
        .iter()
        .flatten()
    {
        writeln!(out, "  partial   {}", safe_line(what))?;
    }
    for what in report.skipped_in_words() {
        writeln!(out, "  skipped   {}", safe_line(&what))?;
    }
    for missed in &totals.missed {
        writeln!(out, "  missed    {missed}")?;
    }
    for failure in &totals.failures {
        writeln!(out, "{}", failure.headline())?;
        if !failure.file.is_empty() {
            writeln!(out, "  file      {}", safe_line(&failure.file))?;
        }
        if let Some(command) = &failure.portable {
            writeln!(out, "  portable  {}", safe_line(command))?;
        }
    }
    Ok(known::print_signatures(out, report)?)
}
