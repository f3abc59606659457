//! The released forms of a seed file.

use std::fmt;
use std::str::FromStr;

use super::plan::{FullPlan, Plan};
use crate::model::StoredPlan;
use crate::model::plan::seed_file::{Expectation, SeedFileError};
use crate::model::plan::stored::read;

/// A seed file without its key `reaches`. Use [`FullSeedFile`] to rewrite a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedFile {
    /// What the plan shows, for human readers.
    pub about: String,
    /// At least one, each for a different mutant.
    pub expect: Vec<Expectation>,
    pub plan: Plan,
}

/// The open form of a [`SeedFile`], which can hold any plan.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullSeedFile {
    pub about: String,
    pub expect: Vec<Expectation>,
    pub plan: FullPlan,
    /// The required coverage points are kept, so that a file loses nothing when it is printed again.
    reaches: Vec<String>,
}

impl FullSeedFile {
    pub fn new(about: String, expect: Vec<Expectation>, plan: FullPlan) -> Self {
        FullSeedFile {
            reaches: Vec::new(),
            about,
            expect,
            plan,
        }
    }
}

impl SeedFile {
    /// Reads a seed file, or a bare plan.
    pub fn parse(text: &str) -> Result<SeedFile, SeedFileError> {
        text.parse()
    }
}

impl fmt::Display for SeedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.clone();
        FullSeedFile::new(file.about, file.expect, file.plan.into()).fmt(f)
    }
}

impl fmt::Display for FullSeedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.clone();
        let stored = StoredPlan {
            reaches: file.reaches,
            ..StoredPlan::new(file.about, file.expect, file.plan.into())
        };
        stored.fmt(f)
    }
}

impl FromStr for SeedFile {
    type Err = SeedFileError;

    fn from_str(text: &str) -> Result<SeedFile, SeedFileError> {
        let (about, expect, _reaches, plan) = read(text)?;
        Ok(Self {
            about,
            expect,
            plan,
        })
    }
}

impl FromStr for FullSeedFile {
    type Err = SeedFileError;

    fn from_str(text: &str) -> Result<FullSeedFile, SeedFileError> {
        let (about, expect, reaches, plan) = read(text)?;
        Ok(Self {
            about,
            expect,
            plan,
            reaches,
        })
    }
}
