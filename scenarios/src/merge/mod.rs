//! `afterimage merge`: adds up the reports of shards, to a report like that of one machine.

mod campaign;
mod search;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use afterimage_disk::shard::Shard;
use serde_json::Value;

use crate::cli::MergeArgs;
use crate::error::Error;
use crate::explore::report::Explored;
use crate::out::Outputs;
use crate::program::json::Test;
use crate::status::Status;

pub fn merge(args: &MergeArgs) -> Result<Status, Error> {
    let outputs = Outputs::open(args.json.as_deref(), None)?;
    let read = |path| Ok((path, read(path)?));
    let files: Vec<File<'_>> =
        (args.files.iter().map(|path| read(path))).collect::<Result<_, Error>>()?;
    let (_, first) = files.first().expect("the parser asks for a file");
    if first.is_array() {
        search::merge::<Vec<Explored>>(files, outputs)
    } else if first.get("checks").is_some() {
        search::merge::<Test>(files, outputs)
    } else {
        campaign::merge(files, outputs)
    }
}

/// A report, and the path of its file.
type File<'a> = (&'a Path, Value);

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
fn read(path: &Path) -> Result<Value, Error> {
    let text = fs::read_to_string(path).map_err(Error::io("read", path))?;
    serde_json::from_str(&text).map_err(|_| no_shard(path))
}

fn no_shard(path: &Path) -> Error {
    let what = "not the report of a shard, as `--shard K/N --json FILE` writes it";
    Error::Other(format!("{}: {what}", path.display()))
}

const ANOTHER_SEARCH: &str = "a shard of something else than the first file";

fn of_another_search(path: &Path) -> Error {
    Error::Other(format!("{}: {ANOTHER_SEARCH}", path.display()))
}

/// The shards that were given.
#[derive(Default)]
struct Shards {
    of: u64,
    given: BTreeSet<u64>,
}

impl Shards {
    /// Returns whether the shard is new.
    fn add(&mut self, path: &Path, shard: Shard) -> Result<bool, Error> {
        if !self.given.is_empty() && self.of != shard.of {
            return Err(Error::Other(format!(
                "{}: a shard of {}, and others are of {}",
                path.display(),
                shard.of,
                self.of
            )));
        }
        self.of = shard.of;
        Ok(self.given.insert(shard.number))
    }

    /// Those that are missing: `1/8, 5/8`. `None` if all were given.
    fn absent(&self) -> Option<String> {
        let of = self.of;
        let absent = (0..of).filter(|number| !self.given.contains(number));
        let absent: Vec<String> = absent.map(|number| format!("{number}/{of}")).collect();
        (!absent.is_empty()).then(|| absent.join(", "))
    }
}
