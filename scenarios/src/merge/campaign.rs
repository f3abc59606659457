//! `afterimage merge` for a campaign whose seeds were split into shards: `mod.rs` calls `add` for
//! each further shard's report, then `conclude`. Two values can't be summed, and are recomputed:
//! the digest (a hash of all runs), and the required coverage labels that no run reached.

use std::collections::BTreeSet;
use std::io::Write;

use afterimage_disk::numbers::{grouped, plural};
use afterimage_disk::shard::Shard;

use super::{ANOTHER_SEARCH, Report, Shards};
use crate::campaign::digest::CampaignDigest;
use crate::campaign::labels::unreached;
use crate::campaign::outside;
use crate::campaign::report::CampaignReport;
use crate::campaign::turns::Shares;
use crate::cli::MergeArgs;
use crate::error::Error;
use crate::json::hex;
use crate::out::Out;
use crate::status::Status;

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
        self.interrupted
    }

    fn difference(&self, other: &Self) -> Option<&'static str> {
        let is_same = self.scenarios == other.scenarios
            && self.shares() == other.shares()
            && self.first_seed == other.first_seed
            && self.profile == other.profile
            && self.mutant == other.mutant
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
        let reached = self.shard.take().and_then(|all| all.reached);
        self.totals.missed = unreached(
            &reached.unwrap_or_default(),
            &self.scenarios,
            &shares,
            self.totals.seeds,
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
        print(self, shards, out)?;
        Ok(self.status())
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
        "{}: {}, {} passed, {} failed, {} vacuous, {} nondeterministic{}",
        plural(shards.given.len() as u64, "shard"),
        plural(totals.seeds, "seed"),
        grouped(totals.passed),
        grouped(totals.failures.len() as u64),
        grouped(totals.vacuous),
        grouped(totals.nondeterministic),
        outside::count(&totals.outside_fault_model)
    )?;
    if let Some(waited) = totals.waited_in_words() {
        writeln!(out, "  waited    {waited}")?;
    }
    if let Some(excess) = outside::excess(report) {
        writeln!(out, "  too many  {excess}")?;
    }
    writeln!(out, "  digest    {}", report.digest)?;
    if let Some(absent) = shards.absent() {
        writeln!(out, "  absent    {absent}")?;
    }
    if let Some(interrupted) = shards.interrupted() {
        writeln!(
            out,
            "  partial   {interrupted}: interrupted before the last seed"
        )?;
    }
    for missed in &totals.missed {
        writeln!(out, "  missed    {missed}")?;
    }
    for failure in &totals.failures {
        writeln!(
            out,
            "FAIL {} {:#x} {}: {}\n  file      {}",
            failure.scenario,
            failure.seed.0,
            failure.rule(),
            failure.detail,
            failure.file
        )?;
    }
    Ok(())
}
