//! What the verdicts in a checkpoint depend on, beyond the command line: each real path that a check
//! has looked up, the environment, and the current directory.
#![allow(clippy::disallowed_methods)] // The command line's own files are real.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use afterimage_recorder::{Inputs, is_optional_cache};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::Error;
use crate::json::hex;
use crate::tested_build::hash;

/// The variables that describe a shell, a terminal or a job, and so differ in the next one. A name
/// that is missing here costs a new search, and never a false pass.
const SESSION_NAMES: &str = "_ COLUMNS DISPLAY GPG_TTY HOSTNAME INVOCATION_ID JOURNAL_STREAM LINES \
    OLDPWD PWD SHLVL STY SYSTEMD_EXEC_PID TMPDIR WINDOW WINDOWID";
const SESSION_PREFIXES: &str =
    "ACTIONS_ CI_ DBUS_ GITHUB_ RUNNER_ SLURM SSH_ TERM TMUX XDG_SESSION_";

#[derive(Clone, Serialize, Deserialize)]
pub struct Dependencies {
    current_dir: PathBuf,
    /// The hash of each value.
    variables: BTreeMap<String, String>,
    paths: BTreeMap<PathBuf, Content>,
    /// The entries of the directories that a check has opened.
    listings: BTreeMap<PathBuf, BTreeSet<String>>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Content {
    Absent,
    /// With its hash.
    File(String),
    /// A directory or a special file.
    Other,
    /// It has changed during the search, so nothing matches it.
    Unknown,
}

impl Content {
    fn of(path: &Path) -> Content {
        match fs::metadata(path) {
            Ok(file) if file.is_file() => hash(path).map_or(Content::Unknown, Content::File),
            Ok(_) => Content::Other,
            Err(_) => Content::Absent,
        }
    }
}

impl Dependencies {
    /// `earlier`: those of the search that this one has resumed. `outputs`: this command's own files.
    pub fn of(
        inputs: &Inputs,
        earlier: Option<&Dependencies>,
        outputs: &[PathBuf],
    ) -> Result<Self, Error> {
        let hidden = "a check has hidden its calls, so a change of its files would go unnoticed";
        let all = inputs
            .all()
            .ok_or_else(|| Error::Other(hidden.to_owned()))?;
        let mut paths = earlier
            .map(|earlier| earlier.paths.clone())
            .unwrap_or_default();
        let mut listings = earlier
            .map(|earlier| earlier.listings.clone())
            .unwrap_or_default();
        for (path, input) in all {
            if is_optional_cache(&path) {
                continue;
            }
            if let Some(names) = &input.names {
                let known = listings.entry(path.clone()).or_default();
                known.extend(names.iter().map(text));
            }
            let content = Content::of(&path);
            if input.is_still_at(&path) {
                paths.entry(path).or_insert(content);
            } else if !inputs.is_written(&path) && !is_output(&path, outputs) {
                paths.insert(path, Content::Unknown);
            }
        }
        for (dir, known) in &mut listings {
            let mut own = entries(dir);
            own.retain(|path| inputs.is_written(path));
            // Reports are written after the checkpoint, so they may not exist yet.
            let reports = outputs.iter().flat_map(|output| output.ancestors());
            let own = own.iter().map(PathBuf::as_path);
            let own = own.chain(reports.filter(|path| path.parent() == Some(dir)));
            known.extend(own.filter_map(Path::file_name).map(text));
        }
        Ok(Dependencies {
            current_dir: std::env::current_dir().map_err(Error::io("read", Path::new(".")))?,
            variables: variables(),
            paths,
            listings,
        })
    }

    /// The first thing that is different now, in words.
    pub fn first_change(&self, outputs: &[PathBuf]) -> Option<String> {
        if std::env::current_dir().ok().as_ref() != Some(&self.current_dir) {
            return Some("the current directory".to_owned());
        }
        let now = variables();
        let mut names = now.keys().chain(self.variables.keys());
        if let Some(name) = names.find(|name| now.get(*name) != self.variables.get(*name)) {
            return Some(format!("the variable {name}"));
        }
        let is_changed = |(path, content): &(&PathBuf, &Content)| {
            **content == Content::Unknown
                || **content != Content::of(path) && !is_output(path, outputs)
        };
        // Python finds its modules in a listing, so a new entry may hide one.
        let new_entry = || {
            self.listings.iter().find_map(|(dir, known)| {
                entries(dir).into_iter().find(|path| {
                    let name = text(path.file_name().unwrap_or_default());
                    !known.contains(&name) && !is_output(path, outputs) && !is_optional_cache(path)
                })
            })
        };
        let changed = self.paths.iter().find(is_changed);
        let path = changed.map(|(path, _)| path.clone()).or_else(new_entry)?;
        Some(path.display().to_string())
    }
}

fn is_output(path: &Path, outputs: &[PathBuf]) -> bool {
    outputs.iter().any(|output| output.starts_with(path))
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

fn text(name: impl AsRef<OsStr>) -> String {
    name.as_ref().to_string_lossy().into_owned()
}

fn variables() -> BTreeMap<String, String> {
    let is_of_session = |name: &str| {
        SESSION_NAMES.split(' ').any(|known| known == name)
            || SESSION_PREFIXES
                .split(' ')
                .any(|prefix| name.starts_with(prefix))
    };
    let all = std::env::vars_os();
    let all = all.map(|(name, value)| (text(name), hex(xxh3_64(value.as_encoded_bytes()))));
    all.filter(|(name, _)| !is_of_session(name)).collect()
}
