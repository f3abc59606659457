//! Puts together the commands that reports print, so that they can be pasted into a shell.

use std::fmt::Display;
use std::path::Path;

use crate::subject::is_known;

/// How this program was started, for the commands that it prints.
pub fn program_name() -> String {
    match std::env::var_os("CARGO") {
        Some(_) => alias().to_owned(),
        None => std::env::args()
            .next()
            .unwrap_or_else(|| "afterimage".to_owned()),
    }
}

/// [`program_name`] without its directory: for the help, and for commands to run elsewhere.
pub fn base_name() -> String {
    let path = program_name();
    match Path::new(&path).file_name() {
        Some(name) => name.to_string_lossy().into_owned(),
        None => path,
    }
}

/// The command line of this process, quoted for a shell.
pub fn command_line() -> String {
    let mut words = vec![program_name()];
    for arg in std::env::args_os().skip(1) {
        words.push(shell_word(&arg.to_string_lossy()));
    }
    words.join(" ")
}

/// How cargo starts this program. A build with the built-in scenario `raft-3` is taken to be this
/// repository's, which has the alias `cargo sim`.
fn alias() -> &'static str {
    if is_known("raft-3") {
        "cargo sim"
    } else {
        "cargo run --"
    }
}

/// The command that replays a seed file.
pub fn replay_command(file: &Path, mutant: Option<&str>) -> String {
    let file = shell_path(&file.to_string_lossy());
    let mutant = option("mutant", mutant);
    format!("{} replay {file}{mutant}", program_name())
}

/// ` --name value`, or nothing without a value.
pub fn option(name: &str, value: Option<impl Display>) -> String {
    value.map_or(String::new(), |value| format!(" --{name} {value}"))
}

/// Quotes a path as one shell argument.
pub fn shell_path(path: &str) -> String {
    // A path that looks like an option needs a directory in front.
    if path.starts_with('-') {
        shell_word(&format!("./{path}"))
    } else {
        shell_word(path)
    }
}

/// Quotes a text as one shell argument, if necessary. `shlex` would also quote each `--name=value`,
/// each list with commas, and each word that is not ASCII.
pub fn shell_word(text: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "-_./=+:,@%".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(file: &str, mutant: Option<&str>, expected: &str) {
        assert_eq!(replay_command(Path::new(file), mutant), expected);
    }

    #[test]
    fn the_command_can_be_pasted_into_a_shell() {
        check(
            "target/afterimage/raft-3-0x2a.toml",
            None,
            "cargo sim replay target/afterimage/raft-3-0x2a.toml",
        );
        check(
            "my seeds/it's.toml",
            Some("vote-twice"),
            r"cargo sim replay 'my seeds/it'\''s.toml' --mutant vote-twice",
        );
        check("-x/a.toml", None, "cargo sim replay ./-x/a.toml");
    }
}
