//! The modules of a crate import one way. `sim` has a stricter test of its own.
#![allow(clippy::disallowed_methods)] // The crates' own sources.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::shell::root;

type Imports = BTreeMap<String, BTreeSet<String>>;

fn first_name(path: &str) -> String {
    let is_name = |c: &char| c.is_alphanumeric() || *c == '_';
    path.trim_start().chars().take_while(is_name).collect()
}

/// The first name of each path that follows `prefix`, also in a list.
fn names_after(code: &str, prefix: &str) -> Vec<String> {
    let paths = code.split(prefix).skip(1);
    let items = paths.flat_map(|path| match path.strip_prefix('{') {
        Some(list) => list.split('}').next().unwrap().split(',').collect(),
        None => vec![path],
    });
    items
        .map(first_name)
        .filter(|name| !name.is_empty())
        .collect()
}

fn code_of(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap();
    let lines = text.split("mod tests {").next().unwrap().lines();
    String::from_iter(lines.filter(|line| !line.trim().starts_with("//")))
}

/// What this file or directory takes from the root of its crate, which is `depth` modules above it.
fn taken_from_root(path: &Path, depth: usize) -> Vec<String> {
    if let Ok(entries) = path.read_dir() {
        let of_entry = |entry: std::io::Result<fs::DirEntry>| {
            let path = entry.unwrap().path();
            taken_from_root(&path, depth + usize::from(!path.ends_with("mod.rs")))
        };
        return entries.flat_map(of_entry).collect();
    }
    if path.extension().is_none_or(|ending| ending != "rs") {
        return Vec::new();
    }
    let code = code_of(path);
    [
        names_after(&code, "crate::"),
        names_after(&code, &"super::".repeat(depth)),
    ]
    .concat()
}

fn imports_of(directory: &str) -> Imports {
    let source = root().join(directory).join("src");
    let mut imports = Imports::new();
    for entry in source.read_dir().unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let others = taken_from_root(&path, 1)
            .into_iter()
            .filter(|other| other != name);
        imports.entry(name.to_owned()).or_default().extend(others);
    }
    imports.retain(|name, _| name != "lib" && name != "main");
    // An item that the root imports stands for its module.
    let mut homes = BTreeMap::new();
    for statement in code_of(&source.join("lib.rs")).split(';') {
        if let Some((_, path)) = statement.split_once("use ") {
            let path = path.trim_start_matches("crate::");
            let words = path.split(|c: char| !c.is_alphanumeric() && c != '_');
            homes.extend(words.map(|word| (word.to_owned(), first_name(path))));
        }
    }
    let modules = BTreeSet::from_iter(imports.keys().cloned());
    for (name, used) in &mut imports {
        let home = |item: &String| match homes.get(item) {
            Some(home) if !modules.contains(item) => home.clone(),
            _ => item.clone(),
        };
        *used = used.iter().map(home).collect();
        used.retain(|other| other != name && modules.contains(other));
    }
    imports
}

/// The modules that are part of a cycle, or import one.
fn tangled(mut left: Imports) -> Imports {
    let mut lower = BTreeSet::new();
    while let Some((name, _)) = left.iter().find(|(_, used)| used.is_subset(&lower)) {
        lower.insert(name.clone());
        left.retain(|name, _| !lower.contains(name));
    }
    left
}

#[test]
fn no_modules_import_each_other() {
    for (directory, upper, lower) in [
        ("scenarios", "campaign", "seed"),
        ("cluster", "run", "check"),
        ("sim/history", "parse", "syntax"),
        ("recorder", "test", "run"),
    ] {
        let mut imports = imports_of(directory);
        assert!(imports[upper].contains(lower), "{directory}: {imports:#?}");
        assert_eq!(tangled(imports.clone()), Imports::new(), "in {directory}");
        imports.get_mut(lower).unwrap().insert(upper.to_owned());
        assert!(tangled(imports).contains_key(lower));
    }
}
