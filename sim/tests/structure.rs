//! The rules for the layout of the crate, which ARCHITECTURE.md states.
#![allow(clippy::disallowed_methods)] // The crate's own sources.

use std::fs;
use std::path::{Path, PathBuf};

/// In the order of a run.
const STAGES: [&str; 8] = [
    "model", "generate", "check", "execute", "explain", "shrink", "search", "campaign",
];
/// What the root of the crate takes from other crates.
const OF_OTHER_CRATES: [&str; 6] = ["linear", "disk", "fs", "rng", "numbers", "panics"];

fn files(path: &Path) -> Vec<PathBuf> {
    let name = path.file_stem().unwrap().to_str().unwrap();
    if ["tests", "testing", "verify_tests"].contains(&name) {
        return Vec::new();
    }
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|it| files(&it.unwrap().path())).collect(),
        Err(_) if path.extension().unwrap() == "rs" => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

/// The path below `src` and the statements of each file, without tests and comments.
fn sources() -> Vec<(PathBuf, Vec<String>)> {
    sources_in("../src")
}

fn sources_in(dir: &str) -> Vec<(PathBuf, Vec<String>)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(dir);
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        let lines = text.split("mod tests {").next().unwrap().lines();
        let code = String::from_iter(lines.filter(|line| !line.trim().starts_with("//")));
        let statements = code.split(';').map(str::to_owned).collect();
        (path.strip_prefix(&root).unwrap().to_owned(), statements)
    };
    let sources = Vec::from_iter(files(&root).into_iter().map(read));
    assert!(sources.len() > 50);
    sources
}

fn stage_of(path: &Path) -> &str {
    let first = path.iter().next().unwrap().to_str().unwrap();
    first.trim_end_matches(".rs")
}

/// The names after `crate::` that are no stage up to this one.
fn later_imports(stage: &str, statement: &str) -> Vec<String> {
    let own = STAGES.iter().position(|it| *it == stage);
    let earlier = &STAGES[..=own.unwrap_or_else(|| panic!("{stage} is no stage"))];

    let names = statement.split("crate::").skip(1).map(|path| {
        let mut words = path.split(|c: char| !c.is_alphanumeric() && c != '_');
        words.next().unwrap().to_owned()
    });
    names
        .filter(|name| !earlier.contains(&&**name) && !OF_OTHER_CRATES.contains(&&**name))
        .collect()
}

#[test]
fn each_stage_imports_only_earlier_stages() {
    let example = "use crate::execute::Runner; use crate::model::Plan; crate::plan::Net";
    assert_eq!(later_imports("check", example), ["execute", "plan"]);
    for (path, statements) in sources() {
        for statement in statements.iter().filter(|_| stage_of(&path) != "lib") {
            let later = later_imports(stage_of(&path), statement);
            assert!(later.is_empty(), "{}: {later:?}", path.display());
        }
    }
}

#[test]
fn only_the_checkers_raise_a_rule() {
    // A panic or a hang needs no decision, and `store-obeys` is about the steps of the plan itself.
    let exceptions = ["Invariant::NoPanic", "RuleId::StoreObeys"];
    let raises = |statement: &&String| {
        let statement = statement.replace("-> Finding {", "");
        ["Finding::new", "Finding::of_node", "Finding {"]
            .iter()
            .any(|it| statement.contains(it))
            && !exceptions.iter().any(|it| statement.contains(it))
    };
    let sources = sources()
        .into_iter()
        .chain(sources_in("../../engine/sim/src"));
    let raising = sources.filter(|(_, statements)| statements.iter().any(|it| raises(&it)));
    let (checkers, others): (Vec<_>, Vec<_>) =
        (raising.map(|(path, _)| path)).partition(|path| stage_of(path) == "check");

    assert!(checkers.len() > 10);
    // This file defines the type.
    assert_eq!(others, [Path::new("model/report.rs")]);
}

/// The names in the statement that belong to real programs. Text in quotes has no names.
fn names_of_real_programs(statement: &str) -> Vec<&str> {
    const PARTS: [&str; 5] = [
        "program",
        "guest",
        "runbook",
        "adapters",
        "afterimage_cluster",
    ];
    // These are about the simulator's own executable.
    const OWN: [&str; 3] = ["program", "PROGRAM_NAME", "set_program_name"];
    let code = statement.split('"').step_by(2);
    let names = code.flat_map(|code| code.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let has_part = |name: &&str| PARTS.iter().any(|part| name.to_lowercase().contains(part));
    names
        .filter(has_part)
        .filter(|name| !OWN.contains(name))
        .collect()
}

#[test]
fn the_simulator_names_nothing_of_real_programs() {
    let example = r#"let run: ProgramRun = guest_of(program, "only for real programs")"#;
    assert_eq!(names_of_real_programs(example), ["ProgramRun", "guest_of"]);
    for (path, statements) in sources() {
        let code = statements.join(";").replace("'\"'", "").replace("\\\"", "");
        let names = names_of_real_programs(&code);
        assert!(names.is_empty(), "{}: {names:?}", path.display());
    }
}

#[test]
fn the_simulator_depends_on_no_engine() {
    let lock = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../Cargo.lock");
    let lock: toml::Table = fs::read_to_string(lock).unwrap().parse().unwrap();
    let packages = lock["package"].as_array().unwrap();
    let simulator = packages
        .iter()
        .find(|package| package["name"].as_str() == Some("afterimage-sim"));
    let dependencies = simulator.unwrap()["dependencies"].as_array().unwrap();
    let names = dependencies.iter().filter_map(toml::Value::as_str);
    let ours = Vec::from_iter(names.filter(|name| name.starts_with("afterimage")));
    assert_eq!(
        ours,
        ["afterimage-disk", "afterimage-history", "afterimage-host"]
    );
}
