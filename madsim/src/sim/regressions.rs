//! Keeps the shrunk failures of a test beside its source file, and tries to repeat them.
#![allow(clippy::disallowed_methods, reason = "these files are real")]

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::{fs, thread};

use afterimage_disk::regressions::dir_beside;
use serde::{Deserialize, Serialize};

use super::plan::Plan;
use super::runner::Run;
use super::shrink::words;
use super::variant::Variant;
use super::{Error, FailedSeed};

const FORMAT: u32 = 1;
/// A power cut loses the operation that matters about half the time, so each shift of the faults needs several.
const VARIANTS: u8 = 32;

/// The directory of one test's regressions, which need not exist.
#[derive(Debug, Clone)]
pub(super) struct Regressions(pub PathBuf);

pub(super) struct Regression {
    pub path: PathBuf,
    seed: u64,
    plan: Plan,
    failure: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RegressionFile {
    format: u32,
    seed: u64,
    /// As in `AFTERIMAGE_FAULTS`.
    faults: String,
    /// The first words of the panic. Its location would not outlast an edit.
    failure: String,
}

impl Regressions {
    /// Must be called on the test's thread, which has the test's name.
    pub fn beside(source: &Path) -> Self {
        Regressions(dir_beside(
            source,
            thread::current().name().unwrap_or("main"),
        ))
    }

    /// A file that can't be read is an error, because its bug might be back. Hidden files belong to other tools.
    pub fn load(&self) -> Result<Vec<Regression>, String> {
        if (self.0.symlink_metadata()).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(Vec::new());
        }
        let list = || -> io::Result<Vec<_>> {
            let entries = fs::read_dir(&self.0)?;
            entries.map(|entry| Ok(entry?.file_name())).collect()
        };
        let mut names = list().map_err(|why| format!("cannot list {}: {why}", self.0.display()))?;
        names.retain(|name| !name.as_encoded_bytes().starts_with(b"."));
        names.sort();
        let read = |name| {
            let path = self.0.join(name);
            Regression::read(&path)
                .map_err(|why| format!("cannot read the regression {}: {why}", path.display()))
        };
        names.into_iter().map(read).collect()
    }

    /// The seed has no file yet, or it would have failed as that regression.
    pub fn save(&self, failure: &FailedSeed) -> Result<PathBuf, String> {
        let file = RegressionFile {
            format: FORMAT,
            seed: failure.seed,
            faults: failure.plan.to_string(),
            failure: words(&failure.message).to_owned(),
        };
        let path = self.0.join(format!("seed-{}.json", failure.seed));
        let write = || -> io::Result<()> {
            let text = serde_json::to_string_pretty(&file)? + "\n";
            fs::create_dir_all(&self.0)?;
            fs::File::create_new(&path)?.write_all(text.as_bytes())
        };
        write().map_err(|why| format!("cannot write {}: {why}", path.display()))?;
        Ok(path)
    }
}

impl Regression {
    fn read(path: &Path) -> Result<Self, Box<dyn std::error::Error>> {
        let file: RegressionFile = serde_json::from_slice(&fs::read(path)?)?;
        if file.format != FORMAT {
            let format = file.format;
            return Err(format!("it has format {format}, and this version reads {FORMAT}").into());
        }
        Ok(Regression {
            path: path.to_owned(),
            seed: file.seed,
            plan: file.faults.parse()?,
            failure: file.failure,
        })
    }

    /// `None` if the bug stays away. Its faults may miss once it is fixed.
    ///
    /// The plan leaves out all steps after the failure, and a fixed service gets that far. So if the plan fails
    /// in another way, that proves nothing, and the seed runs with all its faults and steps instead.
    pub fn first_failure(
        &self,
        run: impl Fn(Variant, Plan) -> Result<Run, Error>,
    ) -> Result<Option<(Variant, Run)>, Error> {
        let mut is_plan_usable = self.plan != Plan::All;
        for number in 0..VARIANTS {
            let seed = self.seed;
            let variant = Variant { seed, number };
            if is_plan_usable {
                let plan = match number {
                    0 => self.plan.clone(),
                    _ => self.plan.with_any_losses(),
                };
                let shrunk = run(variant, plan)?;
                match shrunk.panic.as_deref().map(words) {
                    Some(words) if words == self.failure => return Ok(Some((variant, shrunk))),
                    Some(_) => is_plan_usable = false,
                    None => {}
                }
            }
            if number == 0 || !is_plan_usable {
                let whole = run(variant, Plan::All)?;
                if whole.panic.is_some() {
                    return Ok(Some((variant, whole)));
                }
            }
        }
        Ok(None)
    }
}
