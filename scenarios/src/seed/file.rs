//! Reads seed files, and makes and names those of failed runs. A *seed file* is a TOML file with
//! the plan of a simulated run (its settings and faults), and the verdict expected of a replay.

use std::fs;
use std::path::{Path, PathBuf};

use afterimage_disk::disk::Profile;
use afterimage_disk::recording;
use afterimage_sim::__private::{Outcome, Plan, StoredPlan, is_hand_written};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::run::is_known;

use super::{PACKED_PREFIX, SeedOrFile};
use crate::error::{Error, one_line};
use crate::files;
use crate::out::packed;

/// A seed file or a bare plan, as read from a file.
pub struct PlanFile {
    pub file: StoredPlan,
    /// Whether a step without an effect makes its run vacuous.
    pub is_hand_written: bool,
}

pub fn read(path: &Path) -> Result<PlanFile, Error> {
    parse(&text_of(path)?, path)
}

pub fn text_of(path: &Path) -> Result<String, Error> {
    let bytes = files::read(path)?;
    let unmarked = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    if unmarked.starts_with(recording::FORMAT.as_bytes()) {
        return Err(Error::in_file(
            path,
            "this is not a plan; for a recording, use `explore FILE`, or \
                   `replay FILE --crash ID --into DIR`",
        ));
    }
    let text = files::decode_leniently(bytes);
    let text = text.map_err(|what| Error::in_file(path, format!("this is not a plan: {what}")))?;
    // A carriage return alone ends a line too.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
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
    Some(text.parse::<StoredPlan>().ok()?.plan.scenario)
}

/// What a directory of seed files holds, in the order of the names.
#[derive(Default)]
pub struct Listing {
    /// Named `*.toml` or `*.plan`, in any case.
    pub seed_files: Vec<PathBuf>,
    /// Subdirectories and other files, except for hidden ones and `*.md`.
    pub others: Vec<PathBuf>,
}

pub fn list(dir: &Path) -> Result<Listing, Error> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(Error::io("read", dir))? {
        paths.push(entry.map_err(Error::io("read", dir))?.path());
    }
    paths.sort();
    let mut listing = Listing::default();
    for path in paths {
        let has_extension = |end| {
            path.extension()
                .is_some_and(|own| own.eq_ignore_ascii_case(end))
        };
        let is_hidden = path
            .file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        if (has_extension("toml") || has_extension("plan")) && !path.is_dir() {
            listing.seed_files.push(path);
        } else if !is_hidden && !has_extension("md") {
            listing.others.push(path);
        }
    }
    if listing.seed_files.is_empty() {
        return Err(Error::NoSeedFiles(dir.to_owned()));
    }
    Ok(listing)
}

/// The plan as one argument of `replay`.
pub fn pack(plan: &Plan) -> Result<String, Error> {
    let word = packed::word(&plan.to_string()).map_err(Error::io("write", "the plan"))?;
    Ok(format!("{PACKED_PREFIX}{word}"))
}

/// Decodes a seed file packed into one command-line argument, as printed for other machines.
pub fn unpack(word: &str) -> Result<PlanFile, Error> {
    let name = Path::new("the plan");
    let text = packed::unpack(word).map_err(Error::io("read", name))?;
    parse(&text, name)
}

fn parse(text: &str, path: &Path) -> Result<PlanFile, Error> {
    let bad = |what: String| Error::in_file(path, what);
    let file = text
        .parse::<StoredPlan>()
        .map_err(|error| bad(error.to_string()))?;
    let scenario = &file.plan.scenario;
    if is_known(scenario) {
        let is_hand_written = is_hand_written(text);
        Ok(PlanFile {
            file,
            is_hand_written,
        })
    } else {
        Err(bad(format!("this program has no scenario `{scenario}`")))
    }
}

/// The plan of a failed run as it was carried out, in a seed file that expects this failure.
pub fn of_failure(failed: &Outcome, mutant: Option<&MutantInfo>) -> StoredPlan {
    let Plan { scenario, seed, .. } = &failed.resolved;
    let (verdict, detail) = (failed.verdict, failed.detail());
    let about = one_line(&format!("{scenario}, seed {seed:#x}: {verdict}: {detail}"));
    let mutant = mutant.map(|mutant| mutant.name.to_owned());
    let plan = failed.resolved.clone();
    StoredPlan::new(about, vec![Expectation { mutant, verdict }], plan)
}

/// The file name for a failure of this plan. There is one for each scenario, seed, profile and
/// planted bug, so a rerun replaces its file.
pub fn name(plan: &Plan, mutant: Option<&MutantInfo>) -> String {
    let Plan { scenario, seed, .. } = plan;
    let mut stem = format!("{scenario}-{seed:#x}");
    if plan.disk.profile != Profile::default() {
        stem += &format!("-{}", plan.disk.profile);
    }
    if let Some(mutant) = mutant {
        stem += &format!("-{}", mutant.name);
    }
    stem + ".toml"
}

/// Where the shrunk (minimised) plan of a failure is written: next to the original.
pub fn path_of_shrunk(original: &Path) -> PathBuf {
    let stem = original.file_stem().unwrap_or_default().to_string_lossy();
    original.with_file_name(format!("{stem}-shrunk.toml"))
}
