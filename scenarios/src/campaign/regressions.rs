//! The plans of the project's regression tests, as they were when the program was built.

use afterimage_sim::plan::{Plan, SeedFile};

const SEED_FILES: &[&str] = include!(concat!(env!("OUT_DIR"), "/regressions.rs"));

/// Those for the engine. It is for `regress` to report a file that is not valid.
pub fn plans() -> impl Iterator<Item = Plan> {
    let files = SEED_FILES
        .iter()
        .filter_map(|text| text.parse::<SeedFile>().ok());
    files
        .filter(|file| file.cluster.is_none())
        .map(|file| file.plan)
}
