//! The plans of the project's regression tests, as they were when the program was built.

use afterimage_sim::plan::Plan;

use crate::subject;

const SEED_FILES: &[&str] = include!(concat!(env!("OUT_DIR"), "/regressions.rs"));

/// Those for the engine. It is for `regress` to report a file that is not valid.
pub fn plans() -> impl Iterator<Item = Plan> {
    let files = SEED_FILES
        .iter()
        .filter_map(|text| subject::read_seed_file(text).ok());
    files
        .filter(|file| file.cluster.is_none())
        .map(|file| file.plan)
}
