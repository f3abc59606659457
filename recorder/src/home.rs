//! `--home`: the recorded directory as the home directory of the program, its setup and its checks.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::capture::notes::Note;
use crate::recording::Recording;

/// Each variable, with its default below the home directory.
const DIRECTORIES: [(&str, &str); 5] = [
    ("XDG_CONFIG_HOME", ".config"),
    ("XDG_DATA_HOME", ".local/share"),
    ("XDG_STATE_HOME", ".local/state"),
    ("XDG_CACHE_HOME", ".cache"),
    ("HOME", ""),
];

/// Whether the recorded directory was the program's home.
pub fn has_home(recording: &Recording) -> bool {
    Note::all_of(recording).any(|note| note == Note::Home)
}

/// The variables that make `dir` the home directory.
pub fn variables(dir: &Path) -> impl Iterator<Item = (&'static str, PathBuf)> {
    let path = move |below| dir.join(below).components().collect();
    DIRECTORIES
        .into_iter()
        .map(move |(name, below)| (name, path(below)))
}

/// Many programs expect the XDG directories to exist, as they do on a desktop.
pub fn create_directories(dir: &Path) -> io::Result<()> {
    variables(dir).try_for_each(|(_, path)| fs::create_dir_all(path))
}

/// Makes `link` a symbolic link to `dir`, in place of an earlier one.
pub fn relink(link: &Path, dir: &Path) -> io::Result<()> {
    if link.is_symlink() {
        fs::remove_file(link)?;
    }
    std::os::unix::fs::symlink(dir, link)
}

/// The user's own home and XDG directories, each with its place in a recorded home.
#[derive(Clone, Default)]
pub struct RealHome(Vec<(PathBuf, &'static str)>);

impl RealHome {
    /// `environment`: the variables that the program gets in addition to those of this process.
    pub fn find(environment: &[(OsString, OsString)]) -> Self {
        let directories = DIRECTORIES.into_iter().filter_map(|(name, below)| {
            let own = environment.iter().rfind(|(other, _)| other == name);
            let value = own.map_or_else(|| std::env::var_os(name), |own| Some(own.1.clone()));
            // A container may have `/` as the home, and not every file is in the home then.
            let is_usable = |path: &PathBuf| path.is_absolute() && path.parent().is_some();
            Some((value.map(PathBuf::from).filter(is_usable)?, below))
        });
        let resolved = directories.flat_map(|(path, below)| {
            let real = fs::canonicalize(&path).ok();
            real.into_iter()
                .chain([path])
                .map(move |path| (path, below))
        });
        RealHome(resolved.collect())
    }

    /// Where an absolute path belongs in a recorded home. `None` if it is not in the user's.
    pub fn place_of(&self, path: &Path) -> Option<PathBuf> {
        let within = self.0.iter().filter(|(root, _)| path.starts_with(root));
        let (root, below) = within.max_by_key(|(root, _)| root.components().count())?;
        let place = Path::new(below).join(path.strip_prefix(root).ok()?);
        Some(place.components().collect())
    }

    /// Whether a program finds this path through its home. The files of a project in the home
    /// directory are found through `current_dir` instead.
    fn has_state_at(&self, path: &Path, current_dir: &Path) -> bool {
        self.0.iter().any(|(root, _)| {
            let is_project = current_dir != root && current_dir.starts_with(root);
            path.starts_with(root) && !(is_project && path.starts_with(current_dir))
        })
    }
}

/// The user's home, and the directory in which the test was started.
#[derive(Clone)]
pub struct UserPlaces {
    pub home: RealHome,
    pub current_dir: PathBuf,
}

impl UserPlaces {
    pub fn directories(&self) -> Vec<PathBuf> {
        let homes = self.home.0.iter().map(|(root, _)| root);
        homes.chain([&self.current_dir]).cloned().collect()
    }

    /// Whether `--home` would move this path to the tested disk.
    pub fn is_in_home(&self, path: &Path) -> bool {
        self.home.has_state_at(path, &self.current_dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_placed_by_the_innermost_directory_and_a_project_is_no_state() {
        let home = RealHome(vec![("/u".into(), ""), ("/u/conf".into(), ".config")]);
        let place = |path: &str| home.place_of(path.as_ref());
        assert_eq!(place("/u/conf/a"), Some(".config/a".into()));
        assert_eq!(place("/u/.a"), Some(".a".into()));
        assert_eq!(place("/v/.a"), None);
        for (path, current_dir, is_state) in [
            ("/u/.a", "/u/project", true),
            ("/u/.a", "/u", true),
            ("/u/.a", "/", true),
            ("/u/project/a", "/u/project", false),
            ("/v/a", "/u", false),
        ] {
            let found = home.has_state_at(path.as_ref(), current_dir.as_ref());
            assert_eq!(found, is_state, "{path} from {current_dir}");
        }
    }
}
