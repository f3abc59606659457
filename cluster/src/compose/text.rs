//! Prints the cluster file, with comments that say what was left out and why a service is no node.

use std::time::Duration;

use afterimage_disk::diagnostic::safe_line;

use super::ComposeOptions;
use super::services::Table;
use super::volumes::relative;
use crate::file::VariableSources;

const ADVICE: &str = "\
# Nodes take faults. Change a table's header if its service is something else.
# The workload is the images' test templates. Without any, add a `model` and an [[adapter]].
";

/// Prints no header, which would take in the keys that follow.
fn pair(key: &str, value: &toml::Value) -> String {
    let Some(entries) = value.as_table() else {
        return format!("{key} = {value}\n");
    };
    let dotted = |(name, value): (&String, &toml::Value)| {
        format!(
            "{key}.{}",
            toml::Table::from_iter([(name.clone(), value.clone())])
        )
    };
    entries.iter().map(dotted).collect()
}

pub fn print(
    options: &ComposeOptions,
    start_limit: Option<Duration>,
    variables: &VariableSources,
    secrets: Vec<String>,
    tables: &[Table],
    left_out: &[String],
    notes: &[String],
) -> String {
    let seen_from_file = |paths: &[std::path::PathBuf]| {
        Vec::from_iter(paths.iter().map(|it| relative(it, options.dir)))
    };
    let sources = safe_line(&seen_from_file(options.files).join(" and "));
    let mut text = format!(
        "# Written from {sources}. This file is yours, and is the only one that runs.\n{ADVICE}"
    );
    for (title, lines) in [("Left out", left_out), ("Note", notes)] {
        text.extend(
            lines
                .iter()
                .map(|line| format!("# {title}: {}\n", safe_line(line))),
        );
    }
    text += "version = 1\n";
    if !options.images.is_empty() {
        text += &pair("images", &seen_from_file(options.images).into());
    }
    if let Some(limit) = start_limit {
        text += "# The time that the health checks allow, one after another.\n";
        text += &pair("start_limit", &format!("{}s", limit.as_secs()).into());
    }
    if let Some(env_file) = &variables.env_file {
        text += &pair("variables", &variables.names.clone().into());
        text += &pair("env_file", &env_file.clone().into());
        text += &pair("addresses", &variables.addresses.clone().into());
    }
    if !secrets.is_empty() {
        text += &pair("secrets", &secrets.into());
    }
    for table in tables {
        let header = table.role.header();
        text += "\n";
        if let Some(reason) = &table.reason {
            text += &format!("# Not a node, because {}.\n", safe_line(reason));
        }
        text += &format!("{header}\n");
        if table.count > 1 {
            text += &format!("count = {}\n", table.count);
        }
        for (key, value) in &table.keys {
            text += &pair(key, value);
        }
    }
    text
}
