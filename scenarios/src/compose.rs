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

fn absolute(path: &Path) -> Result<PathBuf, Error> {
    path.canonicalize().map_err(Error::io("find", path))
}

pub fn compose(args: &ComposeArgs) -> Result<Status, Error> {
    let working_dir = absolute(Path::new("."))?;
    let env = user_variables();
    let named = match args.files[..] {
        [] => ComposeOptions::usual_files(&working_dir, &env).map_err(Error::Other)?,
        _ => args.files.clone(),
    };
    let beside = || named[0].with_file_name("cluster.toml");
    let path = args.out.clone().unwrap_or_else(beside);
    // A project is where its file is named, also if that is a link.
    let files = Vec::from_iter(named.iter().map(|file| working_dir.join(file)));
    let images = args
        .images
        .iter()
        .map(|it| absolute(it))
        .collect::<Result<Vec<_>, _>>()?;
    let converted = convert_compose(&ComposeOptions {
        files: &files,
        searched_dir: args.files.is_empty().then_some(&working_dir),
        profiles: &args.profile,
        images: &images,
        dir: &absolute(parent_of(&path))?,
        env,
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
