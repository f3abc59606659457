//! Finds the files that command lines name, so that `--resume` notices if one has changed.
//!
//! A word may be a path, a shell command, or code in another language. So it is split in every
//! plausible way: a file too many costs a new search, and one too few a false pass.
#![allow(clippy::disallowed_methods)] // The command line's own files are real.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;

use crate::error::Error;
use crate::tested_build::hash;

const SEPARATORS: &str = ";,=&|<>()[]`";

/// The hash of each regular file that the texts name. `variable` reads the environment.
pub fn named_files(
    texts: &[OsString],
    variable: impl Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, String>, Error> {
    let hashed = |path: &PathBuf| {
        let hash = hash(path).map_err(Error::io("read", path))?;
        Ok((path.display().to_string(), hash))
    };
    named_paths(texts, variable).iter().map(hashed).collect()
}

pub fn named_paths(
    texts: &[OsString],
    variable: impl Fn(&str) -> Option<String>,
) -> BTreeSet<PathBuf> {
    let search_path = variable("PATH").unwrap_or_default();
    let mut paths = BTreeSet::from_iter(texts.iter().map(PathBuf::from));
    for word in words(texts) {
        let word = shellexpand::full_with_context_no_errors(&word, || variable("HOME"), &variable);
        let path = PathBuf::from(&*word);
        if !word.contains('/') {
            let mut commands = std::env::split_paths(&search_path).map(|dir| dir.join(&path));
            paths.extend(commands.find(|command| command.is_file()));
        }
        paths.insert(path);
    }
    paths.retain(|path| path.is_file());
    paths
}

fn words(texts: &[OsString]) -> BTreeSet<String> {
    let mut left = Vec::from_iter(texts.iter().map(|text| text.to_string_lossy().into_owned()));
    let mut words = BTreeSet::new();
    while let Some(text) = left.pop() {
        if words.insert(text.clone()) {
            // A text with an unpaired quote has no shell words, but it has the other pieces.
            left.extend(shlex::split(&text).unwrap_or_default());
            let pieces = text
                .split(|c| SEPARATORS.contains(c))
                .chain(text.split(['"', '\'']))
                .chain(text.split_whitespace());
            left.extend(pieces.map(str::to_owned));
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_is_found_however_it_is_spelled() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().to_str().unwrap();
        let variable = |name: &str| ["HOME", "PATH"].contains(&name).then(|| dir.to_owned());
        for (name, text) in [
            ("my check", "DIR/my check"),
            ("my check", "'DIR/my check' -v"),
            ("my check", r"cd /;DIR/my\ check;true"),
            ("my check", r#"sh -c "'DIR/my check' \$1""#),
            ("my check", "run --script='DIR/my check'"),
            (
                "my check",
                r#"python -c "exec(open('DIR/my check').read())""#,
            ),
            ("my check", r#""$HOME/my check""#),
            ("it's (1)", r#""DIR/it's (1)""#),
            ("check", "DIR/check # don't"),
            ("check", "~/check"),
            ("check", "check -v"),
        ] {
            let file = format!("{dir}/{name}");
            let texts = [text.replace("DIR", dir).into()];
            let [old, new] = ["old", "new"].map(|content| {
                fs::write(&file, content).unwrap();
                named_files(&texts, variable).unwrap()
            });
            assert_eq!(Vec::from_iter(old.keys()), [&file], "{text}");
            assert_ne!(old, new);
        }
    }
}
