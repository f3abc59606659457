//! Reads and writes the files of commands, with errors that name them.

use std::fs;
use std::path::{Path, PathBuf};

use afterimage_sim::user_files::atomic::{self, links_from, parent_of};
pub use afterimage_sim::user_files::encoding::decode;

use crate::error::Error;
use crate::out::{delivered, privacy};

/// The directory for the plans of failing runs, unless `--out` names another one.
pub const DEFAULT_DIR: &str = "target/afterimage";

/// Creates the directory if needed, and checks that a file can be written to it.
pub fn prepare_dir(dir: &Path) -> Result<(), Error> {
    atomic::prepare_dir(dir).map_err(Error::io("write to", dir))
}

/// Whether an `--out` that may be a file names a directory instead.
pub fn names_a_dir(path: &Path) -> bool {
    path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/")
}

/// Writes a file whose name the command has chosen, and returns its path: see [`atomic::write_new`].
pub fn write_new(wanted: &Path, text: &impl ToString) -> Result<PathBuf, Error> {
    atomic::write_new(wanted, text.to_string().as_bytes(), privacy::restrict)
        .map_err(Error::io("write", wanted))
}

/// Like [`write_new`], for a file that goes with a verdict. `None` if that fails: see [`delivered`].
pub fn attach(wanted: &Path, text: &impl ToString) -> Option<PathBuf> {
    delivered(write_new(wanted, text))
}

/// The path of an attached file in a report, which is empty if the file could not be written.
pub fn shown(attached: Option<&Path>) -> String {
    attached.map_or(String::new(), |path| path.display().to_string())
}

#[allow(clippy::disallowed_methods)] // The command line's own files are real.
pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(Error::io("read", path))
}

pub fn read_text(path: &Path) -> Result<String, Error> {
    decode(read(path)?).map_err(|what| Error::in_file(path, what))
}

/// The path without links and dots, as it will be once its directories are created.
pub fn resolved(path: &Path) -> PathBuf {
    let mut resolved = Path::new(".").canonicalize().unwrap_or_default();
    for part in &links_from(path).last().unwrap_or_default() {
        let next = if part == ".." {
            parent_of(&resolved).to_owned()
        } else {
            resolved.join(part)
        };
        resolved = next.canonicalize().unwrap_or(next);
    }
    resolved
}
