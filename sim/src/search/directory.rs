//! Keeps the plans of a search from one campaign to the next, as `DIR/SCENARIO/HASH.plan`.
//!
//! No state is stored: a search replays the plans first. So they outlast changes of the code, and
//! directories are merged by copying their files together.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use crate::model::Plan;

/// With the version, the first line of each file that a search writes. It removes no other.
const HEADER: &str = "# corpus ";
const VERSION: &str = "1";
/// A plan of a search has a few kilobytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A corpus can't be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct CorpusError {
    path: PathBuf,
    why: String,
}

fn at<E: ToString>(path: &Path) -> impl FnOnce(E) -> CorpusError {
    let path = path.to_owned();
    move |why| CorpusError {
        path,
        why: why.to_string(),
    }
}

pub(super) struct Stored {
    pub plan: Plan,
    /// `None` if someone else has put it there.
    pub own_path: Option<PathBuf>,
}

/// Creates the directory if it is missing. The plans come in the order of their names.
pub(super) fn read(dir: &Path, scenario: &str) -> Result<Vec<Stored>, CorpusError> {
    fs::create_dir_all(dir).map_err(at(dir))?;
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(at(dir))? {
        let entry = entry.map_err(at(dir))?;
        let (name, path) = (entry.file_name(), entry.path());
        if path.extension().is_some_and(|it| it == "plan")
            && !name.as_encoded_bytes().starts_with(b".")
        {
            paths.push(path);
        }
    }
    paths.sort();
    let stored = paths
        .iter()
        .map(|path| read_file(path, scenario).map_err(at(path)));
    stored.filter_map(Result::transpose).collect()
}

/// `None` if another search has just removed the file.
#[allow(clippy::disallowed_methods)] // The corpus is real files.
fn read_file(path: &Path, scenario: &str) -> Result<Option<Stored>, String> {
    let text = match fs::metadata(path) {
        Ok(file) if !file.is_file() || file.len() > FILE_BYTES_MAX => {
            return Err(format!(
                "a plan is a file of at most {FILE_BYTES_MAX} bytes"
            ));
        }
        found => found.and_then(|_| fs::read_to_string(path)),
    };
    let text = match text {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|error| error.to_string())?,
    };
    let first_line = text.trim_start_matches('\u{feff}').lines().next();
    let version = first_line.and_then(|line| line.trim_end().strip_prefix(HEADER));
    if let Some(other) = version.filter(|it| *it != VERSION) {
        let other = other.escape_debug();
        return Err(format!(
            "this is of a corpus of version {other}; this program reads version {VERSION}"
        ));
    }
    let mut plan = text.parse::<Plan>().map_err(|error| error.to_string())?;
    if plan.scenario != scenario {
        return Err(format!(
            "this is a plan of {}, not of {scenario}",
            plan.scenario
        ));
    }
    // A search takes the steps up to a moment for the first ones of the list.
    plan.steps.sort_by_key(|step| step.at_ms);
    let own_path = version.map(|_| path.to_owned());
    Ok(Some(Stored { plan, own_path }))
}

/// Writes the `plans` that are not there yet, and then removes the other `replayed` files.
#[allow(clippy::disallowed_methods)] // The corpus is real files.
pub(super) fn write(
    dir: &Path,
    plans: &BTreeMap<u64, &Plan>,
    replayed: &[PathBuf],
) -> Result<(), CorpusError> {
    let path_of =
        |(name, plan): (&u64, &&Plan)| (dir.join(format!("{name:016x}.plan")), plan.to_string());
    let kept = BTreeMap::from_iter(plans.iter().map(path_of));
    let temporary = dir.join(format!(".{}.tmp", std::process::id()));
    for (path, plan) in kept.iter().filter(|(path, _)| !path.exists()) {
        let write = || -> io::Result<()> {
            let mut file = fs::File::create(&temporary)?;
            file.write_all(format!("{HEADER}{VERSION}\n{plan}").as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, path)
        };
        write().map_err(at(path))?;
    }
    if cfg!(unix) {
        fs::File::open(dir)
            .and_then(|dir| dir.sync_all())
            .map_err(at(dir))?;
    }
    for path in replayed.iter().filter(|path| !kept.contains_key(*path)) {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(at(path)(error)),
            _ => {}
        }
    }
    Ok(())
}
