//! Reads seed files, and makes and names those of failed runs. A *seed file* is a TOML file with
//! the plan of a simulated run (its settings and faults), and the verdict expected of a replay.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_cluster::Cluster;
use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::disk::Profile;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::report::{RunReport, is_hand_written};
use afterimage_sim::user_files::FileError;
use afterimage_sim::user_files::plans::{self, Listing, text_of};
use xxhash_rust::xxh3::xxh3_64;

use crate::cli::{Consent, PACKED_PREFIX, SeedOrFile};
use crate::cluster;
use crate::cluster::stored::Images;
use crate::error::{Error, one_line};
use crate::out::style::{YELLOW, styled};
use crate::out::{Out, packed};
use crate::subject::{self, is_known};

/// A seed file or a bare plan, as read from a file.
pub struct PlanFile {
    pub file: SeedFile,
    /// The real programs that are the plan's members.
    pub cluster: Option<Arc<Cluster>>,
    /// Whether a step without an effect makes its run vacuous.
    pub is_hand_written: bool,
}

/// A `named` cluster takes the place of the file's own members.
pub fn read(
    path: &Path,
    named: Option<&Arc<Cluster>>,
    consent: Consent,
    images: Images,
) -> Result<PlanFile, Error> {
    parse(&text_of(path)?, path, named, consent, images)
}

/// For a comparison only: the plan lacks its programs.
pub fn peek(path: &Path) -> Result<SeedFile, Error> {
    subject::read_seed_file(&text_of(path)?).map_err(|error| Error::in_file(path, error))
}

/// The scenario of a seed file, even one that this program lacks. `None` if it cannot be read;
/// loading it reports why.
pub fn scenario_of(source: &SeedOrFile) -> Option<String> {
    let text = match source {
        // A pipe can be read only once.
        SeedOrFile::File(path) if path.is_file() => text_of(path).ok()?,
        SeedOrFile::Packed(word) => packed::unpack(word).ok()?,
        _ => return None,
    };
    Some(subject::read_seed_file(&text).ok()?.plan.scenario)
}

/// Refuses a directory without any plan.
pub fn list(dir: &Path) -> Result<Listing, Error> {
    let listing = plans::list(dir)?;
    if listing.plans.is_empty() {
        return Err(Error::NoSeedFiles(dir.to_owned()));
    }
    Ok(listing)
}

/// Names what is not run, and returns the paths for a JSON report.
pub fn print_skipped(out: &mut Out, skipped: &[FileError]) -> Result<Vec<String>, Error> {
    for file in skipped {
        writeln!(
            out,
            "{} {}",
            styled(YELLOW, "skip"),
            safe_line(&file.to_string())
        )?;
    }
    Ok(skipped
        .iter()
        .map(|it| it.path.display().to_string())
        .collect())
}

/// The plan as one argument of `replay`.
pub fn pack(plan: &Plan) -> Result<String, Error> {
    let word = packed::word(&plan.to_string()).map_err(Error::io("write", "the plan"))?;
    Ok(format!("{PACKED_PREFIX}{word}"))
}

/// Decodes a seed file packed into one command-line argument, as printed for other machines.
pub fn unpack(
    word: &str,
    named: Option<&Arc<Cluster>>,
    consent: Consent,
) -> Result<PlanFile, Error> {
    let name = Path::new("the plan");
    let text = packed::unpack(word).map_err(Error::io("read", name))?;
    parse(&text, name, named, consent, Images::Recorded)
}

fn parse(
    text: &str,
    path: &Path,
    named: Option<&Arc<Cluster>>,
    consent: Consent,
    images: Images,
) -> Result<PlanFile, Error> {
    let bad = |what: String| Error::in_file(path, what);
    let mut file = subject::read_seed_file(text).map_err(|error| bad(error.to_string()))?;
    let cluster = cluster::stored::attach(&mut file, path, named, consent, images)?;
    let scenario = &file.plan.scenario;
    if is_known(scenario) || cluster.is_some() {
        let is_hand_written = is_hand_written(text, subject::get().protocol_name());
        Ok(PlanFile {
            file,
            cluster,
            is_hand_written,
        })
    } else if scenario.starts_with(cluster::SCENARIO_PREFIX) {
        Err(bad(
            "a plan for real programs needs --cluster FILE".to_owned()
        ))
    } else {
        Err(bad(format!("this program has no scenario `{scenario}`")))
    }
}

/// The plan of a failed run as it was carried out, in a seed file that expects this failure.
pub fn of_failure(failed: &RunReport, mutant: Option<&MutantInfo>) -> SeedFile {
    let Plan { scenario, seed, .. } = &failed.resolved;
    let (verdict, detail) = (failed.verdict, failed.detail());
    let about = one_line(&format!("{scenario}, seed {seed:#x}: {verdict}: {detail}"));
    let mutant = mutant.map(|mutant| mutant.name.to_owned());
    let plan = failed.resolved.clone();
    SeedFile::new(about, vec![Expectation { mutant, verdict }], plan)
}

/// The file name for a failure of this plan. There is one for each scenario, seed, profile and
/// seeded bug. `files::write_new` adds a number if another plan has it.
pub fn name(plan: &Plan, mutant: Option<&MutantInfo>) -> String {
    let Plan { scenario, seed, .. } = plan;
    let mut stem = format!("{scenario}-{seed:#x}");
    if plan.disk.profile != default_profile(plan.cluster_file.is_some()) {
        stem += &format!("-{}", plan.disk.profile);
    }
    if let Some(mutant) = mutant {
        stem += &format!("-{}", mutant.name);
    }
    // The cluster files of different systems often have the same name.
    if let Some(file) = &plan.cluster_file {
        stem += &format!("-{:06x}", xxh3_64(file.text.as_bytes()) >> 40);
    }
    stem + ".toml"
}

/// Where the shrunk (minimised) plan of a failure is written: next to the original.
pub fn path_of_shrunk(original: &Path) -> PathBuf {
    let stem = original.file_stem().unwrap_or_default().to_string_lossy();
    original.with_file_name(format!("{stem}-shrunk.toml"))
}

pub fn default_profile(has_programs: bool) -> Profile {
    if has_programs {
        cluster::DEFAULT_PROFILE
    } else {
        Profile::default()
    }
}

/// What the plan tests if no bug is seeded.
pub fn subject(plan: &Plan) -> &'static str {
    (plan.cluster_file.as_ref()).map_or("the engine", |_| "the programs")
}
