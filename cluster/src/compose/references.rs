//! Lists the variables to which the tables refer, for the top of the cluster file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::Remarks;
use super::project::Project;
use super::services::Table;
use crate::file::host_files::SECRETS_DIR;
use crate::file::interpolation::reference;
use crate::file::{VariableSources, replace_addresses};

fn contains(value: &toml::Value, part: &str) -> bool {
    match value {
        toml::Value::String(text) => text.contains(part),
        toml::Value::Array(all) => all.iter().any(|inner| contains(inner, part)),
        toml::Value::Table(all) => all.values().any(|inner| contains(inner, part)),
        _ => false,
    }
}

/// `addresses` has the simulator's address for each fixed one.
pub fn sources(
    project: &Project,
    tables: &[Table],
    addresses: BTreeMap<String, String>,
    remarks: &mut Remarks,
) -> VariableSources {
    let (mut names, mut has_address) = (BTreeSet::new(), false);
    for (name, definition) in &project.variables {
        let mut keys = tables.iter().flat_map(|table| &table.keys);
        if keys.any(|(_, value)| contains(value, &reference(name))) {
            // Without a variable that it is made of, a value would change in silence.
            names.extend(definition.needs.iter().chain([name]).cloned());
            has_address |= replace_addresses(&definition.value, &addresses) != definition.value;
        }
    }
    if names.is_empty() {
        return VariableSources::default();
    }
    let names = Vec::from_iter(names);
    let what = "the file has only the names of these variables, and each run reads their values";
    remarks.note("", format!("{what}: {}", names.join(", ")));
    VariableSources {
        names,
        env_file: Some(project.env_file.clone()),
        addresses: if has_address {
            addresses
        } else {
            BTreeMap::new()
        },
    }
}

/// The files of `secrets` that a service has at a path which does not say that they are secret.
pub fn moved_secrets(project: &Project, tables: &[Table], dir: &Path) -> Vec<String> {
    let keys = tables.iter().flat_map(|table| &table.keys);
    let mounts = keys.filter_map(|(key, value)| value.as_table().filter(|_| *key == "mounts"));
    let moved = mounts
        .flatten()
        .filter(|(target, _)| !Path::new(target).starts_with(SECRETS_DIR));
    let moved = BTreeSet::from_iter(moved.filter_map(|(_, source)| source.as_str()));
    let secrets = project
        .files
        .iter()
        .filter(|((section, _), _)| *section == "secrets");
    let sources = secrets.map(|(_, source)| super::volumes::relative(source, dir));
    sources.filter(|source| moved.contains(&**source)).collect()
}
