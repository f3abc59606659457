//! `afterimage catalogue`: writes a working directory for `cluster`, for a system that it knows.

#![allow(clippy::disallowed_methods)] // The user's programs and directories are real.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;

use afterimage_disk::diagnostic::safe_line;

use crate::cli::{self, CatalogueArgs};
use crate::error::Error;
use crate::out::Out;
use crate::status::Status;
use crate::systems::{CatalogueEntry, ENTRIES, Need, PYTHON};

pub fn catalogue(args: &CatalogueArgs) -> Result<Status, Error> {
    let (mut out, program) = (Out::stdout(), cli::base_name());
    let Some(name) = &args.name else {
        for entry in &ENTRIES {
            writeln!(out, "{:<11}{}", entry.name, entry.summary)?;
        }
        writeln!(
            out,
            "\nTo write the files of one: {program} catalogue NAME [DIR]"
        )?;
        return Ok(Status::Ok);
    };
    let entry = ENTRIES
        .iter()
        .find(|entry| entry.name.eq_ignore_ascii_case(name));
    let entry = entry.expect("the parser accepts only these names");
    let dir = args.dir.as_deref().unwrap_or(entry.name.as_ref());
    write_files(entry, dir)?;

    let names = Vec::from_iter(entry.files.iter().map(|(name, _)| *name));
    let shown = safe_line(&dir.display().to_string());
    writeln!(out, "Written to {shown}: {}", names.join(", "))?;
    for (name, text) in entry
        .files
        .iter()
        .filter(|(name, _)| name.ends_with(".toml"))
    {
        let path = safe_line(&cli::shell_path(&dir.join(name).to_string_lossy()));
        writeln!(out, "\n{program} cluster {path}")?;
        // The file's opening comment says what to expect of it.
        for line in text.lines().map_while(|line| line.strip_prefix("# ")) {
            writeln!(out, "  {line}")?;
        }
    }
    print_missing(&mut out, entry)?;
    Ok(Status::Ok)
}

fn write_files(entry: &CatalogueEntry, dir: &Path) -> Result<(), Error> {
    let mut paths = entry.files.iter().map(|(name, _)| dir.join(name));
    if let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) {
        let what = "it exists already, so nothing was written; name another directory";
        return Err(Error::in_file(&path, what));
    }
    fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
    for (name, text) in entry.files {
        let path = dir.join(name);
        File::create_new(&path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(Error::io("write", &path))?;
    }
    Ok(())
}

fn print_missing(out: &mut Out, entry: &CatalogueEntry) -> Result<(), Error> {
    let mut lines = Vec::new();
    let mut packages = Vec::new();
    for need in entry.needs.iter().filter(|need| !is_installed(need)) {
        let (what, name, package) = match *need {
            Need::Program { name, package } => ("program", name, package),
            Need::File { path, package } => ("file", path, package),
            Need::PythonModule { name, package } => ("Python library", name, package),
            Need::Built { name, how } => {
                lines.push(format!("The program {name} is missing: {how}."));
                continue;
            }
        };
        lines.push(format!("The {what} {name} is missing (package {package})."));
        packages.push(package);
    }
    if !packages.is_empty() {
        lines.push(format!("On Debian: apt install {}", packages.join(" ")));
    }
    if !lines.is_empty() {
        writeln!(out, "\n{}", lines.join("\n"))?;
    }
    Ok(())
}

fn is_installed(need: &Need) -> bool {
    match *need {
        Need::Program { name, .. } | Need::Built { name, .. } => which::which(name).is_ok(),
        Need::File { path, .. } => match path.split_once("/*/") {
            Some((parent, rest)) => fs::read_dir(parent)
                .is_ok_and(|dir| dir.flatten().any(|it| it.path().join(rest).exists())),
            None => Path::new(path).exists(),
        },
        // With `-I`, a directory `redis` here is not taken for the library. Nor does a simulated
        // machine have the user's own packages.
        Need::PythonModule { name, .. } => Command::new(PYTHON)
            .args(["-I", "-c", &format!("import {name}")])
            .output()
            .is_ok_and(|output| output.status.success()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_file_of_the_catalogue_is_in_its_entry() {
        let names = |dir: &Path| {
            let entries = fs::read_dir(dir).unwrap();
            BTreeSet::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()))
        };
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("catalogue");
        assert_eq!(names(&root), ENTRIES.map(|it| it.name.to_owned()).into());
        for entry in &ENTRIES {
            let mut found = names(&root.join(entry.name));
            // A run in that directory leaves its reports there.
            found.remove("target");
            let listed = entry.files.iter().map(|(name, _)| (*name).to_owned());
            assert_eq!(found, listed.collect());
        }
    }

    #[test]
    fn what_is_missing_is_told_from_what_is_there() {
        let package = "";
        let has_file = |path| is_installed(&Need::File { path, package });
        assert!(has_file("/etc/passwd") && has_file("/usr/*/env"));
        assert!(!has_file("/etc/absent") && !has_file("/usr/*/absent"));
        let has_program = |name| is_installed(&Need::Program { name, package });
        assert!(has_program("sh") && has_program("/bin/sh"));
        assert!(!has_program("absent") && !has_program("/etc/passwd"));
        let has_module = |name| is_installed(&Need::PythonModule { name, package });
        assert_eq!(has_module("json"), has_program(PYTHON));
        assert!(!has_module("absent"));
    }
}
