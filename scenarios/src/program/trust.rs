//! Decides whether `explore FILE` may run the command that a recording stores.
//!
//! Recordings get attached to bug reports, and their author can write anything into them. So the
//! evidence is kept outside of the file: `test` and `record` leave the hash of each recording that
//! they save in the user's state directory. The hash is cryptographic and covers the whole file,
//! because the command may run a script from among the recorded files.
#![allow(clippy::disallowed_methods)] // The command line's own files are real.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use afterimage_recorder::recording::Recording;

use crate::cli::shell_word;
use crate::error::Error;

/// Notes that this user has just recorded `file`. The recording is of use without that, so a
/// failure is only reported.
pub fn remember(file: &Path) {
    let remembered = marker(file).and_then(|marker| {
        let dir = marker.parent().expect("it is in the state directory");
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        File::create(marker)
    });
    if let Err(error) = remembered {
        crate::error::print(&format!(
            "cannot note {} as your own ({error}); `explore` will run its command only with \
             --trust-recording",
            file.display()
        ));
    }
}

/// Fails unless this user recorded `file`, from which `recording` was loaded.
pub fn require_own(file: &Path, recording: &Recording) -> Result<(), Error> {
    // With a shared home, such as /tmp in a container, others could create a marker.
    let is_own = || -> io::Result<bool> {
        let marker = fs::symlink_metadata(marker(file)?)?;
        Ok(marker.uid() == fs::metadata("/proc/self")?.uid())
    };
    if is_own().unwrap_or(false) {
        return Ok(());
    }
    let words: Vec<String> = recording.command.iter().map(|word| shown(word)).collect();
    let what = format!(
        "without --check or --server, or with --faults, this would run the command stored in the \
         recording, which you did not make on this machine; if you trust its command and its \
         files, add --trust-recording. The command: {}",
        words.join(" ")
    );
    Err(Error::in_file(file, what))
}

/// A word of a command, with nothing in it that hides or reorders text on a terminal.
fn shown(word: &str) -> String {
    let mut text = String::new();
    for c in shell_word(word).chars() {
        if c == ' ' || c.is_ascii_graphic() {
            text.push(c);
        } else {
            text.extend(c.escape_default());
        }
    }
    text
}

/// The empty file that stands for the contents of `file`.
fn marker(file: &Path) -> io::Result<PathBuf> {
    // A pipe can't be read a second time.
    if !fs::metadata(file)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    // A relative path would lead into the working directory, which may be a stranger's archive.
    let absolute = |name| Some(PathBuf::from(std::env::var_os(name)?)).filter(|p| p.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
    let state = state.ok_or_else(|| io::Error::other("HOME is not set"))?;
    let mut hasher = blake2b_simd::Params::new().hash_length(32).to_state();
    io::copy(&mut File::open(file)?, &mut hasher)?;
    let hash = hasher.finalize().to_hex();
    Ok(state.join("afterimage/recordings").join(hash.as_str()))
}
