//! Seed files: read, written, and the command that replays one.

use std::fs;
use std::path::{Path, PathBuf};

use afterimage_disk::disk::Profile;
use afterimage_disk::recording;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::plan::seed_file::{Expectation, SeedFile};
use afterimage_sim::run::is_known;
use afterimage_sim::verdict::Verdict;

use crate::cli::{called, name};
use crate::error::{Error, one_line};
use crate::out::packed;
use crate::seed::PLAN;

/// The directory for the plans of failing runs, unless `--out` names another one.
pub const DEFAULT_DIR: &str = "target/afterimage";

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
pub fn read(path: &Path) -> Result<SeedFile, Error> {
    let bytes = fs::read(path).map_err(Error::io("read", path))?;
    match String::from_utf8(bytes) {
        Ok(text) if !text.starts_with(recording::FORMAT) => parse(&text, path),
        _ => Err(Error::SeedFile {
            path: path.to_owned(),
            what: "this is no plan; for a recording, say `explore FILE`, or \
                   `replay FILE --crash ID --into DIR`"
                .to_owned(),
        }),
    }
}

/// Reads a seed file that was given as one word: see [`packed_command`].
pub fn unpack(word: &str) -> Result<SeedFile, Error> {
    let name = Path::new("the plan");
    let text = packed::unpack(word).map_err(Error::io("read", name))?;
    parse(&text, name)
}

fn parse(text: &str, path: &Path) -> Result<SeedFile, Error> {
    let bad = |what| Error::SeedFile {
        path: path.to_owned(),
        what,
    };
    let file = SeedFile::parse(text).map_err(|error| bad(error.to_string()))?;
    let scenario = &file.plan.scenario;
    if is_known(scenario) {
        Ok(file)
    } else {
        Err(bad(format!("this program has no scenario `{scenario}`")))
    }
}

/// Creates the directory if needed, and checks that a file can be written to it.
pub fn prepare_dir(dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
    tempfile::tempfile_in(dir).map_err(Error::io("write to", dir))?;
    Ok(())
}

/// Writes the resolved plan of a failing run, to be replayed and to become a regression seed. There
/// is one file for each (scenario, seed, profile, planted bug), so a rerun replaces it.
pub fn write(
    dir: &Path,
    resolved: &Plan,
    mutant: Option<&MutantInfo>,
    verdict: Verdict,
    detail: &str,
) -> Result<PathBuf, Error> {
    let path = dir.join(format!("{}.toml", stem(resolved, mutant)));
    write_as(&path, &failing(resolved, mutant, verdict, detail))
}

/// The file name, without its extension, for a failure of this plan.
pub fn stem(plan: &Plan, mutant: Option<&MutantInfo>) -> String {
    let Plan { scenario, seed, .. } = plan;
    let mut stem = format!("{scenario}-{seed:#x}");
    if plan.disk.profile != Profile::default() {
        stem += &format!("-{}", plan.disk.profile);
    }
    if let Some(mutant) = mutant {
        stem += &format!("-{}", mutant.name);
    }
    stem
}

/// A seed file that expects the verdict that was found.
pub fn failing(
    resolved: &Plan,
    mutant: Option<&MutantInfo>,
    verdict: Verdict,
    detail: &str,
) -> SeedFile {
    let Plan { scenario, seed, .. } = resolved;
    SeedFile {
        about: one_line(&format!("{scenario}, seed {seed:#x}: {verdict}: {detail}")),
        expect: vec![Expectation {
            mutant: mutant.map(|mutant| mutant.name.to_owned()),
            verdict,
        }],
        plan: resolved.clone(),
    }
}

/// Writes a seed file.
pub fn write_as(path: &Path, file: &SeedFile) -> Result<PathBuf, Error> {
    write_text(path, &file.to_string())?;
    Ok(path.to_owned())
}

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
pub fn write_text(path: &Path, text: &str) -> Result<(), Error> {
    fs::write(path, text).map_err(Error::io("write", path))
}

/// The command that replays a seed file.
pub fn replay_command(file: &Path, mutant: Option<&str>) -> String {
    let mut command = format!("{} replay {}", called(), quoted(&file.to_string_lossy()));
    if let Some(mutant) = mutant {
        command += &format!(" --mutant {mutant}");
    }
    command
}

/// The command that replays a seed file on a machine without that file: it contains the plan
/// itself.
pub fn packed_command(file: &SeedFile, mutant: Option<&str>) -> Result<String, Error> {
    let word = packed::word(&file.to_string())?;
    let mut command = format!("{} replay {PLAN}{word}", name());
    if let Some(mutant) = mutant {
        command += &format!(" --mutant {mutant}");
    }
    Ok(command)
}

/// A path as a shell takes it as one word.
pub fn quoted(path: &str) -> String {
    // A path that looks like an option needs a directory in front.
    if path.starts_with('-') {
        shell_word(&format!("./{path}"))
    } else {
        shell_word(path)
    }
}

/// A text as one word of a shell.
pub fn shell_word(text: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "-_./=+:,@%".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(file: &str, mutant: Option<&str>, expected: &str) {
        assert_eq!(replay_command(Path::new(file), mutant), expected);
    }

    #[test]
    fn the_command_can_be_pasted_into_a_shell() {
        check(
            "target/afterimage/raft-3-0x2a.toml",
            None,
            "cargo sim replay target/afterimage/raft-3-0x2a.toml",
        );
        check(
            "my seeds/it's.toml",
            Some("vote-twice"),
            r"cargo sim replay 'my seeds/it'\''s.toml' --mutant vote-twice",
        );
        check("-x/a.toml", None, "cargo sim replay ./-x/a.toml");
    }
}
