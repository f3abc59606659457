//! `afterimage merge`: combines the JSON reports of shards into the report of the whole. A shard is
//! the part of a campaign or of a search that one machine ran, with `--shard K/N`.

mod campaign;
mod search;

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io::Write;
use std::path::Path;

use afterimage_disk::numbers::plural;
use afterimage_disk::shard::Shard;
use afterimage_recorder::TestReport;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::campaign::report::CampaignReport;
use crate::cli::MergeArgs;
use crate::error::Error;
use crate::explore::report::WorkloadReport;
use crate::json;
use crate::out::Out;
use crate::status::Status;

pub fn merge(args: &MergeArgs) -> Result<Status, Error> {
    let reports = args.files.iter().map(|path| read(path));
    let reports: Vec<Value> = reports.collect::<Result<_, _>>()?;
    let first = reports.first().expect("clap requires at least one file");
    // The JSON's shape shows its source: a search of the engine or of a program, or a campaign.
    if first.is_array() {
        merge_as::<Vec<WorkloadReport>>(args, reports)
    } else if first.get("checks").is_some() {
        merge_as::<TestReport>(args, reports)
    } else {
        merge_as::<CampaignReport>(args, reports)
    }
}

/// A report that can be added up.
trait Report: Serialize + DeserializeOwned {
    /// `None` if it is not the report of a shard.
    fn shard(&self) -> Option<Shard>;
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
    fn conclude(&mut self, shards: &Shards, out: &mut Out) -> Result<Status, Error>;
}

/// `reports` are the contents of `args.files`.
fn merge_as<R: Report>(args: &MergeArgs, reports: Vec<Value>) -> Result<Status, Error> {
    let (json, mut out) = args.json.open()?;
    let mut shards = Shards::default();
    let mut merged: Option<R> = None;
    for (path, report) in args.files.iter().zip(reports) {
        let report: R = serde_json::from_value(report).map_err(|_| not_a_shard(path))?;
        let shard = report.shard().filter(|shard| shard.number < shard.of);
        let shard = shard.ok_or_else(|| not_a_shard(path))?;
        if args.require_complete && report.is_conclusive().is_none() {
            let what = "--require-complete is for crash searches, and this is a campaign";
            return Err(Error::in_file(path, what));
        }
        let is_new = shards.add(path, shard)?;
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
    let mut merged = merged.expect("clap requires at least one file");
    let status = merged.conclude(&shards, &mut out)?;
    out.flush()?;
    json::write(json, &merged)?;
    let is_incomplete = args.require_complete && merged.is_conclusive() == Some(false);
    if is_incomplete || shards.absent().is_some() {
        return Ok(status.or(Status::Unproven));
    }
    Ok(status)
}

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
fn read(path: &Path) -> Result<Value, Error> {
    let text = fs::read_to_string(path).map_err(Error::io("read", path))?;
    serde_json::from_str(&text).map_err(|_| not_a_shard(path))
}

fn not_a_shard(path: &Path) -> Error {
    let what = "not the report of a shard; write one with `--shard K/N --json FILE`";
    Error::in_file(path, what)
}

const ANOTHER_SEARCH: &str = "not a shard of the same run as the first file";

/// N may be any `u64`.
const ABSENT_NAMED_MAX: usize = 100;

#[derive(Default)]
struct Shards {
    /// The N of `K/N`. K counts from 0.
    total: u64,
    given: BTreeSet<u64>,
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
        let total = self.total;
        let mut numbers = (0..total).filter(|number| !self.given.contains(number));
        let named = numbers.by_ref().take(ABSENT_NAMED_MAX);
        let mut absent: Vec<String> = named.map(|number| format!("{number}/{total}")).collect();
        absent.extend(numbers.next().map(|_| "and more".to_owned()));
        (!absent.is_empty()).then(|| absent.join(", "))
    }
}

impl fmt::Display for Shards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let given = plural(self.given.len() as u64, "shard");
        match self.absent() {
            Some(absent) => write!(f, "{given}; absent: {absent}"),
            None => write!(f, "{given}: all of them"),
        }
    }
}
