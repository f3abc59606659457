//! Finds the plan that an argument names: draws it from a seed, or reads it from a seed file.

use std::path::PathBuf;

use afterimage_disk::disk::Profile;
use afterimage_sim::plan::Plan;
use afterimage_sim::plan::generate::{generate, generate_unbounded};
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::run::SCENARIOS;

use super::{Seed, SeedOrFile, file};
use crate::error::Error;

/// A plan to run, and where it came from.
pub struct LoadedPlan {
    pub plan: Plan,
    pub seed: Seed,
    pub file: Option<PathBuf>,
    /// What the file says about itself. `expect` has the verdicts that it expects.
    pub about: String,
    pub expect: Vec<Expectation>,
}

/// `scenario` and `profile` are the options of these names, if they were given.
pub fn load_plan(
    source: &SeedOrFile,
    scenario: Option<&str>,
    profile: Option<Profile>,
) -> Result<LoadedPlan, Error> {
    let (mut file, path) = match source {
        SeedOrFile::File(path) => (file::read(path)?, Some(path.clone())),
        SeedOrFile::Packed(word) => (file::unpack(word)?, None),
        SeedOrFile::Seed(seed) => {
            let scenario = scenario.unwrap_or(SCENARIOS[0].name);
            return Ok(LoadedPlan {
                plan: draw(scenario, seed.value(), profile.unwrap_or_default(), false)?,
                seed: seed.clone(),
                file: None,
                about: String::new(),
                expect: Vec::new(),
            });
        }
    };
    if let Some(asked) = scenario.filter(|asked| *asked != file.plan.scenario) {
        return Err(Error::OtherScenario {
            of: file.plan.scenario,
            asked: asked.to_owned(),
        });
    }
    if let Some(other) = profile.filter(|asked| *asked != file.plan.disk.profile) {
        file.plan.disk.profile = other;
        // The expectations of a file are valid only for the disks that it names.
        file.expect.clear();
    }
    Ok(LoadedPlan {
        seed: Seed::Number(file.plan.seed),
        plan: file.plan,
        file: path,
        about: file.about,
        expect: file.expect,
    })
}

/// The plan of a seed, on disks of this profile.
pub fn draw(scenario: &str, seed: u64, profile: Profile, unbounded: bool) -> Result<Plan, Error> {
    let drawn = if unbounded {
        generate_unbounded(scenario, seed)
    } else {
        generate(scenario, seed)
    };
    let mut plan = drawn.map_err(|error| Error::Generate(error.to_string()))?;
    plan.disk.profile = profile;
    Ok(plan)
}
