//! `afterimage merge`: combines the JSON reports of shards into the report of the whole. A shard is
//! the part of a campaign or of a search that one machine ran, with `--shard K/N`.

mod campaign;
mod search;

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};

use afterimage_disk::numbers::{grouped, plural};
use afterimage_disk::shard::Shard;
use afterimage_recorder::TestReport;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::campaign::report::{Budget, CampaignReport};
use crate::cli::MergeArgs;
use crate::error::Error;
use crate::explore::report::WorkloadReport;
use crate::files;
use crate::json;
use crate::junit::Junit;
use crate::out::{Out, sinks};
use crate::status::Status;
use crate::tested_build::Build;

pub fn merge(args: &MergeArgs) -> Result<Status, Error> {
    let mut reports = Vec::new();
    for path in &args.files {
        match read(path)? {
            Some(report) => reports.push((path, report)),
            None => crate::out::print_error(&format!("{}: {UNFINISHED}", path.display())),
        }
    }
    let Some((_, first)) = reports.first() else {
        return Ok(Status::Unproven);
    };
    // The JSON's shape shows its source: a search of the engine or of a program, or a campaign.
    if first.is_array() {
        merge_as::<Vec<WorkloadReport>>(args, reports, |_| None)
    } else if first.get("checks").is_some() {
        merge_as::<TestReport>(args, reports, |_| None)
    } else {
        merge_as::<CampaignReport>(args, reports, |report| report.shard.as_ref()?.budget)
    }
}

/// A report that can be added up.
trait Report: Serialize + DeserializeOwned {
    /// `None` if it is not the report of a shard.
    fn shard(&self) -> Option<Shard>;
    /// Whether a signal or an error stopped the shard.
    fn is_interrupted(&self) -> bool;
    /// Whether the shard has done less than it would have with the limits of `_other`.
    fn is_smaller_than(&self, _other: &Self) -> bool {
        false
    }
    /// An error message if `other` is not a shard of the same campaign or search.
    fn difference(&self, other: &Self) -> Option<&'static str>;
    /// Whether `_repeated`, a second report of a shard that was already added, has other results.
    fn contradicts(&self, _repeated: &Self) -> bool {
        false
    }
    fn add(&mut self, other: Self);
    /// Whether the report satisfies `--require-complete`. `None`: it is not that of a search.
    fn is_conclusive(&self) -> Option<bool> {
        None
    }
    /// Turns the sum into the report of the whole, and prints it.
    fn conclude(
        &mut self,
        shards: &Shards,
        args: &MergeArgs,
        out: &mut Out,
    ) -> Result<Status, Error>;
    fn write_junit(&self, junit: Junit, shards: &Shards, args: &MergeArgs);
}

fn merge_as<R: Report>(
    args: &MergeArgs,
    reports: Vec<(&PathBuf, Value)>,
    budget: fn(&R) -> Option<Budget>,
) -> Result<Status, Error> {
    let ([json, junit], mut out) = sinks([&args.json.path, &args.junit.path])?;
    // Other files may stand for the same shards, but they are of an earlier run then.
    let has_unfinished = reports.len() < args.files.len();
    let mut shards = Shards::default();
    let mut parts = Vec::new();
    let mut first_build: Option<(&PathBuf, Build)> = None;
    for (path, report) in reports {
        let build = Build::in_report(&report).map_err(|why| not_a_shard(path, why))?;
        match &first_build {
            None => first_build = Some((path, build)),
            Some((first_path, first)) if shards.mixed_builds.is_none() => {
                shards.mixed_builds = first.gap(first_path, &build, path);
            }
            Some(_) => {}
        }
        let report: R = serde_json::from_value(report).map_err(|why| not_a_shard(path, why))?;
        let shard = report.shard().filter(|shard| shard.number < shard.of);
        let shard = shard
            .ok_or_else(|| not_a_shard(path, "no valid `shard`, or totals that do not add up"))?;
        if shard.of > SHARDS_MAX {
            let (count, max) = (grouped(shard.of), grouped(SHARDS_MAX));
            let what = format!("one of {count} shards, but at most {max} can be merged");
            return Err(Error::in_file(path, what));
        }
        if args.require_complete && report.is_conclusive().is_none() {
            let what = "--require-complete is for crash searches, and this is a campaign";
            return Err(Error::in_file(path, what));
        }
        parts.push((path, shard, report));
    }
    let largest = largest(parts.iter().filter_map(|(.., it)| Some((it, budget(it)?))));
    let is_smaller = |report: &R| largest.iter().any(|other| report.is_smaller_than(other));
    let smaller = Vec::from_iter(parts.iter().map(|(.., report)| is_smaller(report)));
    let mut parts = Vec::from_iter(parts.into_iter().zip(smaller));
    // If a shard was run again, the whole run counts.
    parts.sort_by_key(|((.., report), is_smaller)| (report.is_interrupted(), *is_smaller));
    let mut merged: Option<R> = None;
    for ((path, shard, report), is_smaller) in parts {
        let is_new = shards.add(path, shard)?;
        if is_new && report.is_interrupted() {
            shards.interrupted.insert(shard.number);
        } else if is_new && is_smaller {
            shards.smaller.insert(shard.number);
        }
        let Some(merged) = &mut merged else {
            merged = Some(report);
            continue;
        };
        if let Some(what) = merged.difference(&report) {
            return Err(Error::in_file(path, what));
        }
        if is_new {
            merged.add(report);
        } else if merged.contradicts(&report) {
            let what = format!(
                "shard {} was given twice, with different results",
                shard.number
            );
            return Err(Error::in_file(path, what));
        }
    }
    let mut merged = merged.expect("there is at least one report");
    let status = merged.conclude(&shards, args, &mut out)?;
    out.flush()?;
    json::write(json, &merged);
    if let Some(sink) = junit {
        let mut junit = Junit::new(sink);
        if has_unfinished {
            junit.add_gap("merge", UNFINISHED);
        }
        merged.write_junit(junit, &shards, args);
    }
    let is_incomplete = args.require_complete && merged.is_conclusive() == Some(false);
    let lacks_shards = has_unfinished || shards.absent().is_some() || shards.mixed_builds.is_some();
    if is_incomplete || lacks_shards || shards.interrupted().is_some() {
        return Ok(status.or(Status::Unproven));
    }
    Ok(status)
}

