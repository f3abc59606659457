//! Writes the HTML report of a failure in a `#[test]`.

use std::env;
use std::path::{Path, PathBuf};

use super::outcome::test_name;
use crate::explain::Explained;
use crate::model::user_files::atomic::write_new;

/// Returns the file's path, or why it could not be written. Without a `dir`, it is in Cargo's target directory.
pub fn write_report(
    dir: Option<&Path>,
    mutant: Option<&str>,
    run: &Explained,
) -> Result<PathBuf, String> {
    let plan = &run.report.resolved;
    // Tests run side by side, and several may fail with the same seed.
    let (test, seed) = (test_name(), plan.seed.to_string());
    let mutant = mutant.unwrap_or_default();
    let mut parts = vec![test.as_str(), &plan.scenario, &seed, mutant];
    parts.retain(|part| !part.is_empty());
    let is_unsafe = |c: char| !c.is_alphanumeric() && c != '_';
    let name = parts.join("-").replace("::", "-").replace(is_unsafe, "-");

    let dir = dir.map_or_else(default_dir, Path::to_owned);
    let path = dir.join(name + ".html");
    write_new(&path, run.html(&run.document()).as_bytes(), |_, _| Ok(()))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// A test runs in its package's directory, which in a workspace does not hold `target`. So the
/// target directory is found above the test program, by the tag that Cargo puts there.
fn default_dir() -> PathBuf {
    let program = env::current_exe().unwrap_or_default();
    let mut above = program.ancestors();
    let target = above.find(|dir| dir.join("CACHEDIR.TAG").is_file());
    target.unwrap_or(Path::new("target")).join("afterimage")
}
