//! Keeps the shrunk plans of a test's failures beside its source file, as seed files.

use std::io::ErrorKind;
use std::path::PathBuf;

use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::user_files::atomic::write_new;
use afterimage_sim::user_files::plans;
use afterimage_sim::verdict::Verdict;

/// The directory of one test's regressions, which need not exist.
#[derive(Debug, Clone)]
pub struct Regressions(pub PathBuf);

pub struct Regression {
    pub path: PathBuf,
    pub plan: Plan,
}

impl Regressions {
    /// A file that can't be read is an error, because its bug might be back.
    pub fn load(&self) -> Result<Vec<Regression>, String> {
        if (self.0.symlink_metadata()).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(Vec::new());
        }
        let listing = plans::list(&self.0).map_err(|error| error.to_string())?;
        if let Some(stray) = listing.skipped.first() {
            return Err(format!("{stray}; move it out of the test's regressions"));
        }
        let read = |path: PathBuf| {
            let text = plans::text_of(&path).map_err(|error| error.to_string())?;
            let file = text.parse::<SeedFile>();
            let plan = file
                .map_err(|why| format!("{}: {why}", path.display()))?
                .plan;
            Ok(Regression { path, plan })
        };
        listing.plans.into_iter().map(read).collect()
    }

    /// Returns the path of the file, which expects the plan to pass once the bug is fixed.
    pub fn save(&self, about: String, plan: &Plan) -> Result<PathBuf, String> {
        let passes = Expectation {
            mutant: None,
            verdict: Verdict::Pass,
        };
        let text = SeedFile::new(about, vec![passes], plan.clone()).to_string();
        let path = self.0.join(format!("seed-{}.toml", plan.seed));
        write_new(&path, text.as_bytes(), |_, _| Ok(()))
            .map_err(|why| format!("cannot write {}: {why}", path.display()))
    }
}
