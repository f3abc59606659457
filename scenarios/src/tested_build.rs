//! Says which build a shard has tested. The shards of two builds do not add up to a test of either.
#![allow(clippy::disallowed_methods)] // The running program is a real file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;

use afterimage_disk::diagnostic::safe_line;
use afterimage_recorder::{Inputs, is_optional_cache};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::Error;

/// The name of this program among the tested files.
const OWN_NAME: &str = "(afterimage)";

/// Begins the name of a file that a check has looked up. Another shard's checks may not have needed it.
const LOOKED_UP: &str = "the check's ";

/// The hashes of the files and images under test, by their names. The reports of 0.1 have none.
#[derive(Default, Serialize, Deserialize)]
pub struct Build(BTreeMap<String, String>);

/// A report with the field `build`, which only that of a shard has.
#[derive(Serialize)]
pub struct WithBuild<'a, R> {
    #[serde(flatten)]
    pub report: &'a R,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<&'a Build>,
}

impl Build {
    /// For code that is linked into this program: the engine, or a user's protocol.
    pub fn of_this_program() -> Result<Self, Error> {
        let path = std::env::current_exe().map_err(Error::io("find", Path::new(OWN_NAME)))?;
        let own = hash(&path).map_err(Error::io("read", &path))?;
        Ok(Build([(OWN_NAME.to_owned(), own)].into()))
    }

    pub fn of_files(mut hashes: BTreeMap<String, String>) -> Self {
        // Machines differ in it, and each program that it leads to has a hash of its own.
        hashes.remove("$PATH");
        hashes.insert(OWN_NAME.to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        Build(hashes)
    }

    /// Adds the modules and scripts that the checks have read. Only those below the current directory count,
    /// because machines differ in the files of their systems.
    pub fn add_inputs(&mut self, inputs: &Inputs) -> Result<(), Error> {
        let here = std::env::current_dir().map_err(Error::io("read", Path::new(".")))?;
        for path in inputs.all().unwrap_or_default().into_keys() {
            if let Ok(name) = path.strip_prefix(&here)
                && path.is_file()
                && !is_optional_cache(&path)
                && !inputs.is_written(&path)
            {
                let hash = hash(&path).map_err(Error::io("read", &path))?;
                self.0
                    .insert(format!("{LOOKED_UP}{}", name.display()), hash);
            }
        }
        Ok(())
    }

    /// The report of the engine's workloads is a list, whose entries have one build.
    pub fn in_report(report: &Value) -> Result<Self, serde_json::Error> {
        let field = report.get(0).unwrap_or(report).get("build");
        field.map_or(Ok(Build::default()), Build::deserialize)
    }

    /// The names of the files that `other` lacks, or has in another version.
    fn changed_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        let changed = self
            .0
            .iter()
            .filter(|(name, hash)| match other.0.get(*name) {
                Some(other) => other != *hash,
                None if name.starts_with(LOOKED_UP) => false,
                // Another machine may have the file at another path.
                None => !other.0.values().any(|other| other == *hash),
            });
        changed.map(|(name, _)| name.as_str())
    }

    /// How the report in the file `path` differs from that in `other_path`, as a gap with its remedy.
    pub fn gap(&self, path: &Path, other: &Self, other_path: &Path) -> Option<String> {
        let changed = BTreeSet::from_iter(self.changed_in(other).chain(other.changed_in(self)));
        let how = if changed.is_empty() {
            return None;
        } else if self.0.is_empty() || other.0.is_empty() {
            "one is of an earlier version".to_owned()
        } else {
            format!("they differ in {}", Vec::from_iter(changed).join(", "))
        };
        Some(safe_line(&format!(
            "{} and {} have tested different builds ({how}): run all shards on one build",
            path.display(),
            other_path.display()
        )))
    }
}

pub fn hash(path: &Path) -> io::Result<String> {
    let mut hasher = blake2b_simd::Params::new().hash_length(16).to_state();
    match File::open(path) {
        Ok(mut file) => drop(io::copy(&mut file, &mut hasher)?),
        // A program such as `sudo` may be executable without being readable.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let found = fs::metadata(path)?;
            hasher.update(format!("{} {:?}", found.len(), found.modified()?).as_bytes());
        }
        Err(error) => return Err(error),
    }
    Ok(hasher.finalize().to_hex().to_string())
}
