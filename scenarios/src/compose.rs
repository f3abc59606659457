//! `afterimage compose`: writes a cluster file from compose files.

#![allow(clippy::disallowed_methods)] // The user's files and variables are real.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use afterimage_cluster::{ComposeOptions, convert_compose};
use afterimage_disk::diagnostic::safe_line;
use afterimage_sim::user_files::atomic::parent_of;

use crate::cli::{self, ComposeArgs};
use crate::cluster::user_variables;
use crate::error::Error;
use crate::out::{Out, privacy};
use crate::status::Status;

/// In the order in which Docker looks for them.
const USUAL_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// The compose file of the working directory, and the file that overrides it.
fn usual_files() -> Result<Vec<PathBuf>, Error> {
    let find = |infix| {
        let paths = USUAL_NAMES.map(|name| PathBuf::from(name.replace('.', infix)));
        paths.into_iter().find(|path| path.exists())
    };
    let missing = || {
        Error::Other(format!(
            "this directory has none of {}; name a file",
            USUAL_NAMES.join(", ")
        ))
    };
    Ok([find(".").ok_or_else(missing)?]
        .into_iter()
        .chain(find(".override."))
        .collect())
}

fn absolute(path: &Path) -> Result<PathBuf, Error> {
    path.canonicalize().map_err(Error::io("find", path))
}

pub fn compose(args: &ComposeArgs) -> Result<Status, Error> {
    let named = match args.files[..] {
        [] => usual_files()?,
        _ => args.files.clone(),
    };
    let beside = || named[0].with_file_name("cluster.toml");
    let path = args.out.clone().unwrap_or_else(beside);
    let files = named
        .iter()
        .map(|it| absolute(it))
        .collect::<Result<Vec<_>, _>>()?;
    let images = args
        .images
        .iter()
        .map(|it| absolute(it))
        .collect::<Result<Vec<_>, _>>()?;
    let converted = convert_compose(&ComposeOptions {
        files: &files,
        profiles: &args.profile,
        images: &images,
        dir: &absolute(parent_of(&path))?,
        env: user_variables(),
    });
    let converted = converted.map_err(Error::Other)?;
    for source in &converted.sources {
        privacy::note_source(source);
    }
    let write = |mut file: File| {
        privacy::restrict(&file, &path)?;
        file.write_all(converted.text.as_bytes())
    };
    match File::create_new(&path).and_then(write) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let what =
                "it exists already, so nothing was written; remove it, or name another with --out";
            return Err(Error::in_file(&path, what));
        }
        written => written.map_err(Error::io("write", &path))?,
    }

    let mut out = Out::stdout();
    let shown = safe_line(&cli::shell_path(&path.to_string_lossy()));
    writeln!(out, "Written to {shown}:")?;
    for (header, services) in &converted.tables {
        writeln!(out, "  {header:<11}{}", safe_line(&services.join(", ")))?;
    }
    for (title, lines) in [
        ("Left out", &converted.left_out),
        ("Note", &converted.notes),
    ] {
        if !lines.is_empty() {
            writeln!(out, "\n{title}:")?;
        }
        for line in lines {
            writeln!(out, "  {}", safe_line(line))?;
        }
    }
    writeln!(
        out,
        "\nOnly nodes take faults. If that is right, run: {} cluster {shown}",
        cli::base_name()
    )?;
    Ok(Status::Ok)
}
