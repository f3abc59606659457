//! Adds up the reports of the shards of a campaign of seeds. A shard is the part of it that one
//! machine ran.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;

use afterimage_disk::shard::Shard;
use afterimage_sim::run::SCENARIOS;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{File, Shards, no_shard, of_another_search};
use crate::campaign::digest::{CampaignDigest, hex};
use crate::campaign::summary::{grouped, plural};
use crate::campaign::totals::{Reached, unreached};
use crate::error::Error;
use crate::json::Unreached;
use crate::out::Outputs;
use crate::status::Status;

/// The additional data in a shard's report: see [`json::Part`](crate::json::Part).
#[derive(Deserialize)]
struct Part {
    #[serde(flatten)]
    shard: Shard,
    runs: Vec<(u64, String)>,
    reached: Option<BTreeMap<String, BTreeSet<String>>>,
}

type Report = Map<String, Value>;

/// Fields that identify the campaign: all shards must agree in them.
const SAME_FIELDS: [&str; 4] = ["scenarios", "first_seed", "profile", "mutant"];
/// Fields of which the highest value is kept. The shards ran at the same time.
const HIGHEST_FIELDS: [&str; 2] = ["wall_s", "watermarks"];

pub(super) fn merge(files: Vec<File<'_>>, outputs: Outputs) -> Result<Status, Error> {
    let mut out = outputs.out;
    let mut merged: Option<Report> = None;
    let mut runs = AllRuns::default();
    for (path, report) in files {
        let (report, shard) = parse(path, report)?;
        if merged
            .as_ref()
            .is_some_and(|merged| !is_same(merged, &report))
        {
            return Err(of_another_search(path));
        }
        if !runs.add(path, shard)? {
            continue; // given twice
        }
        match &mut merged {
            Some(merged) => add(merged, report),
            None => merged = Some(report),
        }
    }
    let mut merged = merged.expect("the parser asks for a file");
    let digest = runs.digest(&merged);
    let missed = runs.missed();
    merged.insert("digest".to_owned(), json!(hex(digest)));
    merged.insert("missed".to_owned(), json!(missed));

    let count = |field: &str| merged[field].as_u64().unwrap_or(0);
    let failures = merged["failures"].as_array().map_or(&[][..], |all| all);
    writeln!(
        out,
        "{}: {}, {} passed, {} failed, {} vacuous, {} nondeterministic",
        plural(runs.shards.given.len() as u64, "shard"),
        plural(count("seeds"), "seed"),
        grouped(count("passed")),
        grouped(failures.len() as u64),
        grouped(count("vacuous")),
        grouped(count("nondeterministic")),
    )?;
    writeln!(out, "  digest    {}", hex(digest))?;
    if let Some(absent) = runs.shards.absent() {
        writeln!(out, "  absent    {absent}")?;
    }
    for missed in &missed {
        let Unreached { scenario, label } = missed;
        writeln!(
            out,
            "  missed    {scenario} requires {label}, and never reached it"
        )?;
    }
    for failure in failures {
        let text = |field: &str| failure[field].as_str().unwrap_or_default();
        writeln!(
            out,
            "FAIL {} {} {}: {}\n  file      {}",
            text("scenario"),
            failure["seed"],
            text("invariant"),
            text("detail"),
            text("file"),
        )?;
    }
    out.flush()?;
    let judged = count("passed") + failures.len() as u64;
    let status = if !failures.is_empty() {
        Status::Broken
    } else if judged < count("seeds") || !missed.is_empty() || runs.shards.absent().is_some() {
        Status::Unproven
    } else {
        Status::Ok
    };
    crate::json::write(outputs.json, &merged)?;
    Ok(status)
}

fn parse(path: &Path, report: Value) -> Result<(Report, Part), Error> {
    let bad = || no_shard(path);
    let mut report: Report = serde_json::from_value(report).map_err(|_| bad())?;
    let part = report.remove("shard").ok_or_else(bad)?;
    let part = serde_json::from_value(part).map_err(|_| bad())?;
    let has_all = SAME_FIELDS.iter().all(|field| report.contains_key(*field));
    has_all.then_some((report, part)).ok_or_else(bad)
}

