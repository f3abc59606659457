//! The modules of this crate import one way.
#![allow(clippy::disallowed_methods)] // The crate's own sources.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The first names after each `crate::` in this file or below it.
fn imports(path: &Path) -> Vec<String> {
    if let Ok(entries) = path.read_dir() {
        return entries
            .flat_map(|it| imports(&it.unwrap().path()))
            .collect();
    }
    let text = fs::read_to_string(path).unwrap();
    let lines = text.lines().filter(|line| !line.trim().starts_with("//"));
    let paths = lines.flat_map(|line| line.split("crate::").skip(1));
    let items = paths.flat_map(|path| match path.strip_prefix('{') {
        Some(list) => list.split(", ").collect(),
        None => vec![path],
    });
    let is_name = |c: &char| c.is_alphanumeric() || *c == '_';
    items
        .map(|it| it.chars().take_while(is_name).collect())
        .collect()
}

#[test]
fn no_modules_import_each_other() {
    let mut left: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let others = imports(&path).into_iter().filter(|other| other != name);
        left.entry(name.to_owned()).or_default().extend(others);
    }
    // These two belong to no module. An item that the root re-exports would hide its own.
    let mut lower = BTreeSet::from(["lock", "recording"].map(str::to_owned));
    while let Some((name, _)) = left.iter().find(|(_, uses)| uses.is_subset(&lower)) {
        lower.insert(name.clone());
        left.retain(|name, _| !lower.contains(name));
    }
    assert!(left.is_empty() && lower.len() > 20, "{left:#?}");
}