/// The shard with the most rounds, and the shard with the most time. A shard that is smaller than
/// any other is smaller than one of these two.
fn largest<R>(shards: impl Iterator<Item = (R, Budget)> + Clone) -> Vec<R> {
    let limit = |limit: Option<json::Number>| limit.map_or(u64::MAX, |it| it.0);
    let by_rounds = shards.clone().max_by_key(|(_, it)| limit(it.rounds));
    let by_time = shards.max_by_key(|(_, it)| limit(it.time_ms));
    Vec::from_iter(by_rounds.into_iter().chain(by_time).map(|(it, _)| it))
}

/// `None` for the empty file that a shard leaves if it does not finish: see `earlier_reports`.
fn read(path: &Path) -> Result<Option<Value>, Error> {
    crate::out::privacy::note_source(path);
    let text = files::read_text(path)?;
    if text.is_empty() {
        return Ok(None);
    }
    let report = serde_json::from_str(&text).map_err(|why| not_a_shard(path, why))?;
    match absurd_number("", &report) {
        Some(what) => Err(Error::in_file(path, what)),
        None => Ok(Some(report)),
    }
}

/// Describes a count or a time that no run can have, and whose sum could overflow.
fn absurd_number(field: &str, value: &Value) -> Option<String> {
    match value {
        // These are not added up, and may be any `u64`.
        _ if ["shard", "watermarks", "seed", "first_seed"].contains(&field) => None,
        Value::Number(number) => {
            let max = if field.ends_with("_s") { 1e11 } else { 1e16 };
            let is_possible = (0.0..=max).contains(&number.as_f64()?);
            (!is_possible).then(|| format!("`{field}` is {number}, which no run can report"))
        }
        Value::Array(items) => items.iter().find_map(|item| absurd_number(field, item)),
        Value::Object(fields) => fields.iter().find_map(|(name, v)| absurd_number(name, v)),
        _ => None,
    }
}

fn not_a_shard(path: &Path, why: impl fmt::Display) -> Error {
    let what =
        format!("not the report of a shard ({why}); write one with `--shard K/N --json FILE`");
    Error::in_file(path, what)
}

const UNFINISHED: &str = "an empty report: its shard has not finished";

const ANOTHER_SEARCH: &str = "not a shard of the same run as the first file";

/// No command line holds the names of more files.
const SHARDS_MAX: u64 = 1_000_000;

/// A list of shards ends after this many.
const NAMED_MAX: usize = 100;

#[derive(Default)]
struct Shards {
    /// The N of `K/N`. K counts from 0.
    total: u64,
    given: BTreeSet<u64>,
    interrupted: BTreeSet<u64>,
    smaller: BTreeSet<u64>,
    /// The blind gap, if the shards have not all tested one build.
    mixed_builds: Option<String>,
}

impl Shards {
    /// Returns whether the shard is new.
    fn add(&mut self, path: &Path, shard: Shard) -> Result<bool, Error> {
        if !self.given.is_empty() && self.total != shard.of {
            let what = format!(
                "one of {} shards, but earlier files are of {}",
                shard.of, self.total
            );
            return Err(Error::in_file(path, what));
        }
        self.total = shard.of;
        Ok(self.given.insert(shard.number))
    }

    /// Those that are missing: `1/8, 5/8`. `None` if all were given.
    fn absent(&self) -> Option<String> {
        self.list((0..self.total).filter(|number| !self.given.contains(number)))
    }

    /// Those that a signal stopped, in the same form.
    fn interrupted(&self) -> Option<String> {
        self.list(self.interrupted.iter().copied())
    }

    /// Those that had lower limits than another one.
    fn smaller(&self) -> Option<String> {
        self.list(self.smaller.iter().copied())
    }

    fn list(&self, mut numbers: impl Iterator<Item = u64>) -> Option<String> {
        let total = self.total;
        let named = numbers.by_ref().take(NAMED_MAX);
        let mut list: Vec<String> = named.map(|number| format!("{number}/{total}")).collect();
        list.extend(numbers.next().map(|_| "and more".to_owned()));
        (!list.is_empty()).then(|| list.join(", "))
    }
}

impl fmt::Display for Shards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let given = plural(self.given.len() as u64, "shard");
        match self.absent() {
            Some(absent) => write!(f, "{given}; absent: {absent}")?,
            None => write!(f, "{given}: all of them")?,
        }
        match self.interrupted() {
            Some(interrupted) => write!(f, "; interrupted: {interrupted}"),
            None => Ok(()),
        }
    }
}