fn is_same(one: &Report, other: &Report) -> bool {
    SAME_FIELDS.iter().all(|field| one[*field] == other[*field])
}

/// Adds up the counts, keeps the highest of the other values, and lists all failures.
fn add(merged: &mut Report, report: Report) {
    for (field, value) in report {
        if SAME_FIELDS.contains(&&*field) {
            continue;
        }
        let highest = HIGHEST_FIELDS.contains(&&*field);
        combine(merged.entry(field).or_insert(Value::Null), value, highest);
    }
}

fn combine(into: &mut Value, value: Value, highest: bool) {
    match (&mut *into, value) {
        (Value::Object(into), Value::Object(more)) => {
            for (label, value) in more {
                combine(into.entry(label).or_insert(Value::Null), value, highest);
            }
        }
        (Value::Array(into), Value::Array(more)) => into.extend(more),
        (Value::Bool(into), Value::Bool(more)) => *into |= more,
        (Value::Number(one), Value::Number(other)) => {
            *into = match (one.as_u64(), other.as_u64(), highest) {
                (Some(one), Some(other), false) => json!(one + other),
                (Some(one), Some(other), true) => json!(one.max(other)),
                _ => {
                    let (one, other) = (one.as_f64().unwrap_or(0.0), other.as_f64().unwrap_or(0.0));
                    json!(if highest { one.max(other) } else { one + other })
                }
            };
        }
        (Value::Null, value) => *into = value,
        _ => (),
    }
}

/// The runs of all shards.
#[derive(Default)]
struct AllRuns {
    shards: Shards,
    runs: BTreeMap<u64, String>,
    /// `None` if nothing was required of the runs.
    reached: Option<BTreeMap<String, BTreeSet<String>>>,
}

impl AllRuns {
    /// Adds a shard. Returns whether it is new.
    fn add(&mut self, path: &Path, part: Part) -> Result<bool, Error> {
        if !self.shards.add(path, part.shard)? {
            let is_same = |(number, digest): &(u64, String)| self.runs.get(number) == Some(digest);
            return if part.runs.iter().all(is_same) {
                Ok(false)
            } else {
                let (path, number) = (path.display(), part.shard.number);
                let what = format!("{path}: another run of shard {number} was given");
                Err(Error::Other(what))
            };
        }
        self.runs.extend(part.runs);
        for (scenario, labels) in part.reached.into_iter().flatten() {
            let reached = self.reached.get_or_insert_default();
            reached.entry(scenario).or_default().extend(labels);
        }
        Ok(true)
    }

    fn digest(&self, merged: &Report) -> u64 {
        let scenarios = merged["scenarios"].as_array().map_or(&[][..], |all| all);
        let first = &merged["first_seed"];
        let first = first.as_u64().or_else(|| first.as_str()?.parse().ok());
        let mut digest = CampaignDigest::default();
        for (number, run) in &self.runs {
            // The scenarios take turns.
            let turns = scenarios.len().max(1) as u64;
            let scenario = scenarios
                .get((number % turns) as usize)
                .and_then(Value::as_str);
            let seed = first.unwrap_or(0).wrapping_add(number / turns);
            let run = u64::from_str_radix(run.trim_start_matches("0x"), 16);
            digest.add(scenario.unwrap_or_default(), seed, run.unwrap_or(0));
        }
        digest.value()
    }

    /// Labels that all shards together should have reached, and did not.
    fn missed(&self) -> Vec<Unreached> {
        let Some(all) = &self.reached else {
            return Vec::new();
        };
        let mut reached = Reached::new();
        for scenario in SCENARIOS.iter() {
            let Some(labels) = all.get(scenario.name) else {
                continue;
            };
            let required = scenario.required.iter().copied();
            let labels = required.filter(|label| labels.contains(*label)).collect();
            // The scenarios take turns, so each had the same number of seeds.
            let seeds = self.runs.len() / all.len();
            reached.insert(scenario.name, (seeds as u64, labels));
        }
        unreached(&reached)
    }
}
