//! The directory in which a command leaves the plans, pages and recordings of failures.

use std::fs;
use std::path::Path;

use crate::error::Error;

/// The directory for the plans of failing runs, unless `--out` names another one.
pub const DEFAULT_DIR: &str = "target/afterimage";

/// Creates the directory if needed, and checks that a file can be written to it.
pub fn prepare_dir(dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
    tempfile::tempfile_in(dir).map_err(Error::io("write to", dir))?;
    Ok(())
}

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
pub fn write(path: &Path, text: &impl ToString) -> Result<(), Error> {
    fs::write(path, text.to_string()).map_err(Error::io("write", path))
}
