//! Keeps the plans of a search from one campaign to the next, as `DIR/SCENARIO/HASH.plan`.
//!
//! No state is stored: a search replays the plans. So they outlast changes of the code, and
//! directories are merged by copying their files together.
//!
//! A plan can reach the same states as another and check less, as with `--unbounded`. So each file
//! names the options of its search, and only a search with the same options may replace it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::sort_steps;
use crate::generate::{Dialect, Vocabulary};
use crate::model::plan::Heal;
use crate::model::user_files::atomic::{Replacement, prepare_dir, sync_dir};
use crate::model::user_files::{FileError, plans};
use crate::model::{Plan, SeedFile};

/// With the version, the first line of each file that a search writes.
const HEADER: &str = "# corpus ";
const VERSION: u64 = 1;
/// Begins the second line, unless all options have their defaults.
const OPTIONS: &str = "# options ";

pub(super) struct Directory {
    root: PathBuf,
    scenario: String,
    protocol: Option<&'static str>,
    options: BTreeSet<String>,
}

pub(super) struct Stored {
    pub plan: Plan,
    pub role: Role,
}

/// What a search may do with a stored plan, besides running it.
pub(super) struct Role {
    /// New plans may be made from it, and it may take the place of another plan.
    pub is_parent: bool,
    /// Its file, if the search may remove that.
    pub removable: Option<PathBuf>,
}

impl Directory {
    pub fn new(root: &Path, dialect: &dyn Dialect, options: BTreeSet<String>) -> Self {
        Directory {
            root: root.to_owned(),
            scenario: dialect.scenario(),
            protocol: dialect.protocol_name(),
            options,
        }
    }

    /// Returns the plans, and what was skipped. The user's own plans come first, and those of other
    /// options last. Otherwise `seed` decides the order, so that short searches run different plans.
    pub fn read(&self, seed: u64) -> Result<(Vec<Stored>, Vec<FileError>), FileError> {
        let dir = self.root.join(&self.scenario);
        prepare_dir(&dir).map_err(|error| unwritable(&dir, &error))?;
        let (outer, inner) = (plans::list(&self.root)?, plans::list(&dir)?);
        let mut skipped = outer.skipped;
        skipped.retain(|it| it.path != dir);
        skipped.extend(inner.skipped);
        let mut ordered = Vec::new();
        for path in outer.plans.iter().chain(&inner.plans) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let stem = name
                .strip_suffix(".plan")
                .filter(|_| path.starts_with(&dir));
            let is_hash = |stem: &str| stem.len() == 16 && u64::from_str_radix(stem, 16).is_ok();
            let has_own_name = stem.is_some_and(is_hash);
            match self.read_file(path, has_own_name) {
                Ok(stored) => {
                    let place = xxh3_64_with_seed(name.as_bytes(), seed);
                    ordered.push(((has_own_name, !stored.role.is_parent, place), stored));
                }
                // Another search has just removed the file.
                Err(_) if is_gone(&fs::symlink_metadata(path)) => {}
                Err(error) if stem.is_some_and(|it| !it.starts_with('.')) => return Err(error),
                // Any other file may be meant for another search or another tool.
                Err(error) => skipped.push(error),
            }
        }
        ordered.sort_by_key(|(key, _)| *key);
        Ok((ordered.into_iter().map(|(_, it)| it).collect(), skipped))
    }

    fn read_file(&self, path: &Path, has_own_name: bool) -> Result<Stored, FileError> {
        let text = plans::text_of(path)?;
        let line = |number: usize, start: &str| text.lines().nth(number)?.strip_prefix(start);
        let version = line(0, HEADER).and_then(|rest| rest.trim().parse::<u64>().ok());
        if let Some(other) = version.filter(|it| *it != VERSION) {
            let why = format!(
                "this is of a corpus of version {other}; this program reads version {VERSION}"
            );
            return Err(FileError::new(path, why));
        }
        let file = SeedFile::read(&text, self.protocol, &[]);
        let mut plan = file.map_err(|why| FileError::new(path, why))?.plan;
        if plan.scenario != self.scenario {
            let why = format!(
                "this is a plan of {}, not of {}",
                plan.scenario, self.scenario
            );
            return Err(FileError::new(path, why));
        }
        sort_steps(&mut plan.steps);
        let words = version
            .and(line(1, OPTIONS))
            .unwrap_or_default()
            .split_whitespace();
        let mut options = BTreeSet::from_iter(words.map(str::to_owned));
        let is_generated = has_own_name && version.is_some();
        if plan.cluster.heal == Heal::Nobody {
            if is_generated {
                // Only `--unbounded` writes such a plan, and that option turns healing off again.
                plan.cluster.heal = Heal::All;
            } else {
                options.insert(Vocabulary::UNBOUNDED.to_owned());
            }
        }
        let role = Role {
            is_parent: options.is_subset(&self.options),
            removable: (is_generated && options == self.options).then(|| path.to_owned()),
        };
        Ok(Stored { plan, role })
    }

    /// Writes the `plans` that are not there yet, and then removes the other `passed` files.
    #[allow(clippy::disallowed_methods)] // The corpus is real files.
    pub fn write(&self, plans: &BTreeMap<u64, &Plan>, passed: &[PathBuf]) -> Result<(), FileError> {
        let dir = self.root.join(&self.scenario);
        let options = match Vec::from_iter(self.options.iter().cloned()).join(" ") {
            words if words.is_empty() => words,
            words => format!("{OPTIONS}{words}\n"),
        };
        let mut kept = BTreeSet::new();
        for plan in plans.values() {
            let body = format!("{options}{plan}");
            let path = dir.join(format!("{:016x}.plan", xxh3_64(body.as_bytes())));
            if !path.exists() {
                Replacement::of(&path, format!("{HEADER}{VERSION}\n{body}").as_bytes())
                    .and_then(Replacement::rename)
                    .map_err(|error| unwritable(&path, &error))?;
            }
            kept.insert(path);
        }
        // The better plans must be durable before the ones that they replace are removed.
        sync_dir(&dir).map_err(|error| unwritable(&dir, &error))?;
        for path in passed.iter().filter(|path| !kept.contains(*path)) {
            let removed = fs::remove_file(path);
            if !is_gone(&removed) {
                removed
                    .map_err(|error| FileError::new(path, format!("cannot remove it: {error}")))?;
            }
        }
        Ok(())
    }
}

fn is_gone<T>(result: &io::Result<T>) -> bool {
    matches!(result, Err(error) if error.kind() == ErrorKind::NotFound)
}

fn unwritable(path: &Path, error: &io::Error) -> FileError {
    FileError::new(path, format!("cannot write the corpus: {error}"))
}
