//! Decides whether a recording is the user's own, so that commands may run on its files.
//!
//! Recordings get attached to bug reports, and their author can write anything into them. So the
//! evidence is kept outside of the file: `test` and `record` leave the hash of each recording that
//! they save in the user's state directory. The hash is cryptographic and covers the whole file,
//! because a command may run a script from among the recorded files.
//!
//! The same holds for the commands in the seed file of a cluster. There the hash covers the cluster file
//! and its directory, so the plan may be shrunk or edited.
#![allow(clippy::disallowed_methods)] // The command line's own files are real.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::cli::shell_word;

/// Notes that this user has just recorded `file`. The recording is of use without that, so a
/// failure is only reported.
pub fn remember(file: &Path) {
    if let Err(error) = marker(file).and_then(create) {
        crate::out::print_error(&format!(
            "cannot note {} as your own ({error}); `explore` will run commands on it only with \
             --trust-recording",
            file.display()
        ));
    }
}

pub fn is_own_recording(file: &Path) -> bool {
    marker(file).and_then(is_own).unwrap_or(false)
}

/// Notes that this user has asked to run the cluster file with this `text` in `dir`.
pub fn remember_cluster(dir: &Path, text: &str) {
    if let Err(error) = cluster_marker(dir, text).and_then(create) {
        crate::out::print_error(&format!(
            "cannot note the cluster as your own ({error}); its seed files will need --trust-cluster"
        ));
    }
}

pub fn require_own_cluster(
    dir: &Path,
    text: &str,
    commands: impl Iterator<Item = Vec<String>>,
) -> Result<(), String> {
    if cluster_marker(dir, text).and_then(is_own).unwrap_or(false) {
        return Ok(());
    }
    let lines =
        commands.map(|words| Vec::from_iter(words.iter().map(|word| shown(word))).join(" "));
    Err(format!(
        "this would run commands that you have not run with `cluster` on this machine; if you trust \
         them and the files in {}, add --trust-cluster. The commands: {}",
        shown(&dir.to_string_lossy()),
        Vec::from_iter(lines).join("; ")
    ))
}

fn create(marker: PathBuf) -> io::Result<File> {
    let dir = marker.parent().expect("it is in the state directory");
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    File::create(marker)
}

/// With a shared home, such as /tmp in a container, others could create a marker.
fn is_own(marker: PathBuf) -> io::Result<bool> {
    Ok(fs::symlink_metadata(marker)?.uid() == fs::metadata("/proc/self")?.uid())
}

/// A word of a command, with nothing in it that hides or reorders text on a terminal.
pub fn shown(word: &str) -> String {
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
    marker_in("recordings", File::open(file)?)
}

fn cluster_marker(dir: &Path, text: &str) -> io::Result<PathBuf> {
    let bytes = [dir.as_os_str().as_encoded_bytes(), text.as_bytes()].join(&0);
    marker_in("clusters", &bytes[..])
}

fn marker_in(kind: &str, mut contents: impl io::Read) -> io::Result<PathBuf> {
    // A relative path would lead into the working directory, which may be a stranger's archive.
    let absolute = |name| Some(PathBuf::from(std::env::var_os(name)?)).filter(|p| p.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
    let state = state.ok_or_else(|| io::Error::other("HOME is not set"))?;
    let mut hasher = blake2b_simd::Params::new().hash_length(32).to_state();
    io::copy(&mut contents, &mut hasher)?;
    let hash = hasher.finalize().to_hex();
    Ok(state.join("afterimage").join(kind).join(hash.as_str()))
}
