//! Makes the command that starts an observer.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use crate::run::Workplace;

/// The shell command `text`, to run in `dir`. As for the recorded program, a program or an
/// interpreter's script at its beginning is looked up from `from`, unless it is among the program's
/// `own` paths.
pub fn command(text: &str, from: &Path, dir: &Path, own: &BTreeSet<PathBuf>) -> Command {
    let is_plain = |c: char| c.is_alphanumeric() || "_./-+:,@%=".contains(c);
    let mut words: Vec<OsString> = Vec::new();
    let mut rest = text;
    loop {
        let next = rest.trim_start_matches(' ');
        let (word, after) = next.split_at(next.find(|c| !is_plain(c)).unwrap_or(next.len()));
        let ends_word = after.is_empty() || after.starts_with([' ', '|', ';', '&', '\n']);
        if word.is_empty() || !ends_word {
            break;
        }
        words.push(word.into());
        rest = after;
    }
    let mut shell = Command::new("sh");
    shell.current_dir(dir).env("PWD", dir).arg("-c");
    let place = Workplace {
        dir,
        has: &|path| own.contains(path),
        has_copies: false,
    };
    let found = crate::run::command(&words, from, &place);
    let found: Vec<&OsStr> = found.as_ref().map_or(Vec::new(), |found| {
        // A name without a slash may be a word of the shell, and a path may be one in `dir`.
        let is_ours = words[0].as_encoded_bytes().contains(&b'/');
        let program = Some(found.get_program()).filter(|it| is_ours && Path::new(it).is_file());
        let program = program.unwrap_or(&words[0]);
        std::iter::once(program).chain(found.get_args()).collect()
    });
    let is_own = |word: &OsStr| {
        let names = Path::new(word)
            .components()
            .filter(|it| *it != Component::CurDir);
        own.contains(&PathBuf::from_iter(names))
    };
    let both = found.into_iter().zip(&words);
    let found = Vec::from_iter(both.map(|(found, word)| if is_own(word) { word } else { found }));
    if found == words {
        shell.arg(text);
    } else {
        // With "$@", any character in a path is taken as it is.
        shell.arg(format!("\"$@\"{rest}")).arg("sh").args(found);
    }
    shell
}
