//! Parses and prints *seed files*, such as the regression tests in `seeds/`. Each has a plan that
//! once found a bug, and its expected verdicts, with or without a *mutant* (a planted bug).
//!
//! ```text
//! about = "The snapshot was renamed into place before its bytes were synced."
//! expect = [
//!   { mutant = "snapshot-not-synced", verdict = "fail(acked-durable)" },
//!   { verdict = "pass" },
//! ]
//! plan = '''
//! plan 1
//! scenario raft-3
//! ...
//! '''
//! ```
//!
//! A bare plan is a seed file too: it is expected to pass without a mutant.

use super::PlanError;
pub use crate::compat::seed_file::{FullSeedFile, SeedFile};
use crate::model::verdict::Verdict;

/// The verdict that the plan must give with one of the bugs planted, or without any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expectation {
    /// The name of the planted bug; `None`: the engine as it is. Whether the name exists is checked
    /// only when the file is run.
    pub mutant: Option<String>,
    pub verdict: Verdict,
}

/// Why a text is not a seed file. Lines are counted from 1, in the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SeedFileError {
    #[error("line {line}: {message}")]
    Toml { line: usize, message: String },
    #[error(
        "line {line}: {message}; verdicts are pass, fail(INVARIANT), vacuous, nondeterministic"
    )]
    Verdict { line: usize, message: String },
    #[error("line {line}: `expect` is empty, so the file would check nothing")]
    ExpectsNothing { line: usize },
    #[error("line {line}: a second expectation for {who}")]
    Repeated { line: usize, who: String },
    #[error(transparent)]
    Plan(PlanError),
}
