//! Finds the compose files and the `.env` of a project, as Compose does. Like Compose, it follows no links.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use path_clean::clean;

use super::ComposeOptions;
use crate::file::interpolation::{Variables, read_text};

/// Each list is in the order in which Compose looks.
const USUAL_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
/// These would choose other files of variables, and a cluster file has one `env_file`.
const UNREAD_SETTINGS: [&str; 2] = ["COMPOSE_ENV_FILES", "COMPOSE_DISABLE_ENV_FILE"];

/// The user's variables, and those of the file if it exists.
pub fn variables(env_file: &Path, env: &BTreeMap<String, String>) -> Result<Variables, String> {
    let is_set = |name: &&str| env.get(*name).is_some_and(|value| !value.is_empty());
    if let Some(name) = UNREAD_SETTINGS.into_iter().find(is_set) {
        return Err(format!(
            "{name} is not read; unset it, and keep the variables in .env"
        ));
    }
    let mut variables = Variables::new(env.clone());
    if env_file.is_file() {
        let read = variables.read_file(&read_text(env_file)?);
        variables.defaults = read.map_err(|why| format!(".env: {why}"))?;
    }
    Ok(variables)
}

impl ComposeOptions<'_> {
    /// The files that Compose takes in `working_dir` if none is named, as seen from there.
    pub fn usual_files(
        working_dir: &Path,
        env: &BTreeMap<String, String>,
    ) -> Result<Vec<PathBuf>, String> {
        let mut variables = variables(&working_dir.join(".env"), env)?;
        if let Some(list) = variables.get("COMPOSE_FILE") {
            let separator = variables.get("COMPOSE_PATH_SEPARATOR");
            let separator = separator.filter(|it| !it.is_empty());
            let files = Vec::from_iter(
                list.split(separator.as_deref().unwrap_or(":"))
                    .map(PathBuf::from),
            );
            return match files.iter().find(|file| !working_dir.join(file).is_file()) {
                Some(file) => Err(format!("COMPOSE_FILE names {file:?}, which is no file")),
                None => Ok(files),
            };
        }
        let find = |names: [&str; 4]| {
            let mut paths = names.into_iter().map(PathBuf::from);
            paths.find(|path| working_dir.join(path).exists())
        };
        let names = USUAL_NAMES.join(", ");
        let first =
            find(USUAL_NAMES).ok_or(format!("this directory has none of {names}; name a file"))?;
        Ok([first].into_iter().chain(find(OVERRIDE_NAMES)).collect())
    }

    pub(super) fn project_dir(&self) -> PathBuf {
        clean(self.files[0].join(".."))
    }

    /// Compose reads the `.env` in which it has looked for `COMPOSE_FILE`, and then that of the project.
    pub(super) fn env_file(&self) -> Result<PathBuf, String> {
        let own = self.project_dir().join(".env");
        let first = self.searched_dir.map(|dir| dir.join(".env"));
        match first.filter(|first| *first != own && first.is_file()) {
            Some(_) if own.is_file() => Err(format!(
                "COMPOSE_FILE leads to a second file of variables, {}; merge it into .env",
                own.display()
            )),
            first => Ok(first.unwrap_or(own)),
        }
    }
}
