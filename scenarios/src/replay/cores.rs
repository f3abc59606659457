//! `afterimage replay --cores`: makes the directory, and says how to open each core file.
#![allow(clippy::disallowed_methods)] // The user's own files are real.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use afterimage_cluster::CoreFile;
use afterimage_disk::diagnostic::safe_line;

use crate::cli::{shell_path, shell_word};
use crate::error::Error;
use crate::out::Out;

pub fn create_dir(dir: &Path) -> Result<PathBuf, Error> {
    fs::create_dir(dir).map_err(Error::io("create", dir))?;
    Ok(dir.to_owned())
}

/// Fails, after it has listed the others, if a file could not be written.
pub fn print(out: &mut Out, cores: &[CoreFile]) -> Result<(), Error> {
    if cores.is_empty() {
        writeln!(
            out,
            "  core      none, because no node was running or had crashed"
        )?;
    }
    let mut failure = Ok(());
    for core in cores {
        let path = shell_path(&core.path.to_string_lossy());
        match &core.program {
            Ok(program) => {
                let program = shell_path(&program.to_string_lossy());
                let state = core.end.map_or("running".to_owned(), |end| end.to_string());
                let root = core
                    .root
                    .iter()
                    .map(|it| format!("set sysroot {}", it.display()));
                let root = String::from_iter(root.map(|it| format!("-iex {} ", shell_word(&it))));
                let line = format!("gdb {root}{program} {path}  # {}, {state}", core.role);
                writeln!(out, "  core      {}", safe_line(&line))?;
            }
            Err(why) => failure = Err(Error::Other(format!("cannot write {path}: {why}"))),
        }
    }
    out.flush()?;
    failure
}
